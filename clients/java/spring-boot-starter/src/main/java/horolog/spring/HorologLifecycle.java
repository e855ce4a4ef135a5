package horolog.spring;

import horolog.HorologException;
import horolog.Schedules;
import horolog.Worker;
import horolog.WorkerHealth;
import java.time.Duration;
import java.util.Map;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.context.SmartLifecycle;

/** Applies the declared schedules at startup and runs the worker until the application stops. */
final class HorologLifecycle implements SmartLifecycle {
    private static final Logger LOG = LoggerFactory.getLogger(HorologLifecycle.class);
    /** How long startup waits for a response from the cluster before it leaves the schedules to the worker. */
    private static final Duration STARTUP_TIMEOUT = Duration.ofSeconds(5);

    private final HorologProperties properties;
    private final HorologWorkerFactory factory;
    private final boolean runsImportedJobs;
    private volatile Worker worker;

    HorologLifecycle(HorologProperties properties, HorologWorkerFactory factory, boolean runsImportedJobs) {
        this.properties = properties;
        this.factory = factory;
        this.runsImportedJobs = runsImportedJobs;
    }

    /** An application that takes its imported jobs only as callbacks may have no access to the cluster's API. */
    private boolean needsWorker() {
        boolean callbacksOnly = properties.queue().isEmpty()
                && !properties.callbacks().secrets().isEmpty();
        return factory.hasHandlers() || runsImportedJobs && !callbacksOnly;
    }

    @Override
    public synchronized void start() {
        if (!needsWorker()) {
            return;
        }
        Worker created = factory.create();
        if (factory.hasHandlers() && properties.schedules() != HorologProperties.Schedules.IGNORE) {
            applySchedules(created);
        }
        created.start();
        worker = created;
    }

    /** A rejected definition fails the startup; an unreachable cluster does not. */
    private void applySchedules(Worker created) {
        Schedules schedules = factory.schedules();
        boolean dryRun = properties.schedules() == HorologProperties.Schedules.DRY_RUN;
        Duration timeout = properties.timeout().compareTo(STARTUP_TIMEOUT) < 0 ? properties.timeout() : STARTUP_TIMEOUT;
        try {
            Map<String, Schedules.Change> changes =
                    schedules.apply(created.client().withTimeout(timeout), dryRun);
            LOG.info("schedules{}: {}", dryRun ? " would be changed" : "", changes);
        } catch (HorologException e) {
            if (!e.isTransient()) {
                throw e;
            }
            LOG.warn("the schedules will be applied when the cluster is reachable: {}", e.getMessage());
            created.declare(schedules, dryRun);
        }
    }

    @Override
    public synchronized void stop() {
        if (worker != null) {
            worker.close();
            worker = null;
        }
    }

    @Override
    public boolean isRunning() {
        return worker != null;
    }

    /** An application that needs no worker is healthy. */
    WorkerHealth health() {
        Worker running = worker;
        if (running != null) {
            return running.health();
        }
        return needsWorker()
                ? new WorkerHealth(false, "the worker is not running", 0, properties.slots())
                : new WorkerHealth(true, null, 0, 0);
    }
}
