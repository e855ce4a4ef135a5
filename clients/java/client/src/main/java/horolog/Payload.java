package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.lang.reflect.Type;

/** An application's value within an API object. It is encoded when the client, and thus the codec, is known. */
final class Payload {
    private final Object value;
    /** The standard encoding at the time of creation, or null. */
    private final JsonNode snapshot;

    /** The declared type. */
    private final Type type;

    private final boolean mustBeObject;

    private Payload(Object value, JsonNode snapshot, Type type, boolean mustBeObject) {
        this.type = type;
        this.value = value;
        this.snapshot = snapshot;
        this.mustBeObject = mustBeObject;
    }

    /** Captures the value as it is now, because callers may reuse one mutable object for several tasks. */
    static Payload capture(Object value) {
        return value == null ? null : new Payload(value, tryStandardEncoding(value), Object.class, false);
    }

    /** Refers to the value without copying it. */
    static Payload of(Object value, Type type, boolean mustBeObject) {
        return value == null ? null : new Payload(value, null, type, mustBeObject);
    }

    private static JsonNode tryStandardEncoding(Object value) {
        try {
            return encode(value, PayloadCodec.standard());
        } catch (IllegalArgumentException e) {
            // The client's codec may support the value. If not, sending it fails.
            return null;
        }
    }

    JsonNode encode(PayloadCodec codec) {
        if (snapshot != null && (codec == PayloadCodec.standard() || !snapshot.equals(tryStandardEncoding(value)))) {
            return snapshot;
        }
        JsonNode json = encode(value, type, codec);
        if (mustBeObject && !json.isObject()) {
            throw new IllegalArgumentException("the payload of a named task must be a JSON object, not a "
                    + value.getClass().getSimpleName());
        }
        return json;
    }

    /** Returns null for null. Throws {@link IllegalArgumentException} if the value has no JSON form. */
    static JsonNode encode(Object value, PayloadCodec codec) {
        return encode(value, Object.class, codec);
    }

    private static JsonNode encode(Object value, Type type, PayloadCodec codec) {
        if (value == null) {
            return null;
        }
        try {
            if (value instanceof JsonNode) {
                return Json.API.readTree(Json.bytes(value));
            }
            return Json.API.readTree(type instanceof Class ? codec.encode(value) : codec.encode(value, type));
        } catch (IOException e) {
            throw new IllegalArgumentException(e.getMessage(), e);
        } catch (StackOverflowError e) {
            throw new IllegalArgumentException("the " + value.getClass().getSimpleName() + " contains itself", e);
        }
    }

    /** Trees bypass the codec, so that they keep their numbers as written. */
    @SuppressWarnings("unchecked")
    static <T> T decode(byte[] json, Type type, PayloadCodec codec) throws IOException {
        boolean tree = type instanceof Class<?> raw && JsonNode.class.isAssignableFrom(raw);
        return (T) (tree ? Json.API.readValue(json, (Class<?>) type) : codec.decode(json, type));
    }
}
