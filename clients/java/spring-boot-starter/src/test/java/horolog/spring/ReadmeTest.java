package horolog.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import horolog.Client;
import horolog.Node;
import java.io.BufferedReader;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.sql.DataSource;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.core.io.DefaultResourceLoader;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.annotation.EnableTransactionManagement;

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
        assertEquals(8, files.size());
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, files.toArray(String[]::new)));

        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        String path = dir + System.getProperty("path.separator") + System.getProperty("java.class.path");
        ProcessBuilder builder =
                new ProcessBuilder(java, "-cp", path, "App").redirectError(ProcessBuilder.Redirect.INHERIT);
        builder.environment().put("HOROLOG_SERVER", Node.address());
        builder.environment().put("REVISION", "1");
        Process app = builder.start();
        try (BufferedReader output = app.inputReader()) {
            assertEquals("a mail to a@example.org", output.readLine());
            // SIGTERM.
            app.destroy();
            assertEquals(143, app.waitFor());
        } finally {
            app.destroyForcibly();
        }

        try (URLClassLoader examplesLoader =
                new URLClassLoader(new URL[] {dir.toUri().toURL()}, getClass().getClassLoader())) {
            runTests(examplesLoader.loadClass("MailTest"));
            runInSpring(examplesLoader);
        }
    }

    private static void runTests(Class<?> type) throws Exception {
        for (Method test : type.getMethods()) {
            if (test.isAnnotationPresent(Test.class)) {
                test.invoke(type.getConstructor().newInstance());
            }
        }
    }

    @EnableAutoConfiguration
    static class Application {
        @Bean
        DataSource dataSource(@Value("${database}") String file) {
            return new DriverManagerDataSource("jdbc:sqlite:" + file);
        }

        @Bean
        DataSourceTransactionManager transactionManager(DataSource dataSource) {
            return new DataSourceTransactionManager(dataSource);
        }
    }

    @EnableTransactionManagement(proxyTargetClass = true)
    static class Transactions {}

    private static void runInSpring(URLClassLoader examples) throws Exception {
        Class<?> signUps = examples.loadClass("SignUps");
        SpringApplication application = new SpringApplication(
                new DefaultResourceLoader(examples),
                Application.class,
                Transactions.class,
                signUps,
                examples.loadClass("Tasks"),
                examples.loadClass("DemoTask"));
        application.setWebApplicationType(WebApplicationType.NONE);
        Path database = Path.of(examples.getURLs()[0].toURI()).resolve("shop.db");
        try (ConfigurableApplicationContext context = application.run(
                "--horolog.addresses=" + Node.address(), "--horolog.app=readme", "--database=" + database)) {
            JdbcTemplate jdbc = new JdbcTemplate(context.getBean(DataSource.class));
            jdbc.execute("CREATE TABLE outbox (id INTEGER PRIMARY KEY, payload TEXT)");
            jdbc.execute("CREATE TABLE users (email TEXT UNIQUE)");
            Method signUp = signUps.getMethod("signUp", String.class);
            signUp.invoke(context.getBean(signUps), "b@example.org");
            // The duplicate user rolls back the second task.
            assertThrows(
                    InvocationTargetException.class, () -> signUp.invoke(context.getBean(signUps), "b@example.org"));
            String row = jdbc.queryForObject("SELECT payload FROM outbox", String.class);

            Client client = context.getBean(Client.class);
            String id = client.call("POST", "/v1/tasks", row.getBytes(StandardCharsets.UTF_8))
                    .path("id")
                    .asText();
            assertEquals(
                    "sent to b@example.org",
                    client.await("shop", id, Duration.ofMinutes(1)).result());
        }
    }
}
