package horolog;

import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Instant;
import java.util.Arrays;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;

/**
 * The current state of a task.
 *
 * @param etag identifies this version, for {@link Patch#ifMatch}
 * @param result the result of a done task, or null: a string as it is, any other value as JSON, cut to 1 KiB
 */
public record Task(
        String app,
        String id,
        Stage stage,
        Instant dueAt,
        int attempt,
        Instant createdAt,
        Instant finishedAt,
        String outcome,
        String error,
        Map<String, String> labels,
        JsonNode target,
        JsonNode retry,
        JsonNode placement,
        JsonNode onSuccess,
        JsonNode onFailure,
        String partOf,
        Group group,
        int shard,
        Long owner,
        long index,
        String etag,
        String result) {

    private static final Set<String> STAGES = Arrays.stream(Stage.values())
            .map(stage -> stage.name().toLowerCase(Locale.ROOT))
            .collect(Collectors.toUnmodifiableSet());

    /** Creates a task without a result. */
    public Task(
            String app,
            String id,
            Stage stage,
            Instant dueAt,
            int attempt,
            Instant createdAt,
            Instant finishedAt,
            String outcome,
            String error,
            Map<String, String> labels,
            JsonNode target,
            JsonNode retry,
            JsonNode placement,
            JsonNode onSuccess,
            JsonNode onFailure,
            String partOf,
            Group group,
            int shard,
            Long owner,
            long index,
            String etag) {
        this(
                app,
                id,
                stage,
                dueAt,
                attempt,
                createdAt,
                finishedAt,
                outcome,
                error,
                labels,
                target,
                retry,
                placement,
                onSuccess,
                onFailure,
                partOf,
                group,
                shard,
                owner,
                index,
                etag,
                null);
    }

    /** Tells a task from other JSON. */
    static boolean isTask(JsonNode json) {
        return STAGES.contains(json.path("stage").asText());
    }

    static Task read(ApiResponse response) {
        return Json.as(((ObjectNode) response.json()).put("etag", response.etag()), Task.class);
    }

    /** The status of a task. */
    public enum Stage {
        @JsonProperty("scheduled")
        SCHEDULED,
        @JsonProperty("triggered")
        TRIGGERED,
        @JsonProperty("running")
        RUNNING,
        @JsonProperty("accepted")
        ACCEPTED,
        @JsonProperty("retrying")
        RETRYING,
        @JsonProperty("done")
        DONE,
        @JsonProperty("dead")
        DEAD,
        @JsonProperty("cancelled")
        CANCELLED;

        /** Whether the task has finished. */
        public boolean isFinal() {
            return this == DONE || this == DEAD || this == CANCELLED;
        }
    }

    /** Outcome counts of a group's members. */
    public record Group(int tasks, int done, int dead, int cancelled) {}
}
