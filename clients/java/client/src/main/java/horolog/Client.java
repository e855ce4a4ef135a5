package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.security.SecureRandom;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Supplier;

/**
 * A thread-safe API client for a cluster. Any node serves any request; on failure the next address is tried. Requests
 * are retried while that is safe, within one total timeout.
 */
public final class Client {
    private static final Duration DEFAULT_TIMEOUT = Duration.ofSeconds(30);
    /** The polling interval of {@link #await} grows from the first value to the second, in milliseconds. */
    private static final long POLL_INTERVAL_MIN = 50;

    private static final long POLL_INTERVAL_MAX = 2_000;
    /** The routes under {@code /v1} whose responses are not one JSON value. */
    private static final List<String> STREAMS = List.of("/v1/tasks/batch", "/v1/feed", "/v1/backup");

    private static final SecureRandom RANDOM = new SecureRandom();

    final Transport transport;

    private final PayloadCodec codec;
    private final Supplier<String> traceContext;

    private Client(Transport transport, PayloadCodec codec, Supplier<String> traceContext) {
        this.transport = transport;
        this.codec = Objects.requireNonNull(codec, "codec");
        this.traceContext = Objects.requireNonNull(traceContext, "traceparent");
    }

    /** Creates a client from {@code HOROLOG_SERVER}, as {@link #toServers} reads it, and {@code HOROLOG_TOKEN}. */
    public static Client fromEnvironment() {
        return toServers(System.getenv("HOROLOG_SERVER")).withToken(System.getenv("HOROLOG_TOKEN"));
    }

    /** Creates a client for comma-separated node addresses, or for localhost if there are none. */
    public static Client toServers(String servers) {
        String[] addresses = Arrays.stream(
                        Objects.requireNonNullElse(servers, "").split(","))
                .map(String::strip)
                .filter(address -> !address.isEmpty())
                .toArray(String[]::new);
        return addresses.length == 0 ? to("http://127.0.0.1:7400") : to(addresses);
    }

    /** Creates a client for the given node addresses, such as {@code http://127.0.0.1:7400}. */
    public static Client to(String... addresses) {
        if (addresses.length == 0) {
            throw new IllegalArgumentException("at least one node address is required");
        }
        Transport transport = new Transport(List.of(addresses), null, DEFAULT_TIMEOUT, newHttpClient(addresses));
        return new Client(transport, PayloadCodec.standard(), () -> null);
    }

    private static HttpClient newHttpClient(String[] addresses) {
        // Otherwise the first request would try to upgrade to HTTP/2.
        HttpClient.Builder http =
                HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).connectTimeout(Duration.ofSeconds(5));
        if (Arrays.stream(addresses).allMatch(address -> address.startsWith("http://"))) {
            // Without TLS, a response is only copied, which costs the selector thread less than waking another thread.
            // No caller's code runs there, because every request is sent with the blocking `send`.
            http.executor(Runnable::run);
        }
        return http.build();
    }

    public Client withToken(String token) {
        return new Client(
                new Transport(transport.addresses, token, transport.timeout, transport.http), codec, traceContext);
    }

    /** Returns a client with this total timeout per request, including retries; 30 s by default. */
    public Client withTimeout(Duration timeout) {
        return new Client(transport.withTimeout(timeout), codec, traceContext);
    }

    /** Returns a client that uses this HTTP client, for example for custom certificates or a proxy. */
    public Client withHttp(HttpClient http) {
        return new Client(
                new Transport(transport.addresses, transport.token, transport.timeout, http), codec, traceContext);
    }

    /** Returns a client that converts payloads, results and progress with this codec, also in its workers. */
    public Client withCodec(PayloadCodec codec) {
        return new Client(transport, codec, traceContext);
    }

    /**
     * Returns a client that asks this function for the W3C {@code traceparent} of each submit. If it returns null, a submit
     * inside a handler inherits the job's.
     */
    public Client withTraceparent(Supplier<String> traceparent) {
        return new Client(transport, codec, traceparent);
    }

    /** Returns a client for workers and waits, which no foreign response can reject. */
    Client persistent() {
        return new Client(transport.persistent(), codec, traceContext);
    }

    public PayloadCodec codec() {
        return codec;
    }

    private String traceparent() {
        String supplied = traceContext.get();
        return supplied == null || supplied.isEmpty() ? Job.currentTraceparent() : supplied;
    }

    /** Submits a task. Idempotent for the same id and content. Concurrent submits share requests. */
    public Task submit(Submission task) {
        return Task.read(transport.submit(submitCall(task)));
    }

    /**
     * Like {@link #submit}, without blocking. The future fails with a {@link HorologException}. Cancelling it ends the
     * retries, and withdraws the task if it has not been sent yet.
     */
    public CompletableFuture<Task> submitAsync(Submission task) {
        return transport.submitAsync(submitCall(task), Task::read);
    }

    private Call submitCall(Submission task) {
        Call call = new Call("POST", "/v1/tasks", task.toBytes(codec), Task::isTask);
        call.idempotencyKey = "always".equals(task.replace) ? newId() : null;
        call.traceparent = traceparent();
        return call;
    }

    /**
     * Submits tasks in batches and returns one result per task, in order. A rejected task does not affect the others.
     */
    public List<Submitted> submitMany(Collection<Submission> tasks) {
        List<ObjectNode> json = tasks.stream().map(task -> task.toJson(codec)).toList();
        return new BatchSubmitter(transport, traceparent()).submit(json);
    }

    /** Enqueues a typed task. */
    public <P> Task enqueue(TaskDefinition<P> definition, P payload) {
        return submit(definition.submission(payload));
    }

    /** Enqueues a typed task with options that override the definition's. */
    public <P> Task enqueue(TaskDefinition<P> definition, P payload, TaskOptions options) {
        return submit(definition.submission(payload, options));
    }

    /** Enqueues a typed task in place of any task with this id. */
    public <P> Task upsert(TaskDefinition<P> definition, String id, P payload) {
        return upsert(definition, id, payload, new TaskOptions());
    }

    /** Like {@link #upsert(TaskDefinition, String, Object)}, with options that override the definition's. */
    public <P> Task upsert(TaskDefinition<P> definition, String id, P payload, TaskOptions options) {
        return submit(replacement(definition, id, payload, options));
    }

    /** Upserts a task that runs once there has been no further call for {@code delay}. */
    public <P> Task debounce(TaskDefinition<P> definition, String id, P payload, Duration delay) {
        return debounce(definition, id, payload, delay, null);
    }

    /** Debounces a task that runs at most {@code maxDelay} (null for no limit) after the first call. */
    public <P> Task debounce(TaskDefinition<P> definition, String id, P payload, Duration delay, Duration maxDelay) {
        return debounce(definition, id, payload, delay, maxDelay, new TaskOptions());
    }

    /** Debounces a task with options, which must not include a due time or delay. */
    public <P> Task debounce(
            TaskDefinition<P> definition,
            String id,
            P payload,
            Duration delay,
            Duration maxDelay,
            TaskOptions options) {
        if (options.dueAt != null || options.delay != null) {
            throw new IllegalArgumentException("the options of a debounced task cannot set a due time or delay");
        }
        Objects.requireNonNull(delay, "delay");
        return submit(replacement(definition, id, payload, options)
                .at(null)
                .after(delay)
                .maxDelay(maxDelay));
    }

    private static <P> Submission replacement(TaskDefinition<P> definition, String id, P payload, TaskOptions options) {
        if (id == null || options.id != null && !options.id.equals(id)) {
            throw new IllegalArgumentException("replacing a task needs exactly one id");
        }
        return definition.submission(payload, options).id(id).replaceAlways();
    }

    /** Returns a helper that enqueues tasks in a database transaction, with this client's codec. */
    public Outbox outbox(Outbox.Dialect dialect) {
        return new Outbox(dialect, codec, "outbox", "payload");
    }

    /** Manages the application's endpoints. */
    public Endpoints endpoints(String app) {
        return new Endpoints(transport, app);
    }

    /** Manages the application's notification rules. Those of {@code *} watch all applications. */
    public NotificationRules notificationRules(String app) {
        return new NotificationRules(transport, app);
    }

    public Task get(String app, String id) {
        return task(new Call("GET", path(app, id), null, Task::isTask));
    }

    /** Cancels a pending or leased task. No delivery starts after a successful cancellation. */
    public Task cancel(String app, String id) {
        return task(new Call("DELETE", path(app, id), null, Task::isTask));
    }

    /** Updates a task that has not started. */
    public Task change(String app, String id, Patch patch) {
        Call call = new Call("PATCH", path(app, id), Json.bytes(patch, codec), Task::isTask);
        call.ifMatch = patch.ifMatch;
        return task(call);
    }

    /** Completes a task externally, for example after its webhook returned 202. */
    public Task done(String app, String id, Outcome outcome) {
        return task(new Call("POST", path(app, id) + "/done", Json.bytes(outcome, codec), Task::isTask));
    }

    /** Blocks until the task has finished, also through an outage, and returns it with its result. */
    public Task await(String app, String id, Duration atMost) throws TimeoutException, InterruptedException {
        long start = System.nanoTime();
        Client persistent = persistent();
        for (long pause = POLL_INTERVAL_MIN; ; pause = Math.min(pause * 3 / 2, POLL_INTERVAL_MAX)) {
            String state;
            try {
                Task task = persistent.get(app, id);
                if (task.stage().isFinal()) {
                    return task;
                }
                state = task.stage().toString();
            } catch (HorologException e) {
                if (!e.isTransient()) {
                    throw e;
                }
                state = "unreadable (" + e.getMessage() + ")";
            }
            long remaining = TimeUnit.MILLISECONDS.convert(atMost.minusNanos(System.nanoTime() - start));
            if (remaining <= 0) {
                throw new TimeoutException("the task " + app + "/" + id + " is " + state + " after " + atMost);
            }
            Thread.sleep(Math.min(pause, remaining));
        }
    }

    /** Calls an API route that has no dedicated method. */
    public JsonNode call(String method, String path, Object body) {
        Object encoded = body == null || body instanceof byte[] ? body : Json.bytes(body, codec);
        Call call = new Call(method, path, encoded, JsonNode::isContainerNode);
        if (method.equals("HEAD")
                || !path.startsWith("/v1/")
                || STREAMS.stream().anyMatch(path::startsWith)) {
            call.isAnswer = response -> !"text/html".equals(response.mediaType());
        }
        return transport.send(call).json();
    }

    private Task task(Call call) {
        return Task.read(transport.send(call));
    }

    private static String path(String app, String id) {
        return "/v1/tasks/" + encode(app) + "/" + encode(id);
    }

    static String encode(String part) {
        return URLEncoder.encode(part, StandardCharsets.UTF_8).replace("+", "%20");
    }

    /** Returns a UUIDv7. Time-ordered ids keep tasks that are submitted together adjacent. */
    static String newId() {
        // One call, because the generator has a lock.
        ByteBuffer random = ByteBuffer.allocate(Short.BYTES + Long.BYTES);
        RANDOM.nextBytes(random.array());
        long high = System.currentTimeMillis() << 16 | 0x7000 | random.getShort() & 0xfff;
        long low = random.getLong() >>> 2 | Long.MIN_VALUE;
        return new UUID(high, low).toString();
    }
}
