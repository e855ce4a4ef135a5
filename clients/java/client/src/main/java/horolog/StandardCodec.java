package horolog;

import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.cfg.JsonNodeFeature;
import com.fasterxml.jackson.datatype.jsr310.JavaTimeModule;
import java.io.IOException;
import java.lang.reflect.Type;

/** The codec of a client that was given no other. */
final class StandardCodec implements PayloadCodec {
    static final StandardCodec INSTANCE = new StandardCodec();

    /** The time module is registered by name because a shaded jar can lose its service file. */
    static final ObjectMapper MAPPER = new ObjectMapper()
            .registerModule(new JavaTimeModule())
            .findAndRegisterModules()
            .configure(JsonNodeFeature.STRIP_TRAILING_BIGDECIMAL_ZEROES, false)
            .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
            .disable(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS);

    private StandardCodec() {}

    @Override
    public byte[] encode(Object value) throws IOException {
        return MAPPER.writeValueAsBytes(value);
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
     * would silently skip this codec's fields as unknown, so a format in which every field is known takes precedence.
     */
    static Object decodeEitherFormat(byte[] json, Type type, Decoder application) throws IOException {
        try {
            return application.decode(true);
        } catch (IOException notInApplicationFormat) {
            try {
                return reader(type)
                        .with(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
                        .readValue(json);
            } catch (IOException notInStandardFormat) {
                return application.decode(false);
            }
        }
    }
}
