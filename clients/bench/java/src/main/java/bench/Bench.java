package bench;

import com.sun.management.OperatingSystemMXBean;
import horolog.Client;
import horolog.Submission;
import horolog.Submitted;
import horolog.Target;
import horolog.Worker;
import java.lang.management.ManagementFactory;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;

/** Measures the Java client against {@code HOROLOG_SERVER}, and prints one line of JSON. */
public final class Bench {
    private static final String USAGE = "usage: submit CALLERS COUNT | drain SLOTS COUNT | lateness RATE COUNT";
    /** Makes a payload about 200 bytes long. */
    private static final String PADDING = "x".repeat(160);

    private static final int LATENESS_SLOTS = 100;
    private static final int LATENESS_CALLERS = 64;
    private static final long DEADLINE_MINUTES = 10;

    private final Client client = Client.fromEnvironment();
    private final String queue;

    record Payload(int n, long dueMillis, String padding) {}

    private Bench(String mode) {
        queue = mode + "-" + ProcessHandle.current().pid();
    }

    public static void main(String[] args) throws Exception {
        if (args.length != 3) {
            throw new IllegalArgumentException(USAGE);
        }
        Bench bench = new Bench(args[0]);
        int parameter = Integer.parseInt(args[1]);
        int count = Integer.parseInt(args[2]);
        System.out.println(
                switch (args[0]) {
                    case "submit" -> bench.submit(parameter, count);
                    case "drain" -> bench.drain(parameter, count);
                    case "lateness" -> bench.lateness(parameter, count);
                    default -> throw new IllegalArgumentException(USAGE);
                });
    }

    private String submit(int callers, int count) throws Exception {
        submitAll(callers, count / 3);
        long cpu = cpuNanos();
        long start = System.nanoTime();
        long[] latencies = submitAll(callers, count);
        return format(
                "{\"per_second\": %.0f, \"p50_us\": %.0f, \"cpu_us\": %.1f}",
                count * 1e9 / (System.nanoTime() - start),
                percentile(latencies, 50) / 1e3,
                (cpuNanos() - cpu) / 1e3 / count);
    }

    /** Returns the latency of each submit in nanoseconds. */
    private long[] submitAll(int callers, int count) throws Exception {
        long[] latencies = new long[count];
        AtomicInteger next = new AtomicInteger();
        Callable<Void> caller = () -> {
            for (int n = next.getAndIncrement(); n < count; n = next.getAndIncrement()) {
                long start = System.nanoTime();
                client.submit(task(n, 0).after(Duration.ofHours(1)));
                latencies[n] = System.nanoTime() - start;
            }
            return null;
        };
        ExecutorService threads = Executors.newFixedThreadPool(callers);
        try {
            awaitAll(threads.invokeAll(Collections.nCopies(callers, caller), DEADLINE_MINUTES, TimeUnit.MINUTES));
        } finally {
            threads.shutdownNow();
        }
        return latencies;
    }

    private String drain(int slots, int count) throws Exception {
        for (Submitted result : client.submitMany(Collections.nCopies(count, task(0, 0)))) {
            if (result.error() != null) {
                throw result.error();
            }
        }
        CountDownLatch remaining = new CountDownLatch(count);
        try (Worker worker = new Worker(client).slots(slots).on(queue, job -> remaining.countDown())) {
            long cpu = cpuNanos();
            long start = System.nanoTime();
            worker.start();
            await(remaining);
            return format(
                    "{\"per_second\": %.0f, \"cpu_us\": %.1f}",
                    count * 1e9 / (System.nanoTime() - start), (cpuNanos() - cpu) / 1e3 / count);
        }
    }

    private String lateness(int rate, int count) throws Exception {
        if (count <= rate) {
            throw new IllegalArgumentException("COUNT must exceed RATE, because the first second is ignored");
        }
        long[] micros = new long[count];
        CountDownLatch remaining = new CountDownLatch(count);
        ExecutorService callers = Executors.newFixedThreadPool(LATENESS_CALLERS);
        try (Worker worker = new Worker(client).slots(LATENESS_SLOTS).on(queue, job -> {
            Instant started = Instant.now();
            Payload payload = job.payload(Payload.class);
            micros[payload.n] = ChronoUnit.MICROS.between(Instant.ofEpochMilli(payload.dueMillis), started);
            remaining.countDown();
        })) {
            worker.start();
            List<Future<?>> submits = new ArrayList<>();
            long start = System.nanoTime();
            for (int n = 0; n < count; n++) {
                sleepUntil(start + n * 1_000_000_000L / rate);
                long due = System.currentTimeMillis() + 1_000;
                Submission task = task(n, due).at(Instant.ofEpochMilli(due));
                submits.add(callers.submit(() -> client.submit(task)));
            }
            awaitAll(submits);
            await(remaining);
        } finally {
            callers.shutdownNow();
        }
        long[] measured = Arrays.copyOfRange(micros, rate, count);
        return format(
                "{\"p50_ms\": %.2f, \"p99_ms\": %.2f}", percentile(measured, 50) / 1e3, percentile(measured, 99) / 1e3);
    }

    private Submission task(int n, long dueMillis) {
        return Submission.of("bench", Target.queue(queue, new Payload(n, dueMillis, PADDING)));
    }

    private static void awaitAll(List<? extends Future<?>> futures) throws Exception {
        for (Future<?> future : futures) {
            future.get(DEADLINE_MINUTES, TimeUnit.MINUTES);
        }
    }

    private static void await(CountDownLatch remaining) throws InterruptedException, TimeoutException {
        if (!remaining.await(DEADLINE_MINUTES, TimeUnit.MINUTES)) {
            throw new TimeoutException(remaining.getCount() + " tasks have not run");
        }
    }

    private static void sleepUntil(long time) {
        for (long wait = time - System.nanoTime(); wait > 0; wait = time - System.nanoTime()) {
            LockSupport.parkNanos(wait);
        }
    }

    private static long percentile(long[] values, int percent) {
        Arrays.sort(values);
        return values[(int) ((values.length - 1L) * percent / 100)];
    }

    private static long cpuNanos() {
        return ManagementFactory.getPlatformMXBean(OperatingSystemMXBean.class).getProcessCpuTime();
    }

    private static String format(String template, Object... values) {
        return String.format(Locale.ROOT, template, values);
    }
}
