package horolog.spring;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.MissingNode;
import horolog.FinalException;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.util.ArrayList;
import java.util.Date;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.quartz.JobDataMap;
import org.quartz.JobKey;
import org.quartz.TriggerKey;

/**
 * Restores a Quartz job's keys and data maps from {@code params}, which hold the merged job data and an optional
 * reserved field:
 *
 * <pre>{@code
 * "_quartz": {
 *   "job": {"group": "shop", "name": "close", "keys": ["orderId", "region"], "overridden": {"region": "us"}},
 *   "trigger": {"group": "shop", "name": "nightly", "keys": ["region"]},
 *   "types": {"orderId": "Long"}
 * }
 * }</pre>
 *
 * {@code keys} lists each map's keys, {@code overridden} has the job's own values for keys that the trigger also has,
 * and {@code types} names the Java types that JSON does not imply. A key that neither map lists belongs to the job.
 */
final class QuartzParams {
    private static final String RESERVED = "_quartz";

    private final JsonNode params;
    private final JsonNode job;
    private final JsonNode trigger;
    private final JsonNode types;

    QuartzParams(JsonNode params) {
        this.params = params == null ? MissingNode.getInstance() : params;
        JsonNode reserved = this.params.path(RESERVED);
        job = reserved.path("job");
        trigger = reserved.path("trigger");
        types = reserved.path("types");
    }

    JobKey jobKey(String defaultName) {
        return new JobKey(
                job.path("name").asText(defaultName), job.path("group").textValue());
    }

    TriggerKey triggerKey(String defaultName) {
        return new TriggerKey(
                trigger.path("name").asText(defaultName), trigger.path("group").textValue());
    }

    JobDataMap jobData() {
        JobDataMap data = new JobDataMap();
        Set<String> jobKeys = keys(job);
        Set<String> triggerKeys = keys(trigger);
        for (Map.Entry<String, JsonNode> field : params.properties()) {
            String key = field.getKey();
            JsonNode overridden = job.path("overridden").get(key);
            if (overridden != null && triggerKeys.contains(key)) {
                // The named type is that of the trigger's value. The job's value usually has it too, but need not.
                Object typed = typed(overridden, types.path(key).asText());
                data.put(key, typed == null ? untyped(overridden) : typed);
            } else if (!key.equals(RESERVED) && (jobKeys.contains(key) || !triggerKeys.contains(key))) {
                data.put(key, value(key));
            }
        }
        return data;
    }

    JobDataMap triggerData() {
        JobDataMap data = new JobDataMap();
        keys(trigger).stream().filter(params::has).forEach(key -> data.put(key, value(key)));
        return data;
    }

    private static Set<String> keys(JsonNode owner) {
        Set<String> keys = new HashSet<>();
        owner.path("keys").forEach(key -> keys.add(key.asText()));
        return keys;
    }

    private Object value(String key) {
        JsonNode json = params.get(key);
        if (!types.has(key) || json.isNull()) {
            return untyped(json);
        }
        String type = types.get(key).asText();
        Object value = typed(json, type);
        if (value == null) {
            throw new FinalException(
                    "cannot read params.%s as the %s that %s.types names".formatted(key, type, RESERVED));
        }
        return value;
    }

    /** Returns null if the type is unknown or the value does not have its JSON form. */
    private static Object typed(JsonNode json, String type) {
        try {
            return switch (type) {
                case "Long" -> json.isNumber() ? json.decimalValue().longValueExact() : null;
                case "Short" -> json.isNumber() ? json.decimalValue().shortValueExact() : null;
                case "Byte" -> json.isNumber() ? json.decimalValue().byteValueExact() : null;
                case "Float" -> json.isNumber() ? json.floatValue() : null;
                case "Double" -> json.isNumber() ? json.doubleValue() : null;
                case "Character" ->
                    json.isTextual() && json.asText().length() == 1
                            ? json.asText().charAt(0)
                            : null;
                case "Date" -> json.isNumber() ? new Date(json.decimalValue().longValueExact()) : null;
                case "BigDecimal" -> json.isTextual() ? new BigDecimal(json.asText()) : null;
                case "BigInteger" -> json.isTextual() ? new BigInteger(json.asText()) : null;
                case "Set" -> json.isArray() ? new LinkedHashSet<>(list(json)) : null;
                default -> null;
            };
        } catch (ArithmeticException | NumberFormatException e) {
            return null;
        }
    }

    private static Object untyped(JsonNode json) {
        return switch (json.getNodeType()) {
            case STRING -> json.textValue();
            case BOOLEAN -> json.booleanValue();
            case NUMBER -> number(json);
            case ARRAY -> list(json);
            case OBJECT -> map(json);
            default -> null;
        };
    }

    private static Number number(JsonNode json) {
        if (!json.isIntegralNumber() || !json.canConvertToLong()) {
            return json.doubleValue();
        }
        if (json.canConvertToInt()) {
            return json.intValue();
        }
        return json.longValue();
    }

    private static List<Object> list(JsonNode json) {
        List<Object> list = new ArrayList<>();
        json.forEach(element -> list.add(untyped(element)));
        return list;
    }

    private static Map<String, Object> map(JsonNode json) {
        Map<String, Object> map = new HashMap<>();
        json.properties().forEach(field -> map.put(field.getKey(), untyped(field.getValue())));
        return map;
    }
}
