package horolog;

import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.TreeMap;

/** A partial update of a task that has not started. Unset fields are left unchanged, including those of the target. */
public final class Patch {
    Instant dueAt;
    Duration delay;
    Target target;
    Retry retry;
    Map<String, String> labels;
    Instant expiresAt;
    Duration acceptTimeout;
    Object placement;
    transient String ifMatch;

    public Patch at(Instant dueAt) {
        this.dueAt = dueAt;
        return this;
    }

    public Patch after(Duration delay) {
        this.delay = delay;
        return this;
    }

    public Patch target(Target target) {
        this.target = target;
        return this;
    }

    public Patch retry(Retry retry) {
        this.retry = retry;
        return this;
    }

    /** Sets a label; null removes it. */
    public Patch label(String key, String value) {
        labels = labels == null ? new TreeMap<>() : labels;
        labels.put(key, value);
        return this;
    }

    public Patch expiresAt(Instant expiresAt) {
        this.expiresAt = expiresAt;
        return this;
    }

    public Patch acceptTimeout(Duration acceptTimeout) {
        this.acceptTimeout = acceptTimeout;
        return this;
    }

    public Patch placement(String placement) {
        this.placement = Submission.placementOf(placement);
        return this;
    }

    /** Makes the update conditional on the task still having this {@link Task#etag}. */
    public Patch ifMatch(String etag) {
        ifMatch = etag;
        return this;
    }
}
