package horolog.spring;

import horolog.Client;
import horolog.Middleware;
import horolog.Schedule;
import horolog.Schedules;
import horolog.Target;
import horolog.TaskBinding;
import horolog.Worker;
import java.util.List;
import org.springframework.beans.factory.config.ConfigurableBeanFactory;

/** Builds a worker from the application's beans. Tests can pass one to {@link horolog.testing.TestWorker}. */
public final class HorologWorkerFactory {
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
        return properties.app().isEmpty() ? resolve("${spring.application.name:application}") : properties.app();
    }

    private String queue() {
        return properties.queue().isEmpty() ? app() : properties.queue();
    }

    private String resolve(String value) {
        return beans.resolveEmbeddedValue(value);
    }

    Schedules schedules() {
        Schedules schedules = new Schedules(app());
        if (properties.revision() != null) {
            schedules.revision(properties.revision());
        }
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
