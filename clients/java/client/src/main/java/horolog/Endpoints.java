package horolog;

import java.util.List;
import java.util.Map;

/** An application's endpoints: limits, status rules and credentials for the tasks under a URL prefix. */
public final class Endpoints extends Resources<Endpoint, EndpointSettings> {
    Endpoints(Transport transport, String app) {
        super(transport, app, "endpoints", Endpoint.class);
    }

    @Override
    public List<Endpoint> list() {
        return list(collection(), "endpoints");
    }

    /** Holds back the endpoint's deliveries. The reason may be null. */
    public Endpoint pause(String name, String reason) {
        return pause(name, reason, null);
    }

    public Endpoint pause(String name, String reason, String ifMatch) {
        return send("POST", path(name) + "/pause", reason == null ? Map.of() : Map.of("reason", reason), ifMatch);
    }

    public Endpoint resume(String name) {
        return resume(name, null);
    }

    public Endpoint resume(String name, String ifMatch) {
        return send("POST", path(name) + "/resume", null, ifMatch);
    }
}
