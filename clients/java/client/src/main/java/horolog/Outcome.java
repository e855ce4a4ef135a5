package horolog;

/** The result of a task whose webhook returned 202. */
public final class Outcome {
    final boolean ok;
    final String error;
    final Payload result;
    Long fence;

    private Outcome(String error, Object result) {
        this.ok = error == null;
        this.error = error;
        this.result = Payload.capture(result);
    }

    /** A successful outcome. The result may be null and is truncated to 1 KiB. */
    public static Outcome success(Object result) {
        return new Outcome(null, result);
    }

    public static Outcome failure(String error) {
        return new Outcome(error, null);
    }

    /** Restricts the outcome to the attempt with this fencing token. */
    public Outcome ofAttempt(long fence) {
        this.fence = fence;
        return this;
    }
}
