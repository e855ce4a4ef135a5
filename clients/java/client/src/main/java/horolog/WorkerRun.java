package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Executor;
import java.util.concurrent.RejectedExecutionException;
import java.util.function.Consumer;

/** The threads of a started worker, from the first poll to deregistration. */
final class WorkerRun {
    /** Bounds each shutdown step: the clean-up of stopped handlers, the last reports, and deregistering. */
    private static final Duration SHUTDOWN_TIMEOUT = Duration.ofSeconds(5);
    /** How long a task waits after the executor has rejected it. Released at once, it would come straight back. */
    private static final Duration REJECTION_DELAY = Duration.ofSeconds(1);

    private final String id = Client.newId();
    private final Client client;
    private final Dispatcher dispatcher;
    private final Leases leases;
    private final Executor executor;
    private final List<Consumer<? super RuntimeException>> failureCallbacks;
    private final List<Thread> threads = new ArrayList<>();

    /** What stopped the worker, or null. */
    volatile RuntimeException failure;

    private volatile Thread callbackThread;

    /** Schedules to apply in the background. */
    record Declared(Schedules schedules, boolean dryRun) {}

    WorkerRun(
            Client client,
            Dispatcher dispatcher,
            Leases leases,
            Executor executor,
            List<Consumer<? super RuntimeException>> failureCallbacks) {
        this.failureCallbacks = failureCallbacks;
        this.client = client.persistent();
        this.dispatcher = dispatcher;
        this.leases = leases;
        this.executor = executor;
    }

    /** Returns when the worker has shut down. */
    void run(Duration grace, List<Declared> declared) {
        failOnException(() -> runUntilStopped(grace, declared));
        leases.terminate();
        threads.forEach(Thread::interrupt);
    }

    private void runUntilStopped(Duration grace, List<Declared> declared) {
        Settler settler = new Settler(client, leases);
        List<String> queues = List.copyOf(dispatcher.queues);
        Thread poller = spawn("horolog-fetch", new Poller(client, id, queues, leases, settler, this::startTasks));
        spawn("horolog-settle", settler);
        spawn("horolog-extend", new LeaseExtender(client, id, leases));
        spawn("horolog-timeout", leases::enforceTimeouts);
        Thread applier = spawn("horolog-schedules", () -> declared.forEach(this::apply));

        leases.awaitStop();
        applier.interrupt();
        leases.await(grace, () -> leases.handlersReturned() && leases.outcomesSent());
        leases.stopHandlers();
        leases.await(SHUTDOWN_TIMEOUT, leases::handlersReturned);
        leases.prepareToDeregister();
        leases.await(SHUTDOWN_TIMEOUT, () -> leases.progressSent() && leases.outcomesSent());
        deregister(poller);
    }

    /** Ends the pending poll and releases the remaining leases. */
    private void deregister(Thread poller) {
        Call call = new Call("DELETE", "/v1/workers/" + id, null, json -> json.has("released"));
        call.timeout = SHUTDOWN_TIMEOUT;
        call.tryTimeout = Call.REPORT_TRY_TIMEOUT;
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
        Thread thread = Worker.daemon(name, () -> failOnException(loop));
        threads.add(thread);
        return thread;
    }

    private void failOnException(Runnable work) {
        try {
            work.run();
        } catch (RuntimeException | Error e) {
            fail(e instanceof RuntimeException cause ? cause : new IllegalStateException(e));
        }
    }

    private synchronized void fail(RuntimeException cause) {
        boolean isFirst = failure == null;
        if (isFirst) {
            failure = cause;
        }
        try {
            Worker.LOG.log(
                    Level.ERROR, "the worker has failed and takes no more tasks: " + Reply.describe(cause), cause);
            if (isFirst) {
                // A callback may close the worker or exit, and both wait for the worker's own threads.
                Thread thread = new Thread(this::runFailureCallbacks, "horolog-failure");
                thread.setDaemon(false);
                thread.start();
                callbackThread = thread;
            }
        } finally {
            leases.stop();
        }
    }

    private void runFailureCallbacks() {
        for (Consumer<? super RuntimeException> callback : failureCallbacks) {
            try {
                callback.accept(failure);
            } catch (RuntimeException e) {
                Worker.LOG.log(Level.ERROR, "a failure callback of the worker has failed", e);
            }
        }
    }

    void awaitFailureCallbacks() throws InterruptedException {
        Thread thread = callbackThread;
        if (thread != null) {
            thread.join(SHUTDOWN_TIMEOUT.toMillis());
        }
    }

    private void apply(Declared declared) {
        Outage outage = new Outage("apply the schedules yet");
        while (!leases.stopping) {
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
                leases.await(Transport.backoff(outage.failed(e), e), () -> leases.stopping);
            }
        }
    }

    private void startTasks(JsonNode tasks, Instant serverTime) {
        // All leases are extended from now on, even if the executor blocks or runs a task in this thread.
        List<Runnable> starts = new ArrayList<>();
        for (JsonNode leased : tasks) {
            ActiveLease task = read(leased, serverTime);
            if (task != null && leases.track(task)) {
                starts.add(() -> startTask(leased, task));
            }
        }
        starts.forEach(Runnable::run);
    }

    /** Returns null, and fails the attempt, if the task is unreadable. */
    private ActiveLease read(JsonNode leased, Instant serverTime) {
        ActiveLease task = new ActiveLease(leased);
        try {
            task.updateExpiry(leased, serverTime);
            task.job = Dispatcher.job(leased, client.codec(), progress -> leases.report(task, progress));
            return task;
        } catch (RuntimeException | StackOverflowError e) {
            leases.add(Settlement.failure(task.lease, "cannot read the task: " + Reply.describe(e)));
            return null;
        }
    }

    private void startTask(JsonNode leased, ActiveLease task) {
        try {
            executor.execute(() -> runTask(leased, task));
        } catch (RejectedExecutionException e) {
            Worker.LOG.log(
                    Level.WARNING,
                    "the executor has no room for task {0}/{1}, which is snoozed; it should accept one task per slot",
                    task.job.app(),
                    task.job.id());
            leases.complete(task, Settlement.thrown(task.lease, new SnoozeException(REJECTION_DELAY)));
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
            task.job.logFailure(reported.json.path("error").asText(), attempt.failure());
        }
    }
}
