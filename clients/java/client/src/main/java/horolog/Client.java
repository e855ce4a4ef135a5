package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import horolog.HorologException.OutcomeUnknown;
import horolog.Transport.ApiResponse;
import horolog.Transport.Call;
import java.io.ByteArrayOutputStream;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.nio.charset.StandardCharsets;
import java.security.SecureRandom;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.TimeoutException;

/**
 * A thread-safe API client for a cluster. Any node serves any request; on failure the next address is tried. Requests
 * are retried while that is safe, within one total timeout.
 */
public final class Client {
    private static final Duration DEFAULT_TIMEOUT = Duration.ofSeconds(30);
    /** A batch is sent once it reaches either of these limits. */
    private static final int BATCH_TASKS = 1_000;

    private static final int BATCH_BYTES = 4 << 20;
    /** The polling interval of {@link #await} grows from the first value to the second, in milliseconds. */
    private static final long POLL_INTERVAL_MIN = 50;

    private static final long POLL_INTERVAL_MAX = 2_000;
    private static final SecureRandom RANDOM = new SecureRandom();

    final Transport transport;

    private Client(Transport transport) {
        this.transport = transport;
    }

    /** Creates a client from {@code HOROLOG_SERVER} (localhost by default) and {@code HOROLOG_TOKEN}. */
    public static Client fromEnvironment() {
        String address = System.getenv().getOrDefault("HOROLOG_SERVER", "http://127.0.0.1:7400");
        return to(address).withToken(System.getenv("HOROLOG_TOKEN"));
    }

    /** Creates a client for the given node addresses, such as {@code http://127.0.0.1:7400}. */
    public static Client to(String... addresses) {
        if (addresses.length == 0) {
            throw new IllegalArgumentException("at least one node address is required");
        }
        // Otherwise the first request would try to upgrade to HTTP/2.
        HttpClient http = HttpClient.newBuilder()
                .version(HttpClient.Version.HTTP_1_1)
                .connectTimeout(Duration.ofSeconds(5))
                .build();
        return new Client(new Transport(List.of(addresses), null, DEFAULT_TIMEOUT, http));
    }

    public Client withToken(String token) {
        return new Client(new Transport(transport.addresses, token, transport.timeout, transport.http));
    }

    /** Returns a client with this total timeout per request, including retries; 30 s by default. */
    public Client withTimeout(Duration timeout) {
        return new Client(new Transport(transport.addresses, transport.token, timeout, transport.http));
    }

    /** Returns a client that uses this HTTP client, for example for custom certificates or a proxy. */
    public Client withHttp(HttpClient http) {
        return new Client(new Transport(transport.addresses, transport.token, transport.timeout, http));
    }

    /** Submits a task. Idempotent for the same id and content. */
    public Task submit(Submission task) {
        Call call = new Call("POST", "/v1/tasks", withId(task));
        call.idempotencyKey = "always".equals(task.replace) ? newId() : null;
        return task(call);
    }

    /** Serializes a task and generates a missing id before the first try, so that retries are safe. */
    private static ObjectNode withId(Submission task) {
        ObjectNode withId = Json.API.valueToTree(task);
        if (!withId.has("id")) {
            withId.put("id", newId());
        }
        return withId;
    }

    /**
     * Submits tasks in batches and returns one result per task, in order. A rejected task does not affect the others.
     */
    public List<Submitted> submitMany(Collection<Submission> tasks) {
        List<ObjectNode> withId = tasks.stream().map(Client::withId).toList();
        List<byte[]> lines = withId.stream().map(Json::bytes).toList();
        Submitted[] results = new Submitted[lines.size()];
        for (int i = 0; i < results.length; i++) {
            results[i] = new Submitted(withId.get(i).get("id").asText(), 0, false, null);
        }
        for (int next = 0; next < results.length; ) {
            List<Integer> pending = new ArrayList<>();
            for (int size = 0; next < results.length && pending.size() < BATCH_TASKS && size < BATCH_BYTES; next++) {
                size += lines.get(next).length + 1;
                pending.add(next);
            }
            submitBatch(lines, pending, results);
        }
        return Arrays.asList(results);
    }

    /** Resends the pending lines until each has a definitive result or the timeout expires. */
    private void submitBatch(List<byte[]> lines, List<Integer> pending, Submitted[] results) {
        long deadline = System.nanoTime() + transport.timeout.toNanos();
        for (int tries = 1; !pending.isEmpty(); tries++) {
            ByteArrayOutputStream body = new ByteArrayOutputStream();
            for (int i : pending) {
                body.writeBytes(lines.get(i));
                body.write('\n');
            }
            Call call = new Call("POST", "/v1/tasks/batch", body.toByteArray());
            call.contentType = "application/x-ndjson";
            call.timeout = Duration.ofNanos(Math.max(1, deadline - System.nanoTime()));
            String[] responseLines;
            try {
                responseLines = new String(transport.send(call).body(), StandardCharsets.UTF_8).split("\n");
            } catch (HorologException e) {
                pending.forEach(i -> results[i] = withFailure(results[i], e));
                return;
            }
            Duration pause = Duration.ZERO;
            List<Integer> retry = new ArrayList<>();
            for (int n = 0; n < pending.size(); n++) {
                int i = pending.get(n);
                JsonNode line =
                        Json.read((n < responseLines.length ? responseLines[n] : "").getBytes(StandardCharsets.UTF_8));
                int status = line.path("status").asInt();
                if (status >= 200 && status < 400) {
                    results[i] =
                            new Submitted(results[i].id(), line.path("index").asLong(), status == 201, null);
                    continue;
                }
                HorologException failure = status == 0
                        ? new OutcomeUnknown(0, "", "the response ended before this task's result", null, null)
                        : HorologException.of(status, line);
                if (call.isRetryable(failure)) {
                    results[i] = withFailure(results[i], failure);
                    retry.add(i);
                    Duration delay = Transport.backoff(tries, failure);
                    pause = delay.compareTo(pause) > 0 ? delay : pause;
                } else {
                    results[i] = new Submitted(results[i].id(), 0, false, failure);
                }
            }
            pending = retry;
            if (!pending.isEmpty() && (deadline - System.nanoTime() <= pause.toNanos() || !Transport.sleep(pause))) {
                return;
            }
        }
    }

    /** Records a failure, unless an earlier try may have taken effect. */
    private static Submitted withFailure(Submitted result, HorologException failure) {
        boolean unknown = result.error() instanceof OutcomeUnknown;
        return unknown ? result : new Submitted(result.id(), 0, false, failure);
    }

    public Task get(String app, String id) {
        return task(new Call("GET", path(app, id), null));
    }

    /** Cancels a pending or leased task. No delivery starts after a successful cancellation. */
    public Task cancel(String app, String id) {
        return task(new Call("DELETE", path(app, id), null));
    }

    /** Updates a task that has not started. */
    public Task change(String app, String id, Patch patch) {
        Call call = new Call("PATCH", path(app, id), patch);
        call.ifMatch = patch.ifMatch;
        return task(call);
    }

    /** Completes a task externally, for example after its webhook returned 202. */
    public Task done(String app, String id, Outcome outcome) {
        return task(new Call("POST", path(app, id) + "/done", outcome));
    }

    /** Blocks until the task has finished. */
    public Task await(String app, String id, Duration atMost) throws TimeoutException, InterruptedException {
        long deadline = System.nanoTime() + atMost.toNanos();
        for (long pause = POLL_INTERVAL_MIN; ; pause = Math.min(pause * 3 / 2, POLL_INTERVAL_MAX)) {
            Task task = get(app, id);
            if (task.stage().isFinal()) {
                return task;
            }
            long remaining = (deadline - System.nanoTime()) / 1_000_000;
            if (remaining <= 0) {
                throw new TimeoutException("the task " + app + "/" + id + " is " + task.stage() + " after " + atMost);
            }
            Thread.sleep(Math.min(pause, remaining));
        }
    }

    /** Calls an API route that has no dedicated method. */
    public JsonNode call(String method, String path, Object body) {
        return transport.send(new Call(method, path, body)).json();
    }

    private Task task(Call call) {
        ApiResponse response = transport.send(call);
        ObjectNode task = (ObjectNode) response.json();
        task.put("etag", response.headers().firstValue("etag").orElse(null));
        return Json.as(task, Task.class);
    }

    private static String path(String app, String id) {
        return "/v1/tasks/" + encode(app) + "/" + encode(id);
    }

    static String encode(String part) {
        return URLEncoder.encode(part, StandardCharsets.UTF_8).replace("+", "%20");
    }

    /** Returns a UUIDv7. Time-ordered ids keep tasks that are submitted together adjacent. */
    static String newId() {
        long high = System.currentTimeMillis() << 16 | 0x7000 | RANDOM.nextInt(1 << 12);
        long low = RANDOM.nextLong() >>> 2 | Long.MIN_VALUE;
        return new UUID(high, low).toString();
    }
}
