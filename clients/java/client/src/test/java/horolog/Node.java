package horolog;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A real node ({@code HOROLOG_BIN}), shared by all tests of a run and stopped when they end. */
public final class Node {
    /** Runs a node until stdin closes, so that nothing is left behind however the tests end. */
    private static final String RUN_UNTIL_EOF =
            "dir=$(mktemp -d) && { \"$@\" --dir \"$dir\" </dev/null & cat; kill -9 $!; rm -rf \"$dir\"; }";

    private static final Pattern STARTED = Pattern.compile("takes part .*http=(\\S+)");
    private static String address;

    private Node() {}

    /** Returns the node's address, starting the node on first use. */
    public static synchronized String address() {
        try {
            address = address == null ? start() : address;
            return address;
        } catch (IOException e) {
            throw new UncheckedIOException("build the server, or set HOROLOG_BIN", e);
        }
    }

    static Client client() {
        return Client.to(address());
    }

    private static String start() throws IOException {
        Map<String, String> environment = System.getenv();
        String binary = environment.getOrDefault("HOROLOG_BIN", "../../../target/debug/horolog");
        if (!Files.isExecutable(Path.of(binary))) {
            throw new NoSuchFileException(binary);
        }
        String any = "127.0.0.1:0";
        ProcessBuilder builder = new ProcessBuilder(
                "sh", "-c", RUN_UNTIL_EOF, "sh", binary, "serve", "--id", "1", "--http", any, "--peer", any);
        // The node would read every HOROLOG_* variable as a setting.
        builder.environment().keySet().removeIf(name -> name.startsWith("HOROLOG_"));
        Process node = builder.redirectErrorStream(true).start();
        BufferedReader output = node.inputReader();
        for (String line = output.readLine(); line != null; line = output.readLine()) {
            Matcher started = STARTED.matcher(line);
            if (started.find()) {
                Thread rest = new Thread(() -> output.lines().forEach(ignored -> {}));
                rest.setDaemon(true);
                rest.start();
                return "http://" + started.group(1);
            }
        }
        throw new IOException("the node exited before it was ready");
    }
}
