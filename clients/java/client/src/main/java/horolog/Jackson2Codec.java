package horolog;

import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import java.io.IOException;
import java.lang.reflect.Type;
import java.util.Objects;

/** Uses a Jackson 2 mapper. It also reads payloads that {@link PayloadCodec#standard} wrote. */
public final class Jackson2Codec implements PayloadCodec {
    private final ObjectMapper mapper;

    public Jackson2Codec(ObjectMapper mapper) {
        this.mapper = Objects.requireNonNull(mapper, "mapper");
    }

    @Override
    public byte[] encode(Object value) throws IOException {
        return mapper.writeValueAsBytes(value);
    }

    @Override
    public byte[] encode(Object value, Type type) throws IOException {
        return mapper.writerFor(mapper.constructType(type)).writeValueAsBytes(value);
    }

    @Override
    public Object decode(byte[] json, Type type) throws IOException {
        ObjectReader reader = mapper.readerFor(mapper.constructType(type));
        DeserializationFeature unknown = DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES;
        return StandardCodec.decodeEitherFormat(
                json, type, this, strict -> (strict ? reader.with(unknown) : reader.without(unknown)).readValue(json));
    }
}
