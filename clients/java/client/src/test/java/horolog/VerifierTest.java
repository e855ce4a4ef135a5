package horolog;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import horolog.Verifier.SignatureException;
import java.nio.charset.StandardCharsets;
import java.time.Clock;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneOffset;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.junit.jupiter.api.Test;

class VerifierTest {
    private static final String SECRET = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    private static final String NEW_SECRET = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

    record Vector(String secret, String id, long at, String body, String signature) {}

    /** The first two vectors come from the Standard Webhooks reference libraries. */
    private static final List<Vector> VECTORS = List.of(
            new Vector(
                    SECRET,
                    "msg_p5jXN8AQM9LWM0D4loKWxJek",
                    1614265330,
                    "{\"test\": 2432232314}",
                    "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="),
            new Vector(
                    SECRET,
                    "msg_p5jXN8AQM9LWM0D4loKWxJek",
                    1614265330,
                    "",
                    "v1,v48jdbgvh29KJz2Qc+ghw8G6vG3nAKnujWBg8oM/62A="),
            new Vector(
                    SECRET,
                    "task_00112233445566ff_1",
                    1767225600,
                    "{\"order\":20}",
                    "v1,wePBLRZB79+TcHDvbyShphhsVgzQ/utefGkQvwGxPRs="),
            new Vector(
                    NEW_SECRET,
                    "task_00112233445566ff_1",
                    1767225600,
                    "{\"order\":20}",
                    "v1,7Iftp7p8ksMMIJqVmovtfCrMEXpkbrGxXaQVtjg3Zlw="));

    private static Job verify(Vector vector, long late, String body, String... secrets) throws SignatureException {
        Clock clock = Clock.fixed(Instant.ofEpochSecond(vector.at + late), ZoneOffset.UTC);
        Map<String, String> headers = Map.of(
                "webhook-id",
                vector.id,
                "webhook-timestamp",
                String.valueOf(vector.at),
                "webhook-signature",
                "v1,AAAA v1a,x " + vector.signature,
                "horolog-attempt",
                "3");
        return new Verifier(List.of(secrets), clock).verify(headers::get, body.getBytes(StandardCharsets.UTF_8));
    }

    @Test
    void verifiesStandardWebhooksVectors() throws SignatureException {
        for (Vector vector : VECTORS) {
            assertEquals(3, verify(vector, 299, vector.body, vector.secret).attempt());
            // Secret rotation: both keys are configured.
            Job job = verify(vector, -299, vector.body, NEW_SECRET, SECRET);
            assertArrayEquals(vector.body.getBytes(StandardCharsets.UTF_8), job.body());

            assertThrows(SignatureException.class, () -> verify(vector, 0, vector.body + " ", vector.secret));
            assertThrows(SignatureException.class, () -> verify(vector, 301, vector.body, vector.secret));
            assertThrows(SignatureException.class, () -> verify(vector, -301, vector.body, vector.secret));
            assertThrows(SignatureException.class, () -> verify(vector, 0, vector.body, "whsec_AAAA"));
        }
        Verifier verifier = new Verifier(List.of(SECRET));
        assertThrows(SignatureException.class, () -> verifier.verify(name -> null, new byte[0]));
        for (List<String> bad : List.of(List.<String>of(), List.of(""), List.of("whsec_ä"))) {
            assertThrows(IllegalArgumentException.class, () -> new Verifier(bad));
        }
    }

    private static Job job(String messageId, long fence) {
        return new Job(
                new Job.Metadata("a", "b", null, null, 1, fence, null, null, messageId, null, null, null),
                "{}".getBytes(StandardCharsets.UTF_8),
                progress -> {});
    }

    @Test
    void rejectsStaleFence() {
        Fences fences = new Fences();
        assertTrue(fences.raise(job("a", 2)));
        assertTrue(fences.raise(job("a", 2)));
        assertFalse(fences.raise(job("a", 1)));
        assertTrue(fences.raise(job("b", 1)));
        assertTrue(fences.raise(job("a", 3)));
    }

    @Test
    void handlerOutcomesMapToResponses() {
        Map<String, Handler> handlers = new HashMap<>();
        handlers.put("200 {} \"3\"", job -> job.result("3"));
        handlers.put("202 {} ", Job::later);
        handlers.put("410 {} no such order", job -> {
            throw new FinalException("no such order");
        });
        handlers.put("503 {retry-after=2} busy", job -> {
            throw new RetryAfterException(Duration.ofMillis(1500), "busy");
        });
        handlers.put("503 {horolog-snooze=1500ms, retry-after=2} snoozed", job -> {
            throw new SnoozeException(Duration.ofMillis(1500));
        });
        handlers.put("500 {} IllegalStateException: oops", job -> {
            throw new IllegalStateException("oops");
        });
        handlers.forEach((wanted, handler) -> {
            Reply reply = Reply.of(handler, job("a", 1));
            Map<String, String> headers = new TreeMap<>(reply.headers());
            headers.remove("content-type");
            String body = new String(reply.body(), StandardCharsets.UTF_8);
            assertEquals(wanted, reply.status() + " " + headers + " " + body);
        });
    }
}
