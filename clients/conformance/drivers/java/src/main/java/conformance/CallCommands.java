package conformance;

import static conformance.Driver.CLIENT;
import static conformance.Driver.emit;
import static conformance.Driver.millis;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.Client;
import horolog.Endpoint;
import horolog.EndpointSettings;
import horolog.Endpoints;
import horolog.HorologException;
import horolog.NotificationRule;
import horolog.NotificationRuleSettings;
import horolog.NotificationRules;
import horolog.Submission;
import horolog.Target;
import horolog.Task;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.function.Supplier;

/** The commands that report the result or the failure of a call. */
final class CallCommands {
    private CallCommands() {}

    /** Alternates between blocking and asynchronous submits, so that every scenario covers both. */
    static void submitEach(JsonNode command) {
        List<CompletableFuture<Task>> calls = new ArrayList<>();
        for (JsonNode task : command.path("tasks")) {
            Client client = client(command).withTraceparent(task.path("traceparent")::textValue);
            Target target = Target.queue(task.path("queue").asText(), task.get("payload"));
            Submission submission = Submission.of(command.path("app").asText(), target)
                    .id(task.path("id").asText())
                    .after(millis(task.path("delay_ms")));
            switch (task.path("replace").asText()) {
                case "always" -> submission.replaceAlways();
                case "final" -> submission.replaceFinal();
                default -> {}
            }
            calls.add(
                    calls.size() % 2 == 0
                            ? CompletableFuture.supplyAsync(
                                    () -> client.submit(submission), call -> new Thread(call).start())
                            : client.submitAsync(submission));
        }
        emit(
                "submitted",
                "results",
                calls.stream().map(call -> result(() -> describe(call.join()))).toList());
    }

    static void get(JsonNode command) {
        String app = command.path("app").asText();
        String id = command.path("id").asText();
        emit("found", "result", result(() -> describe(client(command).get(app, id))));
    }

    static void endpoint(JsonNode command) {
        emit("managed", "result", result(() -> manageEndpoint(command)));
    }

    static void rule(JsonNode command) {
        emit("managed", "result", result(() -> manageRule(command)));
    }

    private static Object manageEndpoint(JsonNode command) {
        Endpoints endpoints = CLIENT.endpoints(command.path("app").asText());
        String name = command.path("name").asText();
        switch (command.path("action").asText()) {
            case "put" -> {
                EndpointSettings settings = EndpointSettings.of(
                                command.path("url").asText())
                        .concurrency(command.path("concurrency").asInt());
                return describe(endpoints.put(name, settings));
            }
            case "get" -> {
                return describe(endpoints.get(name));
            }
            case "list" -> {
                return endpoints.list().stream().map(Endpoint::name).toList();
            }
            case "pause" -> endpoints.pause(name, null);
            case "resume" -> endpoints.resume(name);
            case "delete" -> endpoints.delete(name);
            default -> throw new IllegalArgumentException("unknown action in " + command);
        }
        return null;
    }

    private static Object manageRule(JsonNode command) {
        NotificationRules rules = CLIENT.notificationRules(command.path("app").asText());
        String name = command.path("name").asText();
        switch (command.path("action").asText()) {
            case "put" -> {
                NotificationRuleSettings settings = NotificationRuleSettings.of(
                                command.path("url").asText())
                        .failures(command.path("failures").asInt());
                return describe(rules.put(name, settings));
            }
            case "get" -> {
                return describe(rules.get(name));
            }
            case "list" -> {
                return rules.list().stream().map(NotificationRule::name).toList();
            }
            case "test" -> rules.test(name);
            case "delete" -> rules.delete(name);
            default -> throw new IllegalArgumentException("unknown action in " + command);
        }
        return null;
    }

    private static Client client(JsonNode command) {
        Duration timeout = millis(command.path("timeout_ms"));
        return timeout == null ? CLIENT : CLIENT.withTimeout(timeout);
    }

    private static Object describe(Task task) {
        return Map.of("id", task.id(), "stage", task.stage().name().toLowerCase(Locale.ROOT), "etag", task.etag());
    }

    private static Object describe(Endpoint endpoint) {
        EndpointSettings settings = endpoint.settings();
        return Map.of(
                "url", settings.url(), "concurrency", settings.concurrency(), "paused", endpoint.paused() != null);
    }

    private static Object describe(NotificationRule rule) {
        return Map.of("url", rule.settings().url(), "failures", rule.settings().failures());
    }

    private static Object result(Supplier<Object> call) {
        try {
            return call.get();
        } catch (HorologException | CompletionException e) {
            if (!((e instanceof CompletionException ? e.getCause() : e) instanceof HorologException failure)) {
                throw e;
            }
            return Map.of("error", kind(failure), "type", failure.type());
        }
    }

    private static String kind(HorologException failure) {
        return switch (failure.getClass().getSimpleName()) {
            case "Invalid" -> "invalid";
            case "Denied" -> "denied";
            case "NotFound" -> "not_found";
            case "Conflict", "Changed" -> "conflict";
            case "TooFast", "Overloaded" -> "too_fast";
            case "Unavailable" -> "unavailable";
            default -> "unknown";
        };
    }
}
