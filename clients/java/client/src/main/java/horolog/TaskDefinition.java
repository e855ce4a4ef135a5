package horolog;

import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.JsonNode;
import java.lang.reflect.Type;
import java.util.Objects;
import java.util.regex.Pattern;

/**
 * An immutable description of a kind of task, which both enqueues it and registers its handler.
 *
 * @param <P> the payload's type; {@link Void} for none
 */
public final class TaskDefinition<P> {
    private static final String IDENTIFIER = "[\\p{IsAlphabetic}_$][\\p{IsAlphabetic}\\p{N}_$]*";
    private static final Pattern NAME = Pattern.compile(IDENTIFIER + "(\\." + IDENTIFIER + ")+");

    private final String app;
    private final String queue;
    private final String name;
    private final Type payloadType;
    private final TaskOptions defaults;

    private TaskDefinition(String app, String queue, String name, Type payloadType, TaskOptions defaults) {
        this.app = Objects.requireNonNull(app, "app");
        this.queue = Objects.requireNonNull(queue, "queue");
        this.name = name;
        this.payloadType = Objects.requireNonNull(payloadType, "payloadType");
        this.defaults = defaults;
    }

    /** Defines the task of a queue. */
    public static <P> TaskDefinition<P> of(String app, String queue, Class<P> payloadType) {
        return new TaskDefinition<>(app, queue, null, payloadType, new TaskOptions());
    }

    /** Defines a task with a generic payload: {@code new TypeReference<List<Mail>>() {}}. */
    public static <P> TaskDefinition<P> of(String app, String queue, TypeReference<P> payloadType) {
        return new TaskDefinition<>(app, queue, null, payloadType.getType(), new TaskOptions());
    }

    /** Returns a copy with a name such as {@code mail.send}, which lets it share its queue. Its payload must be an object. */
    public TaskDefinition<P> named(String name) {
        if (!NAME.matcher(name).matches()) {
            throw new IllegalArgumentException(
                    "the task name \"" + name + "\" must be identifiers joined by dots, such as mail.send");
        }
        return new TaskDefinition<>(app, queue, name, payloadType, defaults);
    }

    /** Returns a copy with these default options added. */
    public TaskDefinition<P> defaults(TaskOptions options) {
        if (options.id != null) {
            throw new IllegalArgumentException("an id belongs to one task; pass it when enqueuing");
        }
        return new TaskDefinition<>(app, queue, name, payloadType, defaults.with(options));
    }

    public String app() {
        return app;
    }

    public String queue() {
        return queue;
    }

    /** The name, or null if the task has its queue to itself. */
    public String name() {
        return name;
    }

    public Type payloadType() {
        return payloadType;
    }

    /** Pairs this definition with its handler. */
    public TaskBinding<P> handledBy(TypedHandler<? super P> handler) {
        return new TaskBinding<>(this, handler);
    }

    /** Returns the task for {@link Client#submitMany} or a chain. The payload is read when the task is submitted. */
    public Submission submission(P payload) {
        return submission(payload, new TaskOptions());
    }

    /** Like {@link #submission(Object)}, with options that override the defaults. */
    public Submission submission(P payload, TaskOptions overrides) {
        if (payload == null && payloadType != Void.class) {
            throw new IllegalArgumentException("the payload is null; define a task without one with Void.class");
        }
        TaskOptions options = defaults.with(overrides);
        Target target = Target.queue(queue, null).key(options.key).timeout(options.timeout);
        target.priority = options.priority;
        if (name == null) {
            target.payload = Payload.of(payload, payloadType, false);
        } else {
            target.invoke = name + "()";
            target.params = Payload.of(payload, payloadType, true);
        }
        Submission task = Submission.of(app, target)
                .id(options.id)
                .at(options.dueAt)
                .after(options.delay)
                .retry(options.retry)
                .expiresAt(options.expiresAt);
        options.labels.forEach(task::label);
        return task;
    }

    /** Throws {@link FinalException} if the job's payload does not fit the type. */
    P payloadOf(Job job) {
        if (payloadType == Void.class) {
            return null;
        }
        byte[] json = job.body();
        if (name != null) {
            JsonNode params = job.call().path("params");
            json = Json.bytes(params.isNull() || params.isMissingNode() ? Json.API.createObjectNode() : params);
        }
        P payload = job.decodePayload(json, payloadType);
        if (payload == null) {
            throw new FinalException("the payload is null; expected " + payloadType.getTypeName());
        }
        return payload;
    }
}
