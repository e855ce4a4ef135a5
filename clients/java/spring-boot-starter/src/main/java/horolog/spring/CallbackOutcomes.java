package horolog.spring;

import horolog.Job;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.io.UncheckedIOException;
import org.springframework.core.Ordered;
import org.springframework.web.servlet.HandlerExceptionResolver;
import org.springframework.web.servlet.ModelAndView;

/** Maps a callback controller's deliberate failures before the application's exception handlers see them. */
final class CallbackOutcomes implements HandlerExceptionResolver, Ordered {
    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }

    @Override
    public ModelAndView resolveException(
            HttpServletRequest request, HttpServletResponse response, Object handler, Exception e) {
        if (!(request.getAttribute(HorologFilter.JOB) instanceof Job job) || !HorologFilter.isOutcome(e)) {
            return null;
        }
        try {
            HorologFilter.writeOutcome(response, job, (RuntimeException) e);
        } catch (IOException broken) {
            throw new UncheckedIOException(broken);
        }
        return new ModelAndView();
    }
}
