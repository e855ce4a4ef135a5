package horolog.spring;

import horolog.Handler;
import horolog.Job;
import horolog.Methods;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Proxy;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.BeanUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.BridgeMethodResolver;
import org.springframework.core.SimpleAliasRegistry;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Runs the targets of imported schedules, which name an unannotated bean, a class or a Quartz job. The name comes from
 * the server, so the allow-list is checked before a class is loaded or a bean is created.
 *
 * <p>Unknown and refused targets are retryable, because another instance of the application may accept them.
 */
final class ImportedJobs implements Handler {
    /** Parameter types from narrow to wide. The narrowest overload that fits the arguments is the closest match. */
    private static final List<Class<?>> WIDENING_ORDER = List.of(
            String.class,
            Boolean.class,
            boolean.class,
            Integer.class,
            int.class,
            Long.class,
            long.class,
            Double.class,
            double.class,
            Object.class);

    private final AllowedPackages allowed;
    private final ConfigurableListableBeanFactory beans;
    /** Null if Quartz is not on the class path. */
    private final QuartzJobRunner quartz;

    ImportedJobs(AllowedPackages allowed, ConfigurableListableBeanFactory beans) {
        this.allowed = allowed;
        this.beans = beans;
        boolean hasQuartz = ClassUtils.isPresent("org.quartz.Job", ImportedJobs.class.getClassLoader());
        this.quartz = hasQuartz ? new QuartzJobRunner(beans) : null;
    }

    boolean isEnabled() {
        return !allowed.isEmpty();
    }

    @Override
    public void handle(Job job) throws Exception {
        String call = job.method();
        int dot = call.lastIndexOf('.');
        String receiver = call.substring(0, Math.max(dot, 0));
        String method = call.substring(dot + 1);
        Class<?> type = allowed.allows(receiver) ? load(receiver) : null;
        if (type != null && quartz != null && method.equals("execute") && job.arguments() == 0 && quartz.isJob(type)) {
            quartz.run(type, job);
        } else if (type != null) {
            invokeClass(type, method, job);
        } else if (beans.containsBean(receiver)) {
            invokeBean(receiver, method, job);
        } else if (allowed.allows(receiver)) {
            throw new IllegalStateException("there is no class " + receiver + " here");
        } else {
            throw new IllegalStateException(
                    "there is no method %s here; if it is an imported job, add its package to %s"
                            .formatted(call, AllowedPackages.PROPERTY));
        }
    }

    /** Returns the class without initializing it, or null. */
    private Class<?> load(String className) {
        try {
            return Class.forName(className, false, beans.getBeanClassLoader());
        } catch (ClassNotFoundException e) {
            return null;
        }
    }

    /** Like RuoYi, creates an instance with the default constructor and injects nothing. */
    private void invokeClass(Class<?> type, String method, Job job) throws Exception {
        List<Method> overloads = overloads(type, method, job);
        boolean allStatic = overloads.stream().allMatch(overload -> Modifier.isStatic(overload.getModifiers()));
        Object instance = allStatic ? null : BeanUtils.instantiateClass(type);
        Methods methods = new Methods();
        overloads.forEach(overload -> methods.method(job.method(), instance, overload));
        methods.handle(job);
    }

    private void invokeBean(String name, String method, Job job) throws Exception {
        Class<?> declared = beanClass(name);
        if (!allowed.allows(declared.getName())) {
            throw AllowedPackages.refusal(job.method(), declared);
        }
        Object bean = beans.getBean(name);
        // A factory method may declare a supertype of the bean's class.
        Class<?> actual = targetClass(bean);
        Methods methods = new Methods();
        IllegalStateException hiddenByProxy = null;
        boolean found = false;
        for (Method overload : overloads(allowed.allows(actual.getName()) ? actual : declared, method, job)) {
            try {
                // Invoke through the proxy, if there is one, so that transactions and other advice still apply.
                methods.method(job.method(), bean, AopUtils.selectInvocableMethod(overload, bean.getClass()));
                found = true;
            } catch (IllegalStateException e) {
                hiddenByProxy = e;
            }
        }
        if (!found) {
            throw hiddenByProxy;
        }
        methods.handle(job);
    }

    /** Returns the class behind any proxy without creating the bean, or {@code Object} if it is not known yet. */
    private Class<?> beanClass(String alias) {
        String name = beans instanceof SimpleAliasRegistry aliases ? aliases.canonicalName(alias) : alias;
        if (beans.getType(name, false) == null) {
            return Object.class;
        }
        Class<?> type = AutoProxyUtils.determineTargetClass(beans, name);
        if (Proxy.isProxyClass(type) && beans.containsSingleton(name)) {
            return targetClass(beans.getBean(name));
        }
        return ClassUtils.getUserClass(type);
    }

    private static Class<?> targetClass(Object bean) {
        return ClassUtils.getUserClass(AopProxyUtils.ultimateTargetClass(bean));
    }

    /** Returns the public methods of this name that tasks may call, narrowest first. Throws if there are none. */
    private List<Method> overloads(Class<?> type, String name, Job job) {
        List<Method> named = Arrays.stream(type.getMethods())
                .filter(method -> method.getName().equals(name) && !isObjectMethod(method))
                .map(BridgeMethodResolver::findBridgedMethod)
                .distinct()
                .sorted(Comparator.comparingInt(ImportedJobs::width).thenComparing(Method::toString))
                .toList();
        if (named.isEmpty()) {
            throw new IllegalStateException(type.getName() + " has no public method " + name + " that a task may call");
        }
        List<Method> callable = named.stream()
                .filter(method -> allowed.allows(method.getDeclaringClass().getName()))
                .toList();
        if (callable.isEmpty()) {
            throw AllowedPackages.refusal(job.method(), named.get(0).getDeclaringClass());
        }
        return callable;
    }

    /** Also true for overrides, such as a class's own {@code toString}. */
    private static boolean isObjectMethod(Method method) {
        return ReflectionUtils.findMethod(Object.class, method.getName(), method.getParameterTypes()) != null;
    }

    private static int width(Method method) {
        return Arrays.stream(method.getParameterTypes())
                .mapToInt(WIDENING_ORDER::indexOf)
                .sum();
    }
}
