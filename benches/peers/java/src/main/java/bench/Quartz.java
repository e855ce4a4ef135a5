package bench;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Instant;
import java.util.Date;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.quartz.Job;
import org.quartz.JobBuilder;
import org.quartz.JobExecutionContext;
import org.quartz.JobExecutionException;
import org.quartz.Scheduler;
import org.quartz.SchedulerException;
import org.quartz.TriggerBuilder;
import org.quartz.impl.StdSchedulerFactory;
import org.quartz.utils.ConnectionProvider;
import org.quartz.utils.DBConnectionManager;

/** A task is a trigger of one durable job, which takes fewer rows than a job per task. */
final class Quartz implements Product {
    private static final Map<String, String> SETTINGS = new TreeMap<>(Map.of(
            "jobStore.isClustered", "true",
            "jobStore.lockOnInsert", "false",
            "jobStore.useProperties", "true",
            "jobStore.acquireTriggersWithinLock", "true",
            // Handling a backlog as misfires would only add work.
            "jobStore.misfireThreshold", "86400000",
            "scheduler.batchTriggerAcquisitionMaxCount", "64",
            "threadPool.threadCount", "64"));
    private static final ObjectMapper JSON = new ObjectMapper();

    private static volatile Consumer<Payload> handler;

    private Scheduler scheduler;

    public static final class Task implements Job {
        @Override
        public void execute(JobExecutionContext run) throws JobExecutionException {
            try {
                handler.accept(JSON.readValue(run.getTrigger().getJobDataMap().getString("payload"), Payload.class));
            } catch (IOException e) {
                throw new JobExecutionException(e);
            }
        }
    }

    private record Pool(DataSource database) implements ConnectionProvider {
        @Override
        public Connection getConnection() throws SQLException {
            return database.getConnection();
        }

        @Override
        public void initialize() {}

        @Override
        public void shutdown() {}
    }

    Quartz() throws IOException, SQLException, SchedulerException {
        try (InputStream schema = Scheduler.class.getResourceAsStream("impl/jdbcjobstore/tables_postgres.sql")) {
            DataSource database = Database.open(new String(schema.readAllBytes(), StandardCharsets.UTF_8));
            DBConnectionManager.getInstance().addConnectionProvider("bench", new Pool(database));
        }
        scheduler = newScheduler();
        scheduler.addJob(
                JobBuilder.newJob(Task.class)
                        .withIdentity("bench")
                        .storeDurably()
                        .build(),
                false);
    }

    /** This version of Quartz has no update check, and exports neither RMI nor JMX by default. */
    private static Scheduler newScheduler() throws SchedulerException {
        Properties properties = new Properties();
        SETTINGS.forEach((name, value) -> properties.put("org.quartz." + name, value));
        properties.put("org.quartz.jobStore.class", "org.quartz.impl.jdbcjobstore.JobStoreTX");
        properties.put("org.quartz.jobStore.driverDelegateClass", "org.quartz.impl.jdbcjobstore.PostgreSQLDelegate");
        properties.put("org.quartz.jobStore.dataSource", "bench");
        return new StdSchedulerFactory(properties).getScheduler();
    }

    @Override
    public String description() {
        String settings = SETTINGS.toString().replaceAll("[{}]", "");
        return "Quartz %s: %d connections, %s".formatted(Product.versionOf(Job.class), Database.CONNECTIONS, settings);
    }

    @Override
    public void submit(Payload task, Instant due) throws IOException, SchedulerException {
        scheduler.scheduleJob(TriggerBuilder.newTrigger()
                .forJob("bench")
                .withIdentity(Integer.toString(task.n()))
                .usingJobData("payload", JSON.writeValueAsString(task))
                .startAt(due == null ? new Date() : Date.from(due))
                .build());
    }

    @Override
    public AutoCloseable work(Consumer<Payload> handler) throws SchedulerException {
        Quartz.handler = handler;
        scheduler.start();
        return () -> {
            // Only a shutdown waits for running jobs, and it is final.
            scheduler.shutdown(true);
            scheduler = newScheduler();
        };
    }
}
