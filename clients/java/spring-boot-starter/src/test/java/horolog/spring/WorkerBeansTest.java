package horolog.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.PropertyNamingStrategies;
import horolog.Client;
import horolog.FinalException;
import horolog.Middleware;
import horolog.Node;
import horolog.Receiver;
import horolog.Submission;
import horolog.Target;
import horolog.testing.FakeClient;
import horolog.testing.TestOutcome;
import horolog.testing.TestWorker;
import java.time.Duration;
import java.time.LocalDate;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.aop.framework.ProxyFactoryBean;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.availability.ApplicationAvailability;
import org.springframework.boot.availability.ApplicationAvailabilityBean;
import org.springframework.boot.availability.LivenessState;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Scope;
import org.springframework.context.annotation.ScopedProxyMode;
import org.springframework.context.event.ContextRefreshedEvent;
import org.springframework.context.event.EventListener;
import org.springframework.core.annotation.Order;
import org.springframework.scheduling.annotation.Async;
import org.springframework.stereotype.Component;
import org.springframework.util.ClassUtils;
import tools.jackson.databind.json.JsonMapper;

/** Tests how the starter builds its worker from the application's beans and properties. */
@ExtendWith(OutputCaptureExtension.class)
@Timeout(value = 5, unit = TimeUnit.MINUTES)
class WorkerBeansTest {
    record Mail(LocalDate sendOn) {}

    @ImportAutoConfiguration(HorologAutoConfiguration.class)
    static class WithoutMapper {}

    @EnableAutoConfiguration
    static class BootMapper {}

    static class Jackson2 {
        @Bean
        ObjectMapper mapper() {
            return new ObjectMapper()
                    .findAndRegisterModules()
                    .setPropertyNamingStrategy(PropertyNamingStrategies.KEBAB_CASE);
        }
    }

    static class Jackson3 {
        @Bean
        JsonMapper mapper() {
            return JsonMapper.builder()
                    .propertyNamingStrategy(tools.jackson.databind.PropertyNamingStrategies.UPPER_CAMEL_CASE)
                    .build();
        }
    }

    abstract static class First<T> {
        @HorologWorker(queue = "first")
        CompletableFuture<T> first(List<T> all) {
            return CompletableFuture.supplyAsync(() -> {
                if (all.isEmpty()) {
                    throw new FinalException("empty");
                }
                return all.get(0);
            });
        }
    }

    @Component
    static class Mails extends First<Mail> {}

    static class Layers {
        @Bean
        @Order(2)
        Middleware inner() {
            return (job, next) -> job.result("inner");
        }

        @Bean
        @Order(1)
        Middleware outer() {
            return (job, next) -> {
                next.handle(job);
                job.result("outer " + job.currentResult());
            };
        }

        @Bean
        Client client() {
            return new FakeClient().client();
        }
    }

    @Component("reports")
    static class Reports {
        @HorologSchedule(cron = "${cron}", dialect = "${dialect:quartz}")
        void explicit() {}

        @HorologSchedule(cron = "0 0 9 * * 1-5")
        void ambiguous() {}
    }

    @Component("prototype")
    @Scope("prototype")
    static class Prototype {
        @HorologSchedule(cron = "0 9 1 1 *")
        void run() {}

        @HorologSchedule(cron = "-")
        void disabled() {}
    }

    @Component("scoped")
    @Scope(value = "prototype", proxyMode = ScopedProxyMode.TARGET_CLASS)
    static class Scoped {
        @HorologSchedule(cron = "0 9 1 1 *")
        @Async
        void run() {}
    }

    static class Proxied implements Runnable {
        @Override
        @HorologSchedule(cron = "0 9 1 1 *")
        public void run() {}
    }

    static class Factories {
        @Bean
        ProxyFactoryBean proxied() {
            ProxyFactoryBean factory = new ProxyFactoryBean();
            factory.setTarget(new Proxied());
            return factory;
        }
    }

    private static ConfigurableApplicationContext start(List<Class<?>> beans, String... properties) {
        SpringApplication application = new SpringApplication(beans.toArray(Class<?>[]::new));
        application.setWebApplicationType(WebApplicationType.NONE);
        Stream<String> defaults = Stream.of("HOROLOG_SERVER= ," + Node.address(), "horolog.app=${app:beans}");
        return application.run(Stream.concat(defaults, Stream.of(properties))
                .map(property -> "--" + property)
                .toArray(String[]::new));
    }

    private static TestOutcome run(List<Mail> mails, Class<?>... beans) {
        List<Class<?>> all =
                Stream.concat(Stream.of(beans), Stream.of(Mails.class)).toList();
        try (ConfigurableApplicationContext context =
                start(all, "spring.jackson.property-naming-strategy=SNAKE_CASE")) {
            TestWorker worker =
                    new TestWorker(context.getBean(HorologWorkerFactory.class).create());
            return worker.run(Submission.of("shop", Target.queue("first", mails)));
        }
    }

    @Test
    void payloadsAndResultsUseTheApplicationsMapper() {
        List<Mail> mails = List.of(new Mail(LocalDate.of(2027, 1, 31)));
        assertEquals(
                "{\"sendOn\":\"2027-01-31\"}", run(mails, WithoutMapper.class).result());
        assertEquals(
                "{\"send_on\":\"2027-01-31\"}", run(mails, BootMapper.class).result());
        assertEquals(
                "{\"send-on\":[2027,1,31]}",
                run(mails, WithoutMapper.class, Jackson2.class).result());
        assertEquals(
                "{\"SendOn\":\"2027-01-31\"}",
                run(mails, WithoutMapper.class, Jackson3.class).result());
    }

    @Test
    void failedFutureFailsTheTask() {
        assertEquals(TestOutcome.Kind.FINAL, run(List.of(), WithoutMapper.class).kind());
    }

    @Test
    void middlewareBeansWrapHandlersInOrder() {
        assertEquals(
                "outer inner", run(List.of(), WithoutMapper.class, Layers.class).result());
    }

    @Test
    void schedulesHaveDialectAndRevision(CapturedOutput output) {
        try (ConfigurableApplicationContext context = start(
                List.of(WithoutMapper.class, Reports.class),
                "cron=0 0 9 * * 1-5",
                "dialect=spring",
                "horolog.revision=7")) {
            var schedule = context.getBean(Client.class).call("GET", "/v1/schedules/beans.reports.explicit", null);
            assertEquals("spring", schedule.path("dialect").asText());
            assertEquals("7", schedule.at("/labels/owner-revision").asText());
            assertTrue(output.getAll().contains("schedule beans.reports.ambiguous: "));
        }
    }

    @Test
    void findsLazyAndScopedBeans(CapturedOutput output) {
        try (ConfigurableApplicationContext context = start(
                List.of(WithoutMapper.class, Reports.class, Prototype.class, Scoped.class, Mails.class),
                "cron=0 9 1 1 *",
                "spring.main.lazy-initialization=true",
                "horolog.revision=7")) {
            context.getBean(Prototype.class);
            Client client = context.getBean(Client.class);
            assertEquals(
                    List.of(
                            "beans.prototype.run",
                            "beans.reports.ambiguous",
                            "beans.reports.explicit",
                            "beans.scoped.run"),
                    StreamSupport.stream(
                                    client.call("GET", "/v1/schedules?group=beans", null)
                                            .path("schedules")
                                            .spliterator(),
                                    false)
                            .map(schedule -> schedule.path("id").asText())
                            .toList());
            assertTrue(output.getAll().contains("scoped.run is @Async and void"));
        }
    }

    @Test
    void findsTheProductOfAProxyFactory() {
        try (ConfigurableApplicationContext context =
                start(List.of(WithoutMapper.class, Factories.class), "horolog.revision=7")) {
            assertEquals(
                    "active",
                    context.getBean(Client.class)
                            .call("GET", "/v1/schedules/beans.proxied.run", null)
                            .path("state")
                            .asText());
        }
    }

    @Test
    void invalidScheduleFailsStartup() {
        assertThrows(
                RuntimeException.class,
                () -> start(List.of(WithoutMapper.class, Reports.class), "cron=61 25 * * *", "horolog.revision=7"));
    }

    static class Failures {
        final CompletableFuture<RuntimeException> cause = new CompletableFuture<>();

        @EventListener
        void failed(HorologWorkerFailedEvent event) {
            cause.complete(event.getCause());
        }

        /** Lets the worker fail before Spring Boot declares the application live. */
        @EventListener(ContextRefreshedEvent.class)
        void delayStartup() throws Exception {
            cause.get(1, TimeUnit.MINUTES);
        }
    }

    private static String health(ConfigurableApplicationContext context) throws Exception {
        Object indicator = context.getBean("horologHealthIndicator");
        return ClassUtils.getMethod(indicator.getClass().getInterfaces()[0], "health")
                .invoke(indicator)
                .toString();
    }

    @Test
    void deadWorkerIsLoudAndBreaksLiveness(CapturedOutput output) throws Exception {
        try (ConfigurableApplicationContext context = start(
                List.of(WithoutMapper.class, Mails.class, Failures.class, ApplicationAvailabilityBean.class),
                "horolog.schedules=ignore",
                "horolog.queue=not a queue")) {
            assertTrue(context.getBean(Failures.class).cause.get().getMessage().contains("queue"));
            assertTrue(output.getAll().lines().anyMatch(line -> line.matches(".*ERROR.*the worker has failed.*")));
            String health = health(context);
            assertTrue(health.startsWith("DOWN") && health.contains("the worker has failed"), health);
            assertEquals(
                    LivenessState.BROKEN,
                    context.getBean(ApplicationAvailability.class).getLivenessState());
        }
    }

    @ParameterizedTest
    @CsvSource({
        "producer, horolog.worker.enabled=false, unused=, 0",
        "declarer, horolog.worker.enabled=false, horolog.schedules=apply, 1",
        "slotless, horolog.slots=0, unused=, 1"
    })
    void producerIsHealthyAndRunsNothing(String app, String setting, String other, int schedules) throws Exception {
        try (ConfigurableApplicationContext context =
                start(List.of(WithoutMapper.class, Prototype.class), setting, other, "app=" + app)) {
            Client client = context.getBean(Client.class);
            String id = client.submit(Submission.of(app, Target.invoke(app, "prototype.run()")))
                    .id();
            assertThrows(TimeoutException.class, () -> client.await(app, id, Duration.ofMillis(300)));
            String health = health(context);
            assertTrue(health.startsWith("UP") && health.contains(setting), health);
            assertEquals(
                    schedules,
                    client.call("GET", "/v1/schedules?group=" + app, null)
                            .path("schedules")
                            .size());
        }
    }

    @Test
    void gatewayRejectionDoesNotFailStartup() throws Exception {
        try (Receiver gateway = new Receiver((request, body) ->
                        request.getRequestMethod().equals("DELETE") ? "200 {\"released\":0}" : "403 <html>");
                ConfigurableApplicationContext context = start(
                        List.of(WithoutMapper.class, Prototype.class), "horolog.addresses=" + gateway.address())) {
            String health = health(context);
            assertTrue(health.startsWith("DOWN") && !health.contains("failed"), health);
        }
    }

    @Test
    void durationWithoutUnitGetsAWarning(CapturedOutput output) {
        try (ConfigurableApplicationContext context =
                start(List.of(WithoutMapper.class), "horolog.grace=30", "horolog.timeout=30s")) {
            assertEquals(
                    Duration.ofMillis(30),
                    context.getBean(HorologProperties.class).grace());
            assertEquals(
                    1,
                    output.getAll()
                            .lines()
                            .filter(line -> line.contains("has no unit"))
                            .count());
            assertTrue(output.getAll().contains("horolog.grace=30 has no unit and is read as milliseconds"));
        }
    }
}
