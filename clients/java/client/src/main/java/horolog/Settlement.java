package horolog;

import com.fasterxml.jackson.annotation.JsonValue;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.CodingErrorAction;
import java.nio.charset.StandardCharsets;
import java.util.regex.Pattern;

/**
 * An outcome that a worker reports. Several share a request, so each must be valid and small whatever its handler
 * returned or threw.
 */
final class Settlement {
    /** The server stores at most this many bytes of a result or an error. */
    private static final int TEXT_MAX = 1 << 10;
    /** The server groups tasks by their error, which is therefore one line. */
    private static final Pattern LINE_BREAK = Pattern.compile("\\R\\s*");

    final String lease;

    @JsonValue
    final ObjectNode json;

    /** Whether this already replaces a rejected outcome. */
    private boolean lastResort;

    private Settlement(String lease) {
        this.lease = lease;
        this.json = Json.API.createObjectNode().put("lease", lease);
    }

    static Settlement success(String lease, JsonNode result) {
        Settlement outcome = new Settlement(lease);
        if (result != null && !result.isNull()) {
            // The server stores JSON as text, and text cannot exceed its limits on nesting or encoding.
            String text = truncate(result.isTextual() ? result.textValue() : result.toString());
            if (result.isBoolean() || result.isInt() || result.isLong()) {
                outcome.json.set("result", result);
            } else {
                outcome.json.put("result", text);
            }
        }
        return outcome;
    }

    static Settlement failure(String lease, String error) {
        Settlement outcome = new Settlement(lease);
        outcome.json
                .put("ok", false)
                .put("error", LINE_BREAK.matcher(truncate(error)).replaceAll(" "));
        return outcome;
    }

    /** Maps what a handler threw. */
    static Settlement thrown(String lease, Throwable error) {
        if (error instanceof SnoozeException snooze) {
            Settlement outcome = new Settlement(lease);
            outcome.json.put("snooze", Json.text(snooze.clampedDelay()));
            return outcome;
        }
        Settlement outcome = failure(lease, Reply.describe(error));
        if (error instanceof FinalException) {
            outcome.json.put("final", true);
        } else if (error instanceof RetryAfterException retry) {
            outcome.json.put("retry_after", Json.text(retry.clampedDelay()));
        }
        return outcome;
    }

    static Settlement release(String lease) {
        Settlement outcome = new Settlement(lease);
        outcome.json.put("release", true);
        return outcome;
    }

    boolean isRelease() {
        return json.has("release");
    }

    boolean isFailure() {
        return json.has("ok");
    }

    /** Passes progress on to the next attempt, if there can be one. */
    Settlement withProgress(JsonNode progress) {
        if (progress != null && (isFailure() || isRelease() || json.has("snooze"))) {
            json.set("progress", progress);
        }
        return this;
    }

    /** Returns what to send after the server rejected this outcome, or null if nothing simpler is left. */
    Settlement fallback(String reason) {
        if (json.has("snooze")) {
            Settlement retry = failure(lease, "snoozed");
            retry.json.set("retry_after", json.get("snooze"));
            return retry.withProgress(json.get("progress"));
        }
        if (lastResort) {
            return null;
        }
        Settlement plain = failure(lease, "the server rejected the outcome: " + reason);
        plain.lastResort = true;
        return plain;
    }

    /** Cuts text at a character boundary and replaces unpaired surrogates, which the server rejects. */
    private static String truncate(String text) {
        ByteBuffer bytes = ByteBuffer.allocate(TEXT_MAX);
        StandardCharsets.UTF_8
                .newEncoder()
                .onMalformedInput(CodingErrorAction.REPLACE)
                .encode(CharBuffer.wrap(text), bytes, true);
        return new String(bytes.array(), 0, bytes.position(), StandardCharsets.UTF_8);
    }
}
