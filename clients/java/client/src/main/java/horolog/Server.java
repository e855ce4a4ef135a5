package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.HorologException.OutcomeUnknown;
import horolog.HorologException.Unavailable;
import java.io.IOException;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.security.cert.CertificateException;
import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.net.ssl.SSLHandshakeException;

/** One address of the cluster. Sends a single try of a call, and decides whether horolog has answered it. */
final class Server {
    /** How much of a foreign response an error quotes. */
    static final int EXCERPT_BYTES_MAX = 100;
    /** Bounds the search through an exception's causes, which can form a cycle. */
    private static final int CAUSES_MAX = 20;

    final SubmitQueue submits = new SubmitQueue(this);

    private final String address;
    /** Why the address is not an HTTP URL, or null. */
    private final IllegalArgumentException invalidAddress;

    private final String token;
    private final HttpClient http;
    /** Whether horolog has ever answered at any address. From then on, a wrong address is only an outage. */
    private final AtomicBoolean hasReachedCluster;

    Server(String address, String token, HttpClient http, AtomicBoolean hasReachedCluster) {
        this.address = address.replaceAll("/+$", "");
        this.invalidAddress = validate(this.address);
        this.token = token;
        this.http = http;
        this.hasReachedCluster = hasReachedCluster;
    }

    private static IllegalArgumentException validate(String address) {
        try {
            HttpRequest.newBuilder(URI.create(address));
            return null;
        } catch (IllegalArgumentException e) {
            return e;
        }
    }

    ApiResponse send(Call call, long deadline) {
        return exchange(call, deadline).get();
    }

    /**
     * Sends the request. The result returns horolog's answer or throws a new exception each time, so that the callers of
     * a shared request each get their own.
     */
    Supplier<ApiResponse> exchange(Call call, long deadline) {
        if (invalidAddress != null) {
            return () -> {
                throw wrongAddress("invalid address: " + invalidAddress.getMessage(), invalidAddress);
            };
        }
        long now = System.nanoTime();
        long timeout = Math.max(1, Math.min(call.tryTimeout.plus(call.longPoll).toNanos(), deadline - now));
        try {
            HttpResponse<byte[]> raw = http.send(request(call, timeout), head -> new TimedBody(now + timeout));
            ApiResponse response = ApiResponse.of(raw);
            return () -> answer(call, response, raw);
        } catch (IOException | InterruptedException e) {
            if (e instanceof InterruptedException) {
                Thread.currentThread().interrupt();
            }
            return () -> {
                throw networkError(call, e);
            };
        }
    }

    private HttpRequest request(Call call, long timeoutNanos) {
        HttpRequest.BodyPublisher body = call.body == null
                ? HttpRequest.BodyPublishers.noBody()
                : HttpRequest.BodyPublishers.ofByteArray(call.body);
        HttpRequest.Builder request = HttpRequest.newBuilder(URI.create(address + call.path))
                .timeout(Duration.ofNanos(timeoutNanos))
                .method(call.method, body);
        if (call.body != null) {
            request.header("content-type", call.contentType);
        }
        if (call.ifMatch != null) {
            request.header("if-match", call.ifMatch);
        }
        if (call.idempotencyKey != null) {
            request.header("idempotency-key", call.idempotencyKey);
        }
        if (call.traceparent != null) {
            request.header("traceparent", call.traceparent);
        }
        if (token != null) {
            request.header("authorization", "Bearer " + token);
        }
        return request.build();
    }

    private ApiResponse answer(Call call, ApiResponse response, HttpResponse<?> raw) {
        int status = response.status();
        if (status / 100 == 2 && call.isAnswer.test(response)) {
            hasReachedCluster.set(true);
            return response;
        }
        if (status >= 400 && (isProblem(response) || isLegacyError(call, response))) {
            hasReachedCluster.set(true);
            throw HorologException.of(status, response.json());
        }
        String detail = "%s%s: the response with status %d is not from horolog%s"
                .formatted(address, call.path, status, excerpt(response.body()));
        Duration retryAfter = raw.headers()
                .firstValue("retry-after")
                .filter(seconds -> seconds.matches("\\d{1,9}"))
                .map(seconds -> Duration.ofSeconds(Long.parseLong(seconds)))
                .orElse(null);
        throw HorologException.foreign(status, detail, retryAfter, call.isPersistent);
    }

    private static boolean isProblem(ApiResponse response) {
        return response.mayBe("application/problem+json") && HorologException.isProblem(response.json());
    }

    /** {@link Client#call} can reach the legacy routes, whose errors have an envelope of their own. */
    private static boolean isLegacyError(Call call, ApiResponse response) {
        JsonNode json = response.json();
        return !call.path.startsWith("/v1/") && json.path("code").asInt() == response.status() && json.has("success");
    }

    private static String excerpt(byte[] body) {
        String text = new String(body, 0, Math.min(body.length, EXCERPT_BYTES_MAX), StandardCharsets.UTF_8)
                .replaceAll("[\\p{Cc}\\s]+", " ")
                .strip();
        return text.isEmpty() ? "" : ": " + text;
    }

    /** Classifies a request that got no complete response. A read or an unsent request had no effect. */
    private HorologException networkError(Call call, Exception e) {
        String reason = e.getMessage() == null ? e.getClass().getSimpleName() : e.getMessage();
        if (isCausedBy(e, CertificateException.class)) {
            return wrongAddress("untrusted certificate: " + reason, e);
        }
        boolean unsent = e instanceof ConnectException
                || e instanceof HttpConnectTimeoutException
                || isCausedBy(e, SSLHandshakeException.class);
        return noResponse(!unsent && !call.method.equals("GET"), reason, e);
    }

    HorologException noResponse(boolean mayHaveEffect, String reason, Exception cause) {
        String detail = address + ": " + reason;
        return mayHaveEffect
                ? new OutcomeUnknown(0, "", detail, null, cause)
                : new Unavailable(0, "", detail, null, cause);
    }

    private HorologException wrongAddress(String reason, Exception cause) {
        HorologException failure = noResponse(false, reason, cause);
        failure.isMisconfigured = !hasReachedCluster.get();
        return failure;
    }

    private static boolean isCausedBy(Throwable e, Class<? extends Throwable> type) {
        return Stream.iterate(e, Objects::nonNull, Throwable::getCause)
                .limit(CAUSES_MAX)
                .anyMatch(type::isInstance);
    }
}
