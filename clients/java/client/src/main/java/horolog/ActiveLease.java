package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.time.Instant;

/** The lease of a running task. Guarded by the monitor of {@link Leases}. Times are from {@link System#nanoTime}. */
final class ActiveLease {
    static final long SECOND = Duration.ofSeconds(1).toNanos();

    /** Why a handler was told to stop. What it returns afterwards is ignored. */
    enum StopReason {
        TIMEOUT,
        LOST,
        SHUTDOWN
    }

    final String lease;
    /** The task's timeout, such as {@code 1h30m}; null if it has none. */
    final String timeout;

    final long timeoutAt;
    Job job;
    long until;
    long extendAt;
    /** The last report. A failed attempt's outcome repeats it, because the two requests can be reordered. */
    JsonNode progress;
    /** The last report that the server has answered. */
    JsonNode sentProgress;

    long reportAt = System.nanoTime();
    Thread thread;
    StopReason stopReason;
    boolean lost;
    /** The lease is lost, but counts against the queue's concurrency limits until it is released. */
    boolean revoked;
    /** Whether the handler has returned. */
    boolean returned;

    ActiveLease(JsonNode task) {
        lease = task.path("lease").asText();
        timeout = task.path("timeout").textValue();
        timeoutAt = System.nanoTime()
                + (timeout == null ? 0 : Json.duration(timeout).toNanos());
    }

    /** Converts the server's expiry time to local expiry and renewal times. */
    void updateExpiry(JsonNode lease, Instant serverTime) {
        Instant expiry = Times.parse(lease.path("until").asText());
        long remaining = Duration.between(serverTime, expiry).toNanos();
        until = System.nanoTime() + remaining;
        // The expiry stops advancing 30 s after the timeout, so renewals need a minimum interval.
        extendAt = System.nanoTime() + Math.max(remaining / 3, SECOND / 4);
    }

    boolean hasUnsentProgress() {
        return !lost && progress != null && progress != sentProgress;
    }

    long nextExtensionAt() {
        return hasUnsentProgress() && reportAt - extendAt < 0 ? reportAt : extendAt;
    }

    /** Signals the handler, unless it has returned. A second interrupt would disturb its clean-up. */
    void stop(StopReason reason) {
        if (stopReason == null && !returned) {
            stopReason = reason;
            job.interrupt();
            if (thread != null) {
                thread.interrupt();
            }
        }
    }

    Settlement timedOut() {
        return Settlement.failure(lease, "timed out after " + timeout).withProgress(progress);
    }
}
