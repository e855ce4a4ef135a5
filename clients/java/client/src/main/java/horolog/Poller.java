package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.function.BiConsumer;

/** Polls in a loop, requesting one task per free slot. Throws if the server rejects the worker. */
final class Poller implements Runnable {
    private static final Duration LONG_POLL_WAIT = Duration.ofSeconds(4);
    /** Limits one try, including its wait, so that an unresponsive node delays a task by less than ten seconds. */
    private static final Duration TRY_TIMEOUT = Duration.ofSeconds(9);
    /**
     * The wait of a poll that carries outcomes, which delays only their confirmation. With no wait at all, the server
     * would record them and lease tasks in two writes instead of one.
     */
    private static final Duration CARRYING_POLL_WAIT = Duration.ofMillis(100);

    private final Client client;
    private final String worker;
    private final List<String> queues;
    private final Leases leases;
    private final Settler settler;
    private final BiConsumer<JsonNode, Instant> startTasks;
    private final Outage outage = new Outage("fetch tasks");

    /** Reusing the id after a lost response returns the same tasks. */
    private String request = Client.newId();

    Poller(
            Client client,
            String worker,
            List<String> queues,
            Leases leases,
            Settler settler,
            BiConsumer<JsonNode, Instant> startTasks) {
        this.client = client;
        this.worker = worker;
        this.queues = queues;
        this.leases = leases;
        this.settler = settler;
        this.startTasks = startTasks;
    }

    @Override
    public void run() {
        for (Leases.Poll poll = leases.nextPoll(); poll != null; poll = leases.nextPoll()) {
            ApiResponse response;
            try {
                response = client.transport.send(call(poll));
            } catch (HorologException e) {
                leases.pollFinished();
                failed(poll, e);
                continue;
            }
            leases.pollFinished();
            leases.connectionProblem = null;
            outage.end();
            request = Client.newId();
            JsonNode body = response.json();
            settler.settled(poll.outcomes(), body.path("settled"));
            startTasks.accept(body.path("tasks"), response.serverTime());
        }
    }

    private Call call(Leases.Poll poll) {
        Duration wait = poll.outcomes().isEmpty() ? LONG_POLL_WAIT : CARRYING_POLL_WAIT;
        if (leases.connectionProblem != null) {
            // A recovery needs a prompt response.
            wait = Duration.ZERO;
        }
        Map<String, Object> body = Map.of(
                "worker", worker,
                "queues", queues,
                "max", poll.free(),
                "wait", wait,
                "request", request,
                "settle", poll.outcomes());
        Call call = new Call("POST", "/v1/leases", body, Call.listIn("tasks"));
        call.canShrink = !poll.outcomes().isEmpty();
        call.longPoll = wait;
        call.tryTimeout = (poll.outcomes().isEmpty() ? TRY_TIMEOUT : Call.REPORT_TRY_TIMEOUT).minus(wait);
        call.singleRound = true;
        return call;
    }

    private void failed(Leases.Poll poll, HorologException failure) {
        if ((!failure.isTransient() || failure.isTooLarge()) && !poll.outcomes().isEmpty()) {
            // An outcome may be the cause. The next poll shows whether the worker itself is rejected.
            leases.split(poll.outcomes());
            return;
        }
        leases.requeue(poll.outcomes());
        if (leases.stopping) {
            return;
        }
        leases.connectionFailed(failure);
        if (!failure.isTransient()) {
            throw failure;
        }
        leases.await(Transport.backoff(outage.failed(failure), failure), () -> leases.stopping);
    }
}
