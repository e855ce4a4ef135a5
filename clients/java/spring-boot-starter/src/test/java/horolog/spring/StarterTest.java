package horolog.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.Client;
import horolog.FinalException;
import horolog.Job;
import horolog.Node;
import horolog.Outcome;
import horolog.Retry;
import horolog.Schedule;
import horolog.Schedules;
import horolog.Submission;
import horolog.Target;
import horolog.Task;
import horolog.Task.Stage;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.http.ResponseEntity;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestAttribute;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.bind.annotation.RestControllerAdvice;

/** Tests an application that uses the starter against a real node. */
class StarterTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final String SECRET = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    private static final Set<String> EVENTS = ConcurrentHashMap.newKeySet();

    private static ConfigurableApplicationContext application;
    private static Client client;

    @EnableAutoConfiguration
    static class Application {}

    /** A job class as it would be written for Quartz. */
    @Component("demoTask")
    @HorologWorker
    public static class DemoTask {
        public String multipleParams(String text, Boolean flag, Long big, Double real, Integer small) {
            return text + flag + big + real + small;
        }

        @HorologSchedule(cron = "${tick}", arguments = "'tick', 2L", overlap = "skip")
        public void tick(String text, long count, Job job) {
            EVENTS.add(text + count + " " + job.schedule());
        }

        @HorologSchedule(cron = "0 9 * * 1-5", zone = "Europe/Berlin", id = "reports.daily")
        public void report() {}
    }

    record Mail(String to) {}

    @Component
    static class Mails {
        @HorologWorker(queue = "mail")
        void send(Mail mail, Job job) {
            EVENTS.add(mail.to + job.attempt());
        }
    }

    @RestController
    static class Hooks {
        @PostMapping("/horolog/orders")
        ResponseEntity<String> order(@RequestBody Order order, @RequestAttribute(HorologFilter.JOB) Job job) {
            if (order.number == 0) {
                throw new FinalException("no such order");
            }
            return ResponseEntity.accepted().body(job.id() + order.number);
        }

        @PostMapping("/horolog/form")
        String form(@RequestParam("a") String a, @RequestParam("b") String b) {
            return a + b;
        }

        @PostMapping("/horolog/later")
        String later(@RequestAttribute(HorologFilter.JOB) Job job) {
            job.later();
            return "started";
        }

        @PostMapping("/orders")
        void notACallback() {
            throw new FinalException("no such order");
        }

        @PostMapping("/horolog/async")
        CompletableFuture<String> async() {
            return CompletableFuture.supplyAsync(() -> {
                throw new FinalException("no such order");
            });
        }
    }

    @RestControllerAdvice
    static class CatchAll {
        @ExceptionHandler(Exception.class)
        ResponseEntity<String> handle() {
            return ResponseEntity.status(502).body("sorry");
        }
    }

    record Order(int number) {}

    @BeforeAll
    static void start() {
        client = Client.to(Node.address());
        Class<?>[] beans = {Application.class, DemoTask.class, Mails.class, Hooks.class, CatchAll.class};
        application = SpringApplication.run(beans, new String[] {
            "--server.port=0",
            "--spring.application.name=demo",
            "--tick=@every 1s",
            "--horolog.addresses=" + Node.address(),
            "--horolog.callbacks.secrets=" + SECRET
        });
    }

    @AfterAll
    static void stop() {
        application.close();
    }

    /** Returns whether a handler records this event before the timeout. */
    private static boolean awaitEvent(String event) throws InterruptedException {
        for (int i = 0; i < 6_000 && !EVENTS.contains(event); i++) {
            Thread.sleep(10);
        }
        return EVENTS.contains(event);
    }

    @Test
    void invokesQuartzStyleMethod() throws Exception {
        String call = "demoTask.multipleParams('ry', true, 2000L, 316.50D, 100)";
        Task task =
                client.submit(Submission.of("shop", Target.invoke("demo", call)).retry(Retry.attempts(1)));
        Task done = client.await("shop", task.id(), TIMEOUT);
        assertEquals(Stage.DONE, done.stage(), done.toString());
        JsonNode attempts = client.call("GET", "/v1/tasks/shop/" + task.id() + "/attempts", null);
        assertEquals("rytrue2000316.5100", attempts.at("/attempts/0/answer").asText());
    }

    @Test
    void schedulesAreAppliedAndRun() throws Exception {
        assertTrue(awaitEvent("tick2 demo.demoTask.tick"));
        JsonNode daily = client.call("GET", "/v1/schedules/reports.daily", null);
        assertEquals("Europe/Berlin", daily.path("zone").asText());
        assertEquals("demo", daily.at("/labels/owner").asText());
    }

    @Test
    void queueMethodReceivesPayload() throws Exception {
        Task task = client.submit(Submission.of("shop", Target.queue("mail", new Mail("a@example.org"))));
        assertEquals(Stage.DONE, client.await("shop", task.id(), TIMEOUT).stage());
        assertTrue(awaitEvent("a@example.org1"));
    }

    private static String url(String path) {
        return "http://127.0.0.1:" + application.getEnvironment().getProperty("local.server.port") + path;
    }

    @Test
    void acceptsSignedCallbacks() throws Exception {
        client.call("POST", "/v1/apps/hooks/keys", Map.of("secret", SECRET));
        Task later = client.submit(Submission.of("hooks", Target.post(url("/horolog/orders"), new Order(5))));
        while (client.get("hooks", later.id()).stage() != Stage.ACCEPTED) {
            Thread.sleep(10);
        }
        client.done("hooks", later.id(), Outcome.success(null));

        Task dead = client.submit(Submission.of("hooks", Target.post(url("/horolog/orders"), new Order(0))));
        assertEquals(Stage.DEAD, client.await("hooks", dead.id(), TIMEOUT).stage());

        Task async = client.submit(Submission.of("hooks", Target.post(url("/horolog/async"), null)));
        assertEquals(1, client.await("hooks", async.id(), TIMEOUT).attempt());

        Target method = Target.invokeAt(url("/horolog/invoke"), "demoTask.tick('called', 7L)");
        Schedules schedules = new Schedules("test").every("@every 1s", Schedule.of("hooks.invoke", method));
        schedules.apply(client, false);
        assertTrue(awaitEvent("called7 hooks.invoke"));
        new Schedules("test").apply(client, false);
    }

    @Test
    void controllersReadFormsAndCanFinishLater() throws Exception {
        client.call("POST", "/v1/apps/forms/keys", Map.of("secret", SECRET));
        Map<String, Object> http = Map.of(
                "url",
                url("/horolog/form?b=2"),
                "body",
                "a=1+%2B",
                "headers",
                Map.of("content-type", "application/x-www-form-urlencoded"));
        client.call("POST", "/v1/tasks", Map.of("app", "forms", "id", "a", "target", Map.of("http", http)));
        assertEquals("1 +2", client.await("forms", "a", TIMEOUT).result());

        Task task = client.submit(Submission.of("forms", Target.post(url("/horolog/later"), null)));
        while (task.stage() != Stage.ACCEPTED && !task.stage().isFinal()) {
            Thread.sleep(10);
            task = client.get("forms", task.id());
        }
        assertEquals(Stage.ACCEPTED, task.stage());
    }

    private static int postUnsigned(String url) throws Exception {
        HttpRequest request = HttpRequest.newBuilder(URI.create(url))
                .POST(HttpRequest.BodyPublishers.ofString("{}"))
                .build();
        return HttpClient.newHttpClient()
                .send(request, HttpResponse.BodyHandlers.discarding())
                .statusCode();
    }

    @Test
    void otherControllersKeepTheApplicationsExceptionHandler() throws Exception {
        assertEquals(502, postUnsigned(url("/orders")));
    }

    @Test
    void rejectsUnsignedCallbacks() throws Exception {
        for (String path : List.of("/horolog/orders", "/%68orolog/async", "/horolog;a=b/async")) {
            assertEquals(401, postUnsigned(url(path)), path);
        }
    }

    @Test
    void verifiesCallbacksBelowAServletPathAndAWildcard() throws Exception {
        String[] properties = {
            "--server.port=0",
            "--spring.mvc.servlet.path=/api",
            "--horolog.callbacks.path=horolog/**",
            "--horolog.callbacks.secrets=" + SECRET
        };
        try (ConfigurableApplicationContext context =
                SpringApplication.run(new Class<?>[] {Application.class, Hooks.class}, properties)) {
            String port = context.getEnvironment().getProperty("local.server.port");
            assertEquals(401, postUnsigned("http://127.0.0.1:" + port + "/api/horolog/async"));
        }
    }
}
