package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.MissingNode;
import java.net.http.HttpResponse;
import java.time.DateTimeException;
import java.time.Instant;
import java.util.Locale;

/**
 * An HTTP response, or one result within a shared request. A header that it lacks is null.
 *
 * @param mediaType in lower case and without parameters
 * @param json the body, or a missing node if that is not JSON
 */
record ApiResponse(int status, String mediaType, String etag, String date, byte[] body, JsonNode json) {
    static ApiResponse of(HttpResponse<byte[]> response) {
        String contentType = header(response, "content-type");
        String mediaType = contentType == null
                ? null
                : contentType.split(";", 2)[0].strip().toLowerCase(Locale.ROOT);
        JsonNode json = mediaType == null || mediaType.endsWith("json")
                ? Json.read(response.body())
                : MissingNode.getInstance();
        return new ApiResponse(
                response.statusCode(),
                mediaType,
                header(response, "etag"),
                header(response, "date"),
                response.body(),
                json);
    }

    private static String header(HttpResponse<?> response, String name) {
        return response.headers().firstValue(name).orElse(null);
    }

    /** Whether the response has this media type. One that has none, as from a stub server, is judged by its body. */
    boolean mayBe(String expected) {
        return mediaType == null || mediaType.equals(expected);
    }

    /** The server's time at the response, rounded up because the Date header has whole seconds. */
    Instant serverTime() {
        try {
            return date == null ? Instant.now() : Times.parseHttpDate(date).plusSeconds(1);
        } catch (DateTimeException e) {
            return Instant.now();
        }
    }
}
