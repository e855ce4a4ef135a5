package horolog.spring;

import horolog.Worker;
import org.springframework.context.ApplicationEvent;

/** Published when the worker stops for good, for example because its token was revoked. An outage is no such failure. */
public final class HorologWorkerFailedEvent extends ApplicationEvent {
    private final RuntimeException cause;

    public HorologWorkerFailedEvent(Worker worker, RuntimeException cause) {
        super(worker);
        this.cause = cause;
    }

    public RuntimeException getCause() {
        return cause;
    }
}
