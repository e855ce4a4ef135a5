package horolog.spring;

import java.util.List;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;

/** Warns about durations without a unit, which Spring reads as milliseconds. */
final class BareDurations {
    private static final Logger LOG = LoggerFactory.getLogger(BareDurations.class);
    private static final List<String> PROPERTIES = List.of("horolog.timeout", "horolog.grace");

    private BareDurations() {}

    static void warn(Environment environment) {
        for (String name : PROPERTIES) {
            String value = Binder.get(environment).bind(name, String.class).orElse("");
            // Zero is the same in every unit.
            if (value.matches("\\+?0*[1-9]\\d*")) {
                LOG.warn("{}={} has no unit and is read as milliseconds; write {}ms or {}s", name, value, value, value);
            }
        }
    }
}
