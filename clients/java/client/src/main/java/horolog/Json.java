package horolog;

import com.fasterxml.jackson.annotation.JsonAutoDetect.Visibility;
import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.annotation.PropertyAccessor;
import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.core.StreamReadConstraints;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.PropertyNamingStrategies;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.SerializerProvider;
import com.fasterxml.jackson.databind.cfg.JsonNodeFeature;
import com.fasterxml.jackson.databind.deser.std.StdDeserializer;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.node.MissingNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.ser.std.StdSerializer;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Collections;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The JSON form of API objects. */
final class Json {
    /** One extreme payload must not make a response with other tasks unreadable. The server limits the sizes. */
    private static final StreamReadConstraints UNLIMITED = StreamReadConstraints.builder()
            .maxNestingDepth(Integer.MAX_VALUE)
            .maxNumberLength(Integer.MAX_VALUE)
            .maxNameLength(Integer.MAX_VALUE)
            .build();

    /** API objects: snake_case field names, nulls omitted, durations in milliseconds. */
    static final ObjectMapper API = new ObjectMapper(
                    JsonFactory.builder().streamReadConstraints(UNLIMITED).build())
            .setPropertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE)
            .setVisibility(PropertyAccessor.ALL, Visibility.NONE)
            .setVisibility(PropertyAccessor.FIELD, Visibility.ANY)
            .setVisibility(PropertyAccessor.CREATOR, Visibility.ANY)
            .setDefaultPropertyInclusion(
                    JsonInclude.Value.construct(JsonInclude.Include.NON_NULL, JsonInclude.Include.ALWAYS))
            .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
            .disable(SerializationFeature.FAIL_ON_EMPTY_BEANS)
            .enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
            // Payloads pass through this mapper, and 2.0 must not become the integer 2.
            .configure(JsonNodeFeature.STRIP_TRAILING_BIGDECIMAL_ZEROES, false)
            .registerModule(new SimpleModule()
                    .addSerializer(new Milliseconds())
                    .addSerializer(new Rfc3339())
                    .addSerializer(new WritePayload())
                    .addDeserializer(Instant.class, new ReadInstant())
                    .addDeserializer(Duration.class, new ReadDuration()));

    private static final Pattern DURATION_PART = Pattern.compile("(\\d+)(ms|[dhms])");
    private static final Map<String, ChronoUnit> DURATION_UNITS = Map.of(
            "d",
            ChronoUnit.DAYS,
            "h",
            ChronoUnit.HOURS,
            "m",
            ChronoUnit.MINUTES,
            "s",
            ChronoUnit.SECONDS,
            "ms",
            ChronoUnit.MILLIS);

    private Json() {}

    static ObjectNode tree(Object value, PayloadCodec codec) {
        return (ObjectNode) read(bytes(value, codec));
    }

    static byte[] bytes(Object value) {
        return bytes(value, PayloadCodec.standard());
    }

    /** Serializes an API object, using the codec for the payloads in it. */
    static byte[] bytes(Object value, PayloadCodec codec) {
        try {
            return API.writer().withAttribute(PayloadCodec.class, codec).writeValueAsBytes(value);
        } catch (JsonProcessingException e) {
            throw new IllegalArgumentException(e.getMessage(), e);
        }
    }

    /** Parses JSON. Returns a missing node if the input is invalid. */
    static JsonNode read(byte[] text) {
        try {
            return API.readTree(text);
        } catch (IOException e) {
            return MissingNode.getInstance();
        }
    }

    static <T> T as(JsonNode node, Class<T> type) {
        try {
            return API.treeToValue(node, type);
        } catch (JsonProcessingException e) {
            throw new IllegalArgumentException(e.getMessage(), e);
        }
    }

    /** Returns null for a missing or null node. */
    static <T> T asNullable(JsonNode node, Class<T> type) {
        return node.isMissingNode() || node.isNull() ? null : as(node, type);
    }

    /** Returns an unmodifiable copy of an object of strings, or null. */
    static Map<String, String> strings(JsonNode node) {
        if (!node.isObject()) {
            return null;
        }
        Map<String, String> strings = new TreeMap<>();
        node.properties()
                .forEach(field -> strings.put(field.getKey(), field.getValue().asText()));
        return Collections.unmodifiableMap(strings);
    }

    /** Sets a field, or omits it if the value is null. */
    static void set(ObjectNode object, String field, Object value) {
        if (value == null) {
            object.remove(field);
        } else {
            object.set(field, API.valueToTree(value));
        }
    }

    private static final class WritePayload extends StdSerializer<Payload> {
        WritePayload() {
            super(Payload.class);
        }

        @Override
        public void serialize(Payload value, JsonGenerator json, SerializerProvider provider) throws IOException {
            provider.defaultSerializeValue(
                    value.encode((PayloadCodec) provider.getAttribute(PayloadCodec.class)), json);
        }
    }

    private static final class Milliseconds extends StdSerializer<Duration> {
        Milliseconds() {
            super(Duration.class);
        }

        @Override
        public void serialize(Duration value, JsonGenerator json, SerializerProvider provider) throws IOException {
            json.writeString(text(value));
        }
    }

    /** Formats a duration in milliseconds. Rounds up, because zero has a different meaning. */
    static String text(Duration value) {
        return value.plusNanos(999_999).toMillis() + "ms";
    }

    /** Parses a duration as the server formats it, such as {@code 250ms} or {@code 1d12h}. */
    static Duration duration(String text) {
        Duration sum = Duration.ZERO;
        for (Matcher part = DURATION_PART.matcher(text); part.find(); ) {
            sum = sum.plus(Long.parseLong(part.group(1)), DURATION_UNITS.get(part.group(2)));
        }
        return sum;
    }

    private static final class ReadDuration extends StdDeserializer<Duration> {
        ReadDuration() {
            super(Duration.class);
        }

        @Override
        public Duration deserialize(JsonParser json, DeserializationContext context) throws IOException {
            return duration(json.getText());
        }
    }

    private static final class Rfc3339 extends StdSerializer<Instant> {
        Rfc3339() {
            super(Instant.class);
        }

        @Override
        public void serialize(Instant value, JsonGenerator json, SerializerProvider provider) throws IOException {
            json.writeString(value.toString());
        }
    }

    private static final class ReadInstant extends StdDeserializer<Instant> {
        ReadInstant() {
            super(Instant.class);
        }

        @Override
        public Instant deserialize(JsonParser json, DeserializationContext context) throws IOException {
            return Times.parse(json.getText());
        }
    }
}
