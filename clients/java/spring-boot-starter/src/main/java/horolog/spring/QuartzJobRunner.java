package horolog.spring;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.Job;
import java.lang.reflect.Proxy;
import java.time.Instant;
import java.util.Date;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.quartz.InterruptableJob;
import org.quartz.JobBuilder;
import org.quartz.JobDetail;
import org.quartz.JobExecutionException;
import org.quartz.Scheduler;
import org.quartz.SchedulerContext;
import org.quartz.SchedulerException;
import org.quartz.TriggerBuilder;
import org.quartz.UnableToInterruptJobException;
import org.quartz.impl.JobExecutionContextImpl;
import org.quartz.spi.OperableTrigger;
import org.quartz.spi.TriggerFiredBundle;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.MutablePropertyValues;
import org.springframework.beans.PropertyAccessorFactory;
import org.springframework.beans.factory.config.AutowireCapableBeanFactory;
import org.springframework.util.ClassUtils;

/** Runs a Quartz job class as a scheduler with Spring's job factory would. Needs Quartz on the class path. */
final class QuartzJobRunner {
    private static final Logger LOG = LoggerFactory.getLogger(QuartzJobRunner.class);

    /** Named rather than imported, because an application can have Quartz without Spring's support for it. */
    private static final String QUARTZ_JOB_BEAN = "org.springframework.scheduling.quartz.QuartzJobBean";

    private final AutowireCapableBeanFactory beans;
    private final Scheduler contextOnlyScheduler = contextOnlyScheduler();
    private final Set<Class<?>> warnedAboutPersistence = ConcurrentHashMap.newKeySet();

    QuartzJobRunner(AutowireCapableBeanFactory beans) {
        this.beans = beans;
    }

    boolean isJob(Class<?> type) {
        return org.quartz.Job.class.isAssignableFrom(type);
    }

    void run(Class<?> type, Job attempt) throws SchedulerException, InterruptedException {
        TriggerFiredBundle firing = firing(type.asSubclass(org.quartz.Job.class), attempt);
        if (firing.getJobDetail().isPersistJobDataAfterExecution() && warnedAboutPersistence.add(type)) {
            LOG.warn("{} has @PersistJobDataAfterExecution, but changes to its job data are not saved", type.getName());
        }
        Scheduler scheduler = beans.getBeanProvider(Scheduler.class).getIfUnique(() -> contextOnlyScheduler);
        org.quartz.Job job = (org.quartz.Job) beans.createBean(type);
        JobExecutionContextImpl context = new JobExecutionContextImpl(scheduler, firing, job);
        if (!setsOwnProperties(type)) {
            MutablePropertyValues values = new MutablePropertyValues(scheduler.getContext());
            values.addPropertyValues(context.getMergedJobDataMap());
            PropertyAccessorFactory.forBeanPropertyAccess(job).setPropertyValues(values, true);
        }
        if (job instanceof InterruptableJob interruptable) {
            attempt.onInterrupt(() -> interrupt(interruptable));
        }
        execute(context, attempt);
        if (job instanceof InterruptableJob && attempt.isInterrupted()) {
            // Such a job returns normally when it gives up, which must not count as success.
            throw new InterruptedException();
        }
        attempt.result(context.getResult());
    }

    private static TriggerFiredBundle firing(Class<? extends org.quartz.Job> type, Job attempt) {
        QuartzParams params = new QuartzParams(attempt.params(JsonNode.class));
        Instant planned = Objects.requireNonNullElse(attempt.plannedAt(), attempt.dueAt());
        Date now = new Date();
        Date scheduled = planned == null ? now : Date.from(planned);
        JobDetail detail = JobBuilder.newJob(type)
                .withIdentity(params.jobKey(ClassUtils.getShortName(type)))
                .usingJobData(params.jobData())
                .build();
        OperableTrigger trigger = (OperableTrigger) TriggerBuilder.newTrigger()
                .withIdentity(params.triggerKey(Objects.requireNonNullElse(attempt.schedule(), attempt.id())))
                .forJob(detail)
                .usingJobData(params.triggerData())
                .startAt(scheduled)
                .build();
        trigger.setFireInstanceId(attempt.app() + "/" + attempt.id() + "/" + attempt.attempt());
        return new TriggerFiredBundle(detail, trigger, null, false, now, scheduled, null, null);
    }

    private static boolean setsOwnProperties(Class<?> type) {
        return type != null && (type.getName().equals(QUARTZ_JOB_BEAN) || setsOwnProperties(type.getSuperclass()));
    }

    /** As in Quartz, a refire reuses the instance and the context. An interruption ends the loop. */
    private static void execute(JobExecutionContextImpl context, Job attempt) throws JobExecutionException {
        while (true) {
            try {
                context.getJobInstance().execute(context);
                return;
            } catch (JobExecutionException e) {
                if (!e.refireImmediately() || attempt.isInterrupted()) {
                    throw e;
                }
                LOG.info("refiring the job {}: {}", context.getJobDetail().getKey(), e.getMessage());
                context.incrementRefireCount();
            }
        }
    }

    private static void interrupt(InterruptableJob job) {
        try {
            job.interrupt();
        } catch (UnableToInterruptJobException e) {
            LOG.warn("cannot interrupt the job {}", job.getClass().getName(), e);
        }
    }

    /** Stands in for a missing scheduler, because every {@code QuartzJobBean} reads the scheduler's context. */
    private static Scheduler contextOnlyScheduler() {
        SchedulerContext context = new SchedulerContext();
        return (Scheduler) Proxy.newProxyInstance(
                Scheduler.class.getClassLoader(),
                new Class<?>[] {Scheduler.class},
                (proxy, method, arguments) -> switch (method.getName()) {
                    case "getContext" -> context;
                    case "equals" -> proxy == arguments[0];
                    case "hashCode" -> System.identityHashCode(proxy);
                    case "toString" -> "no Quartz scheduler";
                    default ->
                        throw new SchedulerException(
                                method.getName() + " needs the application to have a single or primary Scheduler bean");
                });
    }
}
