package horolog;

import java.io.IOException;
import java.lang.reflect.Type;

/**
 * Converts payloads, results and progress to and from JSON. {@link Jackson2Codec} and {@link Jackson3Codec} adapt an
 * application's mapper. Implementations must be thread-safe.
 */
public interface PayloadCodec {
    /** Returns the value as JSON in UTF-8. */
    byte[] encode(Object value) throws IOException;

    /** Like {@link #encode(Object)}, for a value of a generic type, whose type arguments the value itself has lost. */
    default byte[] encode(Object value, Type type) throws IOException {
        return encode(value);
    }

    /** Parses JSON as the given type, ignoring unknown fields. */
    Object decode(byte[] json, Type type) throws IOException;

    /** The default: Jackson 2 with the modules on the class path, writing {@code java.time} values as ISO 8601. */
    static PayloadCodec standard() {
        return StandardCodec.INSTANCE;
    }
}
