package horolog;

import java.lang.invoke.MethodType;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.UnaryOperator;

/**
 * A registry of methods that tasks invoke by name with typed arguments: {@code demoTask.run("a", 2L)}. As a
 * {@link Handler} it serves callbacks from schedules that invoke a method at a URL; {@link Worker#onInvoke} does the
 * same for queues.
 */
public final class Methods implements Handler {
    /** A method bound to its receiver. */
    private record Bound(Object object, Method method) {}

    private final Map<String, Handler> handlers = new HashMap<>();
    private final Map<String, List<Bound>> methods = new HashMap<>();
    private Handler fallback;

    /**
     * Registers a handler under a name such as {@code demoTask.run}. It reads its arguments with {@link Job#argument}.
     */
    public Methods on(String name, Handler handler) {
        handlers.put(name, handler);
        return this;
    }

    /** Registers the public methods declared by the object's class as {@code bean.method}. */
    public Methods bean(String bean, Object object) {
        for (Method method : object.getClass().getDeclaredMethods()) {
            if (Modifier.isPublic(method.getModifiers()) && !method.isSynthetic()) {
                method(bean + "." + method.getName(), object, method);
            }
        }
        return this;
    }

    /**
     * Registers one method. It may take a {@link Job} in addition to the task's arguments, each a {@code String},
     * {@code boolean}, {@code int}, {@code long} or {@code double}. Overloads are resolved by argument types. A
     * {@code CompletionStage} or {@code Future} that it returns is awaited.
     */
    public Methods method(String name, Object object, Method method) {
        method.setAccessible(true);
        methods.computeIfAbsent(name, key -> new ArrayList<>()).add(new Bound(object, method));
        return this;
    }

    /** Sets the handler for methods that are not registered. It reads the name with {@link Job#method}. */
    public Methods fallback(Handler handler) {
        fallback = handler;
        return this;
    }

    boolean has(String name) {
        return handlers.containsKey(name) || methods.containsKey(name);
    }

    void addAll(Methods others) {
        fallback = others.fallback == null ? fallback : others.fallback;
        handlers.putAll(others.handlers);
        methods.putAll(others.methods);
    }

    /** Calls the job's method. An unknown method is retryable, because another version of the program may have it. */
    @Override
    public void handle(Job job) throws Exception {
        String name = job.method();
        Handler handler = name == null ? null : handlers.get(name);
        if (handler != null) {
            job.run(handler);
            return;
        }
        List<Bound> overloads = methods.getOrDefault(name, List.of());
        if (overloads.isEmpty() && name != null && fallback != null) {
            job.run(fallback);
            return;
        }
        if (overloads.isEmpty()) {
            throw new IllegalStateException("there is no method " + name + " here");
        }
        Bound best = overloads.stream()
                .filter(bound -> overloads.size() == 1 || fits(bound.method, job))
                .min(Comparator.comparingInt(bound -> overloads.size() == 1 ? 0 : conversions(bound.method, job)))
                .orElseThrow(() -> new FinalException("no method " + name + " takes these arguments"));
        call(best, job);
    }

    /** Counts the parameters whose type is not exactly that of their argument. */
    private static int conversions(Method method, Job job) {
        int next = 0;
        int count = 0;
        for (Class<?> type : MethodType.methodType(void.class, method.getParameterTypes())
                .wrap()
                .parameterList()) {
            if (type != Job.class && job.argument(next++, Object.class).getClass() != type) {
                count++;
            }
        }
        return count;
    }

    private static boolean fits(Method method, Job job) {
        int next = 0;
        for (Class<?> type : method.getParameterTypes()) {
            if (type != Job.class && !job.fits(next++, type)) {
                return false;
            }
        }
        return next == job.arguments();
    }

    private static void call(Bound bound, Job job) throws Exception {
        List<Object> arguments = new ArrayList<>();
        int next = 0;
        for (Class<?> type : bound.method.getParameterTypes()) {
            arguments.add(type == Job.class ? job : job.argument(next++, type));
        }
        if (next < job.arguments()) {
            throw new FinalException(job.method() + " takes " + next + " arguments, not " + job.arguments());
        }
        call(bound.object, bound.method, arguments, job);
    }

    /** Returns a handler that calls the method with the payload, parsed as the parameter type, and the {@link Job}. */
    public static Handler payload(Object object, Method method) {
        return payload(object, method, UnaryOperator.identity());
    }

    /** Like {@link #payload(Object, Method)}, with a function that resolves type variables in the parameter types. */
    public static Handler payload(Object object, Method method, UnaryOperator<Type> resolver) {
        method.setAccessible(true);
        List<Type> types =
                Arrays.stream(method.getGenericParameterTypes()).map(resolver).toList();
        return job -> {
            List<Object> arguments = new ArrayList<>();
            for (Type type : types) {
                arguments.add(type == Job.class ? job : job.decodePayload(job.body(), type));
            }
            call(object, method, arguments, job);
        };
    }

    private static void call(Object object, Method method, List<Object> arguments, Job job) throws Exception {
        try {
            Object result = Futures.await(method.invoke(object, arguments.toArray()), job);
            if (result != null) {
                job.result(result);
            }
        } catch (InvocationTargetException e) {
            if (e.getCause() instanceof Exception cause) {
                throw cause;
            }
            throw e;
        }
    }
}
