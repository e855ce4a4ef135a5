package horolog.spring;

import horolog.HorologException;
import horolog.Schedules;
import horolog.Worker;
import horolog.WorkerHealth;
import java.time.Duration;
import java.util.Map;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.LivenessState;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.context.SmartLifecycle;

/** Applies the declared schedules at startup and runs the worker until the application stops. */
final class HorologLifecycle implements SmartLifecycle, ApplicationListener<ApplicationReadyEvent> {
    private static final Logger LOG = LoggerFactory.getLogger(HorologLifecycle.class);
    /** How long startup waits for a response from the cluster before it leaves the schedules to the worker. */
    private static final Duration STARTUP_TIMEOUT = Duration.ofSeconds(5);

    private final HorologProperties properties;
    private final HorologWorkerFactory factory;
    private final boolean runsImportedJobs;
    private final boolean isWorkerEnabled;
    private final ApplicationContext context;
    private volatile Worker worker;

    HorologLifecycle(
            HorologProperties properties,
            boolean isWorkerEnabled,
            HorologWorkerFactory factory,
            boolean runsImportedJobs,
            ApplicationContext context) {
        this.properties = properties;
        this.isWorkerEnabled = isWorkerEnabled;
        this.factory = factory;
        this.runsImportedJobs = runsImportedJobs;
        this.context = context;
    }

    /** Returns the setting that keeps the application from running tasks, or null. */
    private String producerOnlySetting() {
        if (!isWorkerEnabled) {
            return "horolog.worker.enabled=false";
        }
        return properties.slots() > 0 ? null : "horolog.slots=" + properties.slots();
    }

    /** By default the schedules belong to the tier that runs them: a producer may lack beans, and would delete theirs. */
    private boolean appliesSchedules() {
        return factory.hasHandlers()
                && properties.schedules() != HorologProperties.Schedules.IGNORE
                && (isWorkerEnabled
                        || Binder.get(context.getEnvironment())
                                .bind("horolog.schedules", String.class)
                                .isBound());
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
        String producerOnly = producerOnlySetting();
        if (producerOnly != null) {
            LOG.info(
                    "{}: this application runs no tasks, and {} schedules",
                    producerOnly,
                    appliesSchedules() ? "reconciles its" : "changes no");
            if (!appliesSchedules()) {
                return;
            }
        }
        Worker created = factory.create();
        created.onFailure(cause -> failed(created, cause));
        if (producerOnly != null) {
            // Without slots it never polls, and only applies the schedules once the cluster is reachable.
            created.slots(0);
        }
        if (appliesSchedules()) {
            applySchedules(created);
        }
        created.start();
        worker = created;
    }

    private void failed(Worker failed, RuntimeException cause) {
        try {
            AvailabilityChangeEvent.publish(context, cause, LivenessState.BROKEN);
        } finally {
            context.publishEvent(new HorologWorkerFailedEvent(failed, cause));
        }
    }

    /** Spring Boot declares the application live after the worker has started, which can overwrite an early failure. */
    @Override
    public void onApplicationEvent(ApplicationReadyEvent event) {
        if (health().failed()) {
            AvailabilityChangeEvent.publish(context, this, LivenessState.BROKEN);
        }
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
            if (!e.isTransient() && !e.isForeign()) {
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
        String producerOnly = producerOnlySetting();
        if (producerOnly != null && (running == null || !running.health().failed())) {
            return new WorkerHealth(true, producerOnly + ": this application runs no tasks", 0, 0);
        }
        if (running != null) {
            return running.health();
        }
        return needsWorker()
                ? new WorkerHealth(false, "the worker is not running", 0, properties.slots())
                : new WorkerHealth(true, null, 0, 0);
    }
}
