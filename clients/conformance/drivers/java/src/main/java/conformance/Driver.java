package conformance;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import horolog.Client;
import horolog.Outbox;
import horolog.Retry;
import horolog.Schedule;
import horolog.Schedules;
import horolog.Submission;
import horolog.Target;
import horolog.Task;
import horolog.TaskDefinition;
import horolog.TaskOptions;
import java.io.BufferedReader;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;

/** Runs the commands of the conformance suite with the Java client. */
public final class Driver {
    static final ObjectMapper JSON = new ObjectMapper();
    static final Client CLIENT = Client.fromEnvironment();
    private static final PrintStream OUT =
            new PrintStream(new FileOutputStream(FileDescriptor.out), true, StandardCharsets.UTF_8);

    record Mail(String to, int count) {}

    private Driver() {}

    public static void main(String[] args) throws Exception {
        emit("ready");
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            try {
                run(JSON.readTree(line));
            } catch (Exception e) {
                emit("error", "message", e.toString());
            }
        }
    }

    /** Writes an event with alternating field names and values. */
    static void emit(String event, Object... fields) {
        ObjectNode json = JSON.createObjectNode().put("event", event);
        for (int i = 0; i < fields.length; i += 2) {
            json.putPOJO((String) fields[i], fields[i + 1]);
        }
        OUT.println(json);
    }

    private static void run(JsonNode command) throws Exception {
        String app = command.path("app").asText();
        switch (command.path("command").asText()) {
            case "submit_many" -> {
                List<Submission> tasks = new ArrayList<>();
                Target target = Target.queue(command.path("queue").asText(), null);
                command.path("ids")
                        .forEach(id -> tasks.add(Submission.of(app, target).id(id.asText())));
                CLIENT.submitMany(tasks);
                emit("ok");
            }
            case "enqueue" -> enqueue(command);
            case "submit_each" -> CallCommands.submitEach(command);
            case "get" -> CallCommands.get(command);
            case "endpoint" -> CallCommands.endpoint(command);
            case "rule" -> CallCommands.rule(command);
            case "outbox" -> outbox(command);
            case "wait" -> {
                Task task = CLIENT.await(app, command.path("id").asText(), Duration.ofMinutes(5));
                emit("task", "stage", task.stage(), "result", task.result());
            }
            case "apply" -> {
                Map<String, String> changes = new TreeMap<>();
                schedules(command)
                        .apply(CLIENT, command.path("dry_run").asBoolean())
                        .forEach((id, change) -> changes.put(id, change.name().toLowerCase(Locale.ROOT)));
                emit("applied", "changes", changes);
            }
            case "worker" -> WorkerCommand.run(command);
            default -> throw new IllegalArgumentException("unknown command " + command);
        }
    }

    static TaskDefinition<Mail> definition(JsonNode command, String name) {
        TaskDefinition<Mail> definition = TaskDefinition.of(
                        command.path("app").asText(), command.path("queue").asText(), Mail.class)
                .defaults(new TaskOptions().retry(Retry.attempts(3)));
        return name == null ? definition : definition.named(name);
    }

    private static Mail mail(JsonNode command) {
        return new Mail(command.path("to").asText(), command.path("count").asInt());
    }

    static Duration millis(JsonNode value) {
        return value.isNumber() ? Duration.ofMillis(value.asLong()) : null;
    }

    private static void enqueue(JsonNode command) {
        Client client = CLIENT.withTraceparent(command.path("traceparent")::textValue);
        TaskDefinition<Mail> definition =
                definition(command, command.path("name").textValue());
        String id = command.path("id").textValue();
        Duration debounce = millis(command.path("debounce_ms"));
        if (debounce != null) {
            client.debounce(definition, id, mail(command), debounce, millis(command.path("max_delay_ms")));
        } else if (command.path("upsert").asBoolean()) {
            client.upsert(definition, id, mail(command));
        } else {
            client.enqueue(definition, mail(command), new TaskOptions().id(id));
        }
        emit("ok");
    }

    private static void outbox(JsonNode command) throws SQLException {
        List<Object> statements = new ArrayList<>();
        List<Object> parameters = new ArrayList<>();
        PreparedStatement statement = proxy(PreparedStatement.class, (self, method, arguments) -> {
            if (method.getName().equals("setString")) {
                parameters.add(arguments[1]);
            }
            return method.getReturnType() == int.class ? 1 : null;
        });
        Connection connection = proxy(Connection.class, (self, method, arguments) -> {
            statements.add(arguments[0]);
            return statement;
        });
        TaskOptions options = new TaskOptions().after(millis(command.path("delay_ms")));
        String id = CLIENT.outbox(Outbox.Dialect.SQLITE)
                .enqueue(connection, definition(command, null), mail(command), options);
        emit("sql", "statement", statements.get(0), "parameters", parameters, "id", id);
    }

    private static <T> T proxy(Class<T> type, InvocationHandler handler) {
        return type.cast(Proxy.newProxyInstance(Driver.class.getClassLoader(), new Class<?>[] {type}, handler));
    }

    static Schedules schedules(JsonNode command) {
        Schedules schedules = new Schedules(command.path("owner").asText());
        if (command.hasNonNull("revision")) {
            schedules.revision(command.path("revision").asLong());
        }
        Target target = Target.queue(command.path("queue").asText(), null);
        for (Map.Entry<String, JsonNode> entry : command.path("schedules").properties()) {
            Schedule schedule = Schedule.of(entry.getKey(), target);
            if (command.path("paused").asBoolean()) {
                schedule.paused();
            }
            if (command.has("catch_up_from")) {
                schedule.catchUpFrom(Instant.parse(command.path("catch_up_from").asText()));
            }
            if (command.has("end")) {
                schedule.between(null, Instant.parse(command.path("end").asText()));
            }
            schedules.every(entry.getValue().asText(), schedule, job -> emit("scheduled", "schedule", job.schedule()));
        }
        return schedules;
    }
}
