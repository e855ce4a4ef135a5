package horolog;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.Map;
import java.util.TreeMap;

/** A task to run at a given time, after a delay, or immediately. Unset fields take their defaults. */
public final class Submission {
    String app;
    String id;
    Instant dueAt;
    Duration delay;
    Target target;
    Retry retry;
    Map<String, String> labels;
    Instant expiresAt;
    Duration acceptTimeout;
    Object placement;
    Submission onSuccess;
    Submission onFailure;
    Integer waitsFor;
    String partOf;
    String replace;
    Duration maxDelay;

    private Submission() {}

    /** Creates a task for an application. */
    public static Submission of(String app, Target target) {
        Submission task = next(target);
        task.app = app;
        return task;
    }

    /** Creates a successor task, which belongs to the same application as its predecessor. */
    public static Submission next(Target target) {
        Submission task = new Submission();
        task.target = target;
        return task;
    }

    /** Sets the id, which makes a repeated submit idempotent. By default the client generates one. */
    public Submission id(String id) {
        this.id = id;
        return this;
    }

    public Submission at(Instant dueAt) {
        this.dueAt = dueAt;
        return this;
    }

    public Submission after(Duration delay) {
        this.delay = delay;
        return this;
    }

    public Submission retry(Retry retry) {
        this.retry = retry;
        return this;
    }

    public Submission label(String key, String value) {
        labels = labels == null ? new TreeMap<>() : labels;
        labels.put(key, value);
        return this;
    }

    /** Marks the task dead if no attempt has started by this time. */
    public Submission expiresAt(Instant expiresAt) {
        this.expiresAt = expiresAt;
        return this;
    }

    /** How long the server waits for {@link Client#done} after a 202 response. */
    public Submission acceptTimeout(Duration acceptTimeout) {
        this.acceptTimeout = acceptTimeout;
        return this;
    }

    /**
     * Selects the node that delivers the task: a strategy such as {@code owner}, {@code round_robin} or
     * {@code broadcast}, or a node label such as {@code gpu=yes}.
     */
    public Submission placement(String placement) {
        this.placement = placementOf(placement);
        return this;
    }

    static Object placementOf(String placement) {
        return placement.contains("=") ? Map.of("label", placement) : placement;
    }

    /** Starts {@code next} when this task is done. */
    public Submission onSuccess(Submission next) {
        onSuccess = next;
        return this;
    }

    /** Starts {@code next} when this task is dead. */
    public Submission onFailure(Submission next) {
        onFailure = next;
        return this;
    }

    /** Makes the task a group, which becomes due once this many members have finished. */
    public Submission waitsFor(int tasks) {
        waitsFor = tasks;
        return this;
    }

    /** The id of the group that waits for this task to finish. */
    public Submission partOf(String group) {
        partOf = group;
        return this;
    }

    /** Replaces a finished task with the same id. */
    public Submission replaceFinal() {
        replace = "final";
        return this;
    }

    /**
     * Replaces any task with the same id. A retry by {@link Client#submitMany} can then run the task twice; one by
     * {@link Client#submit} cannot.
     */
    public Submission replaceAlways() {
        replace = "always";
        return this;
    }

    /** With {@link #replaceAlways}, sets how long repeated submits may postpone the task. */
    public Submission maxDelay(Duration maxDelay) {
        this.maxDelay = maxDelay;
        return this;
    }

    /** Serializes the task and generates a missing id before the first try, so that retries are safe. */
    byte[] toBytes(PayloadCodec codec) {
        byte[] json = Json.bytes(this, codec);
        if (id != null) {
            return json;
        }
        // The submission may be reused, so the id goes into the JSON only, in place of the closing brace.
        String separator = json.length > "{}".length() ? "," : "";
        byte[] end = (separator + "\"id\":\"" + Client.newId() + "\"}").getBytes(StandardCharsets.US_ASCII);
        byte[] withId = Arrays.copyOf(json, json.length - 1 + end.length);
        System.arraycopy(end, 0, withId, json.length - 1, end.length);
        return withId;
    }

    ObjectNode toJson(PayloadCodec codec) {
        return (ObjectNode) Json.read(toBytes(codec));
    }
}
