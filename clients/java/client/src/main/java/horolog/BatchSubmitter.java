package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import horolog.HorologException.OutcomeUnknown;
import java.io.ByteArrayOutputStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;

/** Submits tasks in batches, and resends those without a definitive result. */
final class BatchSubmitter {
    /** A batch is sent once it reaches either of these limits. */
    private static final int BATCH_TASKS = 1_000;

    private static final int BATCH_BYTES = 4 << 20;
    private static final String NDJSON = "application/x-ndjson";

    private final Transport transport;
    private final String traceparent;

    BatchSubmitter(Transport transport, String traceparent) {
        this.transport = transport;
        this.traceparent = traceparent;
    }

    List<Submitted> submit(List<ObjectNode> withId) {
        List<byte[]> lines = withId.stream().map(Json::bytes).toList();
        Submitted[] results = new Submitted[lines.size()];
        for (int i = 0; i < results.length; i++) {
            results[i] = new Submitted(withId.get(i).get("id").asText(), 0, false, null);
        }
        for (int next = 0; next < results.length; ) {
            List<Integer> pending = new ArrayList<>();
            for (int size = 0; next < results.length && pending.size() < BATCH_TASKS && size < BATCH_BYTES; next++) {
                size += lines.get(next).length + 1;
                pending.add(next);
            }
            submitBatch(lines, pending, results);
        }
        return Arrays.asList(results);
    }

    /** Resends the pending lines until each has a definitive result or the timeout expires. */
    private void submitBatch(List<byte[]> lines, List<Integer> pending, Submitted[] results) {
        long deadline = System.nanoTime() + transport.timeout.toNanos();
        for (int tries = 1; !pending.isEmpty(); tries++) {
            ByteArrayOutputStream body = new ByteArrayOutputStream();
            for (int i : pending) {
                body.writeBytes(lines.get(i));
                body.write('\n');
            }
            Call call = new Call("POST", "/v1/tasks/batch", body.toByteArray(), BatchSubmitter::isResult);
            // The JSON of such a response is its first line.
            call.isAnswer = response -> response.mayBe(NDJSON) && isResult(response.json());
            call.traceparent = traceparent;
            call.contentType = NDJSON;
            call.timeout = Duration.ofNanos(Math.max(1, deadline - System.nanoTime()));
            String[] responseLines;
            try {
                responseLines = new String(transport.send(call).body(), StandardCharsets.UTF_8).split("\n");
            } catch (HorologException e) {
                pending.forEach(i -> results[i] = withFailure(results[i], e));
                return;
            }
            Duration pause = Duration.ZERO;
            List<Integer> retry = new ArrayList<>();
            for (int n = 0; n < pending.size(); n++) {
                int i = pending.get(n);
                JsonNode line =
                        Json.read((n < responseLines.length ? responseLines[n] : "").getBytes(StandardCharsets.UTF_8));
                int status = isResult(line) ? line.path("status").asInt() : 0;
                if (status >= 200 && status < 400) {
                    results[i] =
                            new Submitted(results[i].id(), line.path("index").asLong(), status == 201, null);
                    continue;
                }
                HorologException failure = status == 0
                        ? new OutcomeUnknown(0, "", "the response ended before this task's result", null, null)
                        : HorologException.of(status, line);
                if (call.isRetryable(failure)) {
                    results[i] = withFailure(results[i], failure);
                    retry.add(i);
                    Duration delay = Transport.backoff(tries, failure);
                    pause = delay.compareTo(pause) > 0 ? delay : pause;
                } else {
                    results[i] = new Submitted(results[i].id(), 0, false, failure);
                }
            }
            pending = retry;
            if (!pending.isEmpty() && (deadline - System.nanoTime() <= pause.toNanos() || !Transport.sleep(pause))) {
                return;
            }
        }
    }

    private static boolean isResult(JsonNode line) {
        return line.path("status").asInt() / 100 == 2 ? line.has("id") : HorologException.isProblem(line);
    }

    /** Records a failure, unless an earlier try may have taken effect. */
    private static Submitted withFailure(Submitted result, HorologException failure) {
        boolean unknown = result.error() instanceof OutcomeUnknown;
        return unknown ? result : new Submitted(result.id(), 0, false, failure);
    }
}
