package horolog;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.fasterxml.jackson.annotation.JsonSubTypes;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.PropertyNamingStrategies;
import horolog.testing.FakeClient;
import horolog.testing.TestOutcome;
import horolog.testing.TestWorker;
import java.math.BigDecimal;
import java.time.Duration;
import java.time.LocalDate;
import java.time.OffsetDateTime;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import tools.jackson.databind.json.JsonMapper;

class PayloadCodecTest {
    record Order(UUID orderId, BigDecimal amount, LocalDate date) {}

    record Line(int lineNumber) {}

    static Stream<PayloadCodec> snakeCase() {
        return Stream.of(
                new Jackson2Codec(new ObjectMapper()
                        .findAndRegisterModules()
                        .setPropertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE)),
                new Jackson3Codec(JsonMapper.builder()
                        .propertyNamingStrategy(tools.jackson.databind.PropertyNamingStrategies.SNAKE_CASE)
                        .build()));
    }

    static Stream<PayloadCodec> all() {
        return Stream.concat(Stream.of(PayloadCodec.standard()), snakeCase());
    }

    @ParameterizedTest
    @MethodSource("all")
    void valuesSurviveTheServer(PayloadCodec codec) throws Exception {
        Client client = Node.client().withCodec(codec);
        TaskDefinition<List<Order>> orders = TaskDefinition.of("shop", "orders", new TypeReference<>() {});
        List<Order> sent = Stream.of("100.00", "19.90")
                .map(amount -> new Order(UUID.randomUUID(), new BigDecimal(amount), LocalDate.of(2027, 1, 31)))
                .toList();
        try (Worker worker = new Worker(client)
                .on(
                        orders,
                        (received, job) ->
                                received.equals(sent) ? received.get(0).amount() : received)) {
            worker.start();
            assertEquals(
                    "100.00",
                    client.await("shop", client.enqueue(orders, sent).id(), Duration.ofMinutes(1))
                            .result());
        }
    }

    @ParameterizedTest
    @MethodSource("snakeCase")
    void applicationMapperAlsoReadsTheStandardFormat(PayloadCodec codec) {
        TaskDefinition<Line> lines = TaskDefinition.of("shop", "lines", Line.class);
        TestWorker worker = new TestWorker(new Worker(new FakeClient(codec).client()).on(lines, (line, job) -> line));
        for (Object payload : List.of(
                new Line(7),
                Map.of("lineNumber", 7),
                Map.of("lineNumber", 7, "new", 1),
                Map.of("line_number", 7, "new", 1))) {
            assertEquals(
                    "{\"line_number\":7}",
                    worker.run(Submission.of("shop", Target.queue("lines", payload)))
                            .result());
        }
        Submission misfit = Submission.of("shop", Target.queue("lines", Map.of("line_number", "x")));
        assertEquals(TestOutcome.Kind.FINAL, worker.run(misfit).kind());
    }

    @ParameterizedTest
    @MethodSource("all")
    void targetKeepsThePayloadAsItWasPassed(PayloadCodec codec) {
        FakeClient fake = new FakeClient(codec);
        Map<String, Object> reused = new HashMap<>(Map.of("n", 1));
        Submission first = Submission.of("shop", Target.queue("q", reused));
        reused.put("n", Json.API.createArrayNode().add(2));
        fake.client().submitMany(List.of(first, Submission.of("shop", Target.queue("q", reused))));
        assertEquals(
                "[{\"n\":1}, {\"n\":[2]}]",
                fake.submissions().stream()
                        .map(task -> task.at("/target/payload"))
                        .toList()
                        .toString());
    }

    @JsonTypeInfo(use = JsonTypeInfo.Id.NAME, property = "type")
    @JsonSubTypes(@JsonSubTypes.Type(value = Card.class, name = "card"))
    interface Payment {}

    record Card(String digits) implements Payment {}

    record Envelope<T>(T body) {}

    record Basket(int lineNumber, int giftCount) {}

    private static <P> TestOutcome run(PayloadCodec codec, TaskDefinition<P> task, Submission submission, P expected) {
        Worker worker = new Worker(new FakeClient(codec).client()).on(task, (given, job) -> given.equals(expected));
        return new TestWorker(worker).run(submission);
    }

    @ParameterizedTest
    @MethodSource("all")
    void genericPayloadKeepsTypeIds(PayloadCodec codec) {
        TaskDefinition<List<Envelope<Payment>>> task = TaskDefinition.of("shop", "q", new TypeReference<>() {});
        List<Envelope<Payment>> payload = List.of(new Envelope<>(new Card("1")));
        assertEquals("true", run(codec, task, task.submission(payload), payload).result());
    }

    @ParameterizedTest
    @MethodSource("snakeCase")
    void missingPrimitiveIsZeroInEitherFormat(PayloadCodec codec) {
        TaskDefinition<Basket> task = TaskDefinition.of("shop", "q", Basket.class);
        for (String field : List.of("line_number", "lineNumber")) {
            Submission older = Submission.of("shop", Target.queue("q", Map.of(field, 7)));
            assertEquals("true", run(codec, task, older, new Basket(7, 0)).result(), field);
        }
    }

    @Test
    void fallbackDoesNotAcceptWhatAStrictMapperRejects() {
        PayloadCodec strict = new Jackson2Codec(new ObjectMapper()
                .disable(DeserializationFeature.ACCEPT_FLOAT_AS_INT)
                .enable(DeserializationFeature.FAIL_ON_MISSING_CREATOR_PROPERTIES));
        TaskDefinition<Line> task = TaskDefinition.of("shop", "q", Line.class);
        for (Object payload : List.of(Map.of("lineNumber", 2.9), Map.of())) {
            Submission invalid = Submission.of("shop", Target.queue("q", payload));
            assertEquals(
                    TestOutcome.Kind.FINAL, run(strict, task, invalid, null).kind());
        }
    }

    @Test
    void standardCodecKeepsTheOffset() {
        TaskDefinition<OffsetDateTime> task = TaskDefinition.of("shop", "q", OffsetDateTime.class);
        OffsetDateTime time = OffsetDateTime.parse("2027-01-01T00:30+02:00");
        assertEquals(
                "true",
                run(PayloadCodec.standard(), task, task.submission(time), time).result());
    }

    @Test
    void taskCanBeCreatedWithoutAResult() {
        Task task = new Task(
                "shop",
                "1",
                Task.Stage.DONE,
                null,
                1,
                null,
                null,
                null,
                null,
                null,
                null,
                null,
                null,
                null,
                null,
                null,
                null,
                0,
                null,
                0,
                null);
        assertEquals(null, task.result());
    }
}
