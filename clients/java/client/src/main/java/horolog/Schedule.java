package horolog;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/** Defines what runs and when. Unset fields take their defaults. */
public final class Schedule {
    final String id;
    final List<String> crons = new ArrayList<>();
    Instant at;
    String zone;
    Target target;
    Payload params;
    String overlap;
    Integer queueMax;
    Object catchUp;
    Duration misfire;
    Retry retry;
    Duration acceptTimeout;
    final Map<String, String> labels = new TreeMap<>();
    Object placement;
    Instant start;
    Instant end;
    Long maxRuns;
    String maxRunsScope;
    Duration fixedDelay;
    Boolean deleteWhenFinished;
    Integer pauseAfterFailures;
    Duration jitter;
    String dialect;
    String dayRule;
    Map<String, String> dst;
    Map<String, List<String>> exclude;
    Map<String, Object> calendars;
    Submission onSuccess;
    Submission onFailure;
    String description;
    Boolean paused;
    Instant catchUpFrom;

    private Schedule(String id) {
        this.id = id;
    }

    /** A schedule with the id {@code group.name}; the group is the application of its runs. */
    public static Schedule of(String id, Target target) {
        Schedule schedule = new Schedule(id);
        schedule.target = target;
        return schedule;
    }

    /** The id under which the server stores the schedule. */
    String fullId() {
        int at = id.indexOf('@');
        if (at >= 0) {
            // The server keeps this separator only after a group that contains a dot.
            return id.substring(0, at).contains(".") ? id : id.replaceFirst("@", ".");
        }
        return id.contains(".") ? id : "DEFAULT." + id;
    }

    /** Adds an expression: {@code 0 9 * * 1-5}, {@code @every 90s}. */
    public Schedule cron(String expression) {
        crons.add(expression);
        return this;
    }

    /** Says what the schedule is for. */
    public Schedule description(String text) {
        description = text;
        return this;
    }

    /** Runs once, at this time. */
    public Schedule at(Instant at) {
        this.at = at;
        return this;
    }

    /** An IANA name; UTC by default. */
    public Schedule zone(String zone) {
        this.zone = zone;
        return this;
    }

    /** The body of an HTTP target that has none, or the parameters of a method. */
    public Schedule params(Object params) {
        this.params = Payload.capture(params);
        return this;
    }

    /** {@code allow}, {@code skip}, {@code queue_one}, {@code queue_all} or {@code cancel_running}. */
    public Schedule overlap(String overlap) {
        this.overlap = overlap;
        return this;
    }

    /** How many runs may wait under {@code queue_all}. */
    public Schedule queueMax(int runs) {
        queueMax = runs;
        return this;
    }

    /** The policy for missed occurrences: {@code skip} or {@code once}. */
    public Schedule catchUp(String how) {
        catchUp = how;
        return this;
    }

    /** Runs at most {@code max} of the most recent missed occurrences within {@code window}. */
    public Schedule catchUpAll(Duration window, int max, Duration pace) {
        catchUp = Map.of("all", Map.of("window", window, "max", max, "pace", pace));
        return this;
    }

    /** Occurrences since this time count as missed. Has no effect once the schedule exists. */
    public Schedule catchUpFrom(Instant from) {
        catchUpFrom = from;
        return this;
    }

    /** Starts the schedule paused. Has no effect once the schedule exists. */
    public Schedule paused() {
        paused = true;
        return this;
    }

    /** How late a run may start before it counts as missed. */
    public Schedule misfire(Duration misfire) {
        this.misfire = misfire;
        return this;
    }

    public Schedule retry(Retry retry) {
        this.retry = retry;
        return this;
    }

    public Schedule acceptTimeout(Duration acceptTimeout) {
        this.acceptTimeout = acceptTimeout;
        return this;
    }

    public Schedule label(String key, String value) {
        labels.put(key, value);
        return this;
    }

    /** See {@link Submission#placement}. */
    public Schedule placement(String placement) {
        this.placement = Submission.placementOf(placement);
        return this;
    }

    /** The start (inclusive) and end (exclusive) of the schedule; null for unbounded. */
    public Schedule between(Instant start, Instant end) {
        this.start = start;
        this.end = end;
        return this;
    }

    public Schedule maxRuns(long runs) {
        maxRuns = runs;
        return this;
    }

    /** {@code version}, or {@code schedule} to count the runs of all versions towards {@link #maxRuns}. */
    public Schedule maxRunsScope(String scope) {
        maxRunsScope = scope;
        return this;
    }

    /** Runs at once, and then this long after each run has ended. */
    public Schedule fixedDelay(Duration delay) {
        fixedDelay = delay;
        return this;
    }

    /** Deletes the schedule after its last run. */
    public Schedule deleteWhenFinished(boolean delete) {
        deleteWhenFinished = delete;
        return this;
    }

    /** Pauses the schedule when this many runs in a row are dead. */
    public Schedule pauseAfterFailures(int failures) {
        pauseAfterFailures = failures;
        return this;
    }

    /** Delays each occurrence by up to this much. */
    public Schedule jitter(Duration jitter) {
        this.jitter = jitter;
        return this;
    }

    /** The dialect of six- and seven-field expressions: {@code quartz}, {@code spring} or {@code unix}. */
    public Schedule dialect(String dialect) {
        this.dialect = dialect;
        return this;
    }

    /** How the day-of-month and day-of-week fields combine: {@code cron} or {@code either}. */
    public Schedule dayRule(String rule) {
        dayRule = rule;
        return this;
    }

    /**
     * The daylight saving policy: {@code skip} or {@code after} for gaps, {@code once} or {@code twice} for overlaps.
     */
    public Schedule dst(String gap, String overlap) {
        dst = Map.of("gap", gap, "overlap", overlap);
        return this;
    }

    /** Days on which nothing runs, such as {@code 12-25} and {@code SUN}. */
    public Schedule exclude(List<String> dates, List<String> weekdays) {
        exclude = Map.of("dates", dates, "weekdays", weekdays);
        return this;
    }

    /**
     * Excludes the days and hours of shared calendars.
     *
     * @param then {@code skip} drops excluded occurrences, {@code next_day} and {@code previous_day} move them
     */
    public Schedule except(String then, String... calendars) {
        this.calendars = Map.of("except", List.of(calendars), "then", then);
        return this;
    }

    /** Starts this task when a run is done. */
    public Schedule onSuccess(Submission next) {
        onSuccess = next;
        return this;
    }

    /** Starts this task when a run is dead. */
    public Schedule onFailure(Submission next) {
        onFailure = next;
        return this;
    }
}
