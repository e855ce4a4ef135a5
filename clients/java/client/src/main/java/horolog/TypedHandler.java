package horolog;

/** Runs the tasks of a {@link TaskDefinition}. Exceptions mean the same as in a {@link Handler}. */
@FunctionalInterface
public interface TypedHandler<P> {
    /** Runs one attempt and returns its result, or null. A {@code CompletionStage} or {@code Future} is awaited. */
    Object handle(P payload, Job job) throws Exception;
}
