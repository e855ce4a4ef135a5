package example.jobs;

import java.time.ZoneId;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import org.quartz.InterruptableJob;
import org.quartz.Job;
import org.quartz.JobExecutionContext;
import org.quartz.JobExecutionException;
import org.quartz.SchedulerException;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.scheduling.quartz.QuartzJobBean;

/** Plain Quartz jobs. */
public final class QuartzJobs {
    private QuartzJobs() {}

    /** Hands its context to the test. */
    public static class Capture implements Job {
        public static final BlockingQueue<JobExecutionContext> CONTEXTS = new LinkedBlockingQueue<>();

        @Override
        public void execute(JobExecutionContext context) {
            CONTEXTS.add(context);
        }
    }

    public static class Injected implements Job {
        private final ZoneId byConstructor;

        @Autowired
        private ZoneId byField;

        @Value("${spring.application.name}")
        private String application;

        private long orderId;

        public Injected(ZoneId zone) {
            byConstructor = zone;
        }

        public void setOrderId(long orderId) {
            this.orderId = orderId;
        }

        @Override
        public void execute(JobExecutionContext context) {
            context.setResult(byConstructor + " " + byField + " " + application + " " + orderId);
        }
    }

    public static class SpringStyle extends QuartzJobBean {
        private String regions = "";
        private String currency;

        public void setRegion(String region) {
            regions += region;
        }

        public void setCurrency(String currency) {
            this.currency = currency;
        }

        @Override
        protected void executeInternal(JobExecutionContext context) {
            context.setResult(regions + " " + currency);
        }
    }

    public static class SchedulerName implements Job {
        @Override
        public void execute(JobExecutionContext context) throws JobExecutionException {
            try {
                context.setResult(context.getScheduler().getSchedulerName());
            } catch (SchedulerException e) {
                throw new JobExecutionException(e.getMessage());
            }
        }
    }

    public static class Refiring implements Job {
        private int executions;

        @Override
        public void execute(JobExecutionContext context) throws JobExecutionException {
            if (++executions < 3) {
                throw new JobExecutionException("not yet", true);
            }
            context.setResult("refires " + context.getRefireCount());
        }
    }

    /** Ignores thread interrupts, and returns normally when it is stopped. */
    public static class Stoppable implements InterruptableJob {
        public static final BlockingQueue<String> EVENTS = new LinkedBlockingQueue<>();

        private final Semaphore stop = new Semaphore(0);

        @Override
        public void execute(JobExecutionContext context) {
            EVENTS.add("started");
            stop.acquireUninterruptibly();
            EVENTS.add("stopped");
        }

        @Override
        public void interrupt() {
            stop.release();
        }
    }
}
