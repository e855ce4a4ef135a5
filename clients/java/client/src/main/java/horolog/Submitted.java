package horolog;

/**
 * The result for one task of {@link Client#submitMany}.
 *
 * @param index the task's log index
 * @param isNew false if the same task already existed
 * @param error the reason for failure, or null
 */
public record Submitted(String id, long index, boolean isNew, HorologException error) {}
