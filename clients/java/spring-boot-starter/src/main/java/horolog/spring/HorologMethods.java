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
import java.util.concurrent.ConcurrentHashMap;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.aop.framework.ProxyFactoryBean;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.BeanFactoryAware;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.GenericTypeResolver;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.scheduling.annotation.Async;
import org.springframework.util.ClassUtils;

/** Collects annotated task methods as beans are initialized. */
final class HorologMethods implements BeanPostProcessor, BeanFactoryAware, SmartInitializingSingleton {
    private static final Logger LOG = LoggerFactory.getLogger(HorologMethods.class);

    /** A scheduled method and the name by which tasks invoke it. */
    record Scheduled(String name, HorologSchedule schedule) {}

    final Methods methods = new Methods();
    final Map<String, Handler> queues = new HashMap<>();
    final List<Scheduled> scheduled = new ArrayList<>();
    boolean hasHandlers;

    private final Set<String> registered = ConcurrentHashMap.newKeySet();
    private ConfigurableListableBeanFactory beans;

    @Override
    public void setBeanFactory(BeanFactory beans) {
        this.beans = (ConfigurableListableBeanFactory) beans;
    }

    /** Creates the annotated beans that nothing has needed yet. Otherwise their schedules would count as removed. */
    @Override
    public void afterSingletonsInstantiated() {
        for (String name : beans.getBeanDefinitionNames()) {
            BeanDefinition definition = beans.getMergedBeanDefinition(name);
            if (definition.isAbstract() || registered.contains(name) || ScopedProxyUtils.isScopedTarget(name)) {
                continue;
            }
            Class<?> type = beans.getType(name, false);
            if (type == null || taskMethods(ClassUtils.getUserClass(type)).isEmpty()) {
                continue;
            }
            if (definition.isSingleton() || definition.isPrototype()) {
                postProcessAfterInitialization(beans.getBean(name), name);
            } else {
                LOG.warn("the task methods of {} are ignored, because its scope has no proxy", name);
            }
        }
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String beanName) {
        if (bean instanceof ProxyFactoryBean) {
            // It reports its target's class as its own. The proxy that it creates is initialized later.
            return bean;
        }
        Set<Method> found = taskMethods(AopUtils.getTargetClass(bean));
        // A prototype is initialized many times, and a scoped bean is invoked through its proxy.
        if (!found.isEmpty() && !ScopedProxyUtils.isScopedTarget(beanName) && registered.add(beanName)) {
            found.forEach(method -> add(bean, beanName, method));
        }
        return bean;
    }

    private static Set<Method> taskMethods(Class<?> type) {
        if (!AnnotationUtils.isCandidateClass(type, List.of(HorologWorker.class, HorologSchedule.class))) {
            return Set.of();
        }
        HorologWorker onClass = AnnotatedElementUtils.findMergedAnnotation(type, HorologWorker.class);
        boolean all = onClass != null;
        if (all && !onClass.name().isEmpty()) {
            throw new IllegalStateException("@HorologWorker(name = …) belongs on a method, not on " + type.getName());
        }
        return MethodIntrospector.selectMethods(
                type,
                (Method method) -> !method.isBridge()
                        && method.getDeclaringClass() != Object.class
                        && (all && Modifier.isPublic(method.getModifiers())
                                || AnnotatedElementUtils.hasAnnotation(method, HorologWorker.class)
                                || AnnotatedElementUtils.hasAnnotation(method, HorologSchedule.class)));
    }

    private static void warnIfUnusable(Object bean, String name, Method method) {
        boolean async = AnnotatedElementUtils.hasAnnotation(method, Async.class)
                || AnnotatedElementUtils.hasAnnotation(method.getDeclaringClass(), Async.class);
        if (async && method.getReturnType() == void.class) {
            LOG.warn("{} is @Async and void, so its tasks are done before it has run; return a future instead", name);
        }
        if (Modifier.isFinal(method.getModifiers()) && AopUtils.isCglibProxy(bean)) {
            LOG.warn("{} is final, so it runs on the bean's proxy, whose fields are null", name);
        }
    }

    private void add(Object bean, String beanName, Method method) {
        // Invoke through the proxy, if there is one, so that transactions and other advice still apply.
        Method invocable = AopUtils.selectInvocableMethod(method, bean.getClass());
        HorologWorker worker = AnnotatedElementUtils.findMergedAnnotation(method, HorologWorker.class);
        String name = worker == null || worker.name().isEmpty() ? beanName + "." + method.getName() : worker.name();
        hasHandlers = true;
        warnIfUnusable(bean, name, method);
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
