package horolog;

import java.util.LinkedHashMap;
import java.util.Map;

/**
 * Tracks the highest fencing token of recent tasks in this process, to reject superseded deliveries. If several
 * processes receive callbacks, compare {@link Job#fence} in the database that the task modifies instead.
 */
public final class Fences {
    private static final int MAX_ENTRIES = 100_000;

    private final Map<String, Long> highest = new LinkedHashMap<>();

    /** Records the job's fencing token and returns whether it is at least the highest seen for its task. */
    public synchronized boolean raise(Job job) {
        Long previous = highest.remove(job.messageId());
        long max = previous == null ? job.fence() : Math.max(previous, job.fence());
        highest.put(job.messageId(), max);
        if (highest.size() > MAX_ENTRIES) {
            highest.remove(highest.keySet().iterator().next());
        }
        return max == job.fence();
    }
}
