package triggers;

import java.util.Set;
import java.util.TimeZone;
import java.util.TreeSet;
import org.quartz.CalendarIntervalScheduleBuilder;
import org.quartz.CronScheduleBuilder;
import org.quartz.DailyTimeIntervalScheduleBuilder;
import org.quartz.DateBuilder.IntervalUnit;
import org.quartz.ScheduleBuilder;
import org.quartz.SimpleScheduleBuilder;
import org.quartz.SimpleTrigger;
import org.quartz.TimeOfDay;

/** Generates the recurrence rule of each kind of trigger. */
final class RandomSchedules {
    /** A rule and its description for failure messages. */
    record Rule(ScheduleBuilder<?> builder, String text) {}

    private final Dice dice;

    RandomSchedules(Dice dice) {
        this.dice = dice;
    }

    Rule cron(TimeZone zone, int year) {
        String expression = new RandomCron(dice).expression(year);
        return new Rule(CronScheduleBuilder.cronSchedule(expression).inTimeZone(zone), "'" + expression + "'");
    }

    Rule simple() {
        if (dice.percent(10)) {
            return new Rule(SimpleScheduleBuilder.simpleSchedule(), "once");
        }
        IntervalUnit unit = dice.oneOf(IntervalUnit.SECOND, IntervalUnit.MINUTE, IntervalUnit.HOUR, IntervalUnit.DAY);
        long unitMillis =
                switch (unit) {
                    case SECOND -> 1_000;
                    case MINUTE -> 60_000;
                    case HOUR -> 3_600_000;
                    default -> 86_400_000;
                };
        long millis = dice.percent(8) ? dice.oneOf(250, 500, 1_500, 2_500, 90_500) : interval(unit) * unitMillis;
        int repeats = repeatCount(40);
        return new Rule(
                SimpleScheduleBuilder.simpleSchedule()
                        .withIntervalInMilliseconds(millis)
                        .withRepeatCount(repeats),
                "every %d ms, repeat count %d".formatted(millis, repeats));
    }

    Rule calendarInterval(TimeZone zone) {
        // MILLISECOND is left out, because Quartz computes no fire time after the first for it.
        IntervalUnit unit = dice.oneOf(
                IntervalUnit.SECOND,
                IntervalUnit.MINUTE,
                IntervalUnit.HOUR,
                IntervalUnit.DAY,
                IntervalUnit.DAY,
                IntervalUnit.WEEK,
                IntervalUnit.MONTH,
                IntervalUnit.MONTH,
                IntervalUnit.YEAR);
        int interval = interval(unit);
        boolean preserveHour = dice.percent(50);
        boolean skipDay = dice.percent(35);
        return new Rule(
                CalendarIntervalScheduleBuilder.calendarIntervalSchedule()
                        .withInterval(interval, unit)
                        .inTimeZone(zone)
                        .preserveHourOfDayAcrossDaylightSavings(preserveHour)
                        .skipDayIfHourDoesNotExist(skipDay),
                "every %d %s, preserve hour %b, skip day %b".formatted(interval, unit, preserveHour, skipDay));
    }

    Rule dailyTimeInterval() {
        IntervalUnit unit = dice.oneOf(IntervalUnit.SECOND, IntervalUnit.MINUTE, IntervalUnit.HOUR);
        int interval = unit == IntervalUnit.HOUR ? Math.min(interval(unit), 24) : interval(unit);
        TimeOfDay one = dice.percent(15) ? new TimeOfDay(0, 0, 0) : timeOfDay(dice.hour());
        TimeOfDay other = dice.percent(25) ? new TimeOfDay(23, 59, 59) : timeOfDay(dice.between(0, 23));
        TimeOfDay from = one.before(other) ? one : other;
        TimeOfDay to = one.before(other) ? other : one;
        Set<Integer> days = daysOfWeek();
        int repeats = repeatCount(20);
        return new Rule(
                DailyTimeIntervalScheduleBuilder.dailyTimeIntervalSchedule()
                        .withInterval(interval, unit)
                        .startingDailyAt(from)
                        .endingDailyAt(to)
                        .onDaysOfTheWeek(days)
                        .withRepeatCount(repeats),
                "every %d %s from %s to %s on days %s (Sunday is 1), repeat count %d"
                        .formatted(interval, unit, format(from), format(to), days, repeats));
    }

    private int interval(IntervalUnit unit) {
        return switch (unit) {
            case SECOND -> dice.oneOf(1, 5, 7, 10, 15, 30, 45, 60, 72, 90, 300, 1_800, 3_600);
            case MINUTE -> dice.oneOf(1, 2, 5, 7, 10, 15, 20, 30, 45, 60, 72, 90, 120);
            case HOUR -> dice.oneOf(1, 1, 2, 3, 4, 5, 6, 8, 12, 24, 36);
            case DAY -> dice.oneOf(1, 1, 1, 2, 3, 7, 10, 14, 30);
            case WEEK -> dice.oneOf(1, 1, 2, 3, 4);
            case MONTH -> dice.oneOf(1, 1, 1, 2, 3, 5, 6, 12, 18);
            // Quartz computes 100 years ahead, and from then on repeats the last time.
            default -> dice.oneOf(1, 1, 1, 2, 2);
        };
    }

    private int repeatCount(int percentLimited) {
        return dice.percent(percentLimited) ? dice.between(0, 80) : SimpleTrigger.REPEAT_INDEFINITELY;
    }

    private Set<Integer> daysOfWeek() {
        Set<Integer> days = new TreeSet<>();
        switch (dice.between(0, 5)) {
            case 0, 1 -> days.addAll(DailyTimeIntervalScheduleBuilder.ALL_DAYS_OF_THE_WEEK);
            case 2 -> days.addAll(DailyTimeIntervalScheduleBuilder.MONDAY_THROUGH_FRIDAY);
            case 3 -> days.addAll(DailyTimeIntervalScheduleBuilder.SATURDAY_AND_SUNDAY);
            default -> {
                for (int left = dice.between(1, 5); left > 0; left--) {
                    days.add(dice.between(1, 7));
                }
            }
        }
        return days;
    }

    private TimeOfDay timeOfDay(int hour) {
        return new TimeOfDay(hour, dice.minute(), dice.second());
    }

    private static String format(TimeOfDay time) {
        return "%02d:%02d:%02d".formatted(time.getHour(), time.getMinute(), time.getSecond());
    }
}
