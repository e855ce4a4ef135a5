package horolog;

import java.util.List;

/** An application's notification rules, which call a webhook when tasks fail or fall behind. */
public final class NotificationRules extends Resources<NotificationRule, NotificationRuleSettings> {
    private final String app;

    NotificationRules(Transport transport, String app) {
        super(transport, app, "notification-rules", NotificationRule.class);
        this.app = app;
    }

    @Override
    public List<NotificationRule> list() {
        return list("/v1/notification-rules?app=" + Client.encode(app), "rules");
    }

    /** Sends a test notification, and returns the task that delivers it. */
    public Task test(String name) {
        Call call = new Call("POST", path(name) + "/test", null, Task::isTask);
        call.isIdempotent = false;
        return Task.read(transport.send(call));
    }
}
