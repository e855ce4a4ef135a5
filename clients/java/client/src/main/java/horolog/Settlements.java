package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * Builds the outcomes that a worker reports. Several share a request, so each must be valid and small whatever its
 * handler returned or threw.
 */
final class Settlements {
    /** The server stores at most this many bytes of a result or an error. */
    private static final int TEXT_MAX = 1 << 10;

    private static final Duration RETRY_AFTER_MAX = Duration.ofDays(3_650);

    private Settlements() {}

    static Map<String, Object> success(String lease, JsonNode result) {
        Map<String, Object> outcome = of(lease);
        if (result != null) {
            String text = result.isTextual() ? result.textValue() : result.toString();
            outcome.put("result", result.isTextual() || text.length() > TEXT_MAX ? sanitize(text) : result);
        }
        return outcome;
    }

    static Map<String, Object> failure(String lease, String error) {
        Map<String, Object> outcome = of(lease);
        outcome.put("ok", false);
        outcome.put("error", sanitize(error));
        return outcome;
    }

    static Map<String, Object> failure(String lease, Throwable error) {
        Map<String, Object> outcome = failure(lease, Reply.describe(error));
        if (error instanceof FinalException) {
            outcome.put("final", true);
        }
        if (error instanceof RetryAfterException retry
                && retry.after() != null
                && !retry.after().isNegative()) {
            outcome.put("retry_after", retry.after().compareTo(RETRY_AFTER_MAX) < 0 ? retry.after() : RETRY_AFTER_MAX);
        }
        return outcome;
    }

    static Map<String, Object> release(String lease) {
        Map<String, Object> outcome = of(lease);
        outcome.put("release", true);
        return outcome;
    }

    private static Map<String, Object> of(String lease) {
        return new LinkedHashMap<>(Map.of("lease", lease));
    }

    /** Truncates text and replaces unpaired surrogates, which the server rejects. */
    private static String sanitize(String text) {
        String start = text.substring(0, Math.min(text.length(), TEXT_MAX));
        return new String(start.getBytes(StandardCharsets.UTF_8), StandardCharsets.UTF_8);
    }
}
