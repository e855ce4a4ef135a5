package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.Transport.ApiResponse;
import horolog.Transport.Call;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Executor;

/** The threads of a started worker, from the first poll to deregistration. */
final class WorkerRun {
    /** Bounds each shutdown step: the clean-up of stopped handlers, the last reports, and deregistering. */
    private static final Duration SHUTDOWN_TIMEOUT = Duration.ofSeconds(5);

    private final String id = Client.newId();
    private final Client client;
    private final Dispatcher dispatcher;
    private final Leases leases;
    private final Executor executor;
    private final List<Thread> threads = new ArrayList<>();

    /** What stopped the worker, or null. */
    volatile RuntimeException failure;

    /** Schedules to apply in the background. */
    record Declared(Schedules schedules, boolean dryRun) {}

    WorkerRun(Client client, Dispatcher dispatcher, Leases leases, Executor executor) {
        this.client = client;
        this.dispatcher = dispatcher;
        this.leases = leases;
        this.executor = executor;
    }

    /** Returns when the worker has shut down. */
    void run(Duration grace, List<Declared> declared) {
        Settler settler = new Settler(client, leases);
        List<String> queues = List.copyOf(dispatcher.queues);
        Thread poller = spawn("horolog-fetch", new Poller(client, id, queues, leases, settler, this::startTask));
        spawn("horolog-settle", settler);
        spawn("horolog-extend", new LeaseExtender(client, id, leases));
        spawn("horolog-timeout", leases::enforceTimeouts);
        Thread applier = spawn("horolog-schedules", () -> declared.forEach(this::apply));

        leases.await(null, () -> leases.stopping);
        applier.interrupt();
        leases.await(grace, () -> leases.handlersReturned() && leases.outcomesSent());
        leases.stopHandlers();
        leases.await(SHUTDOWN_TIMEOUT, leases::handlersReturned);
        leases.prepareToDeregister();
        leases.await(SHUTDOWN_TIMEOUT, () -> leases.progressSent() && leases.outcomesSent());
        deregister(poller);
        leases.terminate();
        threads.forEach(Thread::interrupt);
    }

    /** Ends the pending poll and releases the remaining leases. */
    private void deregister(Thread poller) {
        Call call = new Call("DELETE", "/v1/workers/" + id, null);
        call.timeout = SHUTDOWN_TIMEOUT;
        try {
            client.transport.send(call);
            // Any tasks that the poll still returns are released.
            poller.join(SHUTDOWN_TIMEOUT.toMillis());
            leases.await(SHUTDOWN_TIMEOUT, leases::outcomesSent);
        } catch (RuntimeException | InterruptedException e) {
            Worker.LOG.log(Level.WARNING, "cannot deregister the worker: {0}", e.getMessage());
        }
    }

    /** Starts a thread that the worker cannot do without: if it fails, the worker stops. */
    private Thread spawn(String name, Runnable loop) {
        Thread thread = Worker.daemon(name, () -> {
            try {
                loop.run();
            } catch (RuntimeException | Error e) {
                failure = e instanceof RuntimeException cause ? cause : new IllegalStateException(e);
                leases.stop();
                Worker.LOG.log(Level.ERROR, "the worker has failed and takes no more tasks", e);
            }
        });
        threads.add(thread);
        return thread;
    }

    private void apply(Declared declared) {
        for (int tries = 1; !leases.stopping; tries++) {
            try {
                Object changes = declared.schedules.apply(client, declared.dryRun);
                Worker.LOG.log(Level.INFO, "schedules{0}: {1}", declared.dryRun ? " would be changed" : "", changes);
                return;
            } catch (HorologException e) {
                if (leases.stopping) {
                    return;
                }
                if (!e.isTransient()) {
                    throw e;
                }
                Worker.LOG.log(Level.WARNING, "cannot apply the schedules yet: {0}", e.getMessage());
                leases.await(Transport.backoff(tries, e), () -> leases.stopping);
            }
        }
    }

    private void startTask(JsonNode leased, ApiResponse response) {
        ActiveLease task = new ActiveLease(leased);
        try {
            task.updateExpiry(leased, response);
            task.job = Dispatcher.job(leased, client.codec(), progress -> leases.report(task, progress));
        } catch (RuntimeException | StackOverflowError e) {
            leases.add(Settlement.failure(task.lease, "cannot read the task: " + Reply.describe(e)));
            return;
        }
        if (!leases.track(task)) {
            return;
        }
        try {
            executor.execute(() -> runTask(leased, task));
        } catch (RuntimeException | OutOfMemoryError e) {
            complete(task, new Dispatcher.Attempt(Settlement.thrown(task.lease, e), e));
        }
    }

    private void runTask(JsonNode leased, ActiveLease task) {
        // This stands if the handler never starts, or if memory runs out while its outcome is built.
        Dispatcher.Attempt attempt =
                new Dispatcher.Attempt(Settlement.failure(task.lease, "the handler ended without an outcome"), null);
        try {
            if (leases.attachThread(task)) {
                attempt = dispatcher.run(leased, task.job);
            }
        } finally {
            complete(task, attempt);
        }
    }

    private void complete(ActiveLease task, Dispatcher.Attempt attempt) {
        Settlement reported = leases.complete(task, attempt.outcome());
        if (reported != null && reported.isFailure()) {
            String message = "the task %s/%s failed: %s"
                    .formatted(
                            task.job.app(),
                            task.job.id(),
                            reported.json.path("error").asText());
            try {
                Worker.LOG.log(Level.WARNING, message, attempt.failure());
            } catch (RuntimeException | StackOverflowError e) {
                // The exception's own methods can fail.
                Worker.LOG.log(Level.WARNING, message);
            }
        }
    }
}
