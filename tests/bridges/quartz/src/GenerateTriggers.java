import com.fasterxml.jackson.core.json.JsonWriteFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.json.JsonMapper;
import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.quartz.JobDetail;
import org.quartz.Scheduler;
import org.quartz.SchedulerException;
import org.quartz.Trigger;
import org.quartz.impl.DirectSchedulerFactory;
import org.quartz.impl.jdbcjobstore.JobStoreTX;
import org.quartz.simpl.SimpleThreadPool;
import org.quartz.utils.ConnectionProvider;
import org.quartz.utils.DBConnectionManager;
import store.QuartzTables;
import triggers.FireTimes;
import triggers.RandomJobData;
import triggers.RandomTriggers;
import triggers.RandomTriggers.Generated;

/**
 * Usage: {@code GenerateTriggers JDBC_URL SEED COUNT}
 *
 * <p>Lets Quartz store random triggers in the group {@code seed-SEED}, and prints one JSON line for each with the fire
 * times that Quartz computes. Daily time interval triggers use the JVM's time zone.
 */
public final class GenerateTriggers {
    private static final String SCHEDULER = "generator";

    /** Prints ASCII only, so that the output does not depend on the locale. */
    private static final ObjectMapper JSON =
            JsonMapper.builder().enable(JsonWriteFeature.ESCAPE_NON_ASCII).build();

    public static void main(String[] args) throws Exception {
        if (args.length != 3) {
            System.err.println("usage: GenerateTriggers JDBC_URL SEED COUNT");
            System.exit(2);
        }
        // Seeds may be any 64-bit number, signed or unsigned.
        long seed = args[1].startsWith("-") ? Long.parseLong(args[1]) : Long.parseUnsignedLong(args[1]);
        List<Generated> triggers =
                new RandomTriggers("seed-" + args[1], seed, Instant.now()).generate(Integer.parseInt(args[2]));
        try (HikariDataSource database = new HikariDataSource()) {
            database.setJdbcUrl(args[0]);
            database.setMaximumPoolSize(2);
            QuartzTables.createIfMissing(database);
            Scheduler scheduler = createScheduler(database);
            try {
                store(scheduler, triggers);
                for (Generated generated : triggers) {
                    System.out.println(JSON.writeValueAsString(describe(scheduler, generated)));
                }
            } finally {
                scheduler.shutdown();
            }
        }
    }

    private static Scheduler createScheduler(HikariDataSource database) throws SchedulerException {
        DBConnectionManager.getInstance().addConnectionProvider(SCHEDULER, new Connections(database));
        JobStoreTX store = new JobStoreTX();
        store.setDataSource(SCHEDULER);
        DirectSchedulerFactory factory = DirectSchedulerFactory.getInstance();
        factory.createScheduler(SCHEDULER, "1", new SimpleThreadPool(1, Thread.NORM_PRIORITY), store);
        return factory.getScheduler(SCHEDULER);
    }

    private static void store(Scheduler scheduler, List<Generated> triggers) throws SchedulerException {
        Map<JobDetail, Set<? extends Trigger>> jobs = new LinkedHashMap<>();
        triggers.forEach(generated -> jobs.put(generated.job(), Set.of(generated.trigger())));
        scheduler.scheduleJobs(jobs, false);
        for (Generated generated : triggers) {
            if (generated.paused()) {
                scheduler.pauseTrigger(generated.trigger().getKey());
            }
        }
    }

    private static Map<String, Object> describe(Scheduler scheduler, Generated generated) throws SchedulerException {
        Trigger stored = scheduler.getTrigger(generated.trigger().getKey());
        List<Long> times = FireTimes.next(stored);
        Map<String, Object> line = new LinkedHashMap<>();
        line.put("group", stored.getKey().getGroup());
        line.put("name", stored.getKey().getName());
        line.put("kind", generated.kind().label());
        line.put("paused", scheduler.getTriggerState(stored.getKey()) == Trigger.TriggerState.PAUSED);
        // The original maps, because deserializing a set can change the order in which it was stored.
        line.put("data", RandomJobData.toParams(generated.job(), generated.trigger()));
        line.put("crosses_dst", FireTimes.crossDst(times, generated.zone()));
        line.put("times", times);
        line.put("text", generated.text());
        return line;
    }

    private record Connections(HikariDataSource pool) implements ConnectionProvider {
        @Override
        public void initialize() {
            pool.validate();
        }

        @Override
        public Connection getConnection() throws SQLException {
            return pool.getConnection();
        }

        @Override
        public void shutdown() {
            pool.close();
        }
    }
}
