package horolog;

import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.TreeMap;

/** Options of a typed task: the defaults of a {@link TaskDefinition}, or overrides for one task. */
public final class TaskOptions {
    String id;
    Instant dueAt;
    Duration delay;
    String key;
    Integer priority;
    Duration timeout;
    Retry retry;
    Instant expiresAt;
    final Map<String, String> labels = new TreeMap<>();

    /** Sets the id, which makes a repeated enqueue idempotent. By default the client generates one. */
    public TaskOptions id(String id) {
        this.id = id;
        return this;
    }

    /** Sets the due time, in place of a delay. */
    public TaskOptions at(Instant dueAt) {
        this.dueAt = dueAt;
        delay = null;
        return this;
    }

    /** Sets the delay, in place of a due time. */
    public TaskOptions after(Duration delay) {
        this.delay = delay;
        dueAt = null;
        return this;
    }

    /** See {@link Target#key}. */
    public TaskOptions key(String key) {
        this.key = key;
        return this;
    }

    /** See {@link Target#priority}. */
    public TaskOptions priority(int priority) {
        this.priority = priority;
        return this;
    }

    /** How long one attempt may take. */
    public TaskOptions timeout(Duration timeout) {
        this.timeout = timeout;
        return this;
    }

    public TaskOptions retry(Retry retry) {
        this.retry = retry;
        return this;
    }

    /** See {@link Submission#expiresAt}. */
    public TaskOptions expiresAt(Instant expiresAt) {
        this.expiresAt = expiresAt;
        return this;
    }

    /** Adds a label to those of the definition. */
    public TaskOptions label(String key, String value) {
        labels.put(key, value);
        return this;
    }

    /** Returns a copy in which the options that {@code overrides} sets take precedence. */
    TaskOptions with(TaskOptions overrides) {
        TaskOptions merged = new TaskOptions();
        TaskOptions timing = overrides.dueAt != null || overrides.delay != null ? overrides : this;
        merged.dueAt = timing.dueAt;
        merged.delay = timing.delay;
        merged.id = first(overrides.id, id);
        merged.key = first(overrides.key, key);
        merged.priority = first(overrides.priority, priority);
        merged.timeout = first(overrides.timeout, timeout);
        merged.retry = first(overrides.retry, retry);
        merged.expiresAt = first(overrides.expiresAt, expiresAt);
        merged.labels.putAll(labels);
        merged.labels.putAll(overrides.labels);
        return merged;
    }

    private static <T> T first(T preferred, T fallback) {
        return preferred == null ? fallback : preferred;
    }
}
