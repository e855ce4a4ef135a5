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
    /** Calls the handler and maps its outcome to a response. */
    public static Reply of(Handler handler, Job job) {
        try {
            handler.handle(job);
        } catch (FinalException e) {
            return text(410, Map.of(), e);
        } catch (RetryAfterException e) {
            long seconds = e.after().plusNanos(999_999_999).toSeconds();
            return text(503, Map.of("retry-after", String.valueOf(seconds)), e);
        } catch (Exception e) {
            if (e instanceof InterruptedException) {
                Thread.currentThread().interrupt();
            }
            return text(500, Map.of(), e);
        }
        Object result = job.result();
        byte[] body = result == null ? new byte[0] : Json.bytes(result);
        return new Reply(job.isLater() ? 202 : 200, Map.of("content-type", "application/json"), body);
    }

    private static Reply text(int status, Map<String, String> headers, Exception e) {
        Map<String, String> all = new HashMap<>(headers);
        all.put("content-type", "text/plain; charset=utf-8");
        return new Reply(status, all, describe(e).getBytes(StandardCharsets.UTF_8));
    }

    /** Summarizes an exception for the task's error field. */
    static String describe(Throwable e) {
        if (e instanceof InvocationTargetException && e.getCause() != null) {
            return describe(e.getCause());
        }
        String name = e.getClass().getSimpleName();
        boolean ours = e instanceof FinalException || e instanceof RetryAfterException;
        return e.getMessage() == null ? name : ours ? e.getMessage() : name + ": " + e.getMessage();
    }
}
