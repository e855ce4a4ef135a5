package shop;

import org.quartz.JobExecutionContext;

/** A bean that a job needs injected. */
public class Warehouse {
    public void restock(JobExecutionContext context, String item) {
        Journal.append(context, item);
    }
}
