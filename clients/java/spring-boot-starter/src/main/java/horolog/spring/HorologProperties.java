package horolog.spring;

import java.time.Duration;
import java.util.List;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.ConstructorBinding;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * Client settings.
 *
 * @param addresses the cluster's nodes; if this is not set, the client uses {@code HOROLOG_SERVER}
 * @param token the API token
 * @param timeout total timeout of a request, including retries
 * @param app the application and owner of the schedules; defaults to {@code spring.application.name}
 * @param queue the queue for tasks that invoke a method; defaults to the application
 * @param slots maximum number of concurrent tasks
 * @param grace how long running tasks may continue when the application stops
 * @param schedules what to do with declared schedules at startup
 * @param callbacks settings for webhooks from the cluster
 * @param revision the revision of the declared schedules, a number that rises with every deployment
 */
@ConfigurationProperties("horolog")
public record HorologProperties(
        @DefaultValue("http://127.0.0.1:7400") List<String> addresses,
        String token,
        @DefaultValue("30s") Duration timeout,
        @DefaultValue("") String app,
        @DefaultValue("") String queue,
        @DefaultValue("10") int slots,
        @DefaultValue("30s") Duration grace,
        @DefaultValue("apply") Schedules schedules,
        @DefaultValue Callbacks callbacks,
        Long revision) {

    @ConstructorBinding
    public HorologProperties {}

    /** Creates settings without a revision. */
    public HorologProperties(
            List<String> addresses,
            String token,
            Duration timeout,
            String app,
            String queue,
            int slots,
            Duration grace,
            Schedules schedules,
            Callbacks callbacks) {
        this(addresses, token, timeout, app, queue, slots, grace, schedules, callbacks, null);
    }

    /** What to do with declared schedules. */
    public enum Schedules {
        /** Reconcile the cluster with the declared schedules. */
        APPLY,
        /** Only log what would change. */
        DRY_RUN,
        /** Leave the cluster's schedules unchanged. */
        IGNORE
    }

    /**
     * Callback settings.
     *
     * @param secrets the application's signing secret ({@code whsec_…}), or several during rotation
     * @param path requests below this path are verified
     * @param invoke the route for method invocations, relative to {@code path}
     */
    public record Callbacks(
            @DefaultValue List<String> secrets,
            @DefaultValue("/horolog/") String path,
            @DefaultValue("invoke") String invoke) {}
}
