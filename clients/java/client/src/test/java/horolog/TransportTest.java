package horolog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import horolog.HorologException.Changed;
import horolog.HorologException.Conflict;
import horolog.HorologException.Denied;
import horolog.HorologException.Invalid;
import horolog.HorologException.NotFound;
import horolog.HorologException.OutcomeUnknown;
import horolog.HorologException.TooFast;
import horolog.HorologException.Unavailable;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests retries, failover and error mapping. */
class TransportTest {
    private static final String TASK = " {\"app\":\"shop\",\"id\":\"1\",\"stage\":\"scheduled\"}";
    private static final String NO_LEADER = "503 {\"type\":\"/problems/no-leader\",\"retry_after\":1}";

    private final List<String> bodies = Collections.synchronizedList(new ArrayList<>());

    /** Serves the responses in order and repeats the last one. */
    private Receiver responding(String... responses) {
        bodies.clear();
        return new Receiver((request, body) -> {
            bodies.add(body);
            return responses[Math.min(bodies.size(), responses.length) - 1];
        });
    }

    private static final Submission ANY = Submission.of("shop", Target.post("http://a", null));

    @Test
    void submitRetriesWithSameId() {
        try (Receiver node = responding(null, NO_LEADER, "504 {}", "201" + TASK)) {
            Client.to(node.address()).submit(ANY);
            assertEquals(4, bodies.size());
            assertEquals(1, bodies.stream().distinct().count());
            assertTrue(bodies.get(0).contains("\"id\":"), bodies.get(0));
        }
    }

    @Test
    void awaitOutlastsAnOutage() throws Exception {
        String outage = "503 {\"type\":\"/problems/no-leader\",\"retry_after\":60}";
        try (Receiver node = responding(outage, outage, "200 {\"stage\":\"done\"}")) {
            assertTrue(Client.to(node.address())
                    .await("shop", "1", Duration.ofMinutes(10))
                    .stage()
                    .isFinal());
            assertEquals(3, bodies.size());
        }
    }

    @Test
    void tokenIsTrimmedAndNeverPrinted() {
        try (Receiver node = new Receiver((request, body) ->
                "200 {\"header\":\"" + request.getRequestHeaders().getFirst("authorization") + "\"}")) {
            Client client = Client.to(node.address());
            assertEquals(
                    "Bearer secret",
                    client.withToken("secret\n")
                            .call("GET", "/", null)
                            .path("header")
                            .asText());
            Exception error = assertThrows(IllegalArgumentException.class, () -> client.withToken("sec\nret"));
            assertEquals("the token contains a control character", error.getMessage());
        }
    }

    @Test
    void upsertRetriesWithSameKey() {
        List<String> keys = Collections.synchronizedList(new ArrayList<>());
        try (Receiver node = new Receiver((request, body) -> {
            keys.add(request.getRequestHeaders().getFirst("idempotency-key"));
            return keys.size() == 1 ? "504 {}" : "200" + TASK;
        })) {
            Submission upsert = Submission.of("shop", Target.post("http://a", null));
            Client client = Client.to(node.address());
            client.submit(upsert.replaceAlways());
            client.submit(upsert);
            assertEquals(keys.get(0), keys.get(1));
            assertEquals(2, keys.stream().distinct().count());
        }
    }

    @Test
    void unknownOutcomeSurvivesLaterRejection() {
        // The requested delay exceeds the timeout, so the client gives up immediately.
        try (Receiver node = responding(null, "503 {\"type\":\"/problems/no-leader\",\"retry_after\":60}")) {
            Client client = Client.to(node.address()).withTimeout(Duration.ofSeconds(30));
            assertThrows(OutcomeUnknown.class, () -> client.submit(ANY));
            assertThrows(Unavailable.class, () -> client.submit(ANY));
        }
    }

    @Test
    void retryAfterIsHonoured() {
        try (Receiver node = responding("429 {\"type\":\"/problems/too-fast\",\"retry_after\":1}", "200" + TASK)) {
            long started = System.nanoTime();
            Client.to(node.address()).get("shop", "1");
            assertTrue(System.nanoTime() - started >= 1_000_000_000, "the client must wait for retry_after");
        }
        try (Receiver node = responding("429 {\"type\":\"/problems/too-fast\",\"retry_after\":100}")) {
            TooFast rejection =
                    assertThrows(TooFast.class, () -> Client.to(node.address()).get("shop", "1"));
            assertEquals(Duration.ofSeconds(100), rejection.retryAfter());
        }
    }

    @Test
    void failsOverToNextAddress() {
        Receiver gone = responding("200" + TASK);
        gone.close();
        try (Receiver node = responding("200" + TASK)) {
            Client client = Client.to(gone.address(), node.address());
            for (int i = 0; i < 3; i++) {
                client.get("shop", "1");
            }
            assertEquals(3, bodies.size());
        }
    }

    @Test
    void permanentErrorsAreNotRetried() {
        Map<String, Class<?>> rejections = Map.of(
                "409 {\"type\":\"/problems/content-differs\",\"detail\":\"the task exists\"}",
                Conflict.class,
                "412 {\"type\":\"/problems/changed\"}",
                Changed.class,
                "422 {\"type\":\"/problems/invalid\"}",
                Invalid.class,
                "401 {\"type\":\"/problems/unauthorized\"}",
                Denied.class,
                "503 {\"type\":\"/problems/feature-level\"}",
                Unavailable.class,
                "404 {\"type\":\"/problems/unknown-task\"}",
                NotFound.class,
                "403 <html>",
                Denied.class,
                "413 <html>",
                Invalid.class);
        rejections.forEach((response, type) -> {
            try (Receiver node = responding(response)) {
                Client client = Client.to(node.address());
                assertInstanceOf(type, assertThrows(HorologException.class, () -> client.cancel("shop", "1")));
                assertEquals(1, bodies.size(), response);
            }
        });
        try (Receiver node = responding((String) null)) {
            Patch patch = new Patch().after(Duration.ZERO).ifMatch("\"1-1\"");
            assertThrows(OutcomeUnknown.class, () -> Client.to(node.address()).change("shop", "1", patch));
            assertEquals(1, bodies.size(), "a conditional update must not be retried");
        }
    }

    @Test
    void foreignResponsesFailOverAndAreNeverAnAnswer() {
        Map<String, Class<?>> responses = Map.of(
                "404 <html>\n" + "x".repeat(10 * Server.EXCERPT_BYTES_MAX),
                Unavailable.class,
                "409 {\"type\":\"about:blank\"}",
                OutcomeUnknown.class,
                "302 ",
                Unavailable.class,
                "429 ",
                TooFast.class,
                "200 {\"status\":200,\"stage\":\"prod\"}",
                OutcomeUnknown.class,
                "204 ",
                OutcomeUnknown.class);
        responses.forEach((response, type) -> {
            try (Receiver gateway = new Receiver((request, body) -> response)) {
                Call call = new Call("POST", "/v1/tasks", "", Task::isTask);
                call.singleRound = true;
                HorologException failure = assertThrows(
                        HorologException.class,
                        () -> Client.to(gateway.address()).transport.send(call));
                assertInstanceOf(type, failure);
                String start = gateway.address() + "/v1/tasks: the response with status " + response.substring(0, 3);
                assertTrue(failure.getMessage().matches(start + " is not from horolog.{0,102}"), failure.getMessage());

                Submission task = Submission.of("gateway", Target.queue("gateway", null));
                assertTrue(Client.to(gateway.address(), Node.address())
                                .submit(task)
                                .index()
                        > 0);
                assertTrue(Client.to(gateway.address(), Node.address())
                                .submitMany(List.of(task))
                                .get(0)
                                .index()
                        > 0);
            }
        });
    }

    @Test
    void awaitOutlastsForeignRejectionsAndTimeouts() throws Exception {
        String slow = "408 {\"type\":\"/problems/request-timeout\"}";
        try (Receiver node = responding("403 <html>", "400 ", slow, "200 {\"id\":\"1\",\"stage\":\"done\"}")) {
            assertEquals(
                    "1",
                    Client.to(node.address())
                            .await("shop", "1", Duration.ofMinutes(1))
                            .id());
        }
    }

    @Test
    void invalidAddressIsSkipped() {
        try (Receiver node = responding("200" + TASK)) {
            assertEquals(
                    "1", Client.to("not a URL", node.address()).get("shop", "1").id());
        }
    }

    @Test
    @Timeout(60)
    void stalledBodyEndsAtTheDeadline() {
        try (Receiver node = new Receiver((request, body) -> {
            request.sendResponseHeaders(200, 100);
            request.getResponseBody().write('{');
            request.getResponseBody().flush();
            Transport.sleep(Duration.ofHours(1));
            throw new IOException("closed");
        })) {
            Client client = Client.to(node.address()).withTimeout(Duration.ofSeconds(1));
            assertThrows(HorologException.class, () -> client.submit(ANY));
        }
    }

    @Test
    void legacyErrorsKeepTheirClass() {
        assertThrows(Invalid.class, () -> Node.client().call("POST", "/submit", Map.of("unknown", 1)));
    }

    @Test
    void batchResendsOnlyPendingTasks() {
        String first = """
                200 {"status":201,"id":"a","index":5}
                {"type":"/problems/too-fast","status":429,"detail":"slow down"}
                {"type":"/problems/invalid","status":422,"detail":"no"}""";
        String second = "200 {\"status\":200,\"id\":\"b\",\"index\":6}\n{\"status\":201,\"id\":\"d\",\"index\":7}";
        try (Receiver node = responding(first, second)) {
            List<Submission> tasks = List.of("a", "b", "c", "d").stream()
                    .map(id -> Submission.of("shop", Target.queue("q", null)).id(id))
                    .toList();
            List<Submitted> results = Client.to(node.address()).submitMany(tasks);
            assertEquals(
                    List.of(5L, 6L, 0L, 7L),
                    results.stream().map(Submitted::index).toList());
            assertInstanceOf(Invalid.class, results.get(2).error());
            assertEquals(2, bodies.get(1).lines().count());
        }
    }
}
