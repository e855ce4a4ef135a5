package horolog;

import java.time.Instant;
import java.util.List;

/**
 * A notification rule and its state.
 *
 * @param settings can be changed and put back; secrets read {@code ***}, which keeps them
 * @param firing the alerts that have fired and not ended
 * @param notifications the number of notifications so far, without tests
 * @param deliveryError why the last attempt to deliver a notification failed, or null
 * @param encrypted whether the current master key encrypts all secrets; null if there are none
 */
public record NotificationRule(
        String app,
        String name,
        long version,
        NotificationRuleSettings settings,
        List<Alert> firing,
        long notifications,
        Instant lastSuccessAt,
        String deliveryError,
        Boolean encrypted,
        String warning) {

    /**
     * An alert that fires. Fields that do not apply are null.
     *
     * @param condition {@code failures}, {@code many_failures}, {@code no_success_for} or {@code backlog_age}
     * @param message what the receiver said with the error
     */
    public record Alert(
            String condition,
            Instant since,
            String app,
            String schedule,
            String target,
            String task,
            String error,
            String message) {}

    /** Identifies this version, for conditional changes. */
    public String etag() {
        return "\"" + version + "\"";
    }
}
