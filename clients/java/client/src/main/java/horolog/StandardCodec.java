package horolog;

import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.cfg.JsonNodeFeature;
import com.fasterxml.jackson.datatype.jsr310.JavaTimeModule;
import java.io.IOException;
import java.lang.reflect.Type;
import java.util.stream.IntStream;

/** The codec of a client that was given no other. */
final class StandardCodec implements PayloadCodec {
    static final StandardCodec INSTANCE = new StandardCodec();

    /** The time module is registered by name because a shaded jar can lose its service file. */
    static final ObjectMapper MAPPER = new ObjectMapper()
            .registerModule(new JavaTimeModule())
            .findAndRegisterModules()
            .configure(JsonNodeFeature.STRIP_TRAILING_BIGDECIMAL_ZEROES, false)
            .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
            .disable(DeserializationFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE)
            .disable(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS);

    private StandardCodec() {}

    @Override
    public byte[] encode(Object value) throws IOException {
        return MAPPER.writeValueAsBytes(value);
    }

    @Override
    public byte[] encode(Object value, Type type) throws IOException {
        return MAPPER.writerFor(MAPPER.constructType(type)).writeValueAsBytes(value);
    }

    @Override
    public Object decode(byte[] json, Type type) throws IOException {
        return reader(type).readValue(json);
    }

    private static ObjectReader reader(Type type) {
        return MAPPER.readerFor(MAPPER.constructType(type));
    }

    /** Reads one value with an application's mapper. */
    interface Decoder {
        Object decode(boolean failOnUnknownFields) throws IOException;
    }

    /**
     * Decodes JSON that either the application's mapper or this codec wrote. A mapper with another naming strategy
     * would silently skip this codec's fields as unknown, so the format that fits better takes precedence.
     */
    static Object decodeEitherFormat(byte[] json, Type type, PayloadCodec codec, Decoder application)
            throws IOException {
        try {
            return application.decode(true);
        } catch (IOException notInApplicationFormat) {
            Object value = tryStandardFormat(json, type, codec);
            return value == null ? application.decode(false) : value;
        }
    }

    /**
     * Returns null unless there is evidence of this codec's format: it would write the same JSON, or it knows more of
     * the fields. Otherwise this codec would accept what a stricter mapper has rejected.
     */
    private static Object tryStandardFormat(byte[] json, Type type, PayloadCodec application) {
        try {
            Object value = INSTANCE.decode(json, type);
            JsonNode given = Json.read(json);
            JsonNode standard = Json.read(INSTANCE.encode(value));
            boolean isStandard = given.equals(standard)
                    || otherFields(given, standard) < otherFields(given, Json.read(application.encode(value)));
            return isStandard ? value : null;
        } catch (IOException notInStandardFormat) {
            return null;
        }
    }

    /** Counts the fields, at any depth, that have a value in the JSON and are missing in the reference. */
    private static int otherFields(JsonNode json, JsonNode reference) {
        if (json.isArray()) {
            return IntStream.range(0, json.size())
                    .map(i -> otherFields(json.get(i), reference.path(i)))
                    .sum();
        }
        return json.properties().stream()
                .filter(field -> !field.getValue().isNull())
                .mapToInt(field -> (reference.has(field.getKey()) ? 0 : 1)
                        + otherFields(field.getValue(), reference.path(field.getKey())))
                .sum();
    }
}
