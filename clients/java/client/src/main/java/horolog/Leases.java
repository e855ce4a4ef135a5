package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.Transport.ApiResponse;
import horolog.Transport.Call;
import java.lang.System.Logger;
import java.lang.System.Logger.Level;
import java.time.DateTimeException;
import java.time.Duration;
import java.time.Instant;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.BooleanSupplier;

/** A worker's active leases and unreported outcomes. Guarded by this object's monitor. */
final class Leases {
    private static final Logger LOG = System.getLogger(Worker.class.getName());
    /** Maximum number of leases in one request. */
    private static final int LEASES_MAX = 1_000;

    /** These keep a request below the server's limit of 1 MiB. An extension carries up to 4 KiB of progress. */
    private static final int OUTCOME_BYTES_MAX = 512 << 10;

    private static final int EXTENSIONS_MAX = 200;

    private static final long SECOND = Duration.ofSeconds(1).toNanos();

    private final Client client;
    private final String worker;
    private final Map<String, ActiveLease> active = new HashMap<>();
    private List<Map<String, Object>> outcomes = new ArrayList<>();
    /** Number of outcomes in flight. */
    private int sending;
    /** Whether a poll is pending. From {@code settleSeparatelyAt} on, outcomes no longer wait for its response. */
    private boolean polling;

    private long settleSeparatelyAt;

    volatile boolean stopping;
    volatile boolean terminated;

    Leases(Client client, String worker) {
        this.client = client;
        this.worker = worker;
    }

    /** Why a handler was interrupted, which decides how its failure is reported. */
    enum Interruption {
        /** The attempt exceeded the task's timeout, and counts as failed. */
        TIMEOUT,
        /** The worker is stopping or has lost the lease, and the attempt does not count. */
        RELEASE
    }

    /** The lease of a running task. Times are from {@link System#nanoTime}. */
    static final class ActiveLease {
        final String lease;
        /** The task's timeout, such as {@code 1h30m}; null if it has none. */
        final String timeout;

        Job job;
        private final long timeoutAt;
        private long until;
        private long extendAt;
        private long reportedAt = System.nanoTime() - SECOND;
        /** The last report. A failed attempt's outcome repeats it, because the two requests can be reordered. */
        private JsonNode progress;

        private boolean progressSent;
        private Thread thread;
        private Interruption interruption;

        private ActiveLease(JsonNode task) {
            lease = task.path("lease").asText();
            timeout = task.path("timeout").textValue();
            timeoutAt = System.nanoTime()
                    + (timeout == null ? 0 : Json.duration(timeout).toNanos());
        }

        /** Converts the server's expiry time to local expiry and renewal times. */
        private void updateExpiry(JsonNode lease, Instant now) {
            long remaining = Duration.between(
                            now, Instant.parse(lease.path("until").asText()))
                    .toNanos();
            until = System.nanoTime() + remaining;
            extendAt = System.nanoTime() + remaining / 3;
        }

        private long nextAt() {
            return progress == null || progressSent ? extendAt : Math.min(extendAt, reportedAt + SECOND);
        }
    }

    /**
     * Returns the server's time at the response, rounded up because the Date header has whole seconds. Leases expire by
     * the server's clock.
     */
    static Instant serverTime(ApiResponse response) {
        String date = response.headers().firstValue("date").orElse("");
        try {
            return ZonedDateTime.parse(date, DateTimeFormatter.RFC_1123_DATE_TIME)
                    .toInstant()
                    .plusSeconds(1);
        } catch (DateTimeException e) {
            return Instant.now();
        }
    }

    /** Blocks until the condition holds, the timeout expires or the worker has terminated. */
    synchronized void await(Duration atMost, BooleanSupplier condition) {
        long deadline = System.nanoTime() + (atMost == null ? 0 : atMost.toNanos());
        while (!condition.getAsBoolean() && !terminated) {
            long remaining = (deadline - System.nanoTime()) / 1_000_000 + 1;
            if (atMost != null && remaining <= 0) {
                return;
            }
            pause(atMost == null ? 0 : remaining);
        }
    }

    private void pause(long ms) {
        try {
            wait(ms);
        } catch (InterruptedException e) {
            // These threads belong to the worker, which stops them through `terminated`.
            LOG.log(Level.DEBUG, "interrupted while waiting", e);
        }
    }

    synchronized void stop() {
        stopping = true;
        notifyAll();
    }

    synchronized void terminate() {
        terminated = true;
        notifyAll();
    }

    synchronized boolean isIdle() {
        return active.isEmpty() && outcomes.isEmpty() && sending == 0;
    }

    synchronized int free(int slots) {
        return slots - active.size();
    }

    /** The contents of the next poll: free slots and outcomes to report. */
    record Poll(int free, List<Map<String, Object>> outcomes) {}

    /** Prepares the next poll. Returns null if the worker is stopping. */
    synchronized Poll nextPoll(int slots) {
        if (stopping) {
            return null;
        }
        Poll poll = new Poll(Math.min(free(slots), LEASES_MAX), takeOutcomes());
        polling = true;
        // A poll without outcomes long-polls. One with outcomes returns promptly unless the server is slow.
        settleSeparatelyAt = System.nanoTime() + (poll.outcomes.isEmpty() ? 0 : SECOND);
        notifyAll();
        return poll;
    }

    private List<Map<String, Object>> takeOutcomes() {
        List<Map<String, Object>> all = outcomes;
        int n = 0;
        for (int bytes = 0; n < all.size() && n < LEASES_MAX && bytes < OUTCOME_BYTES_MAX; n++) {
            bytes += Json.bytes(all.get(n)).length;
        }
        outcomes = new ArrayList<>(all.subList(n, all.size()));
        sending += n;
        return List.copyOf(all.subList(0, n));
    }

    /** Marks the pending poll as finished. */
    synchronized void pollFinished() {
        polling = false;
    }

    void settled(List<Map<String, Object>> sent, JsonNode reply) {
        for (JsonNode lease : reply) {
            if (lease.path("lost").isTextual()) {
                LOG.log(Level.WARNING, "an outcome arrived too late: {0}", lease);
            }
        }
        sent(sent, false);
    }

    synchronized void sent(List<Map<String, Object>> sent, boolean retry) {
        sending -= sent.size();
        if (retry) {
            outcomes.addAll(sent);
        }
        notifyAll();
    }

    /** Starts tracking a lease. If the worker is stopping, releases the task and returns null. */
    synchronized ActiveLease track(JsonNode task, Instant now) {
        ActiveLease tracked = new ActiveLease(task);
        if (stopping) {
            outcomes.add(Settlements.release(tracked.lease));
            notifyAll();
            return null;
        }
        tracked.updateExpiry(task, now);
        active.put(tracked.lease, tracked);
        notifyAll();
        return tracked;
    }

    /** Registers the current thread, to be interrupted if the lease is lost. */
    synchronized void attachThread(ActiveLease task) throws InterruptedException {
        if (task.interruption != null) {
            throw new InterruptedException();
        }
        task.thread = Thread.currentThread();
    }

    synchronized void detachThread(ActiveLease task) {
        task.thread = null;
        // The thread may belong to a pool.
        Thread.interrupted();
    }

    private void interrupt(ActiveLease task, Interruption reason) {
        if (task.interruption == null) {
            task.interruption = reason;
        }
        if (task.thread != null) {
            task.job.interrupt();
            task.thread.interrupt();
        }
    }

    synchronized void interruptAll() {
        active.values().forEach(task -> interrupt(task, Interruption.RELEASE));
    }

    /** Returns why the handler was interrupted, or null. */
    synchronized Interruption interruption(ActiveLease task) {
        return task.interruption;
    }

    /** Interrupts each handler at its task's timeout. The lease and the slot are held until the handler returns. */
    synchronized void enforceTimeouts() {
        while (!terminated) {
            long now = System.nanoTime();
            long wait = 20 * SECOND;
            for (ActiveLease task : active.values()) {
                if (task.timeout == null || task.interruption != null) {
                    continue;
                }
                if (task.timeoutAt - now <= 0) {
                    interrupt(task, Interruption.TIMEOUT);
                } else {
                    wait = Math.min(wait, task.timeoutAt - now);
                }
            }
            pause(wait / 1_000_000 + 1);
        }
    }

    /** Frees the slot and queues the outcome, unless the lease was lost in the meantime. */
    synchronized void complete(ActiveLease task, Map<String, Object> outcome) {
        if (active.remove(task.lease, task)) {
            if (task.progress != null && (outcome.containsKey("ok") || outcome.containsKey("release"))) {
                // Pass the progress on to the next attempt.
                outcome.put("progress", task.progress);
            }
            outcomes.add(outcome);
        }
        notifyAll();
    }

    private synchronized void abandon(String lease, String reason) {
        ActiveLease lost = active.remove(lease);
        if (lost != null) {
            LOG.log(Level.WARNING, "lost the lease of task {0}/{1}: {2}", lost.job.app(), lost.job.id(), reason);
            interrupt(lost, Interruption.RELEASE);
            notifyAll();
        }
    }

    synchronized void report(ActiveLease task, JsonNode progress) {
        task.progress = progress;
        task.progressSent = false;
        notifyAll();
    }

    /** Reports outcomes while a long poll is pending. Otherwise they go with the next poll. */
    void settle() {
        while (true) {
            List<Map<String, Object>> sent;
            synchronized (this) {
                await(null, () -> !outcomes.isEmpty() && (polling || stopping));
                if (!stopping) {
                    Duration rest = Duration.ofNanos(Math.max(0, settleSeparatelyAt - System.nanoTime()));
                    await(rest, () -> !polling || stopping);
                }
                if (terminated) {
                    return;
                }
                if (outcomes.isEmpty() || !polling && !stopping) {
                    continue;
                }
                sent = takeOutcomes();
            }
            Call call = new Call("POST", "/v1/leases/settle", Map.of("leases", sent));
            try {
                settled(sent, client.transport.send(call).json().path("leases"));
            } catch (HorologException e) {
                LOG.log(Level.WARNING, "cannot report {0} outcomes: {1}", sent.size(), e.getMessage());
                sent(sent, call.isRetryable(e));
            }
        }
    }

    /** Renews each lease when a third of it has elapsed or there is progress to report. */
    void extend() {
        while (!terminated) {
            List<ActiveLease> due = new ArrayList<>();
            synchronized (this) {
                long now = System.nanoTime();
                long next = now + 20 * SECOND;
                for (ActiveLease task : active.values()) {
                    long at = task.nextAt();
                    if (at - now <= 0 && due.size() < EXTENSIONS_MAX) {
                        due.add(task);
                    } else if (at - next < 0) {
                        next = at;
                    }
                }
                if (due.isEmpty()) {
                    pause((next - now) / 1_000_000 + 1);
                }
            }
            if (!due.isEmpty()) {
                extend(due);
            }
        }
    }

    private void extend(List<ActiveLease> due) {
        List<Map<String, Object>> extensions = new ArrayList<>();
        Map<String, ActiveLease> byLease = new HashMap<>();
        long remaining = 20 * SECOND;
        synchronized (this) {
            long now = System.nanoTime();
            for (ActiveLease task : due) {
                Map<String, Object> lease = new HashMap<>(Map.of("lease", task.lease));
                if (task.progress != null && !task.progressSent) {
                    lease.put("progress", task.progress);
                    task.progressSent = true;
                    task.reportedAt = now;
                }
                extensions.add(lease);
                byLease.put(task.lease, task);
                remaining = Math.min(remaining, task.until - now);
            }
        }
        Call call = new Call("POST", "/v1/leases/extend", Map.of("worker", worker, "leases", extensions));
        call.timeout = Duration.ofNanos(Math.max(remaining, 1));
        // Limit each try, so that an unresponsive node does not let the leases expire.
        call.tryTimeout = Duration.ofNanos(Math.max(remaining / 3, SECOND));
        try {
            ApiResponse response = client.transport.send(call);
            for (JsonNode lease : response.json().path("leases")) {
                ActiveLease task = byLease.get(lease.path("lease").asText());
                if (lease.path("lost").isTextual()) {
                    abandon(lease.path("lease").asText(), lease.path("lost").asText());
                } else if (task != null) {
                    synchronized (this) {
                        task.updateExpiry(lease, serverTime(response));
                    }
                }
            }
        } catch (HorologException e) {
            LOG.log(Level.WARNING, "cannot extend {0} leases: {1}", due.size(), e.getMessage());
            for (ActiveLease task : due) {
                boolean expired;
                synchronized (this) {
                    task.progressSent = false;
                    task.extendAt = System.nanoTime() + SECOND;
                    expired = task.extendAt - task.until > 0;
                }
                if (expired) {
                    abandon(task.lease, "the lease could not be extended");
                }
            }
        }
    }
}
