package horolog.spring;

import java.util.List;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * Settings for jobs that were imported from another scheduler.
 *
 * @param packages the packages, including their subpackages, whose classes tasks may invoke without an annotation
 */
@ConfigurationProperties("horolog.jobs")
public record HorologJobsProperties(@DefaultValue List<String> packages) {}
