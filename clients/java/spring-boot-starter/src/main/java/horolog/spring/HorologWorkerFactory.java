package horolog.spring;

import horolog.Client;
import horolog.Middleware;
import horolog.Schedule;
import horolog.Schedules;
import horolog.Target;
import horolog.TaskBinding;
import horolog.Worker;
import java.util.List;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.config.ConfigurableBeanFactory;

/** Builds a worker from the application's beans. Tests can pass one to {@link horolog.testing.TestWorker}. */
public final class HorologWorkerFactory {
    private static final Logger LOG = LoggerFactory.getLogger(HorologWorkerFactory.class);
    /** The expression that switches a schedule off, as in {@code @Scheduled}. */
    private static final String DISABLED = "-";
    /** The name of an application that has none. */
    private static final String DEFAULT_APP = "application";

    private final Client client;
    private final HorologProperties properties;
    private final HorologMethods methods;
    private final ConfigurableBeanFactory beans;

    HorologWorkerFactory(
            Client client, HorologProperties properties, HorologMethods methods, ConfigurableBeanFactory beans) {
        this.client = client;
        this.properties = properties;
        this.methods = methods;
        this.beans = beans;
    }

    /** Returns a new worker with all handlers and middleware. It is not started. */
    public Worker create() {
        Worker worker = new Worker(client)
                .slots(properties.slots())
                .grace(properties.grace())
                .queues(List.of(queue()))
                .onInvoke(methods.methods);
        methods.queues.forEach((queue, handler) -> worker.on(resolve(queue), handler));
        beans.getBeanProvider(TaskBinding.class).forEach(worker::on);
        beans.getBeanProvider(Middleware.class).orderedStream().forEach(worker::use);
        return worker;
    }

    boolean hasHandlers() {
        return methods.hasHandlers
                || beans.getBeanProvider(TaskBinding.class).iterator().hasNext();
    }

    private String app() {
        return properties.app().isEmpty()
                ? resolve("${spring.application.name:" + DEFAULT_APP + "}")
                : properties.app();
    }

    private String queue() {
        return properties.queue().isEmpty() ? app() : properties.queue();
    }

    private String resolve(String value) {
        return beans.resolveEmbeddedValue(value);
    }

    Schedules schedules() {
        if (app().equals(DEFAULT_APP)) {
            LOG.warn(
                    "set spring.application.name or horolog.app: applications without a name delete each other's schedules");
        }
        Schedules schedules = new Schedules(app());
        if (properties.revision() != null) {
            schedules.revision(properties.revision());
        }
        for (HorologMethods.Scheduled method : methods.scheduled) {
            HorologSchedule declared = method.schedule();
            String id = declared.id().isEmpty() ? app() + "." + method.name() : resolve(declared.id());
            String call = method.name() + "(" + resolve(declared.arguments()) + ")";
            Schedule schedule = Schedule.of(id, Target.invoke(queue(), call));
            List<String> crons = Stream.of(declared.cron()).map(this::resolve).toList();
            if (crons.equals(List.of(DISABLED))) {
                continue;
            }
            crons.forEach(schedule::cron);
            if (!declared.zone().isEmpty()) {
                schedule.zone(resolve(declared.zone()));
            }
            if (!declared.dialect().isEmpty()) {
                schedule.dialect(resolve(declared.dialect()));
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
}
