package bench;

import bench.Product.Payload;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HexFormat;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;

/** Drives the product that the argument names. The benchmark's README lists the commands. */
public final class Driver {
    private static final int CALLERS = 64;
    private static final String NOTE =
            "order.payment_timeout: remind the customer, then release all reserved items into the stock";

    private final Product product;
    private final ExecutorService callers = Executors.newFixedThreadPool(CALLERS);
    private final List<long[]> runs = Collections.synchronizedList(new ArrayList<>());
    private AutoCloseable worker;

    private Driver(Product product) {
        this.product = product;
    }

    public static void main(String[] args) {
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "warn");
        try {
            new Driver(open(args[0])).serve();
        } catch (Exception e) {
            e.printStackTrace();
        }
        // The products' threads would keep the JVM alive.
        System.exit(1);
    }

    private static Product open(String name) throws Exception {
        return switch (name) {
            case "horolog" -> new Horolog();
            case "db-scheduler" -> new DbScheduler();
            case "quartz" -> new Quartz();
            default -> throw new IllegalArgumentException("unknown product " + name);
        };
    }

    private void serve() throws Exception {
        System.out.println(product.description() + "; Java " + System.getProperty("java.version"));
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            System.out.println(execute(line.split(" ")));
        }
    }

    private Object execute(String[] words) throws Exception {
        long[] numbers = Arrays.stream(words).skip(1).mapToLong(Long::parseLong).toArray();
        Object reply = null;
        switch (words[0]) {
            case "submit" ->
                reply = submit((int) numbers[0], (int) numbers[1], numbers[2], numbers[3], numbers[4], numbers[5]);
            case "start" -> worker = product.work(this::handle);
            case "stop" -> worker.close();
            case "count" -> reply = runs.size();
            case "runs" -> {
                reply = Arrays.deepToString(runs.toArray());
                runs.clear();
            }
            default -> throw new IllegalArgumentException("unknown command " + words[0]);
        }
        return reply;
    }

    private void handle(Payload task) {
        Instant now = Instant.now();
        runs.add(new long[] {task.n(), now.getEpochSecond() * 1_000_000 + now.getNano() / 1_000});
    }

    private int submit(int first, int count, long startMs, long untilMs, long intervalMs, long delayMs)
            throws Exception {
        AtomicInteger taken = new AtomicInteger();
        Callable<Void> caller = () -> {
            for (long now = System.currentTimeMillis(); now < untilMs; now = System.currentTimeMillis()) {
                int index = taken.getAndIncrement();
                if (index >= count) {
                    break;
                }
                long sendMs = intervalMs > 0 ? startMs + index * intervalMs : now;
                if (sendMs > now) {
                    Thread.sleep(sendMs - now);
                }
                Instant due = delayMs > 0 ? Instant.ofEpochMilli(sendMs + delayMs) : null;
                product.submit(new Payload(first + index, randomId(), randomId(), NOTE), due);
            }
            return null;
        };
        for (Future<Void> each : callers.invokeAll(Collections.nCopies(CALLERS, caller))) {
            each.get();
        }
        return Math.min(taken.get(), count);
    }

    private static String randomId() {
        byte[] bytes = new byte[16];
        ThreadLocalRandom.current().nextBytes(bytes);
        return HexFormat.of().formatHex(bytes);
    }
}
