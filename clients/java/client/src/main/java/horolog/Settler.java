package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.HorologException.Invalid;
import horolog.Transport.Call;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Reports outcomes that cannot go with a poll, and replaces those that the server rejects. */
final class Settler implements Runnable {
    private static final Duration RETRY_PAUSE = Duration.ofSeconds(1);

    private final Client client;
    private final Leases leases;

    Settler(Client client, Leases leases) {
        this.client = client;
        this.leases = leases;
    }

    @Override
    public void run() {
        for (List<Settlement> batch = leases.nextSettlements(); batch != null; batch = leases.nextSettlements()) {
            send(batch);
        }
    }

    private void send(List<Settlement> batch) {
        Call call = new Call("POST", "/v1/leases/settle", Map.of("leases", batch));
        call.onRoundFailed = failure -> leases.connectionProblem = failure.getMessage();
        try {
            JsonNode response = client.transport.send(call).json();
            leases.connectionProblem = null;
            settled(batch, response.path("leases"));
        } catch (HorologException e) {
            if (e instanceof Invalid || "feature-level".equals(e.type())) {
                leases.sent(batch, batch.size() > 1 ? batch : fallback(batch.get(0), e.getMessage()));
                return;
            }
            leases.connectionProblem = e.getMessage();
            Worker.LOG.log(Level.WARNING, "cannot report {0} outcomes: {1}", batch.size(), e.getMessage());
            if (e.isTransient()) {
                leases.await(RETRY_PAUSE, () -> false);
                leases.requeue(batch);
            } else {
                leases.sent(batch, List.of());
            }
        }
    }

    /** Handles the server's response to each of the outcomes. */
    void settled(List<Settlement> batch, JsonNode responses) {
        Map<String, JsonNode> byLease = new HashMap<>();
        responses.forEach(response -> byLease.put(response.path("lease").asText(), response));
        List<Settlement> replacements = new ArrayList<>();
        for (Settlement outcome : batch) {
            JsonNode response = byLease.get(outcome.lease);
            if (response == null) {
                continue;
            }
            if (response.path("error").isTextual()) {
                replacements.addAll(fallback(outcome, response.path("error").asText()));
            } else if (response.path("lost").isTextual() && !outcome.isRelease()) {
                Worker.LOG.log(Level.WARNING, "an outcome arrived too late: {0}", response);
            }
        }
        leases.sent(batch, replacements);
    }

    private static List<Settlement> fallback(Settlement rejected, String reason) {
        Worker.LOG.log(Level.WARNING, "the server rejected the outcome of lease {0}: {1}", rejected.lease, reason);
        Settlement fallback = rejected.fallback(reason);
        return fallback == null ? List.of() : List.of(fallback);
    }
}
