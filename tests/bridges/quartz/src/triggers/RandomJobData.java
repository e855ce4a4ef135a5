package triggers;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.util.ArrayList;
import java.util.Date;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.quartz.JobDataMap;
import org.quartz.JobDetail;
import org.quartz.Trigger;

/** Generates job data maps, and converts them to the {@code params} that an import should produce. */
public final class RandomJobData {
    /** Few keys, so that triggers often override their job's values. */
    private static final List<String> KEYS = List.of("orderId", "region", "limit", "since", "tags", "dry.run", "备注");

    private RandomJobData() {}

    static JobDataMap generate(Dice dice) {
        JobDataMap data = new JobDataMap();
        for (int left = dice.between(1, 4); left > 0; left--) {
            data.put(dice.pick(KEYS), value(dice));
        }
        return data;
    }

    private static Object value(Dice dice) {
        return switch (dice.between(0, 18)) {
            case 0 -> dice.percent(50);
            case 1 -> dice.between(-1_000, 100_000);
            case 2 -> dice.between(0L, 100L);
            case 3 -> dice.between(1L << 53, 1L << 62);
            case 4 -> (short) dice.between(Short.MIN_VALUE, Short.MAX_VALUE);
            case 5 -> (byte) dice.between(Byte.MIN_VALUE, Byte.MAX_VALUE);
            // Eighths have the same decimal form as a float and as a double.
            case 6 -> dice.between(-800, 800) / 8f;
            case 7 -> dice.between(-100_000, 100_000) / dice.oneOf(1.0, 100.0);
            case 8 -> dice.oneOf('A', 'é', '中');
            case 9 -> new Date(dice.between(0L, 2_000_000_000_000L));
            case 10 -> BigDecimal.valueOf(dice.between(-1_000_000L, 1_000_000L), dice.between(0, 4));
            case 11 -> BigInteger.valueOf(dice.between(-1_000L, 1_000L)).pow(dice.oneOf(1, 9));
            case 12 -> new HashSet<>(List.of("eu", "us", "apac").subList(0, dice.between(0, 3)));
            case 13 -> new ArrayList<Object>(List.of(text(dice), dice.between(0, 9), true));
            case 14 -> new HashMap<String, Object>(Map.of("name", text(dice), "size", dice.between(0, 9)));
            case 15 -> null;
            // The import must report that these two change their types.
            case 16 -> new LinkedHashMap<String, Object>(Map.of("ordered", text(dice)));
            case 17 -> new ArrayList<Object>(List.of(text(dice), -1L));
            default -> text(dice);
        };
    }

    private static String text(Dice dice) {
        return dice.oneOf("eu", "us", "", "17", "华东区（上海）", "C:\\new\\table", "a \"b\"\nc", "done 🎉");
    }

    /** Returns the merged job data, in the JSON form of {@code params}. */
    public static Map<String, Object> toParams(JobDetail job, Trigger trigger) {
        Map<String, Object> params = new TreeMap<>(job.getJobDataMap());
        params.putAll(trigger.getJobDataMap());
        params.replaceAll((key, value) -> {
            if (value instanceof Date date) {
                return date.getTime();
            }
            return value instanceof BigDecimal || value instanceof BigInteger ? value.toString() : value;
        });
        return params;
    }
}
