package horolog;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;

/** Awaits the asynchronous results of handlers. */
final class Futures {
    private Futures() {}

    /**
     * Returns the value of a future or stage, or throws its failure. Any other value is returned as it is. The future is
     * cancelled if the job is interrupted.
     */
    static Object await(Object result, Job job) throws Exception {
        Object value = result;
        while (value instanceof CompletionStage<?> || value instanceof Future<?>) {
            value = get(value instanceof CompletionStage<?> stage ? toFuture(stage) : (Future<?>) value, job);
        }
        return value;
    }

    private static Future<?> toFuture(CompletionStage<?> stage) {
        try {
            return stage.toCompletableFuture();
        } catch (UnsupportedOperationException e) {
            CompletableFuture<Object> future = new CompletableFuture<>();
            stage.whenComplete((value, failure) -> {
                if (failure == null) {
                    future.complete(value);
                } else {
                    future.completeExceptionally(failure);
                }
            });
            return future;
        }
    }

    private static Object get(Future<?> future, Job job) throws Exception {
        try {
            // The handler may have consumed the thread's interrupt.
            if (job.isInterrupted()) {
                throw new InterruptedException();
            }
            return future.get();
        } catch (InterruptedException e) {
            future.cancel(true);
            throw e;
        } catch (ExecutionException e) {
            if (e.getCause() instanceof Error error) {
                throw error;
            }
            throw e.getCause() instanceof Exception cause ? cause : e;
        }
    }
}
