package triggers;

import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalTime;
import java.time.ZoneId;
import java.time.ZonedDateTime;
import java.time.temporal.ChronoUnit;
import java.time.zone.ZoneOffsetTransition;
import java.util.ArrayList;
import java.util.Date;
import java.util.List;
import java.util.Locale;
import java.util.TimeZone;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.quartz.JobBuilder;
import org.quartz.JobDetail;
import org.quartz.Trigger;
import org.quartz.TriggerBuilder;
import org.quartz.spi.MutableTrigger;
import shop.jobs.ReportJob;
import shop.jobs.SettleJob;
import triggers.RandomSchedules.Rule;

/** Generates triggers and their jobs. The result depends on the seed, the JVM's time zone and the date in UTC. */
public final class RandomTriggers {
    public enum Kind {
        CRON,
        SIMPLE,
        CALENDAR_INTERVAL,
        DAILY_TIME_INTERVAL;

        public String label() {
            return name().toLowerCase(Locale.ROOT).replace('_', '-');
        }

        private boolean hasOwnZone() {
            return this == CRON || this == CALENDAR_INTERVAL;
        }
    }

    /** A trigger and its job. {@code zone} is the JVM's for the kinds that have none of their own. */
    public record Generated(Kind kind, JobDetail job, Trigger trigger, ZoneId zone, boolean paused, String text) {}

    private static final List<TimeZone> ZONES = Stream.of(
                    "UTC",
                    "GMT+08:00",
                    "CTT",
                    "Asia/Shanghai",
                    "Asia/Kolkata",
                    "Asia/Kathmandu",
                    "Europe/Berlin",
                    "Europe/London",
                    "America/New_York",
                    "America/Los_Angeles",
                    "America/St_Johns",
                    "America/Santiago",
                    "America/Sao_Paulo",
                    "Australia/Sydney",
                    "Australia/Adelaide",
                    "Australia/Lord_Howe",
                    "Pacific/Auckland")
            .map(TimeZone::getTimeZone)
            .toList();

    /** Most drafts are usable, so reaching this limit means that the generator is broken. */
    private static final int DRAFTS_MAX = 10_000;

    private final String group;
    private final Dice dice;
    private final Instant earliestStart;
    private final Instant latestStart;

    public RandomTriggers(String group, long seed, Instant now) {
        this.group = group;
        this.dice = new Dice(seed);
        Instant today = now.truncatedTo(ChronoUnit.DAYS);
        this.earliestStart = today.plus(Duration.ofDays(3));
        this.latestStart = today.plus(Duration.ofDays(400));
    }

    public List<Generated> generate(int count) {
        return IntStream.range(0, count).mapToObj(this::generateOne).toList();
    }

    private Generated generateOne(int index) {
        Kind kind = Kind.values()[index % Kind.values().length];
        int round = index / Kind.values().length;
        // Without DST in the JVM's zone, two kinds must supply all the triggers that cross a change.
        boolean crossesDst = dstChanges(ZoneId.systemDefault()).isEmpty()
                ? kind.hasOwnZone() && round % 4 != 3
                : round % 2 == 0;
        for (int drafts = 0; drafts < DRAFTS_MAX; drafts++) {
            Generated draft = draft(kind, kind.label() + "-" + index, crossesDst);
            Instant start = draft.trigger().getStartTime().toInstant();
            List<Long> times = FireTimes.first(draft.trigger());
            if (!start.isBefore(earliestStart)
                    && !start.isAfter(latestStart)
                    && !times.isEmpty()
                    && (!crossesDst || FireTimes.crossDst(times, draft.zone()))) {
                return draft;
            }
        }
        throw new IllegalStateException("cannot generate trigger " + index);
    }

    /** Returns a candidate, which may never fire, start out of range or miss the DST change. */
    private Generated draft(Kind kind, String name, boolean crossesDst) {
        TimeZone timeZone = kind.hasOwnZone() ? dice.pick(ZONES) : TimeZone.getDefault();
        ZoneId zone = timeZone.toZoneId();
        ZonedDateTime start = start(zone);
        RandomSchedules schedules = new RandomSchedules(dice);
        Rule rule =
                switch (kind) {
                    case CRON -> schedules.cron(timeZone, start.getYear());
                    case SIMPLE -> schedules.simple();
                    case CALENDAR_INTERVAL -> schedules.calendarInterval(timeZone);
                    case DAILY_TIME_INTERVAL -> schedules.dailyTimeInterval();
                };
        MutableTrigger trigger = (MutableTrigger) TriggerBuilder.newTrigger()
                .withIdentity(name, group)
                .withDescription(description())
                .withSchedule(rule.builder())
                .startAt(Date.from(start.toInstant()))
                .build();
        if (crossesDst) {
            moveBeforeDstChange(trigger, zone);
        }
        if (dice.percent(25)) {
            setEndTime(trigger);
        }
        trigger.setMisfireInstruction(dice.between(-1, kind == Kind.SIMPLE ? 5 : 2));
        if (dice.percent(30)) {
            trigger.setJobDataMap(RandomJobData.generate(dice));
        }
        JobDetail job = job("job-" + name);
        String text = "%s %s, zone %s, start %s, end %s, misfire instruction %d%s"
                .formatted(
                        kind.label(),
                        rule.text(),
                        timeZone.getID(),
                        format(trigger.getStartTime(), zone),
                        format(trigger.getEndTime(), zone),
                        trigger.getMisfireInstruction(),
                        job.getJobClass() == SettleJob.class ? ", non-concurrent" : "");
        return new Generated(kind, job, trigger, zone, dice.percent(15), text);
    }

    private ZonedDateTime start(ZoneId zone) {
        Instant any = Instant.ofEpochMilli(dice.between(earliestStart.toEpochMilli(), latestStart.toEpochMilli()));
        if (dice.percent(20)) {
            // Like a start time that was computed from the clock, this one has milliseconds.
            return any.atZone(zone);
        }
        LocalDate day = LocalDate.ofInstant(any, zone);
        return day.withDayOfMonth(Math.min(dice.dayOfMonth(), day.lengthOfMonth()))
                .atTime(LocalTime.of(dice.hour(), dice.minute(), dice.second()))
                .atZone(zone);
    }

    /** Moves the start so that a DST change is likely to fall among the first fire times. */
    private void moveBeforeDstChange(MutableTrigger trigger, ZoneId zone) {
        List<Long> times = FireTimes.first(trigger);
        List<Instant> changes = dstChanges(zone);
        if (times.isEmpty() || changes.isEmpty() || FireTimes.crossDst(times, zone)) {
            return;
        }
        long span = times.get(times.size() - 1) - times.get(0);
        ZonedDateTime old = trigger.getStartTime().toInstant().atZone(zone);
        ZonedDateTime moved =
                dice.pick(changes).minusMillis(dice.between(0, span)).atZone(zone);
        // Keep as much of the chosen time of day as the span allows.
        if (span > Duration.ofDays(2).toMillis()) {
            moved = moved.with(old.toLocalTime());
        } else if (span > Duration.ofHours(2).toMillis()) {
            moved = moved.with(old.toLocalTime().withHour(moved.getHour()));
        } else {
            moved = moved.withNano(old.getNano());
        }
        trigger.setStartTime(Date.from(moved.toInstant()));
    }

    /** Ends the trigger exactly at one of its fire times, or at any time up to twice as far as the last. */
    private void setEndTime(MutableTrigger trigger) {
        long start = trigger.getStartTime().getTime();
        List<Long> later =
                FireTimes.first(trigger).stream().filter(time -> time > start).toList();
        if (!later.isEmpty()) {
            long last = later.get(later.size() - 1);
            trigger.setEndTime(new Date(dice.percent(35) ? dice.pick(later) : dice.between(start, 2 * last - start)));
        }
    }

    private List<Instant> dstChanges(ZoneId zone) {
        List<Instant> changes = new ArrayList<>();
        ZoneOffsetTransition change = zone.getRules().nextTransition(earliestStart);
        while (change != null && change.getInstant().isBefore(latestStart)) {
            changes.add(change.getInstant());
            change = zone.getRules().nextTransition(change.getInstant());
        }
        return changes;
    }

    private JobDetail job(String name) {
        JobBuilder job = JobBuilder.newJob(dice.percent(30) ? SettleJob.class : ReportJob.class)
                .withIdentity(name, group)
                .withDescription(description());
        return (dice.percent(50) ? job.usingJobData(RandomJobData.generate(dice)) : job).build();
    }

    private String description() {
        return dice.percent(60) ? null : dice.oneOf("Nightly report", "Sync \"orders\" & stock", "每日报表（东区）", "关闭超时订单");
    }

    private static String format(Date time, ZoneId zone) {
        return time == null
                ? "none"
                : time.toInstant().atZone(zone).toOffsetDateTime().toString();
    }
}
