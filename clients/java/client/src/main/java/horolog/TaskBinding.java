package horolog;

import java.util.Objects;

/** A definition with its handler. The Spring Boot starter registers every bean of this type. */
public record TaskBinding<P>(TaskDefinition<P> definition, TypedHandler<? super P> handler) {
    public TaskBinding {
        Objects.requireNonNull(definition, "definition");
        Objects.requireNonNull(handler, "handler");
    }

    void run(Job job) throws Exception {
        Object result = handler.handle(definition.payloadOf(job), job);
        if (result != null) {
            job.result(result);
        }
    }
}
