package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.lang.reflect.Type;
import tools.jackson.core.JacksonException;
import tools.jackson.core.JsonGenerator;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.ObjectReader;
import tools.jackson.databind.SerializationContext;
import tools.jackson.databind.ValueSerializer;
import tools.jackson.databind.module.SimpleModule;

/**
 * Uses a Jackson 3 mapper, which the application must depend on. It also reads payloads that
 * {@link PayloadCodec#standard} wrote.
 */
public final class Jackson3Codec implements PayloadCodec {
    private final ObjectMapper mapper;

    public Jackson3Codec(ObjectMapper mapper) {
        SimpleModule trees = new SimpleModule("horolog").addSerializer(JsonNode.class, new Jackson2Tree());
        this.mapper = mapper.rebuild().addModule(trees).build();
    }

    @Override
    public byte[] encode(Object value) throws IOException {
        try {
            return mapper.writeValueAsBytes(value);
        } catch (JacksonException e) {
            throw new IOException(e.getMessage(), e);
        }
    }

    @Override
    public byte[] encode(Object value, Type type) throws IOException {
        try {
            return mapper.writerFor(mapper.constructType(type)).writeValueAsBytes(value);
        } catch (JacksonException e) {
            throw new IOException(e.getMessage(), e);
        }
    }

    @Override
    public Object decode(byte[] json, Type type) throws IOException {
        // Jackson 3 enables this by default, so a new primitive field would make every queued task unreadable.
        ObjectReader reader = mapper.readerFor(mapper.constructType(type))
                .without(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES);
        DeserializationFeature unknown = DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES;
        return StandardCodec.decodeEitherFormat(json, type, this, strict -> {
            try {
                return (strict ? reader.with(unknown) : reader.without(unknown)).readValue(json);
            } catch (JacksonException e) {
                throw new IOException(e.getMessage(), e);
            }
        });
    }

    /** The client's API returns Jackson 2 trees, which Jackson 3 would otherwise write as beans. */
    private static final class Jackson2Tree extends ValueSerializer<JsonNode> {
        @Override
        public void serialize(JsonNode tree, JsonGenerator json, SerializationContext context) {
            json.writeRawValue(tree.isMissingNode() ? "null" : tree.toString());
        }
    }
}
