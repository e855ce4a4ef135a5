package horolog;

import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonValue;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;

/**
 * The settings of a notification rule, which needs at least one of {@link #failures}, {@link #noSuccessFor} and
 * {@link #backlogAge}. A field that is not set reads as null, and setting null omits it.
 */
public final class NotificationRuleSettings {
    /** Also holds the fields of a newer server, so that putting the settings back loses nothing. */
    @JsonValue
    private final ObjectNode json;

    @JsonCreator(mode = JsonCreator.Mode.DELEGATING)
    private NotificationRuleSettings(ObjectNode json) {
        this.json = json;
    }

    public static NotificationRuleSettings of(String url) {
        return new NotificationRuleSettings(Json.API.createObjectNode()).url(url);
    }

    /**
     * The signature that a chat bot requires.
     *
     * @param scheme {@code dingtalk} or {@code feishu}
     */
    public record Signature(String scheme, String secret) {
        /** Omits the secret. */
        @Override
        public String toString() {
            return "Signature[scheme=" + scheme + "]";
        }
    }

    public String url() {
        return Json.asNullable(json.at("/url"), String.class);
    }

    /** Receives each notification as a {@code POST}. */
    public NotificationRuleSettings url(String url) {
        Json.set(json, "url", url);
        return this;
    }

    public Integer failures() {
        return Json.asNullable(json.at("/failures"), Integer.class);
    }

    /** Fires after this many dead tasks in a row. */
    public NotificationRuleSettings failures(Integer failures) {
        Json.set(json, "failures", failures);
        return this;
    }

    public boolean countRetries() {
        return json.at("/count_retries").asBoolean();
    }

    /** Whether failed attempts that will be retried count as failures too. */
    public NotificationRuleSettings countRetries(boolean countRetries) {
        Json.set(json, "count_retries", countRetries);
        return this;
    }

    public String countBy() {
        return Json.asNullable(json.at("/count_by"), String.class);
    }

    /** What failures are counted for: {@code schedule} or {@code target}. If omitted, a rule keeps its value. */
    public NotificationRuleSettings countBy(String countBy) {
        Json.set(json, "count_by", countBy);
        return this;
    }

    public Duration noSuccessFor() {
        return Json.asNullable(json.at("/no_success_for"), Duration.class);
    }

    /** Fires if no task has succeeded for this long. */
    public NotificationRuleSettings noSuccessFor(Duration noSuccessFor) {
        Json.set(json, "no_success_for", noSuccessFor);
        return this;
    }

    public Duration backlogAge() {
        return Json.asNullable(json.at("/backlog_age"), Duration.class);
    }

    /** Fires if a task has been due for this long without starting. */
    public NotificationRuleSettings backlogAge(Duration backlogAge) {
        Json.set(json, "backlog_age", backlogAge);
        return this;
    }

    public String schedule() {
        return Json.asNullable(json.at("/schedule"), String.class);
    }

    /** Limits the rule to the runs of this schedule. */
    public NotificationRuleSettings schedule(String schedule) {
        Json.set(json, "schedule", schedule);
        return this;
    }

    public Map<String, String> labels() {
        return Json.strings(json.at("/labels"));
    }

    /** Limits the rule to the tasks that have all these labels. */
    public NotificationRuleSettings labels(Map<String, String> labels) {
        Json.set(json, "labels", labels);
        return this;
    }

    public Duration cooldown() {
        return Json.asNullable(json.at("/cooldown"), Duration.class);
    }

    /** The minimum time from an alert to its recovery. */
    public NotificationRuleSettings cooldown(Duration cooldown) {
        Json.set(json, "cooldown", cooldown);
        return this;
    }

    public Duration remindEvery() {
        return Json.asNullable(json.at("/remind_every"), Duration.class);
    }

    /** Repeats the notification at this interval while the alert fires. */
    public NotificationRuleSettings remindEvery(Duration remindEvery) {
        Json.set(json, "remind_every", remindEvery);
        return this;
    }

    public Instant mutedUntil() {
        return Json.asNullable(json.at("/muted_until"), Instant.class);
    }

    /** Until this time no alert fires and no reminder is sent. */
    public NotificationRuleSettings mutedUntil(Instant mutedUntil) {
        Json.set(json, "muted_until", mutedUntil);
        return this;
    }

    public String rate() {
        return Json.asNullable(json.at("/rate"), String.class);
    }

    /** Limits what the URL gets from all rules, such as {@code 20/m}. If omitted, a rule keeps its value. */
    public NotificationRuleSettings rate(String rate) {
        Json.set(json, "rate", rate);
        return this;
    }

    public Map<String, String> headers() {
        return Json.strings(json.at("/headers"));
    }

    /** Replaces the request headers. The value {@code ***} keeps a stored credential. */
    public NotificationRuleSettings headers(Map<String, String> headers) {
        Json.set(json, "headers", headers);
        return this;
    }

    public Signature signature() {
        return Json.asNullable(json.at("/signature"), Signature.class);
    }

    /** Signs requests for a chat bot. */
    public NotificationRuleSettings signature(Signature signature) {
        Json.set(json, "signature", signature);
        return this;
    }

    public String consoleUrl() {
        return Json.asNullable(json.at("/console_url"), String.class);
    }

    /** The console's address, for links. */
    public NotificationRuleSettings consoleUrl(String consoleUrl) {
        Json.set(json, "console_url", consoleUrl);
        return this;
    }

    public JsonNode body() {
        return json.hasNonNull("body") ? json.get("body") : null;
    }

    /** A template: an object or list whose strings may contain placeholders. */
    public NotificationRuleSettings body(Object body) {
        Json.set(json, "body", Payload.encode(body, PayloadCodec.standard()));
        return this;
    }
}
