package horolog;

import java.time.Instant;

/**
 * An endpoint and its backlog.
 *
 * @param settings can be changed and put back; secrets read {@code ***}, which keeps them
 * @param paused null unless the endpoint is paused
 * @param backlog the number of due tasks that have not finished an attempt yet
 * @param oldestAt the earliest due time in the backlog, or null
 * @param drainRate finished attempts per second
 * @param reindexing the number of tasks that the backlog may not include yet
 * @param encrypted whether the current master key encrypts all secrets; null if there are none
 * @param credentialsError why a node cannot use the credentials, or null
 */
public record Endpoint(
        String app,
        String name,
        long version,
        EndpointSettings settings,
        Pause paused,
        long backlog,
        Instant oldestAt,
        double drainRate,
        long reindexing,
        Boolean encrypted,
        String credentialsError,
        String warning) {

    /** Who paused the endpoint, and why. */
    public record Pause(Instant since, String by, String reason) {}

    /** Identifies this version, for conditional changes. */
    public String etag() {
        return "\"" + version + "\"";
    }
}
