package horolog.spring;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/** Runs a method on a cluster schedule: once per occurrence, however many instances of the application run. */
@Target(ElementType.METHOD)
@Retention(RetentionPolicy.RUNTIME)
public @interface HorologSchedule {
    /** Expressions such as {@code 0 9 * * 1-5}, {@code 0 30 9 ? * MON-FRI} or {@code @every 90s}. {@code -} removes the schedule. */
    String[] cron();

    /**
     * How six- and seven-field expressions are read: {@code quartz} (the default), {@code spring} or {@code unix}. Use
     * {@code spring} for one from {@code @Scheduled}: in Quartz, the weekdays {@code 1-5} are Sunday to Thursday.
     */
    String dialect() default "";

    /** An IANA name; UTC by default. */
    String zone() default "";

    /** The method's arguments, such as {@code 'a', true, 2L, 3D, 4}. */
    String arguments() default "";

    /** The policy when the previous run is unfinished, such as {@code allow}, {@code skip} or {@code queue_one}. */
    String overlap() default "";

    /** The policy for missed occurrences: {@code once} or {@code skip}. */
    String catchUp() default "";

    /** Calendars whose days and hours are excluded. */
    String[] except() default {};

    /** The schedule id, {@code group.name}; defaults to {@code application.bean.method}. */
    String id() default "";
}
