package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.ActiveLease.StopReason;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.BooleanSupplier;

/** The state that a worker's threads share: active leases and unreported outcomes. Guarded by this object's monitor. */
final class Leases {
    /** Maximum number of leases in one request. */
    private static final int LEASES_MAX = 1_000;
    /** Keeps a request below the server's limit of 1 MiB. */
    private static final int OUTCOME_BYTES_MAX = 512 << 10;

    private final Map<String, ActiveLease> active = new HashMap<>();
    private final Deque<Settlement> outcomes = new ArrayDeque<>();
    /** The parts of requests that were rejected or too large. Each gets a request of its own. */
    private final Deque<List<Settlement>> isolated = new ArrayDeque<>();
    /** Number of outcomes in flight. */
    private int sending;
    /** Whether a poll is pending. From {@code settleSeparatelyAt} on, outcomes no longer wait for its response. */
    private boolean polling;

    private long settleSeparatelyAt;

    /** These keep the threads that act on a deadline asleep while tasks start and finish. */
    final Alarm extensionDue = new Alarm();

    private final Alarm timeoutDue = new Alarm();
    private final CompletableFuture<Void> stopped = new CompletableFuture<>();

    volatile int slots = 10;
    volatile boolean stopping;
    volatile boolean terminated;
    /** Why the latest request to the cluster does not count as a success, or null. */
    volatile String connectionProblem = "waiting for the first response from the cluster";

    /** Blocks until the condition holds, the timeout (null for none) expires or the worker has terminated. */
    synchronized void await(Duration atMost, BooleanSupplier condition) {
        long start = System.nanoTime();
        while (!condition.getAsBoolean() && !terminated) {
            Duration remaining = atMost == null ? Duration.ofDays(1) : atMost.minusNanos(System.nanoTime() - start);
            if (remaining.isNegative()) {
                return;
            }
            pause(remaining.toDays() > 0 ? Duration.ofDays(1).toNanos() : remaining.toNanos());
        }
    }

    /** Waits for a change of state. The caller holds the monitor. */
    private void pause(long nanos) {
        try {
            wait(nanos / 1_000_000 + 1);
        } catch (InterruptedException e) {
            // These threads belong to the worker, which stops them through `terminated`.
            Worker.LOG.log(Level.DEBUG, "interrupted while waiting", e);
        }
    }

    synchronized void stop() {
        stopping = true;
        stopped.complete(null);
        notifyAll();
    }

    /** Waits for {@link #stop}, without waking at every other change. */
    void awaitStop() {
        stopped.join();
    }

    synchronized void setSlots(int slots) {
        this.slots = slots;
        notifyAll();
    }

    synchronized void connectionFailed(HorologException failure) {
        connectionProblem = failure.getMessage();
        notifyAll();
    }

    synchronized void terminate() {
        terminated = true;
        notifyAll();
    }

    synchronized List<ActiveLease> active() {
        return List.copyOf(active.values());
    }

    synchronized int free() {
        return slots - active.size();
    }

    synchronized boolean handlersReturned() {
        return active.values().stream().allMatch(task -> task.returned);
    }

    synchronized boolean outcomesSent() {
        return outcomes.isEmpty() && isolated.isEmpty() && sending == 0;
    }

    synchronized boolean progressSent() {
        return active.values().stream().noneMatch(ActiveLease::hasUnsentProgress);
    }

    /** The contents of the next poll: free slots and outcomes to report. */
    record Poll(int free, List<Settlement> outcomes) {}

    /** Waits for a free slot and prepares the next poll. Returns null if the worker is stopping. */
    synchronized Poll nextPoll() {
        await(null, () -> stopping || free() > 0);
        if (stopping) {
            return null;
        }
        // During an outage the settler has the outcomes, so that they do not depend on the poll's route and backoff.
        Poll poll = new Poll(Math.min(free(), LEASES_MAX), connectionProblem == null ? takeOutcomes() : List.of());
        polling = true;
        // A poll without outcomes long-polls. One with outcomes returns promptly unless the server is slow.
        settleSeparatelyAt = System.nanoTime() + (poll.outcomes.isEmpty() ? 0 : ActiveLease.SECOND);
        if (!outcomes.isEmpty()) {
            notifyAll();
        }
        return poll;
    }

    synchronized void pollFinished() {
        polling = false;
    }

    /** Waits for outcomes that cannot go with a poll. Returns null once the worker has terminated. */
    synchronized List<Settlement> nextSettlements() {
        while (!terminated) {
            long untilSeparate = polling ? settleSeparatelyAt - System.nanoTime() : Long.MAX_VALUE;
            if (!isolated.isEmpty()) {
                sending += isolated.element().size();
                return isolated.remove();
            }
            if (!outcomes.isEmpty() && (stopping || connectionProblem != null || free() <= 0 || untilSeparate <= 0)) {
                return takeOutcomes();
            }
            pause(outcomes.isEmpty() ? Long.MAX_VALUE : untilSeparate);
        }
        return null;
    }

    private List<Settlement> takeOutcomes() {
        List<Settlement> taken = new ArrayList<>();
        for (int bytes = 0; !outcomes.isEmpty() && taken.size() < LEASES_MAX && bytes < OUTCOME_BYTES_MAX; ) {
            bytes += Json.bytes(outcomes.element()).length;
            taken.add(outcomes.remove());
        }
        sending += taken.size();
        return taken;
    }

    /** Ends a request for outcomes, and queues the replacements of those that the server rejected. */
    synchronized void sent(List<Settlement> sent, List<Settlement> replacements) {
        sending -= sent.size();
        replacements.forEach(outcome -> isolated.add(List.of(outcome)));
        if (stopping || !replacements.isEmpty()) {
            notifyAll();
        }
    }

    /** Ends a request that was refused as a whole, and queues its halves. A single outcome stays as it is. */
    synchronized void split(List<Settlement> sent) {
        sending -= sent.size();
        int half = (sent.size() + 1) / 2;
        isolated.add(sent.subList(0, half));
        if (half < sent.size()) {
            isolated.add(sent.subList(half, sent.size()));
        }
        notifyAll();
    }

    /** Ends a request for outcomes that must be repeated. */
    synchronized void requeue(List<Settlement> sent) {
        sending -= sent.size();
        outcomes.addAll(sent);
        notifyAll();
    }

    synchronized void add(Settlement outcome) {
        outcomes.add(outcome);
        notifyAll();
    }

    /** Takes a slot for the task. If the worker is stopping, releases the task and returns false. */
    synchronized boolean track(ActiveLease task) {
        if (stopping) {
            add(Settlement.release(task.lease));
            return false;
        }
        // A repeated poll can return a lease that is already running.
        if (active.putIfAbsent(task.lease, task) != null) {
            return false;
        }
        extensionDue.ringBy(task.extendAt);
        if (task.timeout != null) {
            timeoutDue.ringBy(task.timeoutAt);
        }
        if (free() <= 0 && !outcomes.isEmpty()) {
            notifyAll();
        }
        return true;
    }

    /** Registers the current thread for interrupts. Returns false if the handler must not start any more. */
    synchronized boolean attachThread(ActiveLease task) {
        task.thread = Thread.currentThread();
        return task.stopReason == null;
    }

    /** Frees the slot and queues the outcome, or what replaces it after a stop signal. Returns what was queued, or null. */
    synchronized Settlement complete(ActiveLease task, Settlement outcome) {
        if (task.thread != null) {
            // The thread may belong to a pool.
            Thread.interrupted();
        }
        task.thread = null;
        task.returned = true;
        notifyAll();
        Settlement reported;
        if (task.lost) {
            reported = task.revoked ? Settlement.release(task.lease) : null;
        } else if (task.stopReason == StopReason.TIMEOUT) {
            reported = task.timedOut();
        } else if (task.stopReason == null) {
            reported = outcome.withProgress(task.progress);
        } else if (polling) {
            // The pending poll would lease a released task again. Deregistering ends the poll first, then releases it.
            return null;
        } else {
            reported = Settlement.release(task.lease).withProgress(task.progress);
        }
        if (!active.remove(task.lease, task) || reported == null) {
            return null;
        }
        outcomes.add(reported);
        return reported;
    }

    /** Stops the handler of a lost lease. It keeps its slot until it returns. */
    synchronized void lose(ActiveLease task, String reason) {
        if (active.get(task.lease) == task && !task.lost) {
            Worker.LOG.log(Level.WARNING, "lost the lease of task {0}/{1}: {2}", task.job.app(), task.job.id(), reason);
            task.lost = true;
            task.stop(StopReason.LOST);
            notifyAll();
        }
    }

    synchronized void report(ActiveLease task, JsonNode progress) {
        task.progress = progress;
        extensionDue.ringBy(task.nextExtensionAt());
        notifyAll();
    }

    synchronized void stopHandlers() {
        active.values().forEach(task -> task.stop(StopReason.SHUTDOWN));
    }

    /** Makes all progress due now, and fails timed-out attempts, which deregistering would release uncounted. */
    synchronized void prepareToDeregister() {
        for (ActiveLease task : active()) {
            task.reportAt = System.nanoTime();
            if (task.stopReason == StopReason.TIMEOUT && !task.lost) {
                active.remove(task.lease);
                outcomes.add(task.timedOut());
            }
        }
        extensionDue.ringBy(System.nanoTime());
        notifyAll();
    }

    /** Stops each handler at its task's timeout. The lease and the slot are held until the handler returns. */
    void enforceTimeouts() {
        while (!terminated) {
            stopTimedOut();
            timeoutDue.await();
        }
    }

    private synchronized void stopTimedOut() {
        long now = System.nanoTime();
        for (ActiveLease task : active.values()) {
            if (task.timeout == null || task.stopReason != null) {
                continue;
            }
            if (task.timeoutAt - now <= 0) {
                Worker.LOG.log(
                        Level.WARNING,
                        "stopping task {0}/{1}: timed out after {2}",
                        task.job.app(),
                        task.job.id(),
                        task.timeout);
                task.stop(StopReason.TIMEOUT);
            } else {
                timeoutDue.ringBy(task.timeoutAt);
            }
        }
    }
}
