package horolog.spring;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import example.jobs.QuartzJobs;
import example.jobs.RuoYiTasks;
import example.jobsite.Unlisted;
import horolog.Client;
import horolog.Node;
import horolog.Retry;
import horolog.Submission;
import horolog.Target;
import horolog.Task;
import horolog.Task.Stage;
import java.io.File;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.time.format.DateTimeFormatter;
import java.time.temporal.ChronoUnit;
import java.util.Arrays;
import java.util.Date;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.aopalliance.intercept.MethodInterceptor;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.quartz.JobExecutionContext;
import org.quartz.JobKey;
import org.quartz.TriggerKey;
import org.springframework.aop.framework.autoproxy.BeanNameAutoProxyCreator;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Lazy;
import org.springframework.context.annotation.Scope;
import org.springframework.scheduling.quartz.SchedulerFactoryBean;

/** Runs the targets that {@code horolog import} produces against a real node. */
class ImportedJobsTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final String SECRET = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    private static final String APP = "imported";
    private static final String QUEUE = "imported";
    private static final String RY_TASK = RuoYiTasks.RyTask.class.getName();

    private static ConfigurableApplicationContext application;
    private static Client client;

    /** Has a Quartz scheduler that is never started, and no annotated method. */
    @EnableAutoConfiguration
    static class Application {
        @Bean
        SchedulerFactoryBean scheduler() {
            SchedulerFactoryBean scheduler = new SchedulerFactoryBean();
            scheduler.setSchedulerName("legacy");
            scheduler.setSchedulerContextAsMap(Map.of("currency", "EUR"));
            scheduler.setAutoStartup(false);
            return scheduler;
        }

        @Bean
        ZoneId zone() {
            return ZoneId.of("Asia/Shanghai");
        }

        @Bean
        RuoYiTasks.RyTask ryTask() {
            return new RuoYiTasks.RyTask();
        }

        @Bean
        @Lazy
        RuoYiTasks.Counted lazyTask() {
            return new RuoYiTasks.Counted();
        }

        @Bean
        @Scope("prototype")
        RuoYiTasks.Counted prototypeTask() {
            return new RuoYiTasks.Counted();
        }

        @Bean
        RuoYiTasks.RyTask classProxy() {
            return new RuoYiTasks.RyTask();
        }

        @Bean({"interfaceProxy", "proxyAlias"})
        @Scope("prototype")
        RuoYiTasks.Supplier interfaceProxy() {
            return new RuoYiTasks.Supplier();
        }

        @Bean
        static MethodInterceptor advice() {
            return invocation -> "advised " + invocation.proceed();
        }

        @Bean
        static BeanNameAutoProxyCreator proxies() {
            BeanNameAutoProxyCreator proxies = new BeanNameAutoProxyCreator();
            proxies.setBeanNames("classProxy", "interfaceProxy");
            proxies.setInterceptorNames("advice");
            return proxies;
        }

        @Bean
        @Lazy
        Unlisted.Task unlistedTask() {
            return new Unlisted.Task();
        }
    }

    /** Has no beans of its own. */
    @ImportAutoConfiguration(HorologAutoConfiguration.class)
    static class EmptyApplication {
        public static void main(String[] args) {
            SpringApplication.run(EmptyApplication.class, args);
        }
    }

    /** An XXL-JOB handler after the migration. */
    static class XxlHandlers {
        @HorologWorker(name = "xxl.close_orders")
        public String close(String param) {
            if (param.equals("mars")) {
                throw new IllegalStateException("unknown region");
            }
            return "closed " + param;
        }

        @HorologWorker(name = "xxl.close_orders")
        public String close() {
            return close("");
        }
    }

    @BeforeAll
    static void start() {
        client = Client.to(Node.address());
        client.call("POST", "/v1/apps/" + APP + "/keys", Map.of("secret", SECRET));
        application = SpringApplication.run(
                Application.class,
                "--server.port=0",
                "--spring.application.name=shop",
                "--horolog.addresses=" + Node.address(),
                "--horolog.jobs.packages=com.ruoyi.quartz.task,example.jobs",
                "--horolog.queue=" + QUEUE,
                "--horolog.callbacks.secrets=" + SECRET);
    }

    @AfterAll
    static void stop() {
        application.close();
    }

    private static String[] workerArguments(String queue, String... more) {
        Stream<String> common = Stream.of(
                "--spring.main.web-application-type=none",
                "--horolog.addresses=" + Node.address(),
                "--horolog.queue=" + queue);
        return Stream.concat(common, Stream.of(more)).toArray(String[]::new);
    }

    private static Task submit(Target target) {
        return client.submit(Submission.of(APP, target).retry(Retry.attempts(1)));
    }

    /** Runs a task, checks its final stage and returns its attempt. */
    private static JsonNode run(Target target, Stage expected) throws Exception {
        Task task = client.await(APP, submit(target).id(), TIMEOUT);
        JsonNode attempts = client.call("GET", "/v1/tasks/" + APP + "/" + task.id() + "/attempts", null);
        assertEquals(expected, task.stage(), attempts.toString());
        return attempts.at("/attempts/0");
    }

    private static String result(Target target) throws Exception {
        return run(target, Stage.DONE).path("answer").asText();
    }

    private static String result(String call) throws Exception {
        return result(Target.invoke(QUEUE, call));
    }

    private static void assertFails(Target target, String reason) throws Exception {
        String attempt = run(target, Stage.DEAD).toString();
        assertTrue(attempt.contains(reason), attempt);
    }

    private static void assertFails(String call, String reason) throws Exception {
        assertFails(Target.invoke(QUEUE, call), reason);
    }

    private static Target quartzJob(String queue, Class<?> type) {
        return Target.invoke(queue, type.getName() + ".execute");
    }

    private static JsonNode json(String text) throws Exception {
        return new ObjectMapper().readTree(text);
    }

    /** Runs a past occurrence of a new schedule, by queue or by callback, and returns the job's context. */
    private static JobExecutionContext capture(String delivery, String name, Instant at, String params)
            throws Exception {
        String call = QuartzJobs.Capture.class.getName() + ".execute";
        String port = application.getEnvironment().getProperty("local.server.port");
        Map<String, String> target = delivery.equals("queue")
                ? Map.of("invoke", call, "queue", QUEUE)
                : Map.of("invoke", call, "url", "http://127.0.0.1:" + port + "/horolog/invoke");
        String id = APP + "." + name;
        String daily = DateTimeFormatter.ofPattern("m H * * *").format(at.atOffset(ZoneOffset.UTC));
        client.call(
                "POST",
                "/v1/schedules",
                Map.of("id", id, "crons", List.of(daily), "target", target, "params", json(params)));
        client.call(
                "POST",
                "/v1/schedules/" + id + "/backfill",
                Map.of("from", at.minusSeconds(1), "to", at.plusSeconds(1)));
        return QuartzJobs.Capture.CONTEXTS.poll(TIMEOUT.toSeconds(), SECONDS);
    }

    private static Instant anHourAgo() {
        return Instant.now().minus(Duration.ofHours(1)).truncatedTo(ChronoUnit.MINUTES);
    }

    @Test
    void beanMethodsRunWithoutAnnotation() throws Exception {
        assertEquals("rytrue2000316.5100", result("ryTask.multiple('ry', true, 2000L, 316.50D, 100)"));
        assertEquals("inherited", result("ryTask.inherited"));
        assertEquals("generic a", result("ryTask.generic('a')"));
    }

    @Test
    void closestOverloadIsChosen() throws Exception {
        assertEquals("Integer", result("ryTask.take(1)"));
        assertEquals("Long", result("ryTask.take(1L)"));
        assertEquals("Double", result("ryTask.take(1D)"));
        assertEquals("Object", result("ryTask.take('1')"));
        assertEquals("nothing", result("ryTask.take"));
        assertFails("ryTask.take(1, 2)", "takes these arguments");
    }

    @Test
    void beanScopesApply() throws Exception {
        assertEquals(result("lazyTask.instance"), result("lazyTask.instance"));
        assertNotEquals(result("prototypeTask.instance"), result("prototypeTask.instance"));
    }

    @Test
    void proxiesApplyTheirAdvice() throws Exception {
        assertEquals("advised Long", result("classProxy.take(1L)"));
        assertEquals("advised inherited", result("classProxy.inherited"));
        assertEquals("advised supplied", result("interfaceProxy.get"));
        // Spring reports the proxy's class for a prototype once it has created one.
        assertEquals("advised supplied", result("proxyAlias.get"));
    }

    @Test
    void classTargetGetsNewInstance() throws Exception {
        assertEquals("call 1", result(RY_TASK + ".count"));
        assertEquals("call 1", result(RY_TASK + ".count"));
        assertEquals("static", result(RY_TASK + ".shared"));
        assertFails("example.jobs.Missing.run", "no class example.jobs.Missing");
    }

    @Test
    void codeOutsideAllowListNeverRuns() throws Exception {
        for (String call : List.of(
                "unlistedTask.run",
                "ryTask.unlisted",
                "zone.getId",
                "example.jobsite.Unlisted$Task.run",
                "example.jobsite.Unlisted$Job.execute")) {
            assertFails(call, "horolog.jobs.packages");
        }
        assertEquals(Set.of(), Unlisted.TOUCHED);
    }

    @Test
    void objectAndNonPublicMethodsAreRefused() throws Exception {
        for (String method : List.of("toString", "hashCode", "getClass", "wait(1L)", "hidden")) {
            assertFails("ryTask." + method, "has no public method");
            assertFails(RY_TASK + "." + method, "has no public method");
        }
    }

    @Test
    void allowListTakesOnlyPackageNames() {
        for (String name : List.of("", "*", "com.shop.*", "com.shop.")) {
            assertThrows(IllegalArgumentException.class, () -> new AllowedPackages(List.of(name)), name);
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"queue", "callback"})
    void quartzJobGetsItsContext(String delivery) throws Exception {
        Instant planned = anHourAgo();
        Date before = new Date();
        JobExecutionContext context = capture(delivery, "context-" + delivery, planned, """
                {"orderId": 17, "region": "eu", "limit": 2, "mode": 1, "shift": "night", "added": true, "_quartz": {
                  "job": {"group": "shop", "name": "close", "keys": ["orderId", "region", "limit", "mode", "removed"],
                          "overridden": {"region": "us", "limit": 1, "mode": "auto"}},
                  "trigger": {"group": "nights", "name": "nightly", "keys": ["region", "limit", "mode", "shift"]},
                  "types": {"orderId": "Long", "limit": "Long", "mode": "Long"}}}""");
        assertEquals(new JobKey("close", "shop"), context.getJobDetail().getKey());
        assertEquals(new JobKey("close", "shop"), context.getTrigger().getJobKey());
        assertEquals(new TriggerKey("nightly", "nights"), context.getTrigger().getKey());
        assertEquals(
                Map.of("orderId", 17L, "region", "us", "limit", 1L, "mode", "auto", "added", true),
                context.getJobDetail().getJobDataMap().getWrappedMap());
        assertEquals(
                Map.of("region", "eu", "limit", 2L, "mode", 1L, "shift", "night"),
                context.getTrigger().getJobDataMap().getWrappedMap());
        assertEquals(
                Map.of("orderId", 17L, "region", "eu", "limit", 2L, "mode", 1L, "shift", "night", "added", true),
                context.getMergedJobDataMap().getWrappedMap());
        assertEquals(planned, context.getScheduledFireTime().toInstant());
        assertFalse(context.getFireTime().before(before));
        assertEquals(0, context.getRefireCount());
    }

    @ParameterizedTest
    @ValueSource(strings = {"queue", "callback"})
    void jobDataKeepsItsJavaTypes(String delivery) throws Exception {
        JobExecutionContext context = capture(delivery, "types-" + delivery, anHourAgo(), """
                {"long": 9007199254740993, "short": 2, "byte": -3, "float": 0.1, "double": 4, "char": "中",
                 "date": 1798772400123, "decimal": "10.10", "integer": "123456789012345678901", "set": ["a", 1],
                 "text": "17", "flag": true, "small": 5, "large": 5000000000, "whole": 2.0, "null": null,
                 "list": [1, 3.0], "map": {"a": {"b": 1.5}},
                 "_quartz": {"types": {"long": "Long", "short": "Short", "byte": "Byte", "float": "Float",
                   "double": "Double", "char": "Character", "date": "Date", "decimal": "BigDecimal",
                   "integer": "BigInteger", "set": "Set"}}}""");
        Map<String, Object> expected = new HashMap<>();
        expected.put("long", 9007199254740993L);
        expected.put("short", (short) 2);
        expected.put("byte", (byte) -3);
        expected.put("float", 0.1f);
        expected.put("double", 4.0);
        expected.put("char", '中');
        expected.put("date", new Date(1798772400123L));
        expected.put("decimal", new BigDecimal("10.10"));
        expected.put("integer", new BigInteger("123456789012345678901"));
        expected.put("set", Set.of("a", 1));
        expected.put("text", "17");
        expected.put("flag", true);
        expected.put("small", 5);
        expected.put("large", 5000000000L);
        expected.put("whole", 2.0);
        expected.put("null", null);
        expected.put("list", List.of(1, 3.0));
        expected.put("map", Map.of("a", Map.of("b", 1.5)));
        assertEquals(expected, context.getMergedJobDataMap().getWrappedMap());
    }

    @Test
    void reservedFieldIsOptional() throws Exception {
        JobExecutionContext context = capture("queue", "plain", anHourAgo(), "{\"orderId\": 17}");
        assertEquals(new JobKey("QuartzJobs.Capture"), context.getJobDetail().getKey());
        assertEquals(new TriggerKey(APP + ".plain"), context.getTrigger().getKey());
        assertEquals(
                Map.of("orderId", 17), context.getJobDetail().getJobDataMap().getWrappedMap());
    }

    @Test
    void mistypedJobDataFailsTheTask() throws Exception {
        JsonNode params = json("{\"size\": 300, \"_quartz\": {\"types\": {\"size\": \"Byte\"}}}");
        assertFails(quartzJob(QUEUE, QuartzJobs.Refiring.class).params(params), "cannot read params.size as the Byte");
    }

    @Test
    void quartzJobGetsBeansAndProperties() throws Exception {
        Map<String, Object> params = Map.of("orderId", 17, "region", "eu");
        assertEquals(
                "Asia/Shanghai Asia/Shanghai shop 17",
                result(quartzJob(QUEUE, QuartzJobs.Injected.class).params(params)));
        assertEquals(
                "eu EUR", result(quartzJob(QUEUE, QuartzJobs.SpringStyle.class).params(params)));
        assertEquals("legacy", result(quartzJob(QUEUE, QuartzJobs.SchedulerName.class)));
    }

    @Test
    void quartzJobRunsWithoutSchedulerBean() throws Exception {
        String queue = "no-scheduler";
        ConfigurableApplicationContext other = SpringApplication.run(
                EmptyApplication.class, workerArguments(queue, "--horolog.jobs.packages=example.jobs"));
        try (other) {
            assertEquals(
                    "eu null",
                    result(quartzJob(queue, QuartzJobs.SpringStyle.class).params(Map.of("region", "eu"))));
            assertFails(quartzJob(queue, QuartzJobs.SchedulerName.class), "Scheduler bean");
        }
    }

    @Test
    void refireRepeatsWithinOneAttempt() throws Exception {
        assertEquals("refires 2", result(quartzJob(QUEUE, QuartzJobs.Refiring.class)));
    }

    private static String nextStoppableEvent() throws InterruptedException {
        return QuartzJobs.Stoppable.EVENTS.poll(TIMEOUT.toSeconds(), SECONDS);
    }

    @Test
    void cancellationInterruptsJob() throws Exception {
        Task task = submit(quartzJob(QUEUE, QuartzJobs.Stoppable.class));
        assertEquals("started", nextStoppableEvent());
        client.cancel(APP, task.id());
        assertEquals("stopped", nextStoppableEvent());
    }

    @Test
    void jobInterruptedByShutdownRunsAgain() throws Exception {
        String[] arguments = workerArguments("stopping", "--horolog.jobs.packages=example.jobs", "--horolog.grace=0s");
        submit(quartzJob("stopping", QuartzJobs.Stoppable.class));
        for (int start = 0; start < 2; start++) {
            ConfigurableApplicationContext other = SpringApplication.run(EmptyApplication.class, arguments);
            try (other) {
                assertEquals("started", nextStoppableEvent());
            }
            assertEquals("stopped", nextStoppableEvent());
        }
    }

    @Test
    void callbackOnlyApplicationStartsNoWorker() {
        String[] arguments =
                workerArguments("", "--horolog.jobs.packages=example.jobs", "--horolog.callbacks.secrets=" + SECRET);
        try (ConfigurableApplicationContext other = SpringApplication.run(EmptyApplication.class, arguments)) {
            assertFalse(other.getBean(HorologLifecycle.class).isRunning());
        }
    }

    @Test
    void starterWorksWithoutQuartz() throws Exception {
        String classPath = Arrays.stream(System.getProperty("java.class.path").split(File.pathSeparator))
                .filter(entry -> !Path.of(entry).getFileName().toString().matches("(quartz|spring-context-support)-.*"))
                .collect(Collectors.joining(File.pathSeparator));
        assertNotEquals(System.getProperty("java.class.path"), classPath);
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        ProcessBuilder builder = new ProcessBuilder(
                        java, "-XX:TieredStopAtLevel=1", "-cp", classPath, EmptyApplication.class.getName())
                .redirectOutput(ProcessBuilder.Redirect.DISCARD)
                .redirectError(ProcessBuilder.Redirect.INHERIT);
        builder.command().addAll(List.of(workerArguments("no-quartz", "--horolog.jobs.packages=example.jobs")));
        Process process = builder.start();
        try {
            assertEquals("call 1", result(Target.invoke("no-quartz", RY_TASK + ".count")));
            assertFails(quartzJob("no-quartz", QuartzJobs.Refiring.class), "NoClassDefFoundError: org/quartz/Job");
        } finally {
            process.destroyForcibly().waitFor();
        }
    }

    @Test
    void xxlHandlerRunsUnderItsImportedName() throws Exception {
        Class<?>[] beans = {EmptyApplication.class, XxlHandlers.class};
        ConfigurableApplicationContext other = SpringApplication.run(beans, workerArguments("xxl"));
        try (other) {
            assertEquals("closed eu", result(Target.invoke("xxl", "xxl.close_orders(\"eu\")")));
            assertEquals(
                    "closed", result(Target.invoke("xxl", "xxl.close_orders")).strip());
            assertFails(Target.invoke("xxl", "xxl.close_orders(\"mars\")"), "unknown region");
            // This application has no allow-list.
            assertFails(Target.invoke("xxl", RY_TASK + ".count"), "horolog.jobs.packages");
        }
    }
}
