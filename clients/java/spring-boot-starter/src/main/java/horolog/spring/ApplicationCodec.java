package horolog.spring;

import com.fasterxml.jackson.databind.ObjectMapper;
import horolog.Jackson2Codec;
import horolog.Jackson3Codec;
import horolog.PayloadCodec;
import java.util.Optional;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.boot.SpringBootVersion;
import org.springframework.util.ClassUtils;
import tools.jackson.databind.json.JsonMapper;

/** Finds the codec that matches the application's own JSON. */
final class ApplicationCodec {
    private ApplicationCodec() {}

    /** Prefers a codec bean, then a mapper of the Jackson version that this Spring Boot uses, then one of the other. */
    static PayloadCodec find(BeanFactory beans) {
        boolean boot3 = SpringBootVersion.getVersion().startsWith("3.");
        return Optional.ofNullable(beans.getBeanProvider(PayloadCodec.class).getIfAvailable())
                .or(() -> boot3 ? jackson2(beans) : jackson3(beans))
                .or(() -> boot3 ? jackson3(beans) : jackson2(beans))
                .orElse(PayloadCodec.standard());
    }

    private static Optional<PayloadCodec> jackson2(BeanFactory beans) {
        return Optional.ofNullable(beans.getBeanProvider(ObjectMapper.class).getIfUnique())
                .filter(mapper -> "JSON".equals(mapper.getFactory().getFormatName()))
                .map(Jackson2Codec::new);
    }

    private static Optional<PayloadCodec> jackson3(BeanFactory beans) {
        boolean present =
                ClassUtils.isPresent("tools.jackson.databind.ObjectMapper", Jackson3Codec.class.getClassLoader());
        return present ? Jackson3.find(beans) : Optional.empty();
    }

    /** Loaded only if Jackson 3 is on the class path. */
    private static final class Jackson3 {
        static Optional<PayloadCodec> find(BeanFactory beans) {
            tools.jackson.databind.ObjectMapper mapper =
                    beans.getBeanProvider(JsonMapper.class).getIfUnique();
            if (mapper == null) {
                mapper = beans.getBeanProvider(tools.jackson.databind.ObjectMapper.class)
                        .getIfUnique();
            }
            boolean json =
                    mapper != null && "JSON".equals(mapper.tokenStreamFactory().getFormatName());
            return json ? Optional.of(new Jackson3Codec(mapper)) : Optional.empty();
        }
    }
}
