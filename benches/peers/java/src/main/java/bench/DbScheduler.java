package bench;

import com.github.kagkarlsson.scheduler.Scheduler;
import com.github.kagkarlsson.scheduler.SchedulerClient;
import com.github.kagkarlsson.scheduler.serializer.JacksonSerializer;
import com.github.kagkarlsson.scheduler.serializer.Serializer;
import com.github.kagkarlsson.scheduler.task.TaskInstance;
import com.github.kagkarlsson.scheduler.task.helper.Tasks;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.function.Consumer;
import javax.sql.DataSource;

final class DbScheduler implements Product {
    private static final int THREADS = 64;
    private static final Duration POLLING_INTERVAL = Duration.ofMillis(2);
    /** In tasks per thread: it fetches up to the upper limit whenever it has fewer than the lower one. */
    private static final double LOWER_LIMIT = 4;

    private static final double UPPER_LIMIT = 20;
    /** The documented table, without the index for priorities, which are not used. */
    private static final String SCHEMA = """
            CREATE TABLE scheduled_tasks (
                task_name text, task_instance text, PRIMARY KEY (task_name, task_instance),
                task_data bytea, priority smallint, version bigint NOT NULL,
                execution_time timestamptz NOT NULL, picked boolean NOT NULL, picked_by text, last_heartbeat timestamptz,
                last_success timestamptz, last_failure timestamptz, consecutive_failures int);
            CREATE INDEX ON scheduled_tasks (execution_time);
            CREATE INDEX ON scheduled_tasks (last_heartbeat)""";

    private final Serializer serializer = new JacksonSerializer();
    private final DataSource database;
    private final SchedulerClient client;

    DbScheduler() throws SQLException {
        database = Database.open(SCHEMA);
        client = SchedulerClient.Builder.create(database).serializer(serializer).build();
    }

    @Override
    public String description() {
        return "db-scheduler %s: %d connections, %d threads, lock-and-fetch of %.0f to %.0f tasks per thread, polling every %d ms"
                .formatted(
                        Product.versionOf(Scheduler.class),
                        Database.CONNECTIONS,
                        THREADS,
                        LOWER_LIMIT,
                        UPPER_LIMIT,
                        POLLING_INTERVAL.toMillis());
    }

    @Override
    public void submit(Payload task, Instant due) {
        // A batch of one is a single INSERT, whereas `scheduleIfNotExists` first looks for the id.
        TaskInstance<?> instance = new TaskInstance<>("bench", Integer.toString(task.n()), task);
        client.scheduleBatch(List.<TaskInstance<?>>of(instance), due == null ? Instant.now() : due);
    }

    @Override
    public AutoCloseable work(Consumer<Payload> handler) {
        var task = Tasks.oneTime("bench", Payload.class).execute((instance, run) -> handler.accept(instance.getData()));
        Scheduler scheduler = Scheduler.create(database, task)
                .serializer(serializer)
                .threads(THREADS)
                .pollingInterval(POLLING_INTERVAL)
                .pollUsingLockAndFetch(LOWER_LIMIT, UPPER_LIMIT)
                .build();
        scheduler.start();
        return scheduler::stop;
    }
}
