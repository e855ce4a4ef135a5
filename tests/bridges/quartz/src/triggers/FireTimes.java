package triggers;

import java.time.Instant;
import java.time.ZoneId;
import java.time.zone.ZoneOffsetTransition;
import java.util.ArrayList;
import java.util.List;
import org.quartz.Trigger;
import org.quartz.spi.OperableTrigger;

/** Computes a trigger's fire times, in epoch milliseconds, as a running scheduler does. */
public final class FireTimes {
    static final int COUNT = 50;

    private FireTimes() {}

    /** Returns the next fire times of a scheduled trigger. */
    public static List<Long> next(Trigger scheduled) {
        OperableTrigger trigger = copy(scheduled);
        List<Long> times = new ArrayList<>();
        while (times.size() < COUNT && trigger.getNextFireTime() != null) {
            times.add(trigger.getNextFireTime().getTime());
            trigger.triggered(null);
        }
        return times;
    }

    /** Returns the first fire times of a trigger that is not scheduled yet. */
    static List<Long> first(Trigger unscheduled) {
        OperableTrigger trigger = copy(unscheduled);
        return trigger.computeFirstFireTime(null) == null ? List.of() : next(trigger);
    }

    /** Returns whether the zone's offset changes between the first and the last time. */
    public static boolean crossDst(List<Long> times, ZoneId zone) {
        if (times.isEmpty()) {
            return false;
        }
        ZoneOffsetTransition change = zone.getRules().nextTransition(Instant.ofEpochMilli(times.get(0)));
        return change != null && change.getInstant().toEpochMilli() <= times.get(times.size() - 1);
    }

    private static OperableTrigger copy(Trigger trigger) {
        return (OperableTrigger) ((OperableTrigger) trigger).clone();
    }
}
