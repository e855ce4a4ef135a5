package horolog.spring;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Marks a method, or all public methods of a class, as a task handler. Tasks invoke it by bean and method name with
 * typed arguments: {@code demoTask.run("a", 2L)}. With {@link #queue}, it instead handles all tasks of that queue and
 * receives their payload. In both cases it may also take a {@link horolog.Job}.
 */
@Target({ElementType.TYPE, ElementType.METHOD})
@Retention(RetentionPolicy.RUNTIME)
public @interface HorologWorker {
    /** The queue that the method handles. */
    String queue() default "";

    /** The name by which tasks invoke the method, such as {@code xxl.closeOrders}. Not allowed on a class. */
    String name() default "";
}
