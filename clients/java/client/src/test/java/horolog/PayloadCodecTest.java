package horolog;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.PropertyNamingStrategies;
import horolog.testing.FakeClient;
import horolog.testing.TestOutcome;
import horolog.testing.TestWorker;
import java.math.BigDecimal;
import java.time.Duration;
import java.time.LocalDate;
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
        for (Object payload : List.of(new Line(7), Map.of("lineNumber", 7), Map.of("line_number", 7, "new", 1))) {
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
