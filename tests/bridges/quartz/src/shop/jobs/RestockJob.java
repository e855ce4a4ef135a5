package shop.jobs;

import org.quartz.Job;
import org.quartz.JobExecutionContext;
import shop.Warehouse;

/** A job that gets a bean through its constructor and its data through a setter. */
public class RestockJob implements Job {
    private final Warehouse warehouse;
    private String item;

    public RestockJob(Warehouse warehouse) {
        this.warehouse = warehouse;
    }

    public void setItem(String item) {
        this.item = item;
    }

    @Override
    public void execute(JobExecutionContext context) {
        warehouse.restock(context, item);
    }
}
