import static org.quartz.CronScheduleBuilder.cronSchedule;
import static org.quartz.JobBuilder.newJob;
import static org.quartz.SimpleScheduleBuilder.repeatSecondlyForever;
import static org.quartz.TriggerBuilder.newTrigger;

import java.nio.file.Path;
import javax.sql.DataSource;
import org.quartz.JobBuilder;
import org.quartz.ObjectAlreadyExistsException;
import org.quartz.Scheduler;
import org.quartz.SchedulerException;
import org.quartz.TriggerBuilder;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.quartz.autoconfigure.SchedulerFactoryBeanCustomizer;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import shop.Journal;
import shop.Warehouse;
import shop.jobs.CloseOrderJob;
import shop.jobs.ReportJob;
import shop.jobs.RestockJob;
import shop.jobs.SettleJob;
import store.QuartzTables;

/**
 * A Spring Boot application with plain Quartz jobs on a clustered JDBC store. It needs {@code --spring.datasource.url}
 * and {@code --shop.journal}, and prints {@code ready} when it has started. To run the jobs through horolog instead,
 * add {@code --spring.quartz.auto-startup=false}, {@code --horolog.jobs.packages=shop.jobs}, {@code --horolog.queue}
 * and {@code --horolog.addresses}.
 */
@Configuration(proxyBeanMethods = false)
@EnableAutoConfiguration
public class ShopApplication {
    private static final String GROUP = "shop";

    ShopApplication(@Value("${shop.journal}") String journal) {
        Journal.setFile(Path.of(journal));
    }

    public static void main(String[] args) {
        SpringApplication.run(ShopApplication.class, args);
        System.out.println("ready");
    }

    @Bean
    Warehouse warehouse() {
        return new Warehouse();
    }

    /** Customizers run before the scheduler first uses the database. */
    @Bean
    SchedulerFactoryBeanCustomizer createTables(DataSource database) {
        return factory -> QuartzTables.createIfMissing(database);
    }

    @Bean
    ApplicationRunner scheduleJobs(Scheduler scheduler) {
        return arguments -> {
            scheduleOnce(scheduler, "report", newJob(ReportJob.class), cron("0/2 * * * * ?"));
            scheduleOnce(scheduler, "settle", newJob(SettleJob.class), everySeconds(2));
            scheduleOnce(
                    scheduler,
                    "close-order",
                    newJob(CloseOrderJob.class).usingJobData("orderId", 17L).usingJobData("region", "us"),
                    cron("0/3 * * * * ?").usingJobData("region", "eu"));
            scheduleOnce(scheduler, "restock", newJob(RestockJob.class).usingJobData("item", "nails"), everySeconds(1));
        };
    }

    private static TriggerBuilder<?> cron(String expression) {
        return newTrigger().withSchedule(cronSchedule(expression));
    }

    private static TriggerBuilder<?> everySeconds(int seconds) {
        return newTrigger().withSchedule(repeatSecondlyForever(seconds));
    }

    /** The job is durable, so a trigger that was removed does not return at the next start. */
    private static void scheduleOnce(Scheduler scheduler, String name, JobBuilder job, TriggerBuilder<?> trigger)
            throws SchedulerException {
        try {
            scheduler.scheduleJob(
                    job.withIdentity(name, GROUP).storeDurably().build(),
                    trigger.withIdentity(name, GROUP).build());
        } catch (ObjectAlreadyExistsException e) {
            // An earlier start or another instance has scheduled it.
        }
    }
}
