package horolog;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Map;

/** Converts a task's typed arguments (text, bool, int, long and double) to Java values. */
final class Arguments {
    private static final Map<Class<?>, Class<?>> BOXES = Map.of(
            boolean.class, Boolean.class, int.class, Integer.class, long.class, Long.class, double.class, Double.class);

    private Arguments() {}

    static <T> T read(JsonNode argument, int n, Class<T> type) {
        Object value = value(argument, BOXES.getOrDefault(type, type));
        if (value == null) {
            String given = argument.isMissingNode()
                    ? "missing"
                    : "a " + argument.path("type").asText();
            throw new FinalException("argument " + (n + 1) + " is " + given + "; wanted is a " + type.getSimpleName());
        }
        // Class.cast would reject a boxed value when the type is primitive.
        @SuppressWarnings("unchecked")
        T read = (T) value;
        return read;
    }

    static boolean fits(JsonNode argument, Class<?> type) {
        return value(argument, BOXES.getOrDefault(type, type)) != null;
    }

    /** Returns the argument as the given type, or null if it cannot be converted without loss. */
    private static Object value(JsonNode argument, Class<?> type) {
        JsonNode value = argument.path("value");
        boolean any = type == Object.class;
        return switch (argument.path("type").asText()) {
            case "text" -> any || type == String.class ? value.asText() : null;
            case "bool" -> any || type == Boolean.class ? value.asBoolean() : null;
            case "long" -> any || type == Long.class ? (Object) value.asLong() : null;
            case "double" -> any || type == Double.class ? (Object) value.asDouble() : null;
            case "int" -> {
                if (any || type == Integer.class) {
                    yield value.asInt();
                }
                yield type == Long.class ? (Object) value.asLong() : type == Double.class ? value.asDouble() : null;
            }
            default -> null;
        };
    }
}
