package horolog.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import horolog.Node;
import java.io.BufferedReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Compiles and runs the README examples in an empty directory. */
class ReadmeTest {
    private static final Pattern EXAMPLE = Pattern.compile("```java\n(.*?class (\\w+).*?)```", Pattern.DOTALL);

    @Test
    void examplesCompileAndRun(@TempDir Path dir) throws Exception {
        Matcher examples = EXAMPLE.matcher(Files.readString(Path.of("../README.md")));
        List<String> files = new ArrayList<>(List.of("-parameters", "-d", dir.toString()));
        while (examples.find()) {
            Path file = dir.resolve(examples.group(2) + ".java");
            Files.writeString(file, examples.group(1));
            files.add(file.toString());
        }
        assertEquals(5, files.size());
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, files.toArray(String[]::new)));

        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        String path = dir + System.getProperty("path.separator") + System.getProperty("java.class.path");
        ProcessBuilder builder =
                new ProcessBuilder(java, "-cp", path, "App").redirectError(ProcessBuilder.Redirect.INHERIT);
        builder.environment().put("HOROLOG_SERVER", Node.address());
        Process app = builder.start();
        try (BufferedReader output = app.inputReader()) {
            assertEquals("a mail to a@example.org", output.readLine());
            // SIGTERM.
            app.destroy();
            assertEquals(143, app.waitFor());
        } finally {
            app.destroyForcibly();
        }
    }
}
