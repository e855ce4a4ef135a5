package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.ByteArrayOutputStream;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.function.Supplier;

/** The format of {@code POST /v1/tasks/submits}, which carries several independent submits. */
final class SharedRequest {
    private SharedRequest() {}

    /** The bytes that a submit adds to a request, apart from a few of fixed size. */
    static int size(Call submit) {
        return submit.body.length + (submit.traceparent == null ? 0 : submit.traceparent.length());
    }

    /** Returns what {@link Server#exchange} would for each submit, or null if the request as a whole was refused. */
    static List<Supplier<ApiResponse>> send(Server server, List<Call> submits, long deadline) {
        Call call = new Call(
                "POST",
                "/v1/tasks/submits",
                body(submits),
                Call.resultsIn("results", submits.size()).and(SharedRequest::hasOnlyAnswers));
        Supplier<ApiResponse> response = server.exchange(call, deadline);
        try {
            List<Supplier<ApiResponse>> results = new ArrayList<>(submits.size());
            response.get().json().get("results").forEach(result -> results.add(() -> read(result)));
            return results;
        } catch (HorologException e) {
            boolean isRefusal = e.status() / 100 == 4 && e.status() != 408 && e.status() != 429;
            return isRefusal ? null : Collections.nCopies(submits.size(), response);
        }
    }

    private static byte[] body(List<Call> submits) {
        ByteArrayOutputStream json = new ByteArrayOutputStream();
        String separator = "{\"submits\":[{\"task\":";
        for (Call submit : submits) {
            write(json, separator);
            json.writeBytes(submit.body);
            writeField(json, "idempotency_key", submit.idempotencyKey);
            writeField(json, "traceparent", submit.traceparent);
            separator = "},{\"task\":";
        }
        write(json, "}]}");
        return json.toByteArray();
    }

    private static void writeField(ByteArrayOutputStream json, String name, String value) {
        if (value != null) {
            write(json, ",\"" + name + "\":");
            json.writeBytes(Json.bytes(value));
        }
    }

    private static void write(ByteArrayOutputStream json, String text) {
        json.writeBytes(text.getBytes(StandardCharsets.US_ASCII));
    }

    private static boolean hasOnlyAnswers(JsonNode json) {
        for (JsonNode result : json.get("results")) {
            JsonNode body = result.path("body");
            if (isSuccess(result) ? !Task.isTask(body) : !HorologException.isProblem(body)) {
                return false;
            }
        }
        return true;
    }

    private static boolean isSuccess(JsonNode result) {
        return result.path("status").asInt() / 100 == 2;
    }

    private static ApiResponse read(JsonNode result) {
        int status = result.path("status").asInt();
        if (!isSuccess(result)) {
            throw HorologException.of(status, result.get("body"));
        }
        return new ApiResponse(status, Call.JSON, result.path("etag").textValue(), null, null, result.get("body"));
    }
}
