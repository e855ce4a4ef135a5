package horolog;

import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.Clock;
import java.time.DateTimeException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.function.UnaryOperator;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/**
 * Authenticates callbacks by their Standard Webhooks signature. The signature covers the message id, timestamp and
 * body, but not the {@code Horolog-*} headers, so use HTTPS.
 */
public final class Verifier {
    /** Maximum clock skew between scheduler and receiver. */
    private static final Duration CLOCK_TOLERANCE = Duration.ofMinutes(5);

    private static final String ALGORITHM = "HmacSHA256";

    private final List<SecretKeySpec> secrets = new ArrayList<>();
    private final Clock clock;
    private final PayloadCodec codec;

    /** Takes the application's signing secret ({@code whsec_…}), or several during rotation. */
    public Verifier(List<String> secrets) {
        this(secrets, Clock.systemUTC());
    }

    /** Like {@link #Verifier(List)}, with the codec for the jobs' payloads and results. */
    public Verifier(List<String> secrets, PayloadCodec codec) {
        this(secrets, Clock.systemUTC(), codec);
    }

    Verifier(List<String> secrets, Clock clock) {
        this(secrets, clock, PayloadCodec.standard());
    }

    private Verifier(List<String> secrets, Clock clock, PayloadCodec codec) {
        for (String secret : secrets) {
            byte[] key;
            try {
                key = Base64.getDecoder().decode(secret.strip().replaceFirst("^whsec_", ""));
            } catch (IllegalArgumentException e) {
                key = new byte[0];
            }
            if (key.length == 0) {
                throw new IllegalArgumentException(
                        "secret " + (this.secrets.size() + 1) + " must be whsec_ followed by base64");
            }
            this.secrets.add(new SecretKeySpec(key, ALGORITHM));
        }
        if (secrets.isEmpty()) {
            throw new IllegalArgumentException("a verifier needs a secret");
        }
        this.clock = clock;
        this.codec = codec;
    }

    /** Thrown when a callback fails verification. */
    public static final class SignatureException extends Exception {
        private SignatureException(String message) {
            super(message);
        }
    }

    /**
     * Authenticates a callback.
     *
     * @param header looks up a header case-insensitively; returns null if it is absent
     * @param body the raw body; re-serialized JSON has a different signature
     */
    public Job verify(UnaryOperator<String> header, byte[] body) throws SignatureException {
        String id = header.apply("webhook-id");
        String at = header.apply("webhook-timestamp");
        String signatures = header.apply("webhook-signature");
        if (id == null || signatures == null || at == null || !at.matches("\\d{1,12}")) {
            throw new SignatureException("webhook-id, webhook-timestamp or webhook-signature is missing");
        }
        Duration age = Duration.between(Instant.ofEpochSecond(Long.parseLong(at)), clock.instant());
        if (age.abs().compareTo(CLOCK_TOLERANCE) > 0) {
            throw new SignatureException("the signature is " + age.toSeconds() + " s old; check for clock skew");
        }
        for (SecretKeySpec secret : secrets) {
            byte[] expected = sign(secret, id + "." + at + ".", body);
            for (String signature : signatures.split(" ")) {
                if (MessageDigest.isEqual(expected, signature.getBytes(StandardCharsets.UTF_8))) {
                    return jobFromHeaders(header, id, body);
                }
            }
        }
        throw new SignatureException("no signature is valid");
    }

    private static byte[] sign(SecretKeySpec secret, String head, byte[] body) {
        try {
            Mac mac = Mac.getInstance(ALGORITHM);
            mac.init(secret);
            mac.update(head.getBytes(StandardCharsets.UTF_8));
            String signature = Base64.getEncoder().encodeToString(mac.doFinal(body));
            return ("v1," + signature).getBytes(StandardCharsets.UTF_8);
        } catch (GeneralSecurityException e) {
            throw new IllegalStateException("every JVM must support " + ALGORITHM, e);
        }
    }

    /**
     * Builds a job from a callback's headers. Missing values stay zero or null: these headers are not signed and may be
     * stripped in transit.
     */
    private Job jobFromHeaders(UnaryOperator<String> header, String messageId, byte[] body) {
        String attempt = header.apply("horolog-attempt");
        String fence = header.apply("horolog-fence");
        Job.Metadata metadata = new Job.Metadata(
                header.apply("horolog-app"),
                header.apply("horolog-task"),
                null,
                null,
                attempt != null && attempt.matches("\\d{1,9}") ? Integer.parseInt(attempt) : 0,
                fence != null && fence.matches("\\d{1,18}") ? Long.parseLong(fence) : 0,
                instant(header.apply("horolog-due")),
                null,
                messageId,
                header.apply("horolog-schedule"),
                instant(header.apply("horolog-planned-at")),
                header.apply("traceparent"));
        return new Job(metadata, body, codec, progress -> {});
    }

    private static Instant instant(String text) {
        try {
            return text == null ? null : Instant.parse(text);
        } catch (DateTimeException e) {
            return null;
        }
    }
}
