package horolog.spring;

import horolog.Client;
import horolog.Schedule;
import horolog.Schedules;
import horolog.Target;
import horolog.Worker;
import java.util.List;
import java.util.Map;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.context.SmartLifecycle;
import org.springframework.util.StringValueResolver;

/** Applies the declared schedules at startup and runs the worker until the application stops. */
final class HorologLifecycle implements SmartLifecycle {
    private static final Logger LOG = LoggerFactory.getLogger(HorologLifecycle.class);

    private final Client client;
    private final HorologProperties properties;
    private final HorologMethods methods;
    private final boolean runsImportedJobs;
    private final StringValueResolver placeholders;
    private Worker worker;

    HorologLifecycle(
            Client client,
            HorologProperties properties,
            HorologMethods methods,
            boolean runsImportedJobs,
            StringValueResolver placeholders) {
        this.client = client;
        this.properties = properties;
        this.methods = methods;
        this.runsImportedJobs = runsImportedJobs;
        this.placeholders = placeholders;
    }

    private String app() {
        return properties.app().isEmpty() ? resolve("${spring.application.name:application}") : properties.app();
    }

    private String queue() {
        return properties.queue().isEmpty() ? app() : properties.queue();
    }

    /** An application that takes its imported jobs only as callbacks may have no access to the cluster's API. */
    private boolean needsWorker() {
        boolean callbacksOnly = properties.queue().isEmpty()
                && !properties.callbacks().secrets().isEmpty();
        return methods.hasHandlers || runsImportedJobs && !callbacksOnly;
    }

    @Override
    public synchronized void start() {
        if (!needsWorker()) {
            return;
        }
        if (methods.hasHandlers && properties.schedules() != HorologProperties.Schedules.IGNORE) {
            boolean dryRun = properties.schedules() == HorologProperties.Schedules.DRY_RUN;
            Map<String, Schedules.Change> changes = declared().apply(client, dryRun);
            LOG.info("schedules{}: {}", dryRun ? " would be changed" : "", changes);
        }
        worker = new Worker(client)
                .slots(properties.slots())
                .grace(properties.grace())
                .queues(List.of(queue()))
                .onInvoke(methods.methods);
        methods.queues.forEach((queue, handler) -> worker.on(resolve(queue), handler));
        worker.start();
    }

    private String resolve(String value) {
        return placeholders.resolveStringValue(value);
    }

    private Schedules declared() {
        Schedules schedules = new Schedules(app());
        for (HorologMethods.Scheduled method : methods.scheduled) {
            HorologSchedule declared = method.schedule();
            String id = declared.id().isEmpty() ? app() + "." + method.name() : resolve(declared.id());
            String call = method.name() + "(" + resolve(declared.arguments()) + ")";
            Schedule schedule = Schedule.of(id, Target.invoke(queue(), call));
            for (String cron : declared.cron()) {
                schedule.cron(resolve(cron));
            }
            if (!declared.zone().isEmpty()) {
                schedule.zone(resolve(declared.zone()));
            }
            if (!declared.overlap().isEmpty()) {
                schedule.overlap(declared.overlap());
            }
            if (!declared.catchUp().isEmpty()) {
                schedule.catchUp(declared.catchUp());
            }
            if (declared.except().length > 0) {
                schedule.except("skip", declared.except());
            }
            schedules.add(schedule);
        }
        return schedules;
    }

    @Override
    public synchronized void stop() {
        if (worker != null) {
            worker.close();
            worker = null;
        }
    }

    @Override
    public synchronized boolean isRunning() {
        return worker != null;
    }
}
