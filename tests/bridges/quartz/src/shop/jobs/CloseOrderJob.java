package shop.jobs;

import org.quartz.Job;
import org.quartz.JobExecutionContext;
import shop.Journal;

/** A job that casts its data, and so fails if a value changes its type. */
public class CloseOrderJob implements Job {
    @Override
    public void execute(JobExecutionContext context) {
        Long orderId = (Long) context.getMergedJobDataMap().get("orderId");
        String region = (String) context.getMergedJobDataMap().get("region");
        Journal.append(context, region + "-" + orderId);
    }
}
