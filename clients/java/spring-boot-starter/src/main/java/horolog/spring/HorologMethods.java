package horolog.spring;

import horolog.Handler;
import horolog.Methods;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.GenericTypeResolver;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;

/** Collects annotated task methods as beans are initialized. */
final class HorologMethods implements BeanPostProcessor {
    /** A scheduled method and the name by which tasks invoke it. */
    record Scheduled(String name, HorologSchedule schedule) {}

    final Methods methods = new Methods();
    final Map<String, Handler> queues = new HashMap<>();
    final List<Scheduled> scheduled = new ArrayList<>();
    boolean hasHandlers;

    @Override
    public Object postProcessAfterInitialization(Object bean, String beanName) {
        Class<?> type = AopUtils.getTargetClass(bean);
        if (!AnnotationUtils.isCandidateClass(type, List.of(HorologWorker.class, HorologSchedule.class))) {
            return bean;
        }
        HorologWorker onClass = AnnotatedElementUtils.findMergedAnnotation(type, HorologWorker.class);
        boolean all = onClass != null;
        if (all && !onClass.name().isEmpty()) {
            throw new IllegalStateException("@HorologWorker(name = …) belongs on a method, not on " + type.getName());
        }
        Set<Method> found = MethodIntrospector.selectMethods(
                type,
                (Method method) -> !method.isBridge()
                        && method.getDeclaringClass() != Object.class
                        && (all && Modifier.isPublic(method.getModifiers())
                                || AnnotatedElementUtils.hasAnnotation(method, HorologWorker.class)
                                || AnnotatedElementUtils.hasAnnotation(method, HorologSchedule.class)));
        for (Method method : found) {
            add(bean, beanName, method);
        }
        return bean;
    }

    private void add(Object bean, String beanName, Method method) {
        // Invoke through the proxy, if there is one, so that transactions and other advice still apply.
        Method invocable = AopUtils.selectInvocableMethod(method, bean.getClass());
        HorologWorker worker = AnnotatedElementUtils.findMergedAnnotation(method, HorologWorker.class);
        String name = worker == null || worker.name().isEmpty() ? beanName + "." + method.getName() : worker.name();
        hasHandlers = true;
        if (worker != null && !worker.queue().isEmpty()) {
            Class<?> beanClass = AopUtils.getTargetClass(bean);
            Handler handler =
                    Methods.payload(bean, invocable, type -> GenericTypeResolver.resolveType(type, beanClass));
            if (queues.put(worker.queue(), handler) != null) {
                throw new IllegalStateException("two methods handle the queue " + worker.queue() + "; one is " + name);
            }
        } else {
            methods.method(name, bean, invocable);
        }
        HorologSchedule schedule = AnnotatedElementUtils.findMergedAnnotation(method, HorologSchedule.class);
        if (schedule != null) {
            scheduled.add(new Scheduled(name, schedule));
        }
    }
}
