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
import jakarta.servlet.ServletException;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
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
    /** The configured path, with a leading slash and without a trailing wildcard. */
    private final String prefix;

    private final Handler methods;
    private final Verifier verifier;
    private final Fences fences = new Fences();

    HorologFilter(
            HorologProperties.Callbacks settings, Methods methods, PayloadCodec codec, List<Middleware> middleware) {
        this.settings = settings;
        this.prefix = settings.path().replaceFirst("^/?", "/").replaceFirst("\\*+$", "");
        if (!settings.secrets().isEmpty() && prefix.matches(".*[*{?].*")) {
            throw new IllegalArgumentException(
                    "horolog.callbacks.path must be a prefix such as /horolog/, not a pattern");
        }
        Handler wrapped = methods;
        for (int i = middleware.size() - 1; i >= 0; i--) {
            wrapped = middleware.get(i).wrap(wrapped);
        }
        this.methods = wrapped;
        this.verifier = settings.secrets().isEmpty() ? null : new Verifier(settings.secrets(), codec);
    }

    /**
     * The paths by which the request can reach a controller: as sent, as the container has decoded and normalized it,
     * and below a servlet that has a prefix.
     */
    private static Stream<String> paths(HttpServletRequest request) {
        String pathInfo = Objects.requireNonNullElse(request.getPathInfo(), "");
        return Stream.of(rawPath(request), request.getServletPath() + pathInfo, pathInfo);
    }

    private static String rawPath(HttpServletRequest request) {
        return request.getRequestURI().substring(request.getContextPath().length());
    }

    @Override
    protected boolean shouldNotFilter(HttpServletRequest request) {
        // Without secrets, every matching request is refused, so match only what the setting says literally.
        return verifier == null
                ? !rawPath(request).startsWith(settings.path())
                : paths(request).noneMatch(path -> path.startsWith(prefix));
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
        } else if (paths(request).anyMatch((prefix + settings.invoke())::equals)) {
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
            LaterResponse later = new LaterResponse(response, job);
            chain.doFilter(request, later);
            later.updateStatus();
        } catch (ServletException e) {
            if (isOutcome(e.getCause())) {
                writeOutcome(response, job, (RuntimeException) e.getCause());
                return;
            }
            throw e;
        } finally {
            scope.close();
        }
    }

    static boolean isOutcome(Throwable e) {
        return e instanceof FinalException || e instanceof RetryAfterException;
    }

    static void writeOutcome(HttpServletResponse response, Job job, RuntimeException outcome) throws IOException {
        Handler failing = failed -> {
            throw outcome;
        };
        writeReply(response, Reply.of(failing, job));
    }

    private static void writeReply(HttpServletResponse response, Reply reply) throws IOException {
        response.setStatus(reply.status());
        reply.headers().forEach(response::setHeader);
        response.getOutputStream().write(reply.body());
    }
}
