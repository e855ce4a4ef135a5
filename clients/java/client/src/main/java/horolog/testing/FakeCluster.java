package horolog.testing;

import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.cfg.JsonNodeFeature;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.net.URI;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;

/** The part of the HTTP API that {@link FakeClient} serves. Tasks are stored, and never run. */
final class FakeCluster {
    static final ObjectMapper JSON = new ObjectMapper()
            .enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
            .configure(JsonNodeFeature.STRIP_TRAILING_BIGDECIMAL_ZEROES, false);

    /** Keeps the polls of an embedded worker from spinning. */
    private static final long POLL_MILLIS = 100;

    record Response(int status, String body) {}

    private record Stored(ObjectNode submission, Instant createdAt, boolean cancelled) {}

    /** By application and id, in the order of first submission. */
    private final Map<List<String>, Stored> tasks = new LinkedHashMap<>();

    synchronized List<JsonNode> pending() {
        List<JsonNode> pending = new ArrayList<>();
        for (Stored task : tasks.values()) {
            if (!task.cancelled) {
                pending.add(task.submission.deepCopy());
            }
        }
        return pending;
    }

    synchronized void clear() {
        tasks.clear();
    }

    Response respond(String method, URI uri, String body) throws IOException, InterruptedException {
        String route = method + " " + uri.getRawPath();
        String[] path = uri.getRawPath().split("/");
        if (route.equals("POST /v1/tasks")) {
            return submit((ObjectNode) JSON.readTree(body));
        }
        if (route.equals("POST /v1/tasks/submits")) {
            return problem(404, "no-such-path", "the fake client takes submits singly");
        }
        if (route.equals("POST /v1/tasks/batch")) {
            return submitBatch(body);
        }
        if (route.matches("(GET|DELETE) /v1/tasks/[^/]+/[^/]+")) {
            return getOrCancel(List.of(decode(path[3]), decode(path[4])), method.equals("DELETE"));
        }
        // An application may start its worker and apply its schedules: it gets no tasks, and finds no schedules.
        if (route.equals("POST /v1/leases")) {
            Thread.sleep(POLL_MILLIS);
            return new Response(200, "{\"tasks\":[]}");
        }
        if (route.matches("DELETE /v1/workers/[^/]+")) {
            return new Response(200, "{\"released\":0}");
        }
        if (route.equals("GET /v1/schedules")) {
            return new Response(200, "{\"schedules\":[]}");
        }
        if (route.equals("POST /v1/schedules")) {
            return new Response(201, body);
        }
        if (route.matches("GET /v1/schedules/[^/]+")) {
            return problem(404, "not-found", "the fake client stores no schedules");
        }
        throw new UnsupportedOperationException("the fake client does not support " + route);
    }

    private synchronized Response submit(ObjectNode submission) {
        List<String> key =
                List.of(submission.path("app").asText(), submission.path("id").asText());
        Stored existing = tasks.get(key);
        String replace = submission.path("replace").asText();
        boolean isNew = existing == null || existing.cancelled && !replace.isEmpty();
        if (isNew || replace.equals("always")) {
            tasks.put(key, new Stored(submission, Instant.now(), false));
        } else if (!existing.submission.equals(submission)) {
            return problem(409, "content-differs", "the task " + String.join("/", key) + " exists with other content");
        }
        return new Response(isNew ? 201 : 200, describe(tasks.get(key)));
    }

    private Response submitBatch(String body) throws IOException {
        StringJoiner lines = new StringJoiner("\n");
        for (String line : body.split("\n")) {
            Response response = submit((ObjectNode) JSON.readTree(line));
            lines.add(((ObjectNode) JSON.readTree(response.body))
                    .put("status", response.status)
                    .toString());
        }
        return new Response(200, lines.toString());
    }

    private synchronized Response getOrCancel(List<String> key, boolean cancel) {
        Stored task = cancel
                ? tasks.computeIfPresent(key, (unused, old) -> new Stored(old.submission, old.createdAt, true))
                : tasks.get(key);
        return task == null
                ? problem(404, "not-found", "there is no task " + String.join("/", key))
                : new Response(200, describe(task));
    }

    private static String describe(Stored task) {
        ObjectNode json = task.submission.deepCopy();
        json.put("stage", task.cancelled ? "cancelled" : "scheduled").put("created_at", task.createdAt.toString());
        if (!json.has("due_at")) {
            json.put(
                    "due_at",
                    task.createdAt
                            .plusMillis(millis(json.path("delay").asText("0ms")))
                            .toString());
        }
        json.putIfAbsent("labels", JSON.createObjectNode());
        return json.toString();
    }

    /** Parses a duration as the client writes it. */
    static long millis(String duration) {
        return Long.parseLong(duration.replace("ms", ""));
    }

    private static Response problem(int status, String type, String detail) {
        return new Response(
                status,
                JSON.createObjectNode()
                        .put("type", "/problems/" + type)
                        .put("detail", detail)
                        .toString());
    }

    private static String decode(String part) {
        return URLDecoder.decode(part, StandardCharsets.UTF_8);
    }
}
