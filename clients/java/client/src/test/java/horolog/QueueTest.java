package horolog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.Task.Stage;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/** Tests workers against a real node. */
class QueueTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    private final Client client = Node.client();

    private Task waitFor(Task task) throws Exception {
        return client.await(task.app(), task.id(), TIMEOUT);
    }

    @Test
    void workerDrainsQueue() throws Exception {
        int tasks = 500;
        client.submitMany(IntStream.range(0, tasks)
                .mapToObj(n -> Submission.of("numbers", Target.queue("numbers", n)))
                .toList());
        // Delivery is at least once.
        Set<Integer> done = ConcurrentHashMap.newKeySet();
        try (Worker worker = new Worker(client).slots(50)) {
            worker.on("numbers", job -> done.add(job.payload(Integer.class)));
            worker.start();
            while (client.call("GET", "/v1/stats?app=numbers", null)
                            .at("/tasks/done")
                            .asInt()
                    < tasks) {
                Thread.sleep(50);
            }
        }
        assertEquals(tasks, done.size());
    }

    /** A job class as it would be written for Quartz. */
    public static class DemoTask {
        public String demoMethod(Job job, String text, boolean flag, long big, double real, int small) {
            if (job.attempt() == 1) {
                job.report(Map.of("row", 400));
                throw new IllegalStateException("the first always fails");
            }
            return text + flag + big + real + small + job.progress(JsonNode.class);
        }
    }

    @Test
    void invokePassesProgressToNextAttempt() throws Exception {
        try (Worker worker = new Worker(client).queues(List.of("jobs")).onInvoke("demoTask", new DemoTask())) {
            worker.start();
            String call = "demoTask.demoMethod(\"a\", true, 9007199254740993L, 3D, 4)";
            Task task = client.submit(Submission.of("queue", Target.invoke("jobs", call))
                    .retry(Retry.attempts(2).fixed(Duration.ofMillis(10))));
            assertEquals(Stage.DONE, waitFor(task).stage());
            JsonNode attempts = client.call("GET", "/v1/tasks/queue/" + task.id() + "/attempts", null);
            assertEquals(
                    "IllegalStateException: the first always fails",
                    attempts.at("/attempts/0/error").asText());
            assertEquals(
                    "atrue90071992547409933.04{\"row\":400}",
                    attempts.at("/attempts/1/answer").asText());
        }
    }

    @Test
    void leaseIsExtendedUntilTaskFinishes() throws Exception {
        BlockingQueue<String> events = new LinkedBlockingQueue<>();
        try (Worker worker = new Worker(client).on("long", job -> {
            events.add("began");
            try {
                // Longer than the first lease.
                Thread.sleep(job.payload(int.class));
            } catch (InterruptedException e) {
                events.add("interrupted");
            }
        })) {
            worker.start();
            Task outlasts = client.submit(Submission.of("queue", Target.queue("long", 12_000)));
            assertEquals("began", events.poll(60, TimeUnit.SECONDS));
            Task ended = client.submit(Submission.of("queue", Target.queue("long", 600_000)));
            assertEquals("began", events.poll(60, TimeUnit.SECONDS));
            client.done("queue", ended.id(), Outcome.success(null));
            assertEquals("interrupted", events.poll(60, TimeUnit.SECONDS));
            Task done = waitFor(outlasts);
            assertEquals(Stage.DONE, done.stage());
            assertEquals(1, done.attempt());
        }
    }

    @Test
    void releasedTaskGoesToAnotherWorker() throws Exception {
        AtomicInteger runs = new AtomicInteger();
        CountDownLatch started = new CountDownLatch(1);
        Handler handler = job -> {
            started.countDown();
            if (runs.incrementAndGet() == 1) {
                Thread.sleep(600_000);
            }
        };
        Task task = client.submit(
                Submission.of("queue", Target.queue("moved", null)).retry(Retry.attempts(1)));
        try (Worker first = new Worker(client).grace(Duration.ofMillis(1)).on("moved", handler)) {
            first.start();
            assertTrue(started.await(60, TimeUnit.SECONDS));
        }
        try (Worker second = new Worker(client).on("moved", handler)) {
            second.start();
            assertEquals(Stage.DONE, waitFor(task).stage());
        }
    }

    private Task submitOnce(Target target) {
        return client.submit(Submission.of("queue", target).retry(Retry.attempts(1)));
    }

    /** Jobs whose outcomes the server would reject as they are. */
    public static class Unsendable {
        public String hugeText() {
            return "x".repeat(2_000_000);
        }

        public List<String> hugeList() {
            return List.of(hugeText());
        }

        public void hugeError() {
            throw new IllegalStateException(hugeText());
        }

        public void halfACharacter() {
            throw new IllegalStateException("a" + (char) 0xd83c);
        }

        public void retryInThePast() {
            throw new RetryAfterException(Duration.ofSeconds(-1), "past");
        }

        public void retryNever() {
            throw new RetryAfterException(Duration.ofSeconds(Long.MAX_VALUE), "never");
        }

        public void missingClass() {
            throw new NoClassDefFoundError("x/Y");
        }
    }

    @Test
    void unsendableOutcomeAffectsOnlyItsTask() throws Exception {
        Map<String, String> errors = Map.of(
                "hugeText", "",
                "hugeList", "",
                "hugeError", "IllegalStateException: xxx",
                "halfACharacter", "IllegalStateException: a?",
                "retryInThePast", "past",
                "retryNever", "never",
                "missingClass", "NoClassDefFoundError: x/Y");
        try (Worker worker = new Worker(client).slots(1).onInvoke("job", new Unsendable())) {
            worker.on("unsendable", job -> {
                throw new OutOfMemoryError("heap");
            });
            worker.start();
            Task exhausted = waitFor(submitOnce(Target.queue("unsendable", null)));
            assertEquals("OutOfMemoryError: heap", exhausted.error());
            for (Map.Entry<String, String> expected : errors.entrySet()) {
                Task task = waitFor(submitOnce(Target.invoke("unsendable", "job." + expected.getKey() + "()")));
                String error = expected.getValue();
                assertEquals(error.isEmpty() ? Stage.DONE : Stage.DEAD, task.stage(), expected.getKey());
                assertTrue(error.isEmpty() || task.error().startsWith(error), task.error());
                assertEquals(1, task.attempt());
            }
        }
    }

    @Test
    void manyLargeOutcomesAreReportedInSeveralRequests() throws Exception {
        int tasks = 300;
        CountDownLatch started = new CountDownLatch(tasks);
        List<Submitted> submitted = client.submitMany(IntStream.range(0, tasks)
                .mapToObj(n -> Submission.of("queue", Target.queue("large", n)).retry(Retry.attempts(1)))
                .toList());
        try (Worker worker = new Worker(client).slots(tasks)) {
            worker.on("large", job -> {
                job.report("p".repeat(4_000));
                started.countDown();
                started.await();
                // JSON needs six bytes for each of these characters.
                throw new FinalException("large" + "\1".repeat(1_000));
            });
            worker.start();
            for (Submitted task : submitted) {
                String error = client.await("queue", task.id(), TIMEOUT).error();
                assertTrue(error.startsWith("large"), error);
            }
        }
    }

    @Test
    void timeoutInterruptsTheHandlerAndFailsTheAttempt() throws Exception {
        try (Worker worker = new Worker(client).on("slow", job -> Thread.sleep(600_000))) {
            worker.start();
            Task task = waitFor(submitOnce(Target.queue("slow", null).timeout(Duration.ofMillis(1_200))));
            assertEquals(Stage.DEAD, task.stage());
            assertEquals("timed out after 1s200ms", task.error());
        }
    }

    @Test
    void schedulesWithSimilarOrShortIdsRunTheirOwnHandlers() throws Exception {
        Map<String, String> ran = new ConcurrentHashMap<>();
        Schedules schedules = new Schedules("java-ids");
        Target shared = Target.queue("ids", null);
        for (String id : List.of("ids.a-b", "ids.a_b", "ids@5min", "nightly")) {
            schedules.every("@every 1s", Schedule.of(id, shared), job -> ran.put(job.schedule(), id));
        }
        schedules.apply(client, false);
        assertEquals(
                Set.of(Schedules.Change.NONE),
                Set.copyOf(schedules.apply(client, false).values()));
        try (Worker worker = new Worker(client).serve(schedules)) {
            worker.start();
            for (int i = 0; ran.size() < 4 && i < 6_000; i++) {
                Thread.sleep(10);
            }
        }
        assertEquals(
                Map.of(
                        "ids.a-b",
                        "ids.a-b",
                        "ids.a_b",
                        "ids.a_b",
                        "ids.5min",
                        "ids@5min",
                        "DEFAULT.nightly",
                        "nightly"),
                ran);
        new Schedules("java-ids").apply(client, false);
    }

    @Test
    void scheduledHandlerRuns() throws Exception {
        BlockingQueue<Job> ran = new LinkedBlockingQueue<>();
        Schedules schedules = new Schedules("java-worker")
                .every("@every 1s", Schedule.of("queue.tick-tock", Target.queue("ticks", null)), ran::add);
        schedules.apply(client, false);
        try (Worker worker = new Worker(client).serve(schedules)) {
            worker.start();
            Job job = ran.poll(60, TimeUnit.SECONDS);
            assertEquals("queue.tick-tock", job.schedule());
            assertEquals(0, job.plannedAt().getNano());
        }
        new Schedules("java-worker").apply(client, false);
    }
}
