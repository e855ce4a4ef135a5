package horolog;

import java.time.Duration;

/** Thrown by a handler to fail the attempt and delay the next one by at least the given duration. */
public class RetryAfterException extends RuntimeException {
    private static final Duration DELAY_MAX = Duration.ofDays(3_650);

    private final transient Duration after;

    public RetryAfterException(Duration after, String message) {
        super(message);
        this.after = after;
    }

    public Duration after() {
        return after;
    }

    /** The delay within the range that the server accepts. */
    final Duration clampedDelay() {
        Duration delay = after();
        if (delay == null || delay.isNegative()) {
            return Duration.ZERO;
        }
        return delay.compareTo(DELAY_MAX) < 0 ? delay : DELAY_MAX;
    }
}
