package horolog;

/**
 * The health of a worker, for readiness probes and alerts.
 *
 * @param reason why the worker is unhealthy, or null
 * @param slotsInUse the slots that handlers hold, including those that were told to stop
 */
public record WorkerHealth(boolean ok, String reason, int slotsInUse, int slots) {}
