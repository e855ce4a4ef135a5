package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;

/** A failed request: a problem reported by the server, a response from something else, or a network error. */
public class HorologException extends RuntimeException {
    private final int status;
    private final String type;
    private final transient Duration retryAfter;
    private boolean isForeign;
    /** The address is invalid or its certificate untrusted, and the client has never reached the cluster. */
    boolean isMisconfigured;

    HorologException(int status, String type, String detail, Duration retryAfter, Throwable cause) {
        super(detail, cause);
        this.status = status;
        this.type = type;
        this.retryAfter = retryAfter;
    }

    /** The HTTP status; 0 if there was no response. */
    public int status() {
        return status;
    }

    /** The stable name of the problem, such as {@code content-differs}. */
    public String type() {
        return type;
    }

    /** The delay after which the same request may succeed, or null if the server gave none. */
    public Duration retryAfter() {
        return retryAfter;
    }

    /** Whether the cause can pass by itself, as an outage or overload can. Otherwise the request was rejected. */
    public boolean isTransient() {
        if (this instanceof Unavailable) {
            return !"feature-level".equals(type) && !isMisconfigured;
        }
        return this instanceof OutcomeUnknown || status == 429 || status >= 500;
    }

    /** Whether the response came from something other than horolog, such as a gateway. */
    public boolean isForeign() {
        return isForeign;
    }

    boolean isTooLarge() {
        return status == 413;
    }

    /** The application exceeded its rate limit. The request had no effect. */
    public static final class TooFast extends HorologException {
        private TooFast(int status, String type, String detail, Duration after) {
            super(status, type, detail, after, null);
        }
    }

    /** The backlog is too large. The request had no effect. */
    public static final class Overloaded extends HorologException {
        private Overloaded(int status, String type, String detail, Duration after) {
            super(status, type, detail, after, null);
        }
    }

    /** No node could accept the request. It had no effect. */
    public static final class Unavailable extends HorologException {
        Unavailable(int status, String type, String detail, Duration after, Throwable cause) {
            super(status, type, detail, after, cause);
        }
    }

    /** The request may have taken effect. Check the state, or resend the same request. */
    public static final class OutcomeUnknown extends HorologException {
        OutcomeUnknown(int status, String type, String detail, Duration after, Throwable cause) {
            super(status, type, detail, after, cause);
        }
    }

    /** A different resource already exists, or its stage does not allow the operation. */
    public static final class Conflict extends HorologException {
        Conflict(int status, String type, String detail) {
            super(status, type, detail, null, null);
        }
    }

    /** The resource no longer matches {@code If-Match}. */
    public static final class Changed extends HorologException {
        private Changed(int status, String type, String detail) {
            super(status, type, detail, null, null);
        }
    }

    /** The resource does not exist. */
    public static final class NotFound extends HorologException {
        private NotFound(int status, String type, String detail) {
            super(status, type, detail, null, null);
        }
    }

    /** The request is invalid; the message says how to fix it. */
    public static final class Invalid extends HorologException {
        Invalid(int status, String type, String detail) {
            super(status, type, detail, null, null);
        }
    }

    /** The token is missing or invalid, or its role lacks permission. */
    public static final class Denied extends HorologException {
        private Denied(int status, String type, String detail) {
            super(status, type, detail, null, null);
        }
    }

    /** Classifies a response that is not horolog's. It never rejects a persistent call. */
    static HorologException foreign(int status, String detail, Duration after, boolean isPersistent) {
        boolean isRejection = status == 400 || status == 401 || status == 403 || status == 413;
        boolean isNotForwarded = status / 100 == 3 || status == 404 || status == 405 || status == 421;
        HorologException failure;
        if (isRejection && !isPersistent) {
            failure = status == 401 || status == 403 ? new Denied(status, "", detail) : new Invalid(status, "", detail);
        } else if (isRejection || isNotForwarded) {
            failure = new Unavailable(status, "", detail, after, null);
        } else if (status == 429) {
            failure = new TooFast(status, "", detail, after);
        } else {
            failure = new OutcomeUnknown(status, "", detail, after, null);
        }
        failure.isForeign = true;
        return failure;
    }

    /** Whether the JSON is one of horolog's problems (RFC 9457). */
    static boolean isProblem(JsonNode json) {
        return json.path("type").asText().startsWith("/problems/");
    }

    /** Parses one of horolog's problems. */
    static HorologException of(int status, JsonNode problem) {
        String uri = problem.path("type").asText();
        String type = uri.substring(uri.lastIndexOf('/') + 1);
        String detail = problem.path("detail").asText("the server returned " + status);
        JsonNode seconds = problem.path("retry_after");
        Duration after = seconds.isNumber() ? Duration.ofSeconds(seconds.asLong()) : null;
        return switch (status) {
            case 429 ->
                type.equals("too-fast")
                        ? new TooFast(status, type, detail, after)
                        : new Overloaded(status, type, detail, after);
            case 408, 503 -> new Unavailable(status, type, detail, after, null);
            case 502, 504 -> new OutcomeUnknown(status, type, detail, after, null);
            case 409 -> new Conflict(status, type, detail);
            case 412 -> new Changed(status, type, detail);
            case 404 -> new NotFound(status, type, detail);
            case 400, 413, 415, 422 -> new Invalid(status, type, detail);
            case 401, 403 -> new Denied(status, type, detail);
            default -> new HorologException(status, type, detail, after, null);
        };
    }
}
