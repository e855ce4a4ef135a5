package horolog.spring;

import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * Settings of the embedded worker.
 *
 * @param enabled false for an application that only enqueues; it applies its schedules only if
 *     {@code horolog.schedules} is set
 */
@ConfigurationProperties("horolog.worker")
public record HorologWorkerProperties(@DefaultValue("true") boolean enabled) {}
