package horolog.spring;

import horolog.Client;
import horolog.Middleware;
import java.util.List;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.ConfigurableBeanFactory;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication.Type;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.DependsOn;
import org.springframework.context.annotation.Import;
import org.springframework.core.env.Environment;

/** Configures a client, a worker for annotated methods and imported jobs, a health indicator and a callback filter. */
@AutoConfiguration
@Import({HealthIndicators.Boot3.class, HealthIndicators.Boot4.class})
@EnableConfigurationProperties({HorologProperties.class, HorologWorkerProperties.class, HorologJobsProperties.class})
public class HorologAutoConfiguration {
    @Bean
    @ConditionalOnMissingBean
    Client horologClient(HorologProperties properties, Environment environment, BeanFactory beans) {
        List<String> configured = Binder.get(environment)
                .bind("horolog.addresses", Bindable.listOf(String.class))
                .orElse(List.of());
        Client client = configured.isEmpty()
                ? Client.toServers(environment.getProperty("HOROLOG_SERVER"))
                : Client.to(configured.toArray(String[]::new));
        return client.withCodec(ApplicationCodec.find(beans))
                .withToken(properties.token())
                .withTimeout(properties.timeout());
    }

    @Bean
    static HorologMethods horologMethods() {
        return new HorologMethods();
    }

    @Bean
    ImportedJobs horologImportedJobs(
            HorologJobsProperties properties, HorologMethods methods, ConfigurableListableBeanFactory beans) {
        ImportedJobs jobs = new ImportedJobs(new AllowedPackages(properties.packages()), beans);
        methods.methods.fallback(jobs);
        return jobs;
    }

    @Bean
    HorologWorkerFactory horologWorkerFactory(
            Client client, HorologProperties properties, HorologMethods methods, ConfigurableBeanFactory beans) {
        return new HorologWorkerFactory(client, properties, methods, beans);
    }

    @Bean
    HorologLifecycle horologLifecycle(
            HorologProperties properties,
            HorologWorkerProperties worker,
            HorologWorkerFactory factory,
            ImportedJobs jobs,
            ApplicationContext context) {
        BareDurations.warn(context.getEnvironment());
        return new HorologLifecycle(properties, worker.enabled(), factory, jobs.isEnabled(), context);
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnWebApplication(type = Type.SERVLET)
    @ConditionalOnClass(name = "org.springframework.web.filter.OncePerRequestFilter")
    static class Callbacks {
        @Bean
        @ConditionalOnMissingBean
        @DependsOn("horologImportedJobs")
        HorologFilter horologFilter(
                HorologProperties properties,
                HorologMethods methods,
                Client client,
                ObjectProvider<Middleware> middleware) {
            return new HorologFilter(
                    properties.callbacks(),
                    methods.methods,
                    client.codec(),
                    middleware.orderedStream().toList());
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnWebApplication(type = Type.SERVLET)
    @ConditionalOnClass(name = "org.springframework.web.servlet.HandlerExceptionResolver")
    static class Controllers {
        @Bean
        CallbackOutcomes horologCallbackOutcomes() {
            return new CallbackOutcomes();
        }
    }
}
