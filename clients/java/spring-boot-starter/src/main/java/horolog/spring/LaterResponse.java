package horolog.spring;

import horolog.Job;
import jakarta.servlet.ServletOutputStream;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.IOException;
import java.io.PrintWriter;

/** Turns a successful response into 202 if the controller has called {@link Job#later}. */
final class LaterResponse extends HttpServletResponseWrapper {
    private final Job job;

    LaterResponse(HttpServletResponse response, Job job) {
        super(response);
        this.job = job;
    }

    /** Must be called before the response is committed. */
    void updateStatus() {
        if (job.isLater() && getStatus() / 100 == 2) {
            setStatus(SC_ACCEPTED);
        }
    }

    @Override
    public ServletOutputStream getOutputStream() throws IOException {
        updateStatus();
        return super.getOutputStream();
    }

    @Override
    public PrintWriter getWriter() throws IOException {
        updateStatus();
        return super.getWriter();
    }

    @Override
    public void flushBuffer() throws IOException {
        updateStatus();
        super.flushBuffer();
    }
}
