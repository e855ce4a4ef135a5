package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import horolog.HorologException.Changed;
import horolog.HorologException.Conflict;
import horolog.HorologException.Invalid;
import horolog.HorologException.NotFound;
import horolog.HorologException.OutcomeUnknown;
import horolog.Schedules.Change;
import java.lang.System.Logger;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;

/** One run of {@link Schedules#apply}. Writes are conditional, and a lost race starts again from the read. */
final class ScheduleReconciler {
    private static final Logger LOG = System.getLogger(Schedules.class.getName());
    private static final String OWNER = "owner";
    private static final String REVISION = "owner-revision";
    private static final String SCHEDULES = "/v1/schedules";
    private static final int ROUNDS_MAX = 10;
    private static final long JITTER_MAX_MILLIS = 100;

    /** How the server rejects a schedule without future occurrences. */
    private static final String NEVER_RUNS = "would never";
    /** How older servers reject a dry run of a creation. */
    private static final List<String> NO_DRY_RUN =
            List.of("unknown query parameter \"dry_run\"", "unknown field `paused`");

    private final Client client;
    private final String owner;
    private final Long revision;
    /** By full id. */
    private final Map<String, Schedule> declared;

    private final boolean dryRun;
    private boolean serverValidates = true;
    /** Whether the latest round has changed anything. */
    private boolean wrote;
    /** Translates declared ids. With a scoped token, the server stores {@code a.b.c} as {@code a.b@c}, for example. */
    private final Map<String, String> storedIds = new HashMap<>();
    /** Includes the changes of earlier rounds. */
    private final Map<String, Change> changes = new LinkedHashMap<>();

    private final Set<String> loggedNotes = new HashSet<>();

    /** Another replica changed a schedule between the read and the write. */
    private static final class Race extends Exception {
        final HorologException failure;

        Race(HorologException failure) {
            this.failure = failure;
        }
    }

    ScheduleReconciler(Client client, String owner, Long revision, Map<String, Schedule> declared, boolean dryRun) {
        this.client = client;
        this.owner = owner;
        this.revision = revision;
        this.declared = declared;
        this.dryRun = dryRun;
        declared.values().forEach(schedule -> changes.put(schedule.id, Change.NONE));
    }

    Map<String, Change> run() {
        for (int round = 1; ; round++) {
            try {
                wrote = false;
                reconcile();
                // An older revision may have been writing at the same time, so check again.
                if (!wrote || dryRun || revision == null || round == ROUNDS_MAX) {
                    break;
                }
            } catch (Race race) {
                Duration jitter = Duration.ofMillis(ThreadLocalRandom.current().nextLong(JITTER_MAX_MILLIS * round));
                if (round == ROUNDS_MAX || !Transport.sleep(jitter)) {
                    throw race.failure;
                }
            }
        }
        if (revision == null
                && !dryRun
                && changes.values().stream().anyMatch(List.of(Change.CHANGE, Change.REMOVE)::contains)) {
            LOG.log(
                    Level.WARNING,
                    "changed or removed schedules of {0} without a revision; an old replica that restarts would revert this",
                    owner);
        }
        return changes;
    }

    private void reconcile() throws Race {
        Map<String, JsonNode> stored = read();
        long newest = stored.values().stream()
                .filter(schedule -> owner.equals(label(schedule, OWNER)))
                .mapToLong(ScheduleReconciler::storedRevision)
                .max()
                .orElse(-1);
        if (newest >= 0 && (revision == null || revision < newest)) {
            LOG.log(
                    Level.WARNING,
                    "the schedules of %s have revision %d and this program has %s, so they are left unchanged"
                            .formatted(owner, newest, revision == null ? "none" : revision));
            return;
        }
        // A deleted schedule remains readable for a while.
        stored.values().removeIf(schedule -> schedule.path("state").asText().equals("deleted"));
        stored.forEach((id, schedule) -> {
            String other = label(schedule, OWNER);
            if (other != null && !other.isEmpty() && !other.equals(owner)) {
                throw new IllegalStateException("the schedule " + id + " belongs to " + other);
            }
        });
        // A partial apply would leave a revision that locks out the running release.
        List<Schedule> valid = declared.values().stream()
                .filter(schedule -> validate(schedule, stored.get(storedIds.get(schedule.fullId()))))
                .toList();
        for (Schedule schedule : declared.values()) {
            JsonNode existing = stored.remove(storedIds.get(schedule.fullId()));
            Change change = valid.contains(schedule) ? write(schedule, existing) : Change.NONE;
            if (change != Change.NONE) {
                changes.put(schedule.id, change);
                wrote = true;
            }
        }
        for (Map.Entry<String, JsonNode> obsolete : stored.entrySet()) {
            if (!dryRun) {
                remove(obsolete.getKey(), obsolete.getValue());
            }
            changes.put(obsolete.getKey(), Change.REMOVE);
            wrote = true;
        }
    }

    /** Returns the owner's live schedules, and whatever else has a declared id. */
    private Map<String, JsonNode> read() {
        Map<String, JsonNode> stored = new LinkedHashMap<>();
        client.transport
                .list(SCHEDULES + "?label." + OWNER + "=" + Client.encode(owner), "schedules")
                .forEach(schedule -> stored.put(schedule.path("id").asText(), schedule));
        for (String id : declared.keySet()) {
            try {
                JsonNode schedule = stored.containsKey(id)
                        ? stored.get(id)
                        : client.transport.send(call("GET", path(id), null)).json();
                storedIds.put(id, schedule.path("id").asText());
                stored.put(storedIds.get(id), schedule);
            } catch (NotFound e) {
                // It will be created.
            }
        }
        return stored;
    }

    /** Throws if the definition is invalid. Returns false if its last occurrence has passed. */
    private boolean validate(Schedule schedule, JsonNode existing) {
        boolean exists = existing != null;
        ObjectNode definition = exists ? forUpdate(schedule, revisionLabel()) : definition(schedule, revisionLabel());
        // Servers without this dry run would create the schedule, but they reject the field.
        definition.put("paused", definition.path("paused").asBoolean());
        try {
            client.transport.send(call("POST", SCHEDULES + "?dry_run=true", definition));
        } catch (Conflict e) {
            // It is valid, and differs from the stored one.
        } catch (Invalid e) {
            if (NO_DRY_RUN.stream().noneMatch(e.getMessage()::contains)) {
                throwUnlessEnded(schedule, existing, e);
                return false;
            }
            serverValidates = false;
            if (dryRun) {
                LOG.log(Level.WARNING, "this version of the server cannot validate new schedules");
            }
        }
        return true;
    }

    /** Skips a schedule that is rejected only because its last occurrence has passed. Names any other in the error. */
    private void throwUnlessEnded(Schedule schedule, JsonNode existing, Invalid e) {
        if (e.isForeign()) {
            throw e;
        }
        boolean hasEnded =
                existing != null ? !existing.hasNonNull("next") : schedule.end != null || schedule.at != null;
        if (!hasEnded || !e.getMessage().contains(NEVER_RUNS)) {
            throw new Invalid(e.status(), e.type(), "schedule " + schedule.id + ": " + e.getMessage());
        }
        String message = "schedule " + schedule.id + " has no future occurrences, so it is not applied";
        if (changes.get(schedule.id) == Change.NONE && loggedNotes.add(message)) {
            LOG.log(Level.WARNING, message);
        }
    }

    private Change write(Schedule schedule, JsonNode existing) throws Race {
        try {
            return existing == null ? create(schedule) : update(schedule, existing);
        } catch (Invalid e) {
            // An older server could not validate it in advance.
            throwUnlessEnded(schedule, existing, e);
            return Change.NONE;
        }
    }

    private Change create(Schedule schedule) throws Race {
        if (dryRun) {
            return Change.CREATE;
        }
        try {
            Call call = call("POST", SCHEDULES, definition(schedule, revisionLabel()));
            return send(schedule.fullId(), call).status() == 201 ? Change.CREATE : Change.NONE;
        } catch (Conflict e) {
            throw new Race(e);
        }
    }

    private Change update(Schedule schedule, JsonNode existing) throws Race {
        try {
            // POST only compares an existing schedule. With the stored revision, an unchanged one gets no new version.
            // The dry run keeps it from restoring a schedule that a newer revision has just deleted.
            String query = serverValidates ? "?dry_run=true" : "";
            Call compare = call("POST", SCHEDULES + query, forUpdate(schedule, label(existing, REVISION)));
            ApiResponse response = send(schedule.fullId(), compare);
            if (!response.json().path("exists").asBoolean(true)) {
                String message = "the schedule " + schedule.id + " was deleted concurrently";
                throw new Race(new HorologException(404, "", message, null, null));
            }
            logNotes(schedule.fullId(), existing);
            return response.status() == 201 ? Change.CREATE : Change.NONE;
        } catch (Conflict e) {
            if (!"schedule-differs".equals(e.type())) {
                throw e;
            }
        }
        String path = path(schedule.id) + (dryRun ? "?dry_run=true" : "");
        sendIfUnchanged(existing, call("PUT", path, forUpdate(schedule, revisionLabel())));
        return Change.CHANGE;
    }

    private void remove(String id, JsonNode existing) throws Race {
        JsonNode current = existing;
        // The deleted schedule keeps this label, which stops an old replica from creating it again. Changing a finished
        // schedule would restart its max_runs.
        if (revision != null && revision != storedRevision(existing) && existing.hasNonNull("next")) {
            Object label = Map.of("labels", Map.of(REVISION, revisionLabel()));
            try {
                current = sendIfUnchanged(existing, call("PATCH", path(id), label));
            } catch (Invalid e) {
                // It has just ended, and cannot be changed any more.
            }
        }
        sendIfUnchanged(current, call("DELETE", path(id), null));
    }

    private JsonNode sendIfUnchanged(JsonNode existing, Call call) throws Race {
        call.ifMatch = "\"" + existing.path("version").asText() + "\"";
        try {
            return send(existing.path("id").asText(), call).json();
        } catch (Changed | NotFound | OutcomeUnknown e) {
            throw new Race(e);
        }
    }

    private ApiResponse send(String id, Call call) {
        ApiResponse response = client.transport.send(call);
        logNotes(id, response.json());
        return response;
    }

    /** Logs the server's notes on a declared schedule, such as an ambiguous weekday. */
    private void logNotes(String id, JsonNode schedule) {
        for (JsonNode note : schedule.path("notes")) {
            String message = "schedule " + id + ": " + note.asText();
            if ((declared.containsKey(id) || storedIds.containsValue(id)) && loggedNotes.add(message)) {
                LOG.log(Level.WARNING, message);
            }
        }
    }

    private ObjectNode definition(Schedule schedule, String revisionLabel) {
        ObjectNode definition = Json.tree(schedule, client.codec());
        ObjectNode labels = ((ObjectNode) definition.get("labels")).put(OWNER, owner);
        if (revisionLabel == null) {
            labels.remove(REVISION);
        } else {
            labels.put(REVISION, revisionLabel);
        }
        return definition;
    }

    /** The definition without the fields that only take effect when a schedule is created. */
    private ObjectNode forUpdate(Schedule schedule, String revisionLabel) {
        return definition(schedule, revisionLabel).remove(List.of("paused", "catch_up_from"));
    }

    private String revisionLabel() {
        return revision == null ? null : revision.toString();
    }

    /** Returns -1 if the schedule has no valid revision. */
    private static long storedRevision(JsonNode schedule) {
        try {
            return Long.parseLong(label(schedule, REVISION));
        } catch (NumberFormatException e) {
            return -1;
        }
    }

    private static String label(JsonNode schedule, String name) {
        return schedule.path("labels").path(name).textValue();
    }

    /** Creates a call whose answer is a schedule, or the result of a dry run. */
    private static Call call(String method, String path, Object body) {
        return new Call(method, path, body, json -> json.has("id") && json.has("target") || json.has("notes"));
    }

    private static String path(String id) {
        return SCHEDULES + "/" + Client.encode(id);
    }
}
