package horolog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import horolog.HorologException.Changed;
import horolog.HorologException.Conflict;
import horolog.HorologException.Invalid;
import horolog.HorologException.NotFound;
import horolog.Schedules.Change;
import horolog.Task.Stage;
import java.lang.reflect.Modifier;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.Test;

/** Tests the client against a real node. */
class ContractTest {
    private static final Duration TIMEOUT = Duration.ofSeconds(30);
    private static final Duration HOUR = Duration.ofHours(1);
    private static final String UNREACHABLE_URL = "http://127.0.0.1:9/";

    private final Client client = Node.client();

    record Order(long order, String note) {}

    @Test
    void deliversWebhook() throws Exception {
        BlockingQueue<String> received = new LinkedBlockingQueue<>();
        try (Receiver receiver = new Receiver((request, body) -> {
            received.add(request.getRequestHeaders().getFirst("horolog-task") + " " + body);
            return "200 ";
        })) {
            Target target = Target.post(receiver.address(), new Order((1L << 62) + 1, "a < b & c"));
            Task task = client.submit(
                    Submission.of("shop", target).after(Duration.ofMillis(100)).label("order", "20"));
            assertEquals(
                    task.id() + " {\"order\":4611686018427387905,\"note\":\"a < b & c\"}",
                    received.poll(30, TimeUnit.SECONDS));
            Task ended = client.await("shop", task.id(), TIMEOUT);
            assertEquals(Stage.DONE, ended.stage());
            assertEquals(Map.of("order", "20"), ended.labels());
        }
    }

    @Test
    void changesAndCancelsTask() {
        Target target = Target.post(UNREACHABLE_URL, new byte[] {0, -1}).timeout(Duration.ofMillis(1500));
        Submission task = Submission.of("shop", target)
                .id("java-1")
                .after(HOUR)
                .placement("gpu=yes")
                .retry(Retry.attempts(3)
                        .list(Duration.ofSeconds(1), Duration.ofHours(36))
                        .jitter(0))
                .onFailure(Submission.next(Target.post(UNREACHABLE_URL, "text")).after(HOUR));
        Task first = client.submit(task);
        assertEquals(first.index(), client.submit(task).index());
        assertEquals("AP8=", first.target().at("/http/body_base64").asText());
        assertEquals("1d12h", first.retry().at("/backoff/list/1").asText());
        assertThrows(Conflict.class, () -> client.submit(task.retry(Retry.attempts(4))));

        Instant due = Instant.now().plus(2, ChronoUnit.HOURS).truncatedTo(ChronoUnit.MILLIS);
        Patch patch = new Patch().at(due).label("a", "b").ifMatch(first.etag());
        assertEquals(due, client.change("shop", "java-1", patch).dueAt());
        assertThrows(Changed.class, () -> client.change("shop", "java-1", patch));
        assertEquals(
                Map.of(),
                client.change("shop", "java-1", new Patch().label("a", null)).labels());
        assertThrows(TimeoutException.class, () -> client.await("shop", "java-1", Duration.ofMillis(100)));
        assertEquals(Stage.CANCELLED, client.cancel("shop", "java-1").stage());
        assertThrows(NotFound.class, () -> client.get("shop", "another"));
    }

    @Test
    void submitManyReportsEachResult() {
        List<Submission> tasks = new ArrayList<>();
        for (int i = 0; i < 2_500; i++) {
            tasks.add(Submission.of("many", Target.post(i == 1_200 ? "no address" : UNREACHABLE_URL, i))
                    .after(HOUR));
        }
        List<Submitted> results = client.submitMany(tasks);
        assertTrue(results.get(1_200).error() instanceof Invalid);
        assertEquals(2_499, results.stream().filter(Submitted::isNew).count());
        Task last = client.get("many", results.get(2_499).id());
        assertEquals(2_499, last.target().at("/http/body").asInt());
    }

    @Test
    void completesTaskExternally() throws Exception {
        BlockingQueue<Long> fences = new LinkedBlockingQueue<>();
        try (Receiver receiver = new Receiver((request, body) -> {
            fences.add(Long.parseLong(request.getRequestHeaders().getFirst("horolog-fence")));
            return "202 ";
        })) {
            Task task = client.submit(Submission.of("shop", Target.post(receiver.address(), "text")));
            long fence = fences.poll(30, TimeUnit.SECONDS);
            while (client.get("shop", task.id()).stage() != Stage.ACCEPTED) {
                Thread.sleep(10);
            }
            Task failed =
                    client.done("shop", task.id(), Outcome.failure("no paper").ofAttempt(fence));
            assertTrue(failed.error().contains("no paper"), failed.toString());
        }
    }

    private static Schedules declared(String owner, String... ids) {
        Schedules schedules = new Schedules(owner);
        for (String id : ids) {
            schedules.every(
                    "0 9 * * 1-5",
                    Schedule.of(id, Target.post(UNREACHABLE_URL, null)).zone("Europe/Berlin"));
        }
        return schedules;
    }

    @Test
    void schedulesAreApplied() {
        Map<String, Change> both = Map.of("j.one", Change.CREATE, "j.two", Change.CREATE);
        assertEquals(both, declared("a b", "j.one", "j.two").apply(client, true));
        assertEquals(both, declared("a b", "j.one", "j.two").apply(client, false));
        assertEquals(Map.of("j.three", Change.CREATE), declared("c", "j.three").apply(client, false));

        client.call("PUT", "/v1/calendars/java", Map.of("dates", List.of("12-25")));
        Schedules next = declared("a b", "j.two")
                .every(
                        "@every 90s",
                        Schedule.of("j.one", Target.post(UNREACHABLE_URL, null))
                                .jitter(Duration.ofSeconds(1))
                                .catchUpAll(HOUR, 10, Duration.ofSeconds(1))
                                .exclude(List.of("12-25"), List.of("SUN"))
                                .except("skip", "java")
                                .dst("after", "twice")
                                .overlap("skip"));
        Map<String, Change> changed = Map.of("j.two", Change.NONE, "j.one", Change.CHANGE);
        assertEquals(changed, next.apply(client, true));
        assertEquals(changed, next.apply(client, false));
        assertEquals(Map.of("j.two", Change.NONE, "j.one", Change.NONE), next.apply(client, false));
        Map<String, Change> removed = Map.of("j.two", Change.NONE, "j.one", Change.REMOVE);
        assertEquals(removed, declared("a b", "j.two").apply(client, true));
        assertEquals(removed, declared("a b", "j.two").apply(client, false));
        Map<String, Change> again = Map.of("j.one", Change.CREATE, "j.three", Change.NONE);
        assertEquals(again, declared("c", "j.one", "j.three").apply(client, true));
        assertEquals(again, declared("c", "j.one", "j.three").apply(client, false));

        Schedules others = declared("a b", "j.three");
        String reason = assertThrows(IllegalStateException.class, () -> others.apply(client, false))
                .getMessage();
        assertTrue(reason.contains("belongs to c"), reason);
    }

    /** The server's schemas must contain every model field, and the models every required field. */
    @Test
    void modelsMatchOpenApiSchemas() {
        JsonNode schemas = client.call("GET", "/openapi.json", null).at("/components/schemas");
        ((ObjectNode) schemas.at("/TargetDto/properties"))
                .setAll((ObjectNode) schemas.at("/ScheduleTarget/properties"));
        // The server accepts these fields, but its schema omits them.
        ((ObjectNode) schemas.at("/Patch/properties")).put("due_at", "").put("delay", "");
        Map<String, Class<?>> models = Map.of(
                "Submission", Submission.class,
                "TargetDto", Target.class,
                "HttpDto", Target.Http.class,
                "RetryDto", Retry.class,
                "Patch", Patch.class,
                "Task", Task.class,
                "Group", Task.Group.class,
                "DoneRequest", Outcome.class,
                "ScheduleDto", Schedule.class);
        List<String> wrong = new ArrayList<>();
        models.forEach((name, model) -> {
            List<String> fields = Arrays.stream(model.getDeclaredFields())
                    .filter(field -> (field.getModifiers() & (Modifier.STATIC | Modifier.TRANSIENT)) == 0)
                    .map(field -> field.getName().replaceAll("([A-Z])", "_$1").toLowerCase())
                    .filter(field -> !field.equals("etag"))
                    .toList();
            JsonNode schema = schemas.path(name);
            for (String field : fields) {
                if (!schema.path("properties").has(field)) {
                    wrong.add(name + "." + field + " is unknown to the server");
                }
            }
            for (JsonNode required : schema.path("required")) {
                if (!fields.contains(required.asText())) {
                    wrong.add(name + "." + required.asText() + " is missing from the model");
                }
            }
        });
        assertEquals(List.of(), wrong);
    }
}
