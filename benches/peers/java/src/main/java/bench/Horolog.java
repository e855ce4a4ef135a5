package bench;

import horolog.Client;
import horolog.Submission;
import horolog.Target;
import horolog.Worker;
import java.time.Instant;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.function.Consumer;

final class Horolog implements Product {
    private static final int SLOTS = 1_000;
    private static final int THREADS = 64;

    private final Client client = Client.fromEnvironment();

    @Override
    public String description() {
        return "horolog's Java client: %d slots, a pool of %d threads".formatted(SLOTS, THREADS);
    }

    @Override
    public void submit(Payload task, Instant due) {
        Submission submission = Submission.of("bench", Target.queue("bench", task));
        client.submit(due == null ? submission : submission.at(due));
    }

    @Override
    public AutoCloseable work(Consumer<Payload> handler) {
        ExecutorService threads = Executors.newFixedThreadPool(THREADS);
        Worker worker = new Worker(client).slots(SLOTS).executor(threads);
        worker.on("bench", job -> handler.accept(job.payload(Payload.class))).start();
        return () -> {
            worker.close();
            threads.shutdown();
        };
    }
}
