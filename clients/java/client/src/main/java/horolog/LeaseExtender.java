package horolog;

import static horolog.ActiveLease.SECOND;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.HorologException.Invalid;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Renews each lease when a third of it has elapsed or there is progress to report. */
final class LeaseExtender implements Runnable {
    /** Keeps a request below the server's limit of 1 MiB. An extension carries up to 4 KiB of progress. */
    private static final int EXTENSIONS_MAX = 200;

    private final Client client;
    private final String worker;
    private final Leases leases;
    private final Outage outage = new Outage("extend leases");

    /** One lease in a request, with the progress to send or null. */
    private record Extension(ActiveLease task, JsonNode progress) {
        Map<String, Object> body() {
            return progress == null ? Map.of("lease", task.lease) : Map.of("lease", task.lease, "progress", progress);
        }
    }

    LeaseExtender(Client client, String worker, Leases leases) {
        this.client = client;
        this.worker = worker;
        this.leases = leases;
    }

    @Override
    public void run() {
        while (!leases.terminated) {
            List<Extension> due = takeDue();
            if (due.isEmpty()) {
                leases.extensionDue.await();
            } else {
                extend(due);
            }
        }
    }

    /** Returns the extensions that are due, and sets the alarm for the others. */
    private List<Extension> takeDue() {
        List<Extension> due = new ArrayList<>();
        synchronized (leases) {
            long now = System.nanoTime();
            for (ActiveLease task : leases.active()) {
                if (task.lost) {
                    continue;
                }
                if (task.nextExtensionAt() - now > 0) {
                    leases.extensionDue.ringBy(task.nextExtensionAt());
                } else if (due.size() < EXTENSIONS_MAX) {
                    boolean report = task.hasUnsentProgress();
                    due.add(new Extension(task, report ? task.progress : null));
                    task.reportAt = report ? now + SECOND : task.reportAt;
                }
            }
        }
        return due;
    }

    private void extend(List<Extension> due) {
        Map<String, Extension> byLease = new HashMap<>();
        long remaining = 20 * SECOND;
        for (Extension extension : due) {
            byLease.put(extension.task.lease, extension);
            remaining = Math.min(remaining, extension.task.until - System.nanoTime());
        }
        List<Map<String, Object>> items = due.stream().map(Extension::body).toList();
        Call call = new Call(
                "POST",
                "/v1/leases/extend",
                Map.of("worker", worker, "leases", items),
                Call.resultsIn("leases", items.size()));
        call.canShrink = due.size() > 1 || due.get(0).progress != null;
        // A lease that is about to expire must not leave the others in its request without time for a response.
        call.timeout = Duration.ofNanos(Math.max(remaining, SECOND));
        // Limit each try, so that an unresponsive node does not let the leases expire.
        call.tryTimeout = Duration.ofNanos(Math.max(remaining / 3, SECOND));
        call.onRoundFailed = this::requestFailed;
        try {
            ApiResponse response = client.transport.send(call);
            leases.connectionProblem = null;
            outage.end();
            Instant serverTime = response.serverTime();
            for (JsonNode item : response.json().path("leases")) {
                Extension extension = byLease.remove(item.path("lease").asText());
                if (extension != null) {
                    extended(extension, item, serverTime);
                }
            }
            byLease.values().forEach(this::failed);
        } catch (HorologException e) {
            if (e instanceof Invalid && due.stream().anyMatch(extension -> extension.progress != null)) {
                isolateRejectedProgress(due, e);
                return;
            }
            if (e.isTooLarge() && call.canShrink) {
                extendInSmallerRequests(due);
                return;
            }
            requestFailed(e);
            due.forEach(this::failed);
        }
    }

    private void requestFailed(HorologException failure) {
        leases.connectionFailed(failure);
        outage.failed(failure);
    }

    /** Progress that is too large even alone stays unsent, so that the lease is kept. */
    private void extendInSmallerRequests(List<Extension> due) {
        if (due.size() == 1) {
            extend(List.of(new Extension(due.get(0).task, null)));
        } else {
            extend(due.subList(0, due.size() / 2));
            extend(due.subList(due.size() / 2, due.size()));
        }
    }

    /** One unacceptable report must not cost any task its lease. */
    private void isolateRejectedProgress(List<Extension> due, HorologException rejection) {
        if (due.size() > 1) {
            due.forEach(extension -> extend(List.of(extension)));
            return;
        }
        ActiveLease task = due.get(0).task;
        Worker.LOG.log(Level.WARNING, "cannot report the progress of {0}: {1}", task.job.id(), rejection.getMessage());
        synchronized (leases) {
            if (task.progress == due.get(0).progress) {
                leases.report(task, task.sentProgress);
            }
        }
    }

    private void extended(Extension extension, JsonNode item, Instant serverTime) {
        synchronized (leases) {
            if (item.path("lost").isTextual()) {
                extension.task.revoked = item.path("revoked").asBoolean();
                leases.lose(extension.task, item.path("lost").asText());
            } else if (item.path("until").isTextual()) {
                extension.task.updateExpiry(item, serverTime);
                if (extension.progress != null) {
                    extension.task.sentProgress = extension.progress;
                    leases.notifyAll();
                }
            } else {
                failed(extension);
            }
        }
    }

    private void failed(Extension extension) {
        ActiveLease task = extension.task;
        synchronized (leases) {
            task.extendAt = System.nanoTime() + SECOND;
            if (task.extendAt - task.until > 0) {
                leases.lose(task, "the lease could not be extended");
            }
        }
    }
}
