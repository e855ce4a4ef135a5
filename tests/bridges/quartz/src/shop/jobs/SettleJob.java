package shop.jobs;

import org.quartz.DisallowConcurrentExecution;
import org.quartz.Job;
import org.quartz.JobExecutionContext;
import org.quartz.JobExecutionException;
import shop.Journal;

/** A job that must not overlap itself, and is often still running when the application stops. */
@DisallowConcurrentExecution
public class SettleJob implements Job {
    private static final long WORK_MILLIS = 500;

    @Override
    public void execute(JobExecutionContext context) throws JobExecutionException {
        try {
            Thread.sleep(WORK_MILLIS);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new JobExecutionException(e);
        }
        Journal.append(context, "-");
    }
}
