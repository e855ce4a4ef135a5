package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.function.Consumer;
import java.util.function.Predicate;

/** Describes one API call. */
final class Call {
    /** Limits one try, which bounds the time lost to an unresponsive node. */
    static final Duration TRY_TIMEOUT = Duration.ofSeconds(10);
    /** Limits one try to report outcomes or to deregister, so that unresponsive nodes do not let the leases expire. */
    static final Duration REPORT_TRY_TIMEOUT = Duration.ofSeconds(3);

    static final String JSON = "application/json";

    final String method;
    final String path;
    final byte[] body;
    /** Whether a successful response is horolog's, and not that of a gateway. */
    Predicate<ApiResponse> isAnswer;

    String contentType = JSON;
    String ifMatch;
    String idempotencyKey;
    String traceparent;
    /** False if sending the request twice has its effect twice. */
    boolean isIdempotent = true;
    /** Whether the call is a worker's or a wait's, which no foreign response can reject. */
    boolean isPersistent;
    /** Whether the caller sends less if a gateway finds the request too large. */
    boolean canShrink;
    /** Whether to give up once every node has been tried. */
    boolean singleRound;
    /** Called each time that every node has been tried without success. */
    Consumer<HorologException> onRoundFailed = failure -> {};
    /** How long the server may hold the request before it responds. */
    Duration longPoll = Duration.ZERO;
    /** Timeout for one try, on top of {@code longPoll}. */
    Duration tryTimeout = TRY_TIMEOUT;
    /** Total timeout including retries; null for the client's timeout. */
    Duration timeout;

    /** Creates a call whose answer is JSON of the given shape. */
    Call(String method, String path, Object body, Predicate<JsonNode> shape) {
        this.method = method;
        this.path = path;
        this.body = body instanceof byte[] bytes ? bytes : body == null ? null : Json.bytes(body);
        this.isAnswer = response -> response.mayBe(JSON) && shape.test(response.json());
    }

    /** The shape of an object with a list in this field. */
    static Predicate<JsonNode> listIn(String field) {
        return json -> json.path(field).isArray();
    }

    /** The shape of an object with one result for each item of the request in this field. */
    static Predicate<JsonNode> resultsIn(String field, int items) {
        return listIn(field).and(json -> json.get(field).size() == items);
    }

    /** Whether the request may be resent after a try that may have taken effect. */
    boolean isRepeatable() {
        return isIdempotent && ifMatch == null;
    }

    /** Whether resending the request is safe and may help. */
    boolean isRetryable(HorologException failure) {
        if (failure instanceof HorologException.OutcomeUnknown) {
            return isRepeatable();
        }
        if (canShrink && failure.isTooLarge()) {
            return false;
        }
        // A direct caller learns of an internal error at once.
        return failure.isTransient() && (isPersistent || failure.status() != 500);
    }
}
