package conformance;

import static conformance.Driver.CLIENT;
import static conformance.Driver.emit;
import static conformance.Driver.millis;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.FinalException;
import horolog.Job;
import horolog.Middleware;
import horolog.RetryAfterException;
import horolog.SnoozeException;
import horolog.Submission;
import horolog.Target;
import horolog.Worker;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.locks.LockSupport;

/** The {@code worker} command, and the steps that its handler runs. */
final class WorkerCommand {
    private WorkerCommand() {}

    static void run(JsonNode command) {
        Worker worker = new Worker(CLIENT).slots(command.path("slots").asInt()).grace(millis(command.path("grace_ms")));
        if (command.path("middleware").asBoolean()) {
            worker.use(layer("outer")).use(layer("inner"));
        }
        for (JsonNode name : command.path("typed")) {
            worker.on(
                    Driver.definition(command, name.textValue()),
                    (mail, job) -> observed(job, () -> {
                        Map<String, Object> result =
                                new LinkedHashMap<>(Map.of("to", mail.to(), "count", mail.count()));
                        result.put("name", name);
                        return result;
                    }));
        }
        if (command.path("typed").isEmpty()) {
            worker.on(command.path("queue").asText(), job -> job.result(observed(job, () -> step(job))));
        }
        if (command.hasNonNull("declare")) {
            worker.declare(Driver.schedules(command.get("declare")));
        }
        worker.onFailure(cause -> emit("failed", "message", cause.getMessage()));
        watchHealth(worker);
        try {
            worker.run();
        } catch (RuntimeException | InterruptedException e) {
            emit("error", "message", e.toString());
            System.exit(1);
        }
    }

    private static void watchHealth(Worker worker) {
        emit("health", "ok", worker.health().ok());
        Thread watcher = new Thread(() -> {
            for (boolean last = false; ; pause()) {
                if (worker.health().ok() != last) {
                    last = !last;
                    emit("health", "ok", last);
                }
            }
        });
        watcher.setDaemon(true);
        watcher.start();
    }

    private static Middleware layer(String name) {
        return (job, next) -> {
            emit("before", "name", name);
            try {
                next.handle(job);
            } finally {
                emit("after", "name", name);
            }
        };
    }

    private static Object observed(Job job, Callable<Object> handler) throws Exception {
        emit(
                "start",
                "id",
                job.id(),
                "attempt",
                job.attempt(),
                "progress",
                job.progress(JsonNode.class),
                "traceparent",
                job.traceparent());
        try {
            return handler.call();
        } finally {
            emit("end", "id", job.id());
        }
    }

    private static Object step(Job job) throws Exception {
        JsonNode steps = job.payload(JsonNode.class).path("steps");
        JsonNode step = steps.get(Math.min(job.attempt(), steps.size()) - 1);
        Duration delay = Objects.requireNonNullElse(millis(step.path("ms")), ChronoUnit.FOREVER.getDuration());
        switch (step.path("do").asText()) {
            case "return" -> {
                return step.get("value");
            }
            case "fail" -> throw new IllegalStateException(step.path("message").asText());
            case "final" -> throw new FinalException(step.path("message").asText());
            case "retry" -> throw new RetryAfterException(delay, "retry");
            case "snooze" -> {
                if (step.has("progress")) {
                    job.report(step.get("progress"));
                }
                throw new SnoozeException(delay);
            }
            case "crash" -> throw new OutOfMemoryError("boom");
            case "unsendable" -> {
                return unsendable(step.path("kind").asText());
            }
            case "block" -> {
                while (!Files.exists(Path.of(step.path("file").asText()))) {
                    pause();
                }
            }
            case "hog" -> Thread.sleep(delay.toMillis());
            case "await_stop" -> {
                try {
                    new CountDownLatch(1).await();
                } catch (InterruptedException e) {
                    emit("stopped", "id", job.id());
                    Thread.sleep(step.path("ms").asLong());
                    job.report("cleaned");
                }
            }
            case "submit" ->
                CLIENT.submit(
                        Submission.of(job.app(), Target.queue(step.path("queue").asText(), null))
                                .id(step.path("id").asText()));
            default -> throw new IllegalArgumentException("unknown step " + step);
        }
        return null;
    }

    private static Object unsendable(String kind) {
        List<Object> cycle = new ArrayList<>();
        cycle.add(List.of(cycle));
        return switch (kind) {
            case "huge" -> "x".repeat(3_000_000);
            case "nan" -> Double.NaN;
            case "cycle" -> cycle;
            case "malformed" -> "a" + (char) 0xd83c;
            default -> throw new IllegalArgumentException("unknown kind " + kind);
        };
    }

    /** Sleeps briefly, and ignores interrupts. */
    private static void pause() {
        Thread.interrupted();
        LockSupport.parkNanos(10_000_000);
    }
}
