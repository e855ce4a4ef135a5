package horolog;

/**
 * Runs a task. The same handler can serve callbacks and a queue. An exception triggers the task's retry policy;
 * {@link FinalException}, {@link RetryAfterException} and {@link SnoozeException} override that.
 */
@FunctionalInterface
public interface Handler {
    /**
     * Runs one attempt. The thread is interrupted if the attempt times out or the worker loses the task. To have a future
     * awaited, pass it to {@link Job#result(Object)}.
     */
    void handle(Job job) throws Exception;
}
