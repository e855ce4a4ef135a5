package shop.jobs;

import org.quartz.Job;
import org.quartz.JobExecutionContext;
import shop.Journal;

/** A job without data or dependencies. */
public class ReportJob implements Job {
    @Override
    public void execute(JobExecutionContext context) {
        Journal.append(context, "-");
    }
}
