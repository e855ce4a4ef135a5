package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import horolog.Transport.ApiResponse;
import horolog.Transport.Call;
import java.lang.System.Logger;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.Executor;

/** Fetches tasks from queues and runs each in a thread. */
public final class Worker implements AutoCloseable {
    private static final Logger LOG = System.getLogger(Worker.class.getName());
    /** Long-poll timeout of a request for tasks. */
    private static final Duration LONG_POLL_WAIT = Duration.ofSeconds(20);
    /** Bounds each shutdown step: waiting for interrupted handlers, and deregistering. */
    private static final Duration SHUTDOWN_TIMEOUT = Duration.ofSeconds(5);

    private final Client client;
    private final Map<String, Handler> handlers = new HashMap<>();
    private final Methods methods = new Methods();
    private final Set<String> queues = new TreeSet<>();
    private int slots = 10;
    private Duration grace = Duration.ofSeconds(30);
    private Executor executor = task -> daemon("horolog-task", task);

    private final String id = Client.newId();
    private final Leases leases;
    private Thread main;
    private volatile HorologException rejection;

    public Worker(Client client) {
        this.client = client;
        this.leases = new Leases(client, id);
    }

    /** Sets the maximum number of concurrent tasks; 10 by default. */
    public Worker slots(int slots) {
        this.slots = slots;
        return this;
    }

    /** Adds queues to poll besides those passed to {@link #on}, for tasks that invoke a method. */
    public Worker queues(Collection<String> queues) {
        this.queues.addAll(queues);
        return this;
    }

    /** Sets how long running tasks may continue when the worker stops; 30 s by default. */
    public Worker grace(Duration grace) {
        this.grace = grace;
        return this;
    }

    /**
     * Sets the executor for handlers, such as {@code Executors.newVirtualThreadPerTaskExecutor()}. By default each task
     * gets a new thread.
     */
    public Worker executor(Executor executor) {
        this.executor = executor;
        return this;
    }

    /** Registers the handler for a queue. */
    public Worker on(String queue, Handler handler) {
        queues.add(queue);
        handlers.put(queue, handler);
        return this;
    }

    /** Registers the handler for tasks that invoke {@code method}, such as {@code stock.take}, from any queue. */
    public Worker onInvoke(String method, Handler handler) {
        methods.on(method, handler);
        return this;
    }

    /** Registers the object's public methods as {@code bean.method}, called with typed arguments. */
    public Worker onInvoke(String bean, Object object) {
        methods.bean(bean, object);
        return this;
    }

    /** Registers all of these methods. */
    public Worker onInvoke(Methods methods) {
        this.methods.addAll(methods);
        return this;
    }

    /** Registers the handlers and queues of these schedules. */
    public Worker serve(Schedules schedules) {
        schedules.functions.forEach(methods::on);
        queues.addAll(schedules.queues());
        return this;
    }

    /** Runs until {@link #close} or a signal such as SIGTERM. Throws if the server rejects the worker. */
    public void run() throws InterruptedException {
        Thread hook = new Thread(this::close, "horolog-stop");
        Runtime.getRuntime().addShutdownHook(hook);
        start();
        main.join();
        try {
            Runtime.getRuntime().removeShutdownHook(hook);
        } catch (IllegalStateException e) {
            // The JVM is already shutting down.
        }
        if (rejection != null) {
            throw rejection;
        }
    }

    /** Runs in the background until {@link #close}. */
    public synchronized void start() {
        if (queues.isEmpty()) {
            throw new IllegalStateException("the worker has no queue: call on(…) or queues(…)");
        }
        if (main != null) {
            throw new IllegalStateException("a worker can only be started once");
        }
        main = new Thread(this::supervise, "horolog-worker");
        main.start();
    }

    /** Stops fetching, waits for running tasks, and releases those that exceed the grace period. */
    @Override
    public void close() {
        leases.stop();
        Thread running;
        synchronized (this) {
            running = main;
        }
        try {
            if (running != null) {
                running.join();
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private void supervise() {
        Thread fetching = daemon("horolog-fetch", this::fetch);
        daemon("horolog-settle", leases::settle);
        daemon("horolog-extend", leases::extend);
        daemon("horolog-timeout", leases::enforceTimeouts);
        leases.await(null, () -> leases.stopping);
        leases.await(grace, leases::isIdle);
        leases.interruptAll();
        leases.await(SHUTDOWN_TIMEOUT, leases::isIdle);
        Call deregister = new Call("DELETE", "/v1/workers/" + id, null);
        deregister.timeout = SHUTDOWN_TIMEOUT;
        try {
            client.transport.send(deregister);
            // Deregistering ends the pending long poll. Any tasks that it still returns are released.
            fetching.join(SHUTDOWN_TIMEOUT.toMillis());
            leases.await(SHUTDOWN_TIMEOUT, leases::isIdle);
        } catch (HorologException | InterruptedException e) {
            LOG.log(Level.WARNING, "cannot deregister the worker: {0}", e.getMessage());
        }
        leases.terminate();
        fetching.interrupt();
    }

    static Thread daemon(String name, Runnable task) {
        Thread thread = new Thread(task, name);
        thread.setDaemon(true);
        thread.start();
        return thread;
    }

    /** Polls in a loop, requesting one task per free slot. */
    private void fetch() {
        // Reusing the id after a lost response returns the same tasks.
        String request = Client.newId();
        while (true) {
            leases.await(null, () -> leases.stopping || leases.free(slots) > 0);
            Leases.Poll poll = leases.nextPoll(slots);
            if (poll == null) {
                return;
            }
            // Outcomes need prompt confirmation, so only a request without outcomes long-polls.
            Duration wait = poll.outcomes().isEmpty() ? LONG_POLL_WAIT : Duration.ZERO;
            Call call = new Call(
                    "POST",
                    "/v1/leases",
                    Map.of(
                            "worker", id,
                            "queues", queues,
                            "max", poll.free(),
                            "wait", wait,
                            "request", request,
                            "settle", poll.outcomes()));
            call.longPoll = wait;
            try {
                ApiResponse response = client.transport.send(call);
                leases.pollFinished();
                request = Client.newId();
                JsonNode reply = response.json();
                leases.settled(poll.outcomes(), reply.path("settled"));
                for (JsonNode task : reply.path("tasks")) {
                    startTask(task, Leases.serverTime(response));
                }
            } catch (HorologException e) {
                leases.pollFinished();
                leases.sent(poll.outcomes(), true);
                if (leases.stopping) {
                    return;
                }
                LOG.log(Level.WARNING, "cannot fetch tasks: {0}", e.getMessage());
                if (!call.isRetryable(e)) {
                    rejection = e;
                    leases.stop();
                }
            }
        }
    }

    private void startTask(JsonNode task, Instant now) {
        JsonNode run = task.path("run_of");
        ((ObjectNode) task).set("schedule", run.get("schedule"));
        ((ObjectNode) task).set("planned_at", run.get("planned"));
        Job.Metadata metadata = Json.as(task, Job.Metadata.class);
        JsonNode payload = task.get("payload");
        boolean invokesMethod = task.path("invoke").isObject();
        if (invokesMethod) {
            payload = ((ObjectNode) task.get("invoke")).set("params", payload);
        }
        Leases.ActiveLease active = leases.track(task, now);
        if (active == null) {
            return;
        }
        active.job = new Job(metadata, Json.bytes(payload), progress -> leases.report(active, progress));
        Handler handler = invokesMethod ? methods : handlers.getOrDefault(metadata.queue(), Worker::missingHandler);
        executor.execute(() -> leases.complete(active, outcome(handler, active)));
    }

    private static void missingHandler(Job job) {
        throw new IllegalStateException(
                "this worker does tasks of the queue " + job.queue() + " only if they name a method");
    }

    /** Runs the handler and returns the outcome to report. */
    private Map<String, Object> outcome(Handler handler, Leases.ActiveLease active) {
        Throwable failure;
        try {
            leases.attachThread(active);
            handler.handle(active.job);
            return Settlements.success(active.lease, active.job.result());
        } catch (Throwable e) {
            // An Error fails the attempt too; otherwise the slot would never be freed.
            failure = e;
        } finally {
            leases.detachThread(active);
        }
        Leases.Interruption interruption = leases.interruption(active);
        if (interruption == Leases.Interruption.RELEASE) {
            return Settlements.release(active.lease);
        }
        LOG.log(Level.WARNING, () -> "the task " + active.job.app() + "/" + active.job.id() + " failed", failure);
        return interruption == Leases.Interruption.TIMEOUT
                ? Settlements.failure(active.lease, "timed out after " + active.timeout)
                : Settlements.failure(active.lease, failure);
    }
}
