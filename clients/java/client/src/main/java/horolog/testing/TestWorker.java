package horolog.testing;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import horolog.Submission;
import horolog.TaskDefinition;
import horolog.Worker;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Instant;

/**
 * Runs the handlers of a worker with its middleware in the calling thread, without a server. The worker need not be
 * started. Timeouts are not enforced.
 */
public final class TestWorker {
    private final Worker worker;
    private final int attempt;
    private final Object progress;

    public TestWorker(Worker worker) {
        this(worker, 1, null);
    }

    private TestWorker(Worker worker, int attempt, Object progress) {
        this.worker = worker;
        this.attempt = attempt;
        this.progress = progress;
    }

    /** Returns a copy whose jobs have this attempt number; 1 by default. */
    public TestWorker withAttempt(int attempt) {
        return new TestWorker(worker, attempt, progress);
    }

    /** Returns a copy whose jobs have this progress from an earlier attempt. */
    public TestWorker withProgress(Object progress) {
        return new TestWorker(worker, attempt, progress);
    }

    /** Runs one attempt of a typed task. */
    public <P> TestOutcome run(TaskDefinition<P> definition, P payload) {
        return run(definition.submission(payload));
    }

    /** Runs one attempt of a queue task. If it invokes a method, the call must have no arguments. */
    public TestOutcome run(Submission task) {
        FakeClient fake = new FakeClient(worker.client().codec());
        fake.client().submit(task);
        return TestOutcome.of(worker.runLocally(lease(fake.submissions().get(0))));
    }

    private ObjectNode lease(JsonNode submission) {
        JsonNode target = submission.path("target");
        if (!target.has("queue")) {
            throw new IllegalArgumentException("a worker runs only queue tasks");
        }
        ObjectNode lease = FakeCluster.JSON
                .createObjectNode()
                .put("lease", "test")
                .put("app", submission.path("app").textValue())
                .put("id", submission.path("id").textValue())
                .put("queue", target.path("queue").textValue())
                .put("key", target.path("key").textValue())
                .put("attempt", attempt)
                .put("fence", attempt)
                .put("due_at", submission.path("due_at").asText(Instant.now().toString()));
        lease.set("progress", progressJson());
        lease.set("payload", target.get(target.has("invoke") ? "params" : "payload"));
        if (target.has("invoke")) {
            String name = target.path("invoke")
                    .asText()
                    .replaceFirst("\\(\\s*\\)\\s*$", "")
                    .strip();
            if (name.contains("(")) {
                throw new IllegalArgumentException("only the server parses arguments; call the method directly");
            }
            lease.putObject("invoke").put("name", name).putArray("arguments");
        }
        return lease;
    }

    private JsonNode progressJson() {
        if (progress == null || progress instanceof JsonNode) {
            return (JsonNode) progress;
        }
        try {
            return FakeCluster.JSON.readTree(worker.client().codec().encode(progress));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
