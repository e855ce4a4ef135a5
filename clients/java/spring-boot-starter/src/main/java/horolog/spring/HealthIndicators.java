package horolog.spring;

import horolog.WorkerHealth;
import java.util.LinkedHashMap;
import java.util.Map;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotatedTypeMetadata;

/** Reports the worker's health to Actuator, whose API is in different packages in Spring Boot 3 and 4. */
final class HealthIndicators {
    private static final String BEAN = "horologHealthIndicator";

    private HealthIndicators() {}

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = "org.springframework.boot.actuate.health.HealthIndicator")
    @Conditional(Enabled.class)
    static class Boot3 {
        @Bean(BEAN)
        @ConditionalOnMissingBean(name = BEAN)
        org.springframework.boot.actuate.health.HealthIndicator indicator(HorologLifecycle lifecycle) {
            return () -> {
                WorkerHealth health = lifecycle.health();
                return org.springframework.boot.actuate.health.Health.status(status(health))
                        .withDetails(details(health))
                        .build();
            };
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = "org.springframework.boot.health.contributor.HealthIndicator")
    @Conditional(Enabled.class)
    static class Boot4 {
        @Bean(BEAN)
        @ConditionalOnMissingBean(name = BEAN)
        org.springframework.boot.health.contributor.HealthIndicator indicator(HorologLifecycle lifecycle) {
            return () -> {
                WorkerHealth health = lifecycle.health();
                return org.springframework.boot.health.contributor.Health.status(status(health))
                        .withDetails(details(health))
                        .build();
            };
        }
    }

    /** Reads the properties by which Actuator enables its own indicators. */
    static final class Enabled implements Condition {
        @Override
        public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
            Environment environment = context.getEnvironment();
            boolean byDefault = environment.getProperty("management.health.defaults.enabled", Boolean.class, true);
            return environment.getProperty("management.health.horolog.enabled", Boolean.class, byDefault);
        }
    }

    private static String status(WorkerHealth health) {
        return health.ok() ? "UP" : "DOWN";
    }

    private static Map<String, Object> details(WorkerHealth health) {
        Map<String, Object> details = new LinkedHashMap<>();
        if (health.reason() != null) {
            details.put("reason", health.reason());
        }
        details.put("slotsInUse", health.slotsInUse());
        details.put("slots", health.slots());
        return details;
    }
}
