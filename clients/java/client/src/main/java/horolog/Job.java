package horolog;

import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.lang.reflect.Type;
import java.time.Instant;
import java.util.Collection;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** One attempt at a task. A task can be delivered more than once; each attempt has a higher fencing token. */
public final class Job {
    /** Task metadata, from either a lease or a callback's headers. */
    record Metadata(
            String app,
            String id,
            String queue,
            String key,
            int attempt,
            long fence,
            Instant dueAt,
            JsonNode progress,
            String messageId,
            String schedule,
            Instant plannedAt,
            String traceparent) {}

    /** The server's limit. Exceeding it would fail the whole request, including other tasks' updates. */
    private static final int PROGRESS_MAX = 4 << 10;

    private static final ThreadLocal<Job> CURRENT = new ThreadLocal<>();

    private final Metadata metadata;
    private final PayloadCodec codec;
    private final byte[] body;
    private final Consumer<JsonNode> progressListener;
    private final CompletableFuture<Void> interruption = new CompletableFuture<>();
    private JsonNode call;
    private volatile Object result;
    private volatile boolean later;

    Job(Metadata metadata, byte[] body, Consumer<JsonNode> progressListener) {
        this(metadata, body, PayloadCodec.standard(), progressListener);
    }

    Job(Metadata metadata, byte[] body, PayloadCodec codec, Consumer<JsonNode> progressListener) {
        this.codec = codec;
        this.metadata = metadata;
        this.body = body;
        this.progressListener = progressListener;
    }

    public String app() {
        return metadata.app;
    }

    public String id() {
        return metadata.id;
    }

    /** The queue of a queue task, or null. */
    public String queue() {
        return metadata.queue;
    }

    /** The fairness key of a queue task, such as a tenant, or null. */
    public String key() {
        return metadata.key;
    }

    public int attempt() {
        return metadata.attempt;
    }

    /** The fencing token, which increases with every attempt. */
    public long fence() {
        return metadata.fence;
    }

    public Instant dueAt() {
        return metadata.dueAt;
    }

    /** A callback's {@code webhook-id}. It is the same for all attempts and is covered by the signature. */
    public String messageId() {
        return metadata.messageId;
    }

    /** The trace that the task belongs to (W3C Trace Context), or null. */
    public String traceparent() {
        return metadata.traceparent;
    }

    /** The schedule id if the task is a run of a schedule, or null. */
    public String schedule() {
        return metadata.schedule;
    }

    /** The planned time of that run, or null. */
    public Instant plannedAt() {
        return metadata.plannedAt;
    }

    /** The raw callback body, or the queue task's JSON payload. */
    public byte[] body() {
        return body.clone();
    }

    /** Parses the body as JSON. Failure throws {@link FinalException}, because a retry would fail in the same way. */
    public <T> T payload(Class<T> type) {
        return decodePayload(body, type);
    }

    /** Like {@link #payload(Class)}, for a generic type: {@code new TypeReference<List<Mail>>() {}}. */
    public <T> T payload(TypeReference<T> type) {
        return decodePayload(body, type.getType());
    }

    <T> T decodePayload(byte[] json, Type type) {
        try {
            return Payload.decode(json, type, codec);
        } catch (IOException e) {
            String name = type instanceof Class<?> raw ? raw.getSimpleName() : type.getTypeName();
            throw new FinalException("cannot read the payload as " + name + ": " + e.getMessage(), e);
        }
    }

    /** The progress reported by the previous attempt, or null. */
    public <T> T progress(Class<T> type) {
        return metadata.progress == null || metadata.progress.isNull() ? null : convert(metadata.progress, type);
    }

    private <T> T convert(JsonNode json, Class<T> type) {
        if (type == Object.class
                || type == Map.class
                || type.isInterface() && Collection.class.isAssignableFrom(type)) {
            // Untyped decimals stay BigDecimal values.
            return StandardCodec.MAPPER.convertValue(json, type);
        }
        try {
            return Payload.decode(Json.bytes(json), type, codec);
        } catch (IOException e) {
            throw new IllegalArgumentException(e.getMessage(), e);
        }
    }

    /** The method that the task invokes, such as {@code demoTask.run}, or null. */
    public String method() {
        JsonNode call = call();
        // Workers receive a name; callbacks receive the bean and method separately.
        String parts = call.path("bean").asText() + "." + call.path("method").asText();
        String name = call.path("name").asText(parts);
        return call.path("arguments").isArray() && !name.equals(".") ? name : null;
    }

    /** The number of arguments of the invoked method. */
    public int arguments() {
        return call().path("arguments").size();
    }

    /**
     * Returns argument {@code n}, counted from 0. Throws {@link FinalException} if it is missing or of another type.
     */
    public <T> T argument(int n, Class<T> type) {
        return Arguments.read(call().path("arguments").path(n), n, type);
    }

    boolean fits(int n, Class<?> type) {
        return Arguments.fits(call().path("arguments").path(n), type);
    }

    /** The parameters passed along with the invocation. */
    public <T> T params(Class<T> type) {
        return convert(call().path("params"), type);
    }

    synchronized JsonNode call() {
        call = call == null ? Json.read(body) : call;
        return call;
    }

    /**
     * Sets the result that is stored with the task, truncated to 1 KiB. One that has no JSON form is stored as text. A
     * {@code CompletionStage} or {@code Future} is awaited when the handler returns, and cancelled on an interrupt.
     */
    public void result(Object result) {
        this.result = result;
    }

    /** The result that has been set so far, or null. */
    public Object currentResult() {
        return result;
    }

    /**
     * Reports progress to operators, and to the next attempt if this one fails: up to 4 KiB of JSON. Callbacks do not
     * report progress.
     */
    public void report(Object progress) {
        JsonNode json = Payload.encode(progress, codec);
        int size = Json.bytes(json).length;
        if (size > PROGRESS_MAX) {
            throw new IllegalArgumentException(
                    "progress is " + size + " bytes; at most " + PROGRESS_MAX + " are allowed");
        }
        progressListener.accept(json);
    }

    /** Declares that the callback's result will be reported later with {@link Client#done}. */
    public void later() {
        later = true;
    }

    /**
     * Whether the worker has interrupted this attempt, because it timed out, or the worker lost the lease or is stopping. Unlike the thread's
     * interrupt status, this is never reset. Callbacks are not interrupted.
     */
    public boolean isInterrupted() {
        return interruption.isDone();
    }

    /**
     * Runs the action in a new thread once the attempt {@linkplain #isInterrupted is interrupted}. Use it to stop work
     * that ignores thread interrupts.
     */
    public void onInterrupt(Runnable action) {
        interruption.thenRun(() -> Worker.daemon("horolog-interrupt", action));
    }

    /** Restores the thread's previous job when it is closed. */
    public interface Scope extends AutoCloseable {
        @Override
        void close();
    }

    /**
     * Makes tasks that this thread submits inherit the job's trace context, until the scope is closed. A handler's own
     * thread does so already.
     */
    public Scope makeCurrent() {
        Job previous = CURRENT.get();
        CURRENT.set(this);
        return previous == null ? CURRENT::remove : () -> CURRENT.set(previous);
    }

    static String currentTraceparent() {
        Job job = CURRENT.get();
        return job == null ? null : job.traceparent();
    }

    /** Calls the handler in this job's scope, and awaits its result. */
    void run(Handler handler) throws Exception {
        Scope scope = makeCurrent();
        try {
            handler.handle(this);
            Object pending = result;
            // Middleware may catch the future's failure, which must then not be thrown again.
            result = null;
            result = Futures.await(pending, this);
        } finally {
            scope.close();
        }
    }

    /** Logs a failed attempt, with the stack trace of the cause unless that is null or a request for a retry. */
    void logFailure(String error, Throwable cause) {
        String message = "the task %s/%s failed in attempt %s: %s".formatted(app(), id(), attempt(), error);
        try {
            Worker.LOG.log(Level.WARNING, message, cause instanceof RetryAfterException ? null : cause);
        } catch (RuntimeException | StackOverflowError e) {
            // The exception's own methods can fail.
            Worker.LOG.log(Level.WARNING, message);
        }
    }

    void interrupt() {
        interruption.complete(null);
    }

    /** The result as JSON, or null. The handler has succeeded, so its result must not fail the task. */
    JsonNode result() {
        try {
            return Payload.encode(result, codec);
        } catch (RuntimeException notJson) {
            try {
                return TextNode.valueOf(String.valueOf(result));
            } catch (RuntimeException | StackOverflowError notText) {
                return TextNode.valueOf(result.getClass().getName());
            }
        }
    }

    /** Whether the handler has called {@link #later}. */
    public boolean isLater() {
        return later;
    }
}
