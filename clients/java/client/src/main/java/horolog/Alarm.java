package horolog;

import java.time.Duration;
import java.util.concurrent.TimeUnit;

/** Wakes one thread at the earliest time that was asked for. Times are from {@link System#nanoTime}. */
final class Alarm {
    private static final long IDLE = Duration.ofHours(1).toNanos();

    private long at = System.nanoTime() + IDLE;

    synchronized void ringBy(long time) {
        if (time - at < 0) {
            at = time;
            notifyAll();
        }
    }

    /** Waits until the alarm rings or the thread is interrupted, and then clears the alarm. */
    synchronized void await() {
        try {
            for (long wait = at - System.nanoTime(); wait > 0; wait = at - System.nanoTime()) {
                TimeUnit.NANOSECONDS.timedWait(this, wait);
            }
        } catch (InterruptedException e) {
            // The worker interrupts its threads once it has terminated, which their loops check.
            return;
        }
        at = System.nanoTime() + IDLE;
    }
}
