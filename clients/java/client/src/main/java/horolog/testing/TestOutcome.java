package horolog.testing;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;

/**
 * What a worker would report for an attempt. Components that do not apply are null.
 *
 * @param result the result as {@link horolog.Task#result} would have it
 * @param delay the delay of a retry or a snooze
 * @param progress the last progress report
 */
public record TestOutcome(Kind kind, String result, String error, Duration delay, JsonNode progress) {
    /** How the attempt ended. */
    public enum Kind {
        DONE,
        /** The attempt failed, and the retry policy applies. */
        FAILED,
        /** The task failed permanently. */
        FINAL,
        /** The attempt failed, and asked for a retry after the delay. */
        RETRY,
        SNOOZED
    }

    static TestOutcome of(JsonNode settlement) {
        Kind kind;
        if (settlement.has("snooze")) {
            kind = Kind.SNOOZED;
        } else if (settlement.has("final")) {
            kind = Kind.FINAL;
        } else if (settlement.has("retry_after")) {
            kind = Kind.RETRY;
        } else {
            kind = settlement.has("error") ? Kind.FAILED : Kind.DONE;
        }
        String delay =
                settlement.path(kind == Kind.SNOOZED ? "snooze" : "retry_after").textValue();
        return new TestOutcome(
                kind,
                settlement.path("result").asText(null),
                settlement.path("error").textValue(),
                delay == null ? null : Duration.ofMillis(FakeCluster.millis(delay)),
                settlement.hasNonNull("progress") ? settlement.get("progress") : null);
    }
}
