package horolog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.sun.net.httpserver.HttpExchange;
import horolog.HorologException.OutcomeUnknown;
import horolog.testing.FakeClient;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.StringJoiner;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests shared requests against a server that responds only when told to. Two lone submits hang throughout. */
@Timeout(value = 2, unit = TimeUnit.MINUTES)
class SharedSubmitTest {
    private static final Duration SHORT = Duration.ofMillis(1);

    private record Request(List<String> ids, CompletableFuture<String> response) {
        void accept() {
            StringJoiner results = new StringJoiner(",", "200 {\"results\":[", "]}");
            ids.forEach(id -> results.add("{\"status\":201,\"etag\":\"1\",\"body\":" + task(id) + "}"));
            response.complete(ids.size() == 1 ? "201 " + task(ids.get(0)) : results.toString());
        }

        private static String task(String id) {
            return "{\"id\":\"" + id + "\",\"stage\":\"scheduled\"}";
        }
    }

    private final BlockingQueue<Request> requests = new LinkedBlockingQueue<>();
    private final Receiver node = new Receiver(this::respond);
    private final Client client = Client.to(node.address());
    private final List<CompletableFuture<Task>> hung = new ArrayList<>();
    /** A test holds this monitor to keep the timer from dividing the submits that it starts. */
    private final SubmitQueue queue = client.transport.servers.get(0).submits;

    private String respond(HttpExchange exchange, String body) {
        JsonNode json = Json.read(body.getBytes(StandardCharsets.UTF_8));
        Request request = new Request(json.findValuesAsText("id"), new CompletableFuture<>());
        requests.add(request);
        try {
            return request.response.get();
        } catch (InterruptedException | ExecutionException e) {
            return null;
        }
    }

    @BeforeEach
    void occupyConnections() throws InterruptedException {
        for (int i = 0; i < SubmitQueue.IN_FLIGHT_MAX; i++) {
            hung.add(client.submitAsync(task("hung")));
            assertEquals(List.of("hung"), requests.take().ids);
        }
    }

    @AfterEach
    void close() {
        hung.forEach(call -> call.cancel(true));
        node.close();
    }

    private static Submission task(String id) {
        return Submission.of("shop", Target.queue("q", null)).id(id);
    }

    private List<CompletableFuture<Task>> submitTogether(int count) {
        synchronized (queue) {
            return IntStream.range(0, count)
                    .mapToObj(n -> client.submitAsync(task("t" + n)))
                    .toList();
        }
    }

    private static Throwable failure(CompletableFuture<Task> call) {
        return assertThrows(ExecutionException.class, call::get).getCause();
    }

    @Test
    void fullRequestLeavesAndTheRestFollows() throws Exception {
        List<CompletableFuture<Task>> calls = submitTogether(SubmitQueue.SUBMITS_MAX + 2);
        List<Request> sent = List.of(requests.take(), requests.take());
        assertEquals(
                List.of(2, SubmitQueue.SUBMITS_MAX),
                sent.stream().map(request -> request.ids.size()).sorted().toList());
        sent.forEach(Request::accept);
        for (int n = 0; n < calls.size(); n++) {
            assertEquals("t" + n, calls.get(n).get().id());
        }
    }

    @Test
    void cancelledOrInterruptedSubmitIsNeverSent() throws Exception {
        CompletableFuture<Task> kept;
        synchronized (queue) {
            client.submitAsync(task("cancelled")).cancel(true);
            Thread.currentThread().interrupt();
            assertThrows(HorologException.Unavailable.class, () -> client.submit(task("interrupted")));
            assertTrue(Thread.interrupted());
            assertThrows(
                    HorologException.Unavailable.class,
                    () -> client.withTimeout(SHORT).submit(task("late")));
            kept = client.submitAsync(task("kept"));
        }
        Request request = requests.take();
        assertEquals(List.of("kept"), request.ids);
        request.accept();
        assertEquals("kept", kept.get().id());
    }

    @Test
    void callersLeaveASharedRequestWithoutFailingTheOthers() throws Exception {
        CompletableFuture<Task> impatient;
        List<CompletableFuture<Task>> calls;
        synchronized (queue) {
            calls = submitTogether(2);
            impatient = client.withTimeout(Duration.ofSeconds(2)).submitAsync(task("impatient"));
        }
        Request request = requests.take();
        calls.get(0).cancel(true);
        assertInstanceOf(OutcomeUnknown.class, failure(impatient));
        request.accept();
        assertEquals("t1", calls.get(1).get().id());
    }

    @Test
    void blockingCallbackHoldsUpNoOtherCaller() throws Exception {
        List<CompletableFuture<Task>> calls = submitTogether(2);
        CompletableFuture<Task> nested =
                calls.get(0).thenApply(first -> calls.get(1).join());
        requests.take().accept();
        assertEquals("t1", nested.get().id());
    }

    @Test
    void failureOfTheWholeRequestGivesEachCallerItsOwnError() throws Exception {
        List<CompletableFuture<Task>> calls = submitTogether(2);
        requests.take().response.complete("500 {\"type\":\"/problems/fault\"}");
        assertEquals("fault", ((HorologException) failure(calls.get(1))).type());
        assertNotSame(failure(calls.get(0)), failure(calls.get(1)));
    }

    @Test
    void incompleteResultsCountForNobody() throws Exception {
        List<CompletableFuture<Task>> calls = submitTogether(2);
        requests.take().response.complete("200 {\"results\":[{\"status\":201},{\"status\":201}]}");
        for (int repeated = 0; repeated < calls.size(); ) {
            Request request = requests.take();
            request.accept();
            repeated += request.ids.size();
        }
        assertEquals("t0", calls.get(0).get().id());
    }

    @Test
    void refusedSubmitsGoSinglyThroughBoundedConnections() throws Exception {
        List<CompletableFuture<Task>> calls = submitTogether(2 * SubmitQueue.SENDERS_MAX);
        requests.take().response.complete("405 ");
        List<Request> open = new ArrayList<>();
        while (open.size() < SubmitQueue.SENDERS_MAX - hung.size()) {
            open.add(requests.take());
        }
        assertEquals(null, requests.poll(100, TimeUnit.MILLISECONDS));
        open.forEach(Request::accept);
        for (int accepted = open.size(); accepted < calls.size(); accepted++) {
            Request request = requests.take();
            assertEquals(1, request.ids.size());
            request.accept();
        }
        assertEquals("t127", calls.get(127).get().id());
    }

    @Test
    void fakeClientTakesConcurrentSubmits() {
        FakeClient fake = new FakeClient();
        IntStream.range(0, 100)
                .mapToObj(n -> fake.client().submitAsync(task("t" + n)))
                .toList()
                .forEach(CompletableFuture::join);
        assertEquals(100, fake.submissions().size());
    }
}
