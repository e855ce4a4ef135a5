package horolog;

import java.time.Duration;
import java.util.Objects;

/**
 * Thrown by a handler to run the task again after a delay, without spending an attempt. On a cluster below feature
 * level 12, it counts as a retry after that delay.
 */
public class SnoozeException extends RetryAfterException {
    public SnoozeException(Duration delay) {
        super(Objects.requireNonNull(delay, "delay"), "snoozed");
    }
}
