package horolog;

import java.time.Duration;
import java.util.Base64;
import java.util.Map;
import java.util.TreeMap;

/** Where a task runs: a URL, a queue that workers poll, or a method in a program that embeds a node. */
public final class Target {
    Http http;
    String queue;
    Payload payload;
    String key;
    Integer priority;
    String invoke;
    Payload params;
    String url;
    Map<String, String> headers;
    Duration timeout;

    static final class Http {
        String method;
        String url;
        Map<String, String> headers;
        Payload body;
        String bodyBase64;
        Duration timeout;
    }

    private Target() {}

    /** A request to a URL, {@code POST} unless {@link #method} says otherwise. A string is sent as text, anything else as JSON. */
    public static Target post(String url, Object body) {
        Target target = new Target();
        target.http = new Http();
        target.http.url = url;
        if (body instanceof byte[] bytes) {
            target.http.bodyBase64 = Base64.getEncoder().encodeToString(bytes);
        } else {
            target.http.body = Payload.capture(body);
        }
        return target;
    }

    /** A queue task with a payload for the worker. */
    public static Target queue(String queue, Object payload) {
        Target target = new Target();
        target.queue = queue;
        target.payload = Payload.capture(payload);
        return target;
    }

    /** A method call, such as {@code demoTask.run("a", 2L)}, made by a worker of the queue. */
    public static Target invoke(String queue, String call) {
        Target target = new Target();
        target.queue = queue;
        target.invoke = call;
        return target;
    }

    /** For schedules only: a method call that is sent to a URL as JSON. */
    public static Target invokeAt(String url, String call) {
        Target target = new Target();
        target.url = url;
        target.invoke = call;
        return target;
    }

    /** Returns a copy that calls a method, so that several schedules can share this target. */
    Target invoking(String call) {
        Target copy = new Target();
        copy.http = http;
        copy.queue = queue;
        copy.payload = payload;
        copy.key = key;
        copy.priority = priority;
        copy.invoke = call;
        copy.params = params;
        copy.url = url;
        copy.headers = headers;
        copy.timeout = timeout;
        return copy;
    }

    public Target method(String method) {
        http.method = method;
        return this;
    }

    public Target header(String name, String value) {
        Map<String, String> all = http == null ? headers : http.headers;
        all = all == null ? new TreeMap<>() : all;
        all.put(name, value);
        if (http == null) {
            headers = all;
        } else {
            http.headers = all;
        }
        return this;
    }

    /** How long one attempt may take. */
    public Target timeout(Duration timeout) {
        if (http == null) {
            this.timeout = timeout;
        } else {
            http.timeout = timeout;
        }
        return this;
    }

    /** The fairness key of a queue task, such as a tenant. Keys are served round-robin and can have limits. */
    public Target key(String key) {
        this.key = key;
        return this;
    }

    /** The priority of a queue task, 0 to 9. Higher runs first among tasks with the same key. */
    public Target priority(int priority) {
        this.priority = priority;
        return this;
    }

    /** Parameters passed along with the invocation. */
    public Target params(Object params) {
        this.params = Payload.capture(params);
        return this;
    }
}
