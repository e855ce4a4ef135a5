package horolog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.testing.FakeClient;
import horolog.testing.TestOutcome;
import horolog.testing.TestOutcome.Kind;
import horolog.testing.TestWorker;
import java.io.ByteArrayOutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Tests typed tasks, futures and the test helpers. */
class TypedTaskTest {
    record Mail(String to) {}

    private static final TaskDefinition<Mail> MAIL = TaskDefinition.of("shop", "typed", Mail.class);
    private static final TaskDefinition<Mail> SEND = MAIL.named("mail.send");

    private final FakeClient fake = new FakeClient();
    private final Client client = fake.client();

    /** Returns the compiler's errors. */
    private static String compile(Path dir, String statement) throws Exception {
        Path file = Files.writeString(dir.resolve("Use.java"), """
                import horolog.*;
                class Use {
                    static class Mail { String to; Mail to(String to) { this.to = to; return this; } }
                    void use(Client client, Worker worker, TaskDefinition<Mail> task) { %s; }
                }""".formatted(statement));
        ByteArrayOutputStream errors = new ByteArrayOutputStream();
        int status = ToolProvider.getSystemJavaCompiler().run(null, null, errors, "-proc:none", file.toString());
        return status == 0 ? "" : errors.toString();
    }

    @Test
    void misspeltPayloadFieldDoesNotCompile(@TempDir Path dir) throws Exception {
        for (String use :
                List.of("client.enqueue(task, new Mail().%s(\"a\"))", "worker.on(task, (mail, job) -> mail.%s)")) {
            assertEquals("", compile(dir, use.formatted("to")));
            assertTrue(compile(dir, use.formatted("too")).contains("too"));
        }
        assertTrue(compile(dir, "client.enqueue(task, \"text\")").contains("enqueue"));
    }

    @Test
    void optionsOverrideDefaults() {
        TaskDefinition<Mail> task = SEND.defaults(new TaskOptions()
                .after(Duration.ofHours(1))
                .priority(1)
                .key("k")
                .label("a", "1"));
        client.enqueue(
                task,
                new Mail("a"),
                new TaskOptions().at(Instant.EPOCH).priority(2).label("b", "2"));
        JsonNode sent = fake.submissions().get(0);
        assertNull(sent.get("delay"));
        assertEquals("{\"a\":\"1\",\"b\":\"2\"}", sent.path("labels").toString());
        assertEquals(2, sent.at("/target/priority").asInt());
        assertEquals("k", sent.at("/target/key").asText());
    }

    @Test
    void misuseIsRejected() {
        Worker worker = new Worker(client).on(MAIL, (mail, job) -> null).on(SEND, (mail, job) -> null);
        assertThrows(IllegalArgumentException.class, () -> worker.on(MAIL, (mail, job) -> null));
        assertThrows(IllegalArgumentException.class, () -> worker.on(SEND, (mail, job) -> null));
        assertThrows(IllegalArgumentException.class, () -> worker.on("typed", job -> {}));
        assertThrows(IllegalArgumentException.class, () -> worker.onInvoke("mail.send", job -> {}));
        assertThrows(IllegalArgumentException.class, () -> MAIL.named("send"));
        assertThrows(IllegalArgumentException.class, () -> client.upsert(MAIL, null, new Mail("a")));
        TaskDefinition<String> text =
                TaskDefinition.of("shop", "typed", String.class).named("a.b");
        assertThrows(IllegalArgumentException.class, () -> client.enqueue(text, "no object"));
    }

    @Test
    void fakeRecordsTasksByDefinition() {
        client.upsert(SEND, "1", new Mail("first"));
        client.debounce(SEND, "1", new Mail("second"), Duration.ofSeconds(1));
        List<Submitted> batch =
                client.submitMany(List.of(MAIL.submission(new Mail("a")), MAIL.submission(new Mail("b"))));
        client.cancel("shop", batch.get(0).id());
        assertEquals(List.of(new Mail("second")), fake.payloads(SEND));
        assertEquals(List.of(new Mail("b")), fake.payloads(MAIL));
        assertThrows(
                HorologException.Conflict.class, () -> client.enqueue(SEND, new Mail("c"), new TaskOptions().id("1")));
        assertThrows(UnsupportedOperationException.class, () -> client.call("GET", "/v1/stats", null));
    }

    private TestOutcome run(TypedHandler<Mail> handler) {
        return new TestWorker(new Worker(client).on(SEND, handler))
                .withProgress(1)
                .run(SEND, new Mail("a"));
    }

    @Test
    void futuresDecideTheOutcome() {
        Duration minute = Duration.ofMinutes(1);
        assertEquals(
                "{\"to\":\"a\"}",
                run((mail, job) -> CompletableFuture.completedStage(mail)).result());
        assertEquals(
                Kind.FINAL,
                run((mail, job) -> CompletableFuture.failedFuture(new FinalException("no")))
                        .kind());
        assertEquals(
                new TestOutcome(Kind.RETRY, null, "later", minute, null),
                run((mail, job) -> CompletableFuture.failedStage(new RetryAfterException(minute, "later"))));
        assertEquals(
                "AssertionError: oops",
                run((mail, job) -> CompletableFuture.failedFuture(new AssertionError("oops")))
                        .error());
        TestOutcome snoozed = run((mail, job) -> CompletableFuture.runAsync(() -> {
            job.report(job.progress(int.class) + 1);
            throw new SnoozeException(minute);
        }));
        assertEquals(
                List.of(Kind.SNOOZED, minute, 2),
                List.of(snoozed.kind(), snoozed.delay(), snoozed.progress().asInt()));
    }

    @Test
    void middlewareSeesTheFailureOfAFuture() {
        Worker worker = new Worker(client)
                .on("typed", job -> job.result(CompletableFuture.failedFuture(new FinalException("no"))));
        worker.use((job, next) -> assertThrows(FinalException.class, () -> next.handle(job)));
        assertEquals(Kind.DONE, new TestWorker(worker).run(MAIL, new Mail("a")).kind());
    }

    @Test
    void callbackAwaitsFutureAndTreatsSnoozeAsRetry() {
        Job job = Dispatcher.job(Json.API.createObjectNode(), PayloadCodec.standard(), progress -> {});
        Reply reply = Reply.of(
                j -> j.result(CompletableFuture.failedFuture(new SnoozeException(Duration.ofSeconds(9)))), job);
        assertEquals(503, reply.status());
        assertEquals("9", reply.headers().get("retry-after"));
    }

    @Test
    void stoppingCancelsTheFuture() throws Exception {
        CompletableFuture<String> pending = new CompletableFuture<>();
        CountDownLatch started = new CountDownLatch(1);
        try (Worker worker = new Worker(Node.client()).grace(Duration.ZERO)) {
            worker.on(SEND, (mail, job) -> {
                started.countDown();
                return pending;
            });
            worker.start();
            Node.client().enqueue(SEND, new Mail("a"));
            assertTrue(started.await(60, TimeUnit.SECONDS));
        }
        assertTrue(pending.isCancelled());
    }

    @Test
    void resultIsCutAtACharacterBoundary() {
        assertEquals("€".repeat(341), run((mail, job) -> "€".repeat(400)).result());
    }
}
