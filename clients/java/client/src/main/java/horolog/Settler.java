package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.HorologException.Invalid;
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
    private final Outage outage = new Outage("report outcomes");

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
        Call call =
                new Call("POST", "/v1/leases/settle", Map.of("leases", batch), Call.resultsIn("leases", batch.size()));
        call.canShrink = true;
        call.tryTimeout = Call.REPORT_TRY_TIMEOUT;
        call.onRoundFailed = this::failed;
        try {
            JsonNode response = client.transport.send(call).json();
            leases.connectionProblem = null;
            outage.end();
            settled(batch, response.path("leases"));
        } catch (HorologException e) {
            boolean isRejected = e instanceof Invalid || "feature-level".equals(e.type());
            if (batch.size() > 1 && (isRejected || e.isTooLarge())) {
                leases.split(batch);
            } else if (isRejected) {
                leases.sent(batch, fallback(batch.get(0), e.getMessage()));
            } else if (e.isTransient()) {
                failed(e);
                leases.await(RETRY_PAUSE, () -> false);
                leases.requeue(batch);
            } else {
                leases.connectionFailed(e);
                Worker.LOG.log(Level.WARNING, "the server rejected {0} outcomes: {1}", batch.size(), e.getMessage());
                leases.sent(batch, List.of());
            }
        }
    }

    private void failed(HorologException failure) {
        leases.connectionFailed(failure);
        outage.failed(failure);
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
