package horolog;

import java.lang.System.Logger.Level;

/** Logs the start and the end of a run of failed requests, instead of each one. Belongs to one thread. */
final class Outage {
    private final String activity;
    private int failures;

    /** Creates the log of an activity such as {@code fetch tasks}. */
    Outage(String activity) {
        this.activity = activity;
    }

    /** Returns the number of consecutive failures. */
    int failed(HorologException failure) {
        Worker.LOG.log(failures == 0 ? Level.WARNING : Level.DEBUG, "cannot " + activity + ": " + failure.getMessage());
        return ++failures;
    }

    void end() {
        if (failures > 0) {
            Worker.LOG.log(Level.INFO, "can " + activity + " again");
        }
        failures = 0;
    }
}
