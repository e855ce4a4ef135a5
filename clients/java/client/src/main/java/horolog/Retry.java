package horolog;

import java.time.Duration;
import java.util.List;
import java.util.Map;

/** The retry policy of a task. */
public final class Retry {
    Integer attempts;
    Map<String, Object> backoff;
    Double jitter;
    Duration maxAge;

    private Retry() {}

    /** Creates a policy with this maximum number of attempts, including the first. */
    public static Retry attempts(int attempts) {
        Retry retry = new Retry();
        retry.attempts = attempts;
        return retry;
    }

    /** The same delay before each attempt. */
    public Retry fixed(Duration delay) {
        backoff = Map.of("fixed", delay);
        return this;
    }

    /** Delays that grow by a step. */
    public Retry linear(Duration first, Duration step, Duration max) {
        backoff = Map.of("linear", Map.of("first", first, "step", step, "max", max));
        return this;
    }

    /** Delays that grow by a factor. */
    public Retry exponential(Duration first, double factor, Duration max) {
        backoff = Map.of("exponential", Map.of("first", first, "factor", factor, "max", max));
        return this;
    }

    /** An explicit list of delays, used in order. */
    public Retry list(Duration... delays) {
        backoff = Map.of("list", List.of(delays));
        return this;
    }

    /** A delay is multiplied by a factor between 1 and 1 + jitter. */
    public Retry jitter(double jitter) {
        this.jitter = jitter;
        return this;
    }

    /** No attempt starts later than this after the due time. */
    public Retry maxAge(Duration maxAge) {
        this.maxAge = maxAge;
        return this;
    }
}
