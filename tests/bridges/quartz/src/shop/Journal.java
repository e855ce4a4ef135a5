package shop;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import org.quartz.JobExecutionContext;

/** Records each execution as a line: the job's name, its scheduled fire time in epoch milliseconds, and a value. */
public final class Journal {
    private static volatile Path file;

    private Journal() {}

    public static void setFile(Path file) {
        Journal.file = file;
    }

    /** Appends with a single write, so that several processes can share the file. */
    public static void append(JobExecutionContext context, Object value) {
        String name = context.getJobDetail().getKey().getName();
        String line = name + " " + context.getScheduledFireTime().getTime() + " " + value + "\n";
        try {
            Files.writeString(file, line, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
