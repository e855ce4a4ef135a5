package horolog;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Supplier;

/**
 * Lets concurrent submits to one node share a request. It handles single tries, so each call keeps its own deadline and
 * retries. Its state is guarded by its monitor.
 *
 * <p>No try is stranded: the first one that waits starts a timer, and both the timer and every request that finishes
 * dispatch all that wait.
 */
final class SubmitQueue {
    /** A try waits if this many requests are in flight. */
    static final int IN_FLIGHT_MAX = 2;
    /** The server's limit for a shared request. */
    static final int SUBMITS_MAX = 256;
    /** A request leaves at this size. With one more task, it stays below the server's limit of 1 MiB. */
    private static final int REQUEST_BYTES = 512 << 10;

    private static final int TASK_BYTES_MAX = 256 << 10;
    /** Keeps a hung connection or a long round trip from limiting the rate. */
    private static final Duration WAIT_MAX = Duration.ofMillis(50);
    /** How long submits go singly after the node or a gateway has refused a shared request. */
    private static final Duration REFUSAL_PERIOD = Duration.ofSeconds(60);
    /** Bounds the threads and connections that asynchronous submits can take. */
    static final int SENDERS_MAX = 64;

    private final Server server;
    /** The tries of each request that waits for a sender thread. */
    private final Deque<List<Try>> dispatched = new ArrayDeque<>();

    private List<Try> waiting = new ArrayList<>();
    private int waitingBytes;
    private Future<?> timer;
    /** Includes the dispatched requests. */
    private int inFlight;

    private int senders;
    private long shareFrom = System.nanoTime();

    SubmitQueue(Server server) {
        this.server = server;
    }

    /** One try of a submit that another thread sends. */
    final class Try {
        /** Completes with what {@link Server#exchange} would return. */
        final CompletableFuture<Supplier<ApiResponse>> result = new CompletableFuture<>();

        private final Call call;
        private final long deadline;
        private boolean isSent;

        private Try(Call call, long deadline) {
            this.call = call;
            this.deadline = deadline;
        }

        /** Fails the try unless it has finished. If it has not been sent, it never will be. */
        void abandon(String reason) {
            if (result.isDone()) {
                return;
            }
            synchronized (SubmitQueue.this) {
                if (waiting.remove(this)) {
                    waitingBytes -= SharedRequest.size(call);
                }
                boolean mayHaveEffect = isSent;
                result.complete(() -> {
                    throw server.noResponse(mayHaveEffect, reason, null);
                });
            }
        }
    }

    /** Sends one try and waits for its result. A try that need not wait is sent by the calling thread. */
    ApiResponse send(Call call, long deadline) {
        Try queued = null;
        synchronized (this) {
            if (goesAlone(call)) {
                inFlight++;
            } else {
                queued = enqueue(call, deadline);
            }
        }
        if (queued != null) {
            return await(queued);
        }
        try {
            return server.send(call, deadline);
        } finally {
            finished();
        }
    }

    private static ApiResponse await(Try queued) {
        try {
            queued.result.get(queued.deadline - System.nanoTime(), TimeUnit.NANOSECONDS);
        } catch (TimeoutException | ExecutionException e) {
            queued.abandon("timed out");
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            queued.abandon("interrupted");
        }
        return queued.result.join().get();
    }

    /** Starts one try without blocking. */
    synchronized Try enqueue(Call call, long deadline) {
        Try queued = new Try(call, deadline);
        if (goesAlone(call)) {
            dispatch(List.of(queued));
            return queued;
        }
        waiting.add(queued);
        waitingBytes += SharedRequest.size(call);
        if (waiting.size() >= SUBMITS_MAX || waitingBytes >= REQUEST_BYTES) {
            dispatchWaiting();
        } else if (timer == null) {
            timer = Background.after(WAIT_MAX.toNanos(), this::dispatchWaiting);
        }
        return queued;
    }

    private boolean goesAlone(Call call) {
        return inFlight < IN_FLIGHT_MAX || SharedRequest.size(call) > TASK_BYTES_MAX || isRefused();
    }

    private boolean isRefused() {
        return shareFrom - System.nanoTime() > 0;
    }

    private synchronized void finished() {
        inFlight--;
        dispatchWaiting();
    }

    private synchronized void dispatchWaiting() {
        if (timer != null) {
            timer.cancel(false);
            timer = null;
        }
        if (!waiting.isEmpty()) {
            List<Try> tries = waiting;
            waiting = new ArrayList<>();
            waitingBytes = 0;
            dispatch(tries);
        }
    }

    private void dispatch(List<Try> tries) {
        if (tries.size() > 1 && isRefused()) {
            tries.forEach(each -> dispatch(List.of(each)));
            return;
        }
        inFlight++;
        dispatched.add(tries);
        if (senders < SENDERS_MAX) {
            Background.POOL.execute(this::sendDispatched);
            senders++;
        }
    }

    private void sendDispatched() {
        for (List<Try> tries = nextRequest(); tries != null; tries = nextRequest()) {
            List<Supplier<ApiResponse>> results = exchange(tries);
            if (results == null) {
                refused(tries);
            }
            finished();
            for (int i = 0; results != null && i < results.size(); i++) {
                tries.get(i).result.complete(results.get(i));
            }
        }
    }

    /** Returns the tries that are still wanted, or null if the sender has no more work. */
    private synchronized List<Try> nextRequest() {
        while (!dispatched.isEmpty()) {
            List<Try> tries = new ArrayList<>(dispatched.remove());
            tries.removeIf(each -> each.result.isDone());
            if (!tries.isEmpty()) {
                tries.forEach(each -> each.isSent = true);
                return tries;
            }
            finished();
        }
        senders--;
        return null;
    }

    /** Returns the result of each try, or null if they must be sent singly. Never throws. */
    private List<Supplier<ApiResponse>> exchange(List<Try> tries) {
        long deadline = tries.get(0).deadline;
        try {
            if (tries.size() == 1) {
                return List.of(server.exchange(tries.get(0).call, deadline));
            }
            List<Call> calls = new ArrayList<>(tries.size());
            for (Try each : tries) {
                calls.add(each.call);
                deadline = each.deadline - deadline > 0 ? each.deadline : deadline;
            }
            return SharedRequest.send(server, calls, deadline);
        } catch (RuntimeException | Error e) {
            // A custom HTTP client may know only single submits.
            return tries.size() > 1
                    ? null
                    : List.of(() -> {
                        throw e;
                    });
        }
    }

    private synchronized void refused(List<Try> tries) {
        shareFrom = System.nanoTime() + REFUSAL_PERIOD.toNanos();
        tries.forEach(each -> each.isSent = false);
        dispatch(tries);
    }
}
