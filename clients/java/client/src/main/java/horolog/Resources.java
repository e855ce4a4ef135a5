package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.List;

/**
 * Manages one kind of an application's named resources. A method with {@code ifMatch} throws
 * {@link HorologException.Changed} unless the resource still has that etag; null means no condition.
 *
 * @param <R> the resource
 * @param <S> its settings
 */
public abstract sealed class Resources<R, S> permits Endpoints, NotificationRules {
    final Transport transport;
    private final String collection;
    private final Class<R> type;

    Resources(Transport transport, String app, String kind, Class<R> type) {
        this.transport = transport;
        this.collection = "/v1/apps/" + Client.encode(app) + "/" + kind;
        this.type = type;
    }

    public abstract List<R> list();

    public R get(String name) {
        return send("GET", path(name), null, null);
    }

    /** Creates the resource or replaces its settings. */
    public R put(String name, S settings) {
        return put(name, settings, null);
    }

    public R put(String name, S settings, String ifMatch) {
        return send("PUT", path(name), settings, ifMatch);
    }

    /** Deletes the resource and returns its last state. */
    public R delete(String name) {
        return delete(name, null);
    }

    public R delete(String name, String ifMatch) {
        return send("DELETE", path(name), null, ifMatch);
    }

    final String collection() {
        return collection;
    }

    final String path(String name) {
        return collection + "/" + Client.encode(name);
    }

    final R send(String method, String path, Object body, String ifMatch) {
        Call call = new Call(method, path, body, json -> json.path("settings").isObject() && json.has("version"));
        call.ifMatch = ifMatch;
        return Json.as(transport.send(call).json(), type);
    }

    final List<R> list(String path, String field) {
        List<R> all = new ArrayList<>();
        for (JsonNode resource : transport.list(path, field)) {
            all.add(Json.as(resource, type));
        }
        return all;
    }
}
