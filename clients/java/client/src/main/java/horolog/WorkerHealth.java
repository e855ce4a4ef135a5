package horolog;

/**
 * The health of a worker, for probes and alerts.
 *
 * @param ok whether the worker can take tasks, for readiness probes
 * @param reason why the worker is unhealthy, or null
 * @param slotsInUse the slots that handlers hold, including those that were told to stop
 */
public record WorkerHealth(boolean ok, String reason, int slotsInUse, int slots) {
    static final String FAILED = "the worker has failed: ";

    /** Whether the worker has stopped for good. It is false during an outage, so it suits liveness probes. */
    public boolean failed() {
        return reason != null && reason.startsWith(FAILED);
    }
}
