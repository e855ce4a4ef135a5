package horolog;

/**
 * Wraps handlers. It changes an outcome by catching or throwing an exception, or by setting {@link Job#result(Object)}.
 */
@FunctionalInterface
public interface Middleware {
    /** Runs one attempt, normally by calling {@code next.handle(job)}. That call also awaits a returned future. */
    void handle(Job job, Handler next) throws Exception;

    /** Returns the handler within this middleware, for example to pass to {@link Reply#of}. */
    default Handler wrap(Handler handler) {
        return job -> handle(job, inner -> inner.run(handler));
    }
}
