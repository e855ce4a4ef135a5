package example.jobsite;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.quartz.JobExecutionContext;

/** Classes outside the allow-list, in a package whose name begins with the allowed one's. */
public final class Unlisted {
    /** Records any of their code that runs. */
    public static final Set<String> TOUCHED = ConcurrentHashMap.newKeySet();

    private Unlisted() {}

    public static class Base {
        public void unlisted() {
            TOUCHED.add("inherited method");
        }
    }

    public static class Task {
        static {
            TOUCHED.add("task class");
        }

        public void run() {
            TOUCHED.add("task method");
        }
    }

    public static class Job implements org.quartz.Job {
        static {
            TOUCHED.add("job class");
        }

        @Override
        public void execute(JobExecutionContext context) {
            TOUCHED.add("job method");
        }
    }
}
