package horolog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.sun.net.httpserver.HttpExchange;
import horolog.HorologException.Denied;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Map;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;

/** Tests workers against a mock server with short leases. */
class WorkerTest {
    private static final int SHORT = 5;

    private final Deque<ObjectNode> ready = new ArrayDeque<>();
    private final Map<String, Instant> held = new TreeMap<>();
    /** The distinct events that workers have reported. */
    private final TreeSet<String> events = new TreeSet<>();

    /** Lease duration in seconds. */
    private int lease = 60;

    /** How many outcomes or extensions the gateway lets through in one request. */
    private int itemsMax = Integer.MAX_VALUE;

    private int settled;
    private boolean lost;
    private boolean broken;

    private void add(int n, String fields) {
        for (int i = 0; i < n; i++) {
            String lease = "l" + (ready.size() + held.size());
            String task = "{'lease':'%s','queue':'mail','app':'shop','id':'1','fence':'4294967297','attempt':1,%s}";
            ready.add((ObjectNode) json(task.formatted(lease, fields)));
        }
    }

    private static JsonNode json(String text) {
        return Json.read(text.replace('\'', '"').getBytes(StandardCharsets.UTF_8));
    }

    private synchronized String respond(HttpExchange request, String text) {
        JsonNode body = json(text);
        ObjectNode response = Json.API.createObjectNode();
        if (broken) {
            return null;
        }
        if (text.contains("\"result\":\"rejected\"")) {
            return "400 {\"type\":\"/problems/malformed\",\"detail\":\"no\"}";
        }
        if (body.path("settle").size() + body.path("leases").size() > itemsMax
                || itemsMax == 1 && request.getRequestURI().getPath().endsWith("extend") && text.contains("progress")) {
            events.add("too large");
            return "413 <html>";
        }
        switch (request.getRequestURI().getPath()) {
            case "/v1/leases" -> {
                response.set("settled", settle(body.path("settle")));
                long end = System.nanoTime() + (body.path("wait").asText().equals("0ms") ? 0 : 300_000_000);
                while (ready.isEmpty() && System.nanoTime() < end) {
                    pause();
                }
                ArrayNode tasks = response.putArray("tasks");
                for (int n = body.path("max").asInt(); n > 0 && !ready.isEmpty(); n--) {
                    tasks.add(hold(ready.remove()));
                }
            }
            case "/v1/leases/extend" -> {
                for (JsonNode lease : body.path("leases")) {
                    if (lease.has("progress")) {
                        events.add("progress " + lease.path("progress"));
                    }
                    if (lost) {
                        ((ObjectNode) lease).put("lost", "cancelled").put("revoked", true);
                    } else if (held.containsKey(lease.path("lease").asText())) {
                        hold((ObjectNode) lease);
                    }
                }
                response.set("leases", body.path("leases"));
            }
            case "/v1/leases/settle" -> response.set("leases", settle(body.path("leases")));
            default -> {
                events.add(request.getRequestMethod() + " " + held.size() + " left");
                response.put("released", held.size());
            }
        }
        return "200 " + response;
    }

    private void pause() {
        try {
            wait(10);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private ObjectNode hold(ObjectNode task) {
        Instant until = Instant.now().plusSeconds(lease);
        held.put(task.path("lease").asText(), until);
        return task.put("until", until.toString());
    }

    private ArrayNode settle(JsonNode leases) {
        ArrayNode results = Json.API.createArrayNode();
        for (JsonNode lease : leases) {
            results.addObject().set("lease", lease.get("lease"));
            Instant until = held.remove(((ObjectNode) lease).remove("lease").asText());
            events.add(lease + (until == null || Instant.now().isAfter(until) ? " too late" : ""));
            settled++;
        }
        return results;
    }

    private synchronized void awaitMessage(String message) throws InterruptedException {
        while (!events.contains(message)) {
            wait(10);
        }
    }

    private synchronized int settled() {
        return settled;
    }

    /** Runs a worker until the wanted number of tasks have finished. */
    private String work(int wanted, Duration grace, Consumer<Worker> prepare) throws Exception {
        try (Receiver node = new Receiver(this::respond)) {
            Worker worker = new Worker(Client.to(node.address())).slots(4).grace(grace);
            prepare.accept(worker);
            worker.start();
            for (int i = 0; settled() < wanted && i < 3_000; i++) {
                Thread.sleep(10);
            }
            worker.close();
        }
        return String.join("\n", events);
    }

    @Test
    void threadLocalValuesDoNotReachTheNextTask() throws Exception {
        add(40, "'payload':1");
        ThreadLocal<AtomicInteger> tasksOfThread = ThreadLocal.withInitial(AtomicInteger::new);
        Handler count = job -> job.result(tasksOfThread.get().incrementAndGet());
        String events = work(40, Duration.ofSeconds(5), worker -> worker.on("mail", count));
        assertEquals("DELETE 0 left\n{\"result\":1}", events);
    }

    @Test
    void tasksKeepTheirLeasesWhileTheExecutorBlocks() throws Exception {
        lease = SHORT;
        add(2, "'payload':1");
        AtomicInteger started = new AtomicInteger();
        Handler firstIsSlow = job -> Thread.sleep(started.incrementAndGet() == 1 ? 1_200 * SHORT : 0);
        String events = work(
                2,
                Duration.ofSeconds(5),
                worker -> worker.executor(Runnable::run).on("mail", firstIsSlow));
        assertEquals("DELETE 0 left\n{}", events);
    }

    @Test
    void taskThatTheExecutorRejectsSpendsNoAttempt() throws Exception {
        add(1, "'payload':1");
        Executor full = task -> {
            throw new RejectedExecutionException();
        };
        String events =
                work(1, Duration.ofSeconds(5), worker -> worker.executor(full).on("mail", job -> {}));
        assertEquals("DELETE 0 left\n{\"snooze\":\"1000ms\"}", events);
    }

    @Test
    void runsTasksWithinSlotLimit() throws Exception {
        add(100, "'payload':{'to':'a'}");
        AtomicInteger running = new AtomicInteger();
        AtomicInteger peak = new AtomicInteger();
        String events = work(
                100,
                Duration.ofSeconds(5),
                worker -> worker.on("mail", job -> {
                    peak.accumulateAndGet(running.incrementAndGet(), Math::max);
                    Thread.sleep(5);
                    running.decrementAndGet();
                    job.result(job.payload(JsonNode.class).path("to"));
                }));
        assertEquals("DELETE 0 left\n{\"result\":\"a\"}", events);
        assertTrue(peak.get() > 1 && peak.get() <= 4, peak.toString());
        assertEquals(100, settled);
    }

    @Test
    void settlementsReflectHandlerOutcomes() throws Exception {
        for (int i = 1; i <= 4; i++) {
            add(1, "'payload':" + i);
        }
        add(1, "'invoke':{'name':'stock.take','arguments':[{'type':'long','value':'3'}]},'payload':{'order':17}");
        String events = work(
                5,
                Duration.ofSeconds(5),
                worker -> worker.onInvoke(
                                "stock.take",
                                job -> job.result(job.argument(0, long.class)
                                        + job.params(JsonNode.class).size()))
                        .on("mail", job -> {
                            switch (job.payload(int.class)) {
                                case 1 -> throw new FinalException("no");
                                case 2 -> throw new RetryAfterException(Duration.ofMinutes(1), "later");
                                case 3 -> throw new AssertionError("oops\n  again");
                                default -> assertEquals(4294967297L, job.fence());
                            }
                        }));
        assertEquals("""
                DELETE 0 left
                {"ok":false,"error":"AssertionError: oops again"}
                {"ok":false,"error":"later","retry_after":"60000ms"}
                {"ok":false,"error":"no","final":true}
                {"result":4}
                {}""", events);
    }

    @Test
    void longTaskKeepsLeaseAndReportsProgress() throws Exception {
        lease = SHORT;
        add(1, "'progress':{'row':7}");
        String events = work(
                1,
                Duration.ofSeconds(5),
                worker -> worker.on("mail", job -> {
                    Thread.sleep(2_000 * SHORT);
                    job.report(job.progress(JsonNode.class).path("row").asInt() * 10);
                    awaitMessage("progress 70");
                    job.report(71);
                    throw new IllegalStateException("broke down");
                }));
        assertEquals(
                "DELETE 0 left\nprogress 70\n{\"ok\":false,\"error\":\"IllegalStateException: broke down\",\"progress\":71}",
                events);
    }

    private synchronized void change(boolean broken, String events) {
        this.broken = broken;
        if (events != null) {
            this.events.add(events);
            settled++;
        }
    }

    @Test
    void interruptsTaskWhenLeaseIsLost() throws Exception {
        lost = true;
        workUntilInterrupted(false);
    }

    @Test
    void interruptsTaskWhenLeaseCannotBeExtended() throws Exception {
        workUntilInterrupted(true);
    }

    private void workUntilInterrupted(boolean breaks) throws Exception {
        lease = SHORT;
        add(1, "'payload':1");
        String events = work(
                1,
                Duration.ofSeconds(5),
                worker -> worker.on("mail", job -> {
                    change(breaks, null);
                    try {
                        Thread.sleep(60_000);
                    } catch (InterruptedException e) {
                        change(false, "interrupted");
                    }
                }));
        String expected = breaks ? "DELETE 1 left\ninterrupted" : "DELETE 0 left\ninterrupted\n{\"release\":true}";
        assertTrue(events.startsWith(expected), events);
    }

    @Test
    void shutdownReleasesUnfinishedTasks() throws Exception {
        add(1, "'payload':1");
        add(1, "'payload':1000");
        add(1, "'payload':60000");
        String events = work(
                1,
                Duration.ofSeconds(5),
                worker -> worker.on("mail", job -> {
                    Thread.sleep(job.payload(long.class));
                }));
        assertEquals("DELETE 0 left\n{\"release\":true}\n{}", events);
    }

    @Test
    void rejectedOutcomeFailsAlone() throws Exception {
        add(1, "'payload':'rejected'");
        add(3, "'payload':'accepted'");
        String events = work(
                4, Duration.ofSeconds(5), worker -> worker.on("mail", job -> job.result(job.payload(String.class))));
        assertEquals("""
                DELETE 0 left
                {"ok":false,"error":"the server rejected the outcome: no"}
                {"result":"accepted"}""", events);
    }

    @Test
    void requestsThatAreTooLargeForAGatewayAreSplit() throws Exception {
        lease = SHORT;
        itemsMax = 1;
        add(4, "'payload':1");
        String events = work(
                4,
                Duration.ofSeconds(5),
                worker -> worker.on("mail", job -> {
                    job.report("too large");
                    Thread.sleep(1_200 * SHORT);
                }));
        assertEquals("DELETE 0 left\ntoo large\n{}", events);
        assertEquals(4, settled);
    }

    @Test
    void failureIsDistinctFromAnOutageAndCallsBack() throws Exception {
        AtomicReference<String> response = new AtomicReference<>("401 <html>");
        try (Receiver node = new Receiver((request, body) -> response.get())) {
            Worker worker =
                    new Worker(Client.to(node.address()).withTimeout(Duration.ofSeconds(1))).on("mail", job -> {});
            CompletableFuture<RuntimeException> failure = new CompletableFuture<>();
            worker.onFailure(cause -> {
                throw new IllegalStateException("a broken callback does not affect the next");
            });
            worker.onFailure(cause -> {
                worker.close();
                failure.complete(cause);
            });
            worker.start();
            assertTimeoutPreemptively(Duration.ofMinutes(1), () -> {
                while (!worker.health().reason().contains("not from horolog")) {
                    Thread.sleep(10);
                }
            });
            assertFalse(worker.health().failed());
            response.set("401 {\"type\":\"/problems/unauthorized\"}");
            assertInstanceOf(Denied.class, failure.get(1, TimeUnit.MINUTES));
            assertTrue(worker.health().failed());
        }
    }

    @Test
    void invalidAddressStopsAWorkerThatHasNoOther() {
        Worker worker = new Worker(Client.to("localhost:7400")).on("mail", job -> {});
        assertTrue(
                assertThrows(HorologException.class, worker::run).getMessage().contains("invalid address"));
    }

    @Test
    void runThrowsIfRejectedOrWithoutQueue() {
        assertThrows(IllegalStateException.class, () -> new Worker(Client.to("http://a")).run());
        try (Receiver node = new Receiver((request, body) -> "401 {\"type\":\"/problems/unauthorized\"}")) {
            Worker worker = new Worker(Client.to(node.address())).on("mail", job -> {});
            assertThrows(Denied.class, worker::run);
        }
    }
}
