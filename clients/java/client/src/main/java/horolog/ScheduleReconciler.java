package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import horolog.HorologException.Changed;
import horolog.HorologException.Conflict;
import horolog.HorologException.Invalid;
import horolog.HorologException.NotFound;
import horolog.HorologException.OutcomeUnknown;
import horolog.Schedules.Change;
import horolog.Transport.ApiResponse;
import horolog.Transport.Call;
import java.lang.System.Logger;
import java.lang.System.Logger.Level;
import java.time.Duration;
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

    private final Client client;
    private final String owner;
    private final Long revision;
    /** By full id. */
    private final Map<String, Schedule> declared;

    private final boolean dryRun;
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
                reconcile();
                break;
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
        declared.values().forEach(this::validate);
        for (Schedule schedule : declared.values()) {
            JsonNode existing = stored.remove(schedule.fullId());
            Change change = existing == null ? create(schedule) : update(schedule, existing);
            if (change != Change.NONE) {
                changes.put(schedule.id, change);
            }
        }
        for (Map.Entry<String, JsonNode> obsolete : stored.entrySet()) {
            if (!dryRun) {
                remove(obsolete.getKey(), obsolete.getValue());
            }
            changes.put(obsolete.getKey(), Change.REMOVE);
        }
    }

    /** Returns the owner's live schedules, and whatever else has a declared id. */
    private Map<String, JsonNode> read() {
        Map<String, JsonNode> stored = new LinkedHashMap<>();
        for (String cursor = ""; cursor != null; ) {
            JsonNode page =
                    client.call("GET", SCHEDULES + "?label." + OWNER + "=" + Client.encode(owner) + cursor, null);
            page.path("schedules")
                    .forEach(schedule -> stored.put(schedule.path("id").asText(), schedule));
            cursor = page.path("next").isTextual()
                    ? "&cursor=" + Client.encode(page.path("next").asText())
                    : null;
        }
        for (String id : declared.keySet()) {
            try {
                stored.computeIfAbsent(id, absent -> client.call("GET", path(id), null));
            } catch (NotFound e) {
                // It will be created.
            }
        }
        return stored;
    }

    private void validate(Schedule schedule) {
        // Servers without this dry run would create the schedule, but they reject the field.
        ObjectNode definition = definition(schedule, revisionLabel()).put("paused", false);
        try {
            client.call("POST", SCHEDULES + "?dry_run=true", definition);
        } catch (Conflict e) {
            // It is valid, and differs from the stored one.
        } catch (Invalid e) {
            if (!e.getMessage().contains("unknown field `paused`")) {
                throw e;
            }
            if (dryRun) {
                LOG.log(Level.WARNING, "this version of the server cannot validate new schedules");
            }
        }
    }

    private Change create(Schedule schedule) throws Race {
        if (dryRun) {
            return Change.CREATE;
        }
        try {
            Call call = new Call("POST", SCHEDULES, definition(schedule, revisionLabel()));
            return send(schedule.fullId(), call).status() == 201 ? Change.CREATE : Change.NONE;
        } catch (Conflict e) {
            throw new Race(e);
        }
    }

    private Change update(Schedule schedule, JsonNode existing) throws Race {
        try {
            // POST only compares an existing schedule. With the stored revision, an unchanged one gets no new version.
            Call compare = new Call("POST", SCHEDULES, definition(schedule, label(existing, REVISION)));
            return send(schedule.fullId(), compare).status() == 201 ? Change.CREATE : Change.NONE;
        } catch (Conflict e) {
            if (!"schedule-differs".equals(e.type())) {
                throw e;
            }
        }
        String path = path(schedule.id) + (dryRun ? "?dry_run=true" : "");
        sendIfUnchanged(existing, new Call("PUT", path, definition(schedule, revisionLabel())));
        return Change.CHANGE;
    }

    private void remove(String id, JsonNode existing) throws Race {
        if (revision != null && revision != storedRevision(existing)) {
            // The deleted schedule keeps this label, which stops an old replica from creating it again.
            sendIfUnchanged(existing, new Call("PATCH", path(id), Map.of("labels", Map.of(REVISION, revisionLabel()))));
        }
        try {
            client.call("DELETE", path(id), null);
        } catch (NotFound e) {
            // Another replica deleted it first.
        }
    }

    private void sendIfUnchanged(JsonNode existing, Call call) throws Race {
        call.ifMatch = "\"" + existing.path("version").asText() + "\"";
        try {
            send(existing.path("id").asText(), call);
        } catch (Changed | NotFound | OutcomeUnknown e) {
            throw new Race(e);
        }
    }

    /** Sends a request, and logs the server's notes on a declared schedule, such as an ambiguous weekday. */
    private ApiResponse send(String id, Call call) {
        ApiResponse response = client.transport.send(call);
        for (JsonNode note : response.json().path("notes")) {
            String message = "schedule " + id + ": " + note.asText();
            if (declared.containsKey(id) && loggedNotes.add(message)) {
                LOG.log(Level.WARNING, message);
            }
        }
        return response;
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

    private static String path(String id) {
        return SCHEDULES + "/" + Client.encode(id);
    }
}
