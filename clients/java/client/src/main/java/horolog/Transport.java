package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.HorologException.OutcomeUnknown;
import horolog.HorologException.Unavailable;
import java.net.http.HttpClient;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;

/** Retries calls with backoff and fails over to other nodes while that is safe and time remains. */
final class Transport {
    /** The retry delay doubles from the first value to the second, with jitter. */
    private static final Duration BACKOFF_MIN = Duration.ofMillis(100);

    private static final Duration BACKOFF_MAX = Duration.ofSeconds(5);

    final List<String> addresses;
    final String token;
    final Duration timeout;
    final HttpClient http;
    final List<Server> servers;
    private final AtomicInteger current;
    private final boolean isPersistent;

    Transport(List<String> addresses, String token, Duration timeout, HttpClient http) {
        this.addresses = List.copyOf(addresses);
        // A token from a file often ends with a line break.
        this.token = token == null ? null : token.strip();
        if (token != null && this.token.chars().anyMatch(Character::isISOControl)) {
            throw new IllegalArgumentException("the token contains a control character");
        }
        this.timeout = timeout;
        this.http = http;
        AtomicBoolean hasReachedCluster = new AtomicBoolean();
        this.servers = addresses.stream()
                .map(address -> new Server(address, this.token, http, hasReachedCluster))
                .toList();
        this.current = new AtomicInteger();
        this.isPersistent = false;
    }

    /** Creates a copy that shares requests and the choice of node with the original. */
    private Transport(Transport original, Duration timeout, boolean isPersistent) {
        this.addresses = original.addresses;
        this.token = original.token;
        this.http = original.http;
        this.servers = original.servers;
        this.current = original.current;
        this.timeout = timeout;
        this.isPersistent = isPersistent;
    }

    Transport withTimeout(Duration timeout) {
        return new Transport(this, timeout, isPersistent);
    }

    /** Returns a copy whose calls are {@linkplain Call#isPersistent persistent}. */
    Transport persistent() {
        return new Transport(this, timeout, true);
    }

    ApiResponse send(Call call) {
        Tries tries = new Tries(call);
        return tries.run(server -> server.send(call, tries.tryDeadline()));
    }

    /** Reads every page of a list. */
    List<JsonNode> list(String path, String field) {
        List<JsonNode> items = new ArrayList<>();
        for (String cursor = ""; cursor != null; ) {
            JsonNode page = send(new Call("GET", path + cursor, null, Call.listIn(field)))
                    .json();
            page.get(field).forEach(items::add);
            String next = page.path("next").textValue();
            cursor = next == null ? null : (path.contains("?") ? "&" : "?") + "cursor=" + Client.encode(next);
        }
        return items;
    }

    /** Sends a submit, which may share its request with others. */
    ApiResponse submit(Call call) {
        Tries tries = new Tries(call);
        return tries.run(server -> server.submits.send(call, tries.tryDeadline()));
    }

    /** Like {@link #submit}, without blocking. Cancelling the result ends the call. */
    <T> CompletableFuture<T> submitAsync(Call call, Function<ApiResponse, T> read) {
        CompletableFuture<T> result = new CompletableFuture<>();
        nextTry(new Tries(call), read, result);
        return result;
    }

    private <T> void nextTry(Tries tries, Function<ApiResponse, T> read, CompletableFuture<T> result) {
        if (result.isDone()) {
            return;
        }
        Server server = tries.nextServer();
        long deadline = tries.tryDeadline();
        SubmitQueue.Try sent = server.submits.enqueue(tries.call, deadline);
        Future<?> timer = Background.after(deadline - System.nanoTime(), () -> sent.abandon("timed out"));
        result.whenComplete((value, failure) -> sent.abandon("cancelled"));
        // The caller's callbacks may block, so they must not run in the thread that serves the other callers.
        sent.result.thenAcceptAsync(
                response -> {
                    timer.cancel(false);
                    try {
                        try {
                            result.complete(read.apply(response.get()));
                        } catch (HorologException failure) {
                            if (!result.isDone()) {
                                Background.after(tries.failed(failure).toNanos(), () -> nextTry(tries, read, result));
                            }
                        }
                    } catch (RuntimeException | Error e) {
                        result.completeExceptionally(e);
                    }
                },
                Background.POOL);
    }

    /** The tries of one call. */
    private final class Tries {
        final Call call;
        private final long deadline;
        private int count;
        private int misconfigured;
        private int index;
        /** The failure to throw if no later try gets an answer. */
        private HorologException reported;

        Tries(Call call) {
            this.call = call;
            call.isPersistent = isPersistent;
            Duration total = (call.timeout == null ? timeout : call.timeout).plus(call.longPoll);
            this.deadline = System.nanoTime() + total.toNanos();
        }

        ApiResponse run(Function<Server, ApiResponse> send) {
            while (true) {
                try {
                    return send.apply(nextServer());
                } catch (HorologException failure) {
                    if (!sleep(failed(failure))) {
                        throw reported;
                    }
                }
            }
        }

        Server nextServer() {
            count++;
            index = current.get();
            return servers.get(Math.floorMod(index, servers.size()));
        }

        /** The first try gets half of the time, so that an unresponsive node leaves time for another. */
        long tryDeadline() {
            boolean isHalved = count == 1 && servers.size() > 1 && call.longPoll.isZero() && call.isRepeatable();
            return isHalved ? deadline - (deadline - System.nanoTime()) / 2 : deadline;
        }

        /** Returns the pause before the next try, or throws if there is none. */
        Duration failed(HorologException failure) {
            // Another address may be right.
            if (!call.isRetryable(failure) && !failure.isMisconfigured) {
                // A try that the cluster never looked at says nothing about an earlier one.
                boolean isRefusal = failure instanceof HorologException.Denied || failure.isForeign();
                throw isRefusal && !call.isPersistent && reported instanceof OutcomeUnknown ? reported : failure;
            }
            if (reported == null || saysMore(failure)) {
                reported = failure;
            }
            misconfigured = failure.isMisconfigured ? misconfigured + 1 : 0;
            if (Thread.currentThread().isInterrupted() || misconfigured == servers.size()) {
                throw reported;
            }
            boolean roundFailed = count % servers.size() == 0;
            Duration pause = backoff(count, failure);
            // The cluster's limits hold at every node.
            if (failure.status() != 429 || failure.isForeign()) {
                current.compareAndSet(index, index + 1);
                pause = roundFailed ? pause : Duration.ZERO;
            }
            if (roundFailed) {
                call.onRoundFailed.accept(failure);
            }
            if (roundFailed && call.singleRound || deadline - System.nanoTime() <= pause.toNanos()) {
                throw reported;
            }
            return pause;
        }

        private boolean saysMore(HorologException failure) {
            // A later rejection does not prove that an earlier try had no effect.
            if (reported instanceof OutcomeUnknown || failure.isMisconfigured) {
                return false;
            }
            boolean ranOutOfTime =
                    failure instanceof Unavailable && failure.status() == 0 && deadline - System.nanoTime() <= 0;
            return !ranOutOfTime;
        }
    }

    /** Returns the delay after the given number of tries. */
    static Duration backoff(int tries, HorologException failure) {
        long ceiling = Math.min(BACKOFF_MIN.toMillis() << Math.min(tries - 1, 10), BACKOFF_MAX.toMillis());
        Duration pause =
                Duration.ofMillis(ceiling / 2 + ThreadLocalRandom.current().nextLong(ceiling / 2));
        Duration after = failure.retryAfter();
        if (after != null && failure.isForeign() && after.compareTo(BACKOFF_MAX) > 0) {
            // A maintenance page that asks for an hour must not idle a worker for that long.
            return BACKOFF_MAX;
        }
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
