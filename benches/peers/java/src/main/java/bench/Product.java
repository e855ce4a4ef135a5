package bench;

import java.io.Serializable;
import java.time.Instant;
import java.util.function.Consumer;

/** A scheduler, as an application uses it. */
interface Product {
    record Payload(int n, String order, String customer, String note) implements Serializable {}

    /** The versions and settings of the client. */
    String description();

    /** {@code due} is null for a task without a due time. */
    void submit(Payload task, Instant due) throws Exception;

    /** Starts a worker. Closing it waits until its outcomes are recorded. */
    AutoCloseable work(Consumer<Payload> handler) throws Exception;

    /** Reads a library's version from the name of its jar. */
    static String versionOf(Class<?> type) {
        String jar = type.getProtectionDomain().getCodeSource().getLocation().getPath();
        return jar.replaceAll(".*-|\\.jar$", "");
    }
}
