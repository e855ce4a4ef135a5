package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;

/** Fetches tasks from queues and runs each in a thread. */
public final class Worker implements AutoCloseable {
    static final Logger LOG = System.getLogger(Worker.class.getName());
    /** The server's limit for one poll. */
    private static final int QUEUES_MAX = 100;

    private final Client client;
    private final Dispatcher dispatcher = new Dispatcher();
    private final Leases leases = new Leases();
    private final List<WorkerRun.Declared> declared = new ArrayList<>();
    private final List<Consumer<? super RuntimeException>> failureCallbacks = new CopyOnWriteArrayList<>();
    private Duration grace = Duration.ofSeconds(30);
    private Executor executor = Worker::runInNewThread;
    private volatile WorkerRun running;
    private volatile Thread main;

    public Worker(Client client) {
        this.client = client;
    }

    /** Sets the maximum number of concurrent tasks; 10 by default. */
    public Worker slots(int slots) {
        leases.setSlots(slots);
        return this;
    }

    /** Adds queues to poll besides those passed to {@link #on}, for tasks that invoke a method. */
    public Worker queues(Collection<String> queues) {
        dispatcher.queues.addAll(queues);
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

    /**
     * Adds a callback for when the worker stops for good, for example because its token was revoked. An outage is no such
     * failure. The callback runs once, in a thread of its own, and may close the worker or exit.
     */
    public Worker onFailure(Consumer<? super RuntimeException> callback) {
        failureCallbacks.add(callback);
        return this;
    }

    /** Registers the handler for a queue. */
    public Worker on(String queue, Handler handler) {
        dispatcher.add(queue, handler);
        return this;
    }

    /** Registers the handler of a typed task. Throws if the definition's queue or name already has one. */
    public <P> Worker on(TaskDefinition<P> definition, TypedHandler<? super P> handler) {
        return on(definition.handledBy(handler));
    }

    /** Like {@link #on(TaskDefinition, TypedHandler)}. */
    public Worker on(TaskBinding<?> binding) {
        dispatcher.add(binding);
        return this;
    }

    /** Adds middleware around every handler. The first one added is outermost. */
    public Worker use(Middleware middleware) {
        dispatcher.middleware.add(middleware);
        return this;
    }

    /** Registers the handler for tasks that invoke {@code method}, such as {@code stock.take}, from any queue. */
    public Worker onInvoke(String method, Handler handler) {
        dispatcher.addMethods(methods -> methods.on(method, handler));
        return this;
    }

    /** Registers the object's public methods as {@code bean.method}, called with typed arguments. */
    public Worker onInvoke(String bean, Object object) {
        dispatcher.addMethods(methods -> methods.bean(bean, object));
        return this;
    }

    /** Registers all of these methods. */
    public Worker onInvoke(Methods methods) {
        dispatcher.addMethods(all -> all.addAll(methods));
        return this;
    }

    /** Registers the handlers and queues of these schedules. */
    public Worker serve(Schedules schedules) {
        schedules.functions.forEach(this::onInvoke);
        return queues(schedules.queues());
    }

    /**
     * Serves these schedules, and applies them in the background as soon as the cluster is reachable. If the cluster
     * rejects one, the worker stops with that error.
     */
    public Worker declare(Schedules schedules) {
        return declare(schedules, false);
    }

    /** Like {@link #declare(Schedules)}; a dry run only logs the changes. */
    public Worker declare(Schedules schedules, boolean dryRun) {
        declared.add(new WorkerRun.Declared(schedules, dryRun));
        return serve(schedules);
    }

    /** Runs until {@link #close} or a signal such as SIGTERM. Throws if the server rejects the worker or its schedules. */
    public void run() throws InterruptedException {
        Thread hook = new Thread(this::close, "horolog-stop");
        Runtime.getRuntime().addShutdownHook(hook);
        try {
            start();
        } catch (RuntimeException e) {
            removeShutdownHook(hook);
            throw e;
        }
        main.join();
        removeShutdownHook(hook);
        if (running.failure != null) {
            running.awaitFailureCallbacks();
            throw running.failure;
        }
    }

    private static void removeShutdownHook(Thread hook) {
        try {
            Runtime.getRuntime().removeShutdownHook(hook);
        } catch (IllegalStateException e) {
            // The JVM is already shutting down.
        }
    }

    /** Runs in the background until {@link #close}, without a shutdown hook. See {@link #onFailure}. */
    public synchronized void start() {
        if (dispatcher.queues.isEmpty()) {
            throw new IllegalStateException("the worker has no queue: call on(…) or queues(…)");
        }
        if (dispatcher.queues.size() > QUEUES_MAX) {
            throw new IllegalStateException(
                    "a worker polls at most " + QUEUES_MAX + " queues; named tasks can share one");
        }
        if (main != null) {
            throw new IllegalStateException("a worker can only be started once");
        }
        running = new WorkerRun(client, dispatcher, leases, executor, failureCallbacks);
        main = new Thread(() -> running.run(grace, List.copyOf(declared)), "horolog-worker");
        main.start();
    }

    /** Stops fetching, waits for running tasks, and releases those that exceed the grace period. */
    @Override
    public void close() {
        leases.stop();
        Thread thread;
        synchronized (this) {
            thread = main;
        }
        try {
            if (thread != null) {
                thread.join();
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    /** Reports whether the worker can take tasks. It sends no request. */
    public WorkerHealth health() {
        synchronized (leases) {
            List<ActiveLease> active = leases.active();
            String reason = problem(
                    active.stream().filter(task -> task.stopReason != null).count());
            return new WorkerHealth(reason == null, reason, active.size(), leases.slots);
        }
    }

    private String problem(long stoppedHandlers) {
        if (running == null) {
            return "the worker has not started";
        }
        if (running.failure != null) {
            return WorkerHealth.FAILED + Reply.describe(running.failure);
        }
        if (leases.stopping) {
            return leases.terminated ? "the worker has stopped" : "the worker is stopping";
        }
        if (leases.slots <= 0) {
            return "the worker has no slots";
        }
        String connection = leases.connectionProblem;
        if (connection == null && stoppedHandlers >= leases.slots) {
            return "every slot is held by a handler that was told to stop";
        }
        return connection;
    }

    /**
     * Runs one task in the calling thread, without a server. {@link horolog.testing.TestWorker} is the typed way to
     * call this.
     *
     * @param task a task in the format of {@code POST /v1/leases}
     * @return its settlement in the format of {@code POST /v1/leases/settle}, with the last progress report
     */
    public JsonNode runLocally(JsonNode task) {
        AtomicReference<JsonNode> progress = new AtomicReference<>();
        Job job = Dispatcher.job(task, client.codec(), progress::set);
        return dispatcher.run(task, job).outcome().json.set("progress", progress.get());
    }

    /** The client that this worker uses. */
    public Client client() {
        return client;
    }

    private static void runInNewThread(Runnable task) {
        Thread thread = new Thread(task, "horolog-task");
        thread.setDaemon(true);
        // `start` blocks until the new thread is scheduled, which on a busy machine would hold up the next tasks.
        Background.POOL.execute(() -> {
            try {
                thread.start();
            } catch (OutOfMemoryError e) {
                LOG.log(Logger.Level.WARNING, "cannot start a thread, so the task runs in a pooled one", e);
                task.run();
            }
        });
    }

    static Thread daemon(String name, Runnable task) {
        Thread thread = new Thread(task, name);
        thread.setDaemon(true);
        thread.start();
        return thread;
    }
}
