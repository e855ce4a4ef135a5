package horolog;

import java.time.Duration;

/** Thrown by a handler to fail the attempt and delay the next one by at least the given duration. */
public class RetryAfterException extends RuntimeException {
    private final transient Duration after;

    public RetryAfterException(Duration after, String message) {
        super(message);
        this.after = after;
    }

    public Duration after() {
        return after;
    }
}
