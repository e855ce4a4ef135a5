package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.HorologException.OutcomeUnknown;
import horolog.HorologException.Overloaded;
import horolog.HorologException.TooFast;
import horolog.HorologException.Unavailable;
import java.io.IOException;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpHeaders;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import javax.net.ssl.SSLHandshakeException;

/** HTTP transport. Retries with backoff and fails over to other nodes while that is safe and time remains. */
final class Transport {
    /** Limits one try, which bounds the time lost to an unresponsive node. */
    private static final Duration TRY_TIMEOUT = Duration.ofSeconds(10);
    /** The retry delay doubles from the first value to the second, with jitter. */
    private static final Duration BACKOFF_MIN = Duration.ofMillis(100);

    private static final Duration BACKOFF_MAX = Duration.ofSeconds(5);

    final List<String> addresses;
    final String token;
    final Duration timeout;
    final HttpClient http;
    private final AtomicInteger current = new AtomicInteger();

    Transport(List<String> addresses, String token, Duration timeout, HttpClient http) {
        this.addresses = List.copyOf(addresses);
        // A token from a file often ends with a line break.
        this.token = token == null ? null : token.strip();
        if (token != null && this.token.chars().anyMatch(Character::isISOControl)) {
            throw new IllegalArgumentException("the token contains a control character");
        }
        this.timeout = timeout;
        this.http = http;
    }

    /** Describes one API call. */
    static final class Call {
        final String method;
        final String path;
        final byte[] body;
        String contentType = "application/json";
        String ifMatch;
        String idempotencyKey;
        String traceparent;
        /** Whether to give up once every node has been tried. */
        boolean singleRound;
        /** Called each time that every node has been tried without success. */
        Consumer<HorologException> onRoundFailed = failure -> {};
        /** How long the server may hold the request before it responds. */
        Duration longPoll = Duration.ZERO;
        /** Timeout for one try, on top of {@code longPoll}. */
        Duration tryTimeout = TRY_TIMEOUT;
        /** Total timeout including retries; null for the client's timeout. */
        Duration timeout;

        Call(String method, String path, Object body) {
            this.method = method;
            this.path = path;
            this.body = body instanceof byte[] bytes ? bytes : body == null ? null : Json.bytes(body);
        }

        /** Whether resending the request is safe and may help. */
        boolean isRetryable(HorologException failure) {
            if (failure instanceof Unavailable) {
                return failure.isTransient();
            }
            return isTransient(failure) && (!(failure instanceof OutcomeUnknown) || ifMatch == null);
        }
    }

    private static boolean isTransient(HorologException failure) {
        return failure instanceof TooFast || failure instanceof Overloaded || failure instanceof OutcomeUnknown;
    }

    record ApiResponse(int status, HttpHeaders headers, byte[] body) {
        JsonNode json() {
            return Json.read(body);
        }
    }

    ApiResponse send(Call call) {
        Duration total = (call.timeout == null ? timeout : call.timeout).plus(call.longPoll);
        long deadline = System.nanoTime() + total.toNanos();
        // The first try that may have taken effect. A later rejection does not prove that it did not.
        HorologException unknown = null;
        for (int tries = 1; ; tries++) {
            int index = current.get();
            try {
                return attempt(addresses.get(Math.floorMod(index, addresses.size())), call, deadline);
            } catch (HorologException failure) {
                if (unknown == null && failure instanceof OutcomeUnknown) {
                    unknown = failure;
                }
                if (Thread.currentThread().isInterrupted() || !call.isRetryable(failure)) {
                    throw failure;
                }
                Duration pause = backoff(tries, failure);
                if (!(failure instanceof TooFast || failure instanceof Overloaded)) {
                    current.compareAndSet(index, index + 1);
                    if (tries % addresses.size() != 0) {
                        pause = Duration.ZERO;
                    }
                }
                boolean roundFailed = tries % addresses.size() == 0;
                if (roundFailed) {
                    call.onRoundFailed.accept(failure);
                }
                if (roundFailed && call.singleRound
                        || deadline - System.nanoTime() <= pause.toNanos()
                        || !sleep(pause)) {
                    throw unknown == null ? failure : unknown;
                }
            }
        }
    }

    private ApiResponse attempt(String address, Call call, long deadline) {
        Duration remaining = Duration.ofNanos(Math.max(1, deadline - System.nanoTime()));
        Duration limit = call.tryTimeout.plus(call.longPoll);
        HttpRequest.BodyPublisher body = call.body == null
                ? HttpRequest.BodyPublishers.noBody()
                : HttpRequest.BodyPublishers.ofByteArray(call.body);
        HttpRequest.Builder request = HttpRequest.newBuilder(URI.create(address.replaceAll("/+$", "") + call.path))
                .timeout(limit.compareTo(remaining) < 0 ? limit : remaining)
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
        try {
            HttpResponse<byte[]> response = http.send(request.build(), HttpResponse.BodyHandlers.ofByteArray());
            if (response.statusCode() >= 400) {
                throw HorologException.of(response.statusCode(), Json.read(response.body()));
            }
            return new ApiResponse(response.statusCode(), response.headers(), response.body());
        } catch (IOException e) {
            throw networkError(address, call, e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw networkError(address, call, e);
        }
    }

    /** Classifies a request that got no response. A read or an unsent request had no effect. */
    private static HorologException networkError(String address, Call call, Exception e) {
        String detail = address + ": " + (e.getMessage() == null ? e.getClass().getSimpleName() : e.getMessage());
        boolean unsent = e instanceof ConnectException
                || e instanceof HttpConnectTimeoutException
                || e instanceof SSLHandshakeException;
        return unsent || call.method.equals("GET")
                ? new Unavailable(0, "", detail, null, e)
                : new OutcomeUnknown(0, "", detail, null, e);
    }

    /** Returns the delay after the given number of tries. */
    static Duration backoff(int tries, HorologException failure) {
        long ceiling = Math.min(BACKOFF_MIN.toMillis() << Math.min(tries - 1, 10), BACKOFF_MAX.toMillis());
        Duration pause =
                Duration.ofMillis(ceiling / 2 + ThreadLocalRandom.current().nextLong(ceiling / 2));
        Duration after = failure.retryAfter();
        return after == null || after.compareTo(pause) < 0 ? pause : after;
    }

    /** Sleeps. Returns false if interrupted, leaving the interrupt flag set. */
    static boolean sleep(Duration pause) {
        try {
            Thread.sleep(pause.toMillis());
            return true;
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            return false;
        }
    }
}
