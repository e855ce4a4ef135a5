package horolog.testing;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.Client;
import horolog.PayloadCodec;
import horolog.TaskDefinition;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.List;

/**
 * Records the tasks that an application enqueues, without a server. Its {@link #client} supports submitting, getting and
 * cancelling tasks. It validates nothing but conflicting ids, and no task ever runs.
 */
public final class FakeClient {
    private final FakeCluster cluster = new FakeCluster();
    private final Client client;

    /**
     * A recorded task.
     *
     * @param submission the body of {@code POST /v1/tasks}, which has all options
     */
    public record Enqueued<P>(String id, P payload, JsonNode submission) {}

    public FakeClient() {
        this(PayloadCodec.standard());
    }

    public FakeClient(PayloadCodec codec) {
        client = Client.to("http://fake.invalid")
                .withHttp(new InMemoryHttp(cluster))
                .withCodec(codec);
    }

    /** The client to pass to the code under test. */
    public Client client() {
        return client;
    }

    /** All tasks that are not cancelled, in order. An upsert replaces the earlier task with its id. */
    public List<JsonNode> submissions() {
        return cluster.pending();
    }

    /** The {@link #submissions} of this definition, with their payloads read back from JSON. */
    public <P> List<Enqueued<P>> enqueued(TaskDefinition<P> definition) {
        String invoke = definition.name() == null ? "" : definition.name() + "()";
        return submissions().stream()
                .filter(task -> task.path("app").asText().equals(definition.app())
                        && task.at("/target/queue").asText().equals(definition.queue())
                        && task.at("/target/invoke").asText().equals(invoke))
                .map(task -> new Enqueued<>(task.path("id").asText(), payload(definition, task), task))
                .toList();
    }

    /** The payloads of {@link #enqueued}. */
    public <P> List<P> payloads(TaskDefinition<P> definition) {
        return enqueued(definition).stream().map(Enqueued::payload).toList();
    }

    /** Forgets all tasks. */
    public void clear() {
        cluster.clear();
    }

    @SuppressWarnings("unchecked") // The definition's payload type is P.
    private <P> P payload(TaskDefinition<P> definition, JsonNode task) {
        JsonNode json = task.path("target").get(definition.name() == null ? "payload" : "params");
        if (json == null || definition.payloadType() == JsonNode.class) {
            return (P) json;
        }
        try {
            return (P) client.codec().decode(FakeCluster.JSON.writeValueAsBytes(json), definition.payloadType());
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
