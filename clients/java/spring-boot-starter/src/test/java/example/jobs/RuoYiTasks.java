package example.jobs;

import example.jobsite.Unlisted;
import java.util.concurrent.atomic.AtomicInteger;

/** Task classes as a RuoYi application has them. */
public final class RuoYiTasks {
    private RuoYiTasks() {}

    /** Not public, so the compiler adds bridge methods to its public subclass. */
    abstract static class Base<T> extends Unlisted.Base {
        public String inherited() {
            return "inherited";
        }

        public abstract String generic(T value);
    }

    public static class RyTask extends Base<String> {
        private int calls;

        public String multiple(String text, Boolean flag, Long big, Double real, Integer small) {
            return text + flag + big + real + small;
        }

        public String take(Object value) {
            return "Object";
        }

        public String take(Double value) {
            return "Double";
        }

        public String take(Long value) {
            return "Long";
        }

        public String take(Integer value) {
            return "Integer";
        }

        public String take() {
            return "nothing";
        }

        @Override
        public String generic(String value) {
            return "generic " + value;
        }

        public String count() {
            return "call " + ++calls;
        }

        public static String shared() {
            return "static";
        }

        String hidden() {
            return "hidden";
        }

        @Override
        public String toString() {
            return "RyTask";
        }
    }

    public static class Counted {
        private static final AtomicInteger INSTANCES = new AtomicInteger();

        private final int number = INSTANCES.incrementAndGet();

        public String instance() {
            return "instance " + number;
        }
    }

    public static class Supplier implements java.util.function.Supplier<String> {
        @Override
        public String get() {
            return "supplied";
        }
    }
}
