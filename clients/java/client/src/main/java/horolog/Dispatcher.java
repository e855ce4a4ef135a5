package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Consumer;

/** A worker's handlers and middleware. Runs the handler of a leased task and maps its outcome. */
final class Dispatcher {
    final Set<String> queues = new TreeSet<>();
    final List<Middleware> middleware = new ArrayList<>();

    private final Methods methods = new Methods();
    private final Map<String, Handler> byQueue = new HashMap<>();
    private final Map<String, Handler> typedByQueue = new HashMap<>();
    private final Map<String, Handler> typedByName = new HashMap<>();

    /** A finished attempt, with what the handler threw or null. */
    record Attempt(Settlement outcome, Throwable failure) {}

    void add(String queue, Handler handler) {
        requireFree(typedByQueue.containsKey(queue), "queue " + queue);
        byQueue.put(queue, handler);
        queues.add(queue);
    }

    void addMethods(Consumer<Methods> registration) {
        registration.accept(methods);
        typedByName.keySet().forEach(name -> requireFree(methods.has(name), "task " + name));
    }

    void add(TaskBinding<?> binding) {
        String queue = binding.definition().queue();
        String name = binding.definition().name();
        if (name == null) {
            requireFree(typedByQueue.containsKey(queue) || byQueue.containsKey(queue), "queue " + queue);
            typedByQueue.put(queue, binding::run);
        } else {
            requireFree(typedByName.containsKey(name) || methods.has(name), "task " + name);
            typedByName.put(name, binding::run);
        }
        queues.add(queue);
    }

    private static void requireFree(boolean taken, String what) {
        if (taken) {
            throw new IllegalArgumentException("the " + what + " already has a handler");
        }
    }

    /** Builds the job of a task in a poll's response. */
    static Job job(JsonNode leased, PayloadCodec codec, Consumer<JsonNode> progressListener) {
        ObjectNode fields = Json.API.createObjectNode().setAll((ObjectNode) leased);
        fields.set("schedule", leased.path("run_of").get("schedule"));
        fields.set("planned_at", leased.path("run_of").get("planned"));
        JsonNode body = fields.remove("payload");
        if (leased.get("invoke") instanceof ObjectNode invoke) {
            body = invoke.deepCopy().set("params", body);
        }
        return new Job(Json.as(fields, Job.Metadata.class), Json.bytes(body), codec, progressListener);
    }

    /** Runs the task's handler within the middleware. Whatever they throw fails only this attempt. */
    Attempt run(JsonNode leased, Job job) {
        String lease = leased.path("lease").asText();
        try {
            Handler handler = handler(leased);
            for (int i = middleware.size() - 1; i >= 0; i--) {
                handler = middleware.get(i).wrap(handler);
            }
            job.run(handler);
            return new Attempt(Settlement.success(lease, job.result()), null);
        } catch (Throwable e) {
            return new Attempt(Settlement.thrown(lease, e), e);
        }
    }

    private Handler handler(JsonNode leased) {
        if (leased.path("invoke").isObject()) {
            return typedByName.getOrDefault(leased.path("invoke").path("name").asText(), methods);
        }
        String queue = leased.path("queue").asText();
        return typedByQueue.getOrDefault(queue, byQueue.getOrDefault(queue, Dispatcher::missingHandler));
    }

    private static void missingHandler(Job job) {
        throw new IllegalStateException(
                "this worker does tasks of the queue " + job.queue() + " only if they name a method");
    }
}
