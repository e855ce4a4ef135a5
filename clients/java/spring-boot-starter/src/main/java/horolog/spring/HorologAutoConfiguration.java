package horolog.spring;

import horolog.Client;
import org.springframework.beans.factory.config.ConfigurableBeanFactory;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication.Type;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.DependsOn;

/** Configures a client, a worker for annotated methods and imported jobs, and a callback filter. */
@AutoConfiguration
@EnableConfigurationProperties({HorologProperties.class, HorologJobsProperties.class})
public class HorologAutoConfiguration {
    @Bean
    @ConditionalOnMissingBean
    Client horologClient(HorologProperties properties) {
        return Client.to(properties.addresses().toArray(String[]::new))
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
    HorologLifecycle horologLifecycle(
            Client client,
            HorologProperties properties,
            HorologMethods methods,
            ImportedJobs jobs,
            ConfigurableBeanFactory beans) {
        return new HorologLifecycle(client, properties, methods, jobs.isEnabled(), beans::resolveEmbeddedValue);
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnWebApplication(type = Type.SERVLET)
    @ConditionalOnClass(name = "org.springframework.web.filter.OncePerRequestFilter")
    static class Callbacks {
        @Bean
        @ConditionalOnMissingBean
        @DependsOn("horologImportedJobs")
        HorologFilter horologFilter(HorologProperties properties, HorologMethods methods) {
            return new HorologFilter(properties.callbacks(), methods.methods);
        }
    }
}
