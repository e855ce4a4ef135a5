package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.HorologException.Conflict;
import horolog.HorologException.NotFound;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Collectors;

/** Schedules that a program declares next to their handlers. {@link #apply} reconciles the cluster with them. */
public final class Schedules {
    /** The label that records which program owns a schedule. */
    private static final String OWNER = "owner";

    private final String owner;
    private final Map<String, Schedule> declared = new LinkedHashMap<>();
    /** The handlers that {@link Worker#serve} registers, by method name. */
    final Map<String, Handler> functions = new LinkedHashMap<>();

    /** Creates an empty set. The owner identifies the program; other owners' schedules are never changed. */
    public Schedules(String owner) {
        this.owner = owner;
    }

    /** The action that {@link #apply} takes on a schedule, or would take in a dry run. */
    public enum Change {
        CREATE,
        CHANGE,
        REMOVE,
        NONE
    }

    /** Declares a schedule with an expression such as {@code 0 9 * * 1-5} or {@code @every 90s}. */
    public Schedules every(String expression, Schedule schedule) {
        return add(schedule.cron(expression));
    }

    /** Declares a schedule that runs a handler in a worker that serves the target's queue. */
    public Schedules every(String expression, Schedule schedule, Handler function) {
        String method = schedule.id.replaceAll("[^\\w.]", "_");
        schedule.target.invoke = method + "()";
        functions.put(method, function);
        return every(expression, schedule);
    }

    /** Declares a schedule whose timing is already set. */
    public Schedules add(Schedule schedule) {
        schedule.label(OWNER, owner);
        if (declared.putIfAbsent(schedule.id, schedule) != null) {
            throw new IllegalArgumentException("the schedule " + schedule.id + " is declared twice");
        }
        return this;
    }

    Set<String> queues() {
        return declared.values().stream()
                .map(schedule -> schedule.target.queue)
                .filter(queue -> queue != null)
                .collect(Collectors.toCollection(TreeSet::new));
    }

    /**
     * Creates, updates and removes this owner's schedules to match the declared ones. Adopts a schedule that has no
     * owner and fails on one that has another owner.
     *
     * @param dryRun only report the changes
     */
    public Map<String, Change> apply(Client client, boolean dryRun) {
        List<String> existing = listOwned(client);
        Map<String, Change> changes = new LinkedHashMap<>();
        for (Schedule schedule : declared.values()) {
            changes.put(schedule.id, apply(client, schedule, dryRun));
        }
        for (String id : existing) {
            if (declared.containsKey(id)) {
                continue;
            }
            if (!dryRun) {
                try {
                    client.call("DELETE", path(id), null);
                } catch (NotFound e) {
                    // Another instance of this program deleted it first.
                }
            }
            changes.put(id, Change.REMOVE);
        }
        return changes;
    }

    private Change apply(Client client, Schedule schedule, boolean dryRun) {
        boolean exists = exists(client, schedule.id);
        if (!exists && dryRun) {
            return Change.CREATE;
        }
        try {
            // If the schedule exists, POST only compares the definitions.
            client.call("POST", "/v1/schedules", schedule);
            return exists ? Change.NONE : Change.CREATE;
        } catch (Conflict e) {
            if (!"schedule-differs".equals(e.type())) {
                throw e;
            }
        }
        client.call("PUT", path(schedule.id) + (dryRun ? "?dry_run=true" : ""), schedule);
        return Change.CHANGE;
    }

    private boolean exists(Client client, String id) {
        JsonNode existing;
        try {
            existing = client.call("GET", path(id), null);
        } catch (NotFound e) {
            return false;
        }
        // A deleted schedule remains readable for a while.
        if (existing.path("state").asText().equals("deleted")) {
            return false;
        }
        String other = existing.path("labels").path(OWNER).asText();
        if (!other.isEmpty() && !other.equals(owner)) {
            throw new IllegalStateException("the schedule " + id + " belongs to " + other);
        }
        return true;
    }

    private List<String> listOwned(Client client) {
        List<String> ids = new ArrayList<>();
        String cursor = "";
        do {
            String path = "/v1/schedules?label." + OWNER + "=" + Client.encode(owner) + cursor;
            JsonNode page = client.call("GET", path, null);
            page.path("schedules")
                    .forEach(schedule -> ids.add(schedule.path("id").asText()));
            cursor = page.path("next").isTextual()
                    ? "&cursor=" + Client.encode(page.path("next").asText())
                    : null;
        } while (cursor != null);
        return ids;
    }

    private static String path(String id) {
        return "/v1/schedules/" + Client.encode(id);
    }
}
