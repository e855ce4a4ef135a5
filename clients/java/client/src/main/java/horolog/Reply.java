package horolog;

import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;

/**
 * The HTTP response to a callback.
 *
 * @param headers the response headers
 */
public record Reply(int status, Map<String, String> headers, byte[] body) {
    /** Calls the handler, awaits a future that it set as its result, and maps its outcome to a response. */
    public static Reply of(Handler handler, Job job) {
        try {
            job.run(handler);
        } catch (FinalException e) {
            job.logFailure(describe(e), e);
            return text(410, Map.of(), e);
        } catch (RetryAfterException e) {
            long seconds = e.clampedDelay().plusNanos(999_999_999).toSeconds();
            Map<String, String> headers = new HashMap<>(Map.of("retry-after", String.valueOf(seconds)));
            if (e instanceof SnoozeException) {
                headers.put("horolog-snooze", e.clampedDelay().toMillis() + "ms");
            } else {
                job.logFailure(describe(e), e);
            }
            return text(503, headers, e);
        } catch (Throwable e) {
            job.logFailure(describe(e), e);
            if (e instanceof InterruptedException) {
                Thread.currentThread().interrupt();
            }
            return text(500, Map.of(), e);
        }
        Object result = job.result();
        byte[] body = result == null ? new byte[0] : Json.bytes(result);
        return new Reply(job.isLater() ? 202 : 200, Map.of("content-type", "application/json"), body);
    }

    private static Reply text(int status, Map<String, String> headers, Throwable e) {
        Map<String, String> all = new HashMap<>(headers);
        all.put("content-type", "text/plain; charset=utf-8");
        return new Reply(status, all, describe(e).getBytes(StandardCharsets.UTF_8));
    }

    /** Summarizes an exception for the task's error field. */
    static String describe(Throwable e) {
        if (e instanceof InvocationTargetException && e.getCause() != null) {
            return describe(e.getCause());
        }
        String name = e.getClass().isAnonymousClass()
                ? e.getClass().getName()
                : e.getClass().getSimpleName();
        String message;
        try {
            message = e.getMessage();
        } catch (RuntimeException | StackOverflowError broken) {
            message = null;
        }
        boolean ours = e instanceof FinalException || e instanceof RetryAfterException;
        return message == null ? name : ours ? message : name + ": " + message;
    }
}
