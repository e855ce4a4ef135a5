package horolog.spring;

import horolog.Fences;
import horolog.FinalException;
import horolog.Handler;
import horolog.Job;
import horolog.Methods;
import horolog.Middleware;
import horolog.PayloadCodec;
import horolog.Reply;
import horolog.RetryAfterException;
import horolog.Verifier;
import horolog.Verifier.SignatureException;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ReadListener;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletInputStream;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import jakarta.servlet.http.HttpServletResponse;
import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.util.List;
import org.springframework.web.filter.OncePerRequestFilter;

/**
 * Verifies callbacks below the configured path and rejects those superseded by a later attempt. Controllers get the job
 * as {@code @RequestAttribute("horolog.job")}.
 */
public class HorologFilter extends OncePerRequestFilter {
    /** The request attribute that holds the {@link Job}. */
    public static final String JOB = "horolog.job";

    /** Exceeds the largest body that a task can have. */
    private static final int BODY_MAX = 2 << 20;

    private final HorologProperties.Callbacks settings;
    private final Handler methods;
    private final Verifier verifier;
    private final Fences fences = new Fences();

    HorologFilter(
            HorologProperties.Callbacks settings, Methods methods, PayloadCodec codec, List<Middleware> middleware) {
        this.settings = settings;
        Handler wrapped = methods;
        for (int i = middleware.size() - 1; i >= 0; i--) {
            wrapped = middleware.get(i).wrap(wrapped);
        }
        this.methods = wrapped;
        this.verifier = settings.secrets().isEmpty() ? null : new Verifier(settings.secrets(), codec);
    }

    private static String path(HttpServletRequest request) {
        return request.getRequestURI().substring(request.getContextPath().length());
    }

    @Override
    protected boolean shouldNotFilter(HttpServletRequest request) {
        return !path(request).startsWith(settings.path());
    }

    /** The failure of a controller's future arrives in a second dispatch. */
    @Override
    protected boolean shouldNotFilterAsyncDispatch() {
        return false;
    }

    @Override
    protected void doFilterInternal(HttpServletRequest request, HttpServletResponse response, FilterChain chain)
            throws ServletException, IOException {
        if (isAsyncDispatch(request) && request.getAttribute(JOB) instanceof Job verified) {
            handle(request, response, chain, verified);
            return;
        }
        if (verifier == null) {
            response.sendError(503, "set horolog.callbacks.secrets to take callbacks here");
            return;
        }
        byte[] body = request.getInputStream().readNBytes(BODY_MAX + 1);
        Job job;
        try {
            job = verifier.verify(request::getHeader, body);
        } catch (SignatureException e) {
            response.sendError(401, e.getMessage());
            return;
        }
        if (!fences.raise(job)) {
            response.sendError(409, "a later attempt of this task has begun");
        } else if (path(request).equals(settings.path() + settings.invoke())) {
            writeReply(response, Reply.of(methods, job));
        } else {
            request.setAttribute(JOB, job);
            handle(new BufferedRequest(request, body), response, chain, job);
        }
    }

    /** Runs the chain. FinalException and RetryAfterException from a controller mean the same as in a worker. */
    private static void handle(HttpServletRequest request, HttpServletResponse response, FilterChain chain, Job job)
            throws ServletException, IOException {
        Job.Scope scope = job.makeCurrent();
        try {
            chain.doFilter(request, response);
        } catch (ServletException e) {
            if (e.getCause() instanceof FinalException || e.getCause() instanceof RetryAfterException) {
                RuntimeException cause = (RuntimeException) e.getCause();
                writeReply(
                        response,
                        Reply.of(
                                failed -> {
                                    throw cause;
                                },
                                job));
                return;
            }
            throw e;
        } finally {
            scope.close();
        }
    }

    private static void writeReply(HttpServletResponse response, Reply reply) throws IOException {
        response.setStatus(reply.status());
        reply.headers().forEach(response::setHeader);
        response.getOutputStream().write(reply.body());
    }

    /** Replays the body that the filter has already read. */
    private static final class BufferedRequest extends HttpServletRequestWrapper {
        private final ByteArrayInputStream body;

        BufferedRequest(HttpServletRequest request, byte[] body) {
            super(request);
            this.body = new ByteArrayInputStream(body);
        }

        @Override
        public ServletInputStream getInputStream() {
            return new ServletInputStream() {
                @Override
                public int read() {
                    return body.read();
                }

                @Override
                public int read(byte[] into, int from, int length) {
                    return body.read(into, from, length);
                }

                @Override
                public boolean isFinished() {
                    return body.available() == 0;
                }

                @Override
                public boolean isReady() {
                    return true;
                }

                @Override
                public void setReadListener(ReadListener listener) {
                    throw new IllegalStateException("the body has already been read");
                }
            };
        }

        @Override
        public BufferedReader getReader() {
            String encoding = getCharacterEncoding();
            Charset charset = encoding == null ? StandardCharsets.UTF_8 : Charset.forName(encoding);
            return new BufferedReader(new InputStreamReader(body, charset));
        }
    }
}
