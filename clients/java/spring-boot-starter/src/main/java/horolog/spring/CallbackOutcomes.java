package horolog.spring;

import horolog.FinalException;
import horolog.Job;
import horolog.RetryAfterException;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.web.bind.annotation.ControllerAdvice;
import org.springframework.web.bind.annotation.ExceptionHandler;

/** Maps a callback controller's deliberate failures before the application's catch-all exception handler does. */
@ControllerAdvice
@Order(Ordered.HIGHEST_PRECEDENCE)
final class CallbackOutcomes {
    @ExceptionHandler({FinalException.class, RetryAfterException.class})
    void respond(RuntimeException outcome, HttpServletRequest request, HttpServletResponse response)
            throws IOException {
        // Spring also calls this for an exception that merely has such a cause, and then passes the outer one.
        if (!(request.getAttribute(HorologFilter.JOB) instanceof Job job) || !HorologFilter.isOutcome(outcome)) {
            throw outcome;
        }
        HorologFilter.writeOutcome(response, job, outcome);
    }
}
