package horolog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.fasterxml.jackson.databind.JsonNode;
import horolog.EndpointSettings.OAuth2;
import horolog.EndpointSettings.PerKey;
import horolog.EndpointSettings.Statuses;
import horolog.HorologException.Changed;
import horolog.NotificationRuleSettings.Signature;
import java.lang.reflect.Method;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

/** Tests endpoints and notification rules against a real node. */
class ManagementTest {
    private static final String URL = "http://127.0.0.1:9/crm";

    private final Client client = Node.client();

    @Test
    void endpointSurvivesReadingAndPuttingBack() {
        Endpoints endpoints = client.endpoints("managed");
        PerKey perKey = new PerKey("customer", "1/s", null, true, true);
        Endpoint first = endpoints.put(
                "crm",
                EndpointSettings.of(URL)
                        .rate("50/s")
                        .burst(10)
                        .concurrency(4)
                        .perKey(perKey)
                        .statuses(new Statuses(List.of(202), null, List.of(423)))
                        .secretHeaders(Map.of("x-api-key", "secret"))
                        .oauth2(OAuth2.of(URL + "/token", "id", "secret", "read")));
        assertEquals(perKey, first.settings().perKey());
        assertEquals(List.of(423), first.settings().statuses().retryUncounted());
        assertEquals(List.of("read"), first.settings().oauth2().scopes());
        assertFalse(OAuth2.of(URL, "id", "hidden").toString().contains("hidden"));

        EndpointSettings read = endpoints.get("crm").settings();
        assertEquals(first.version(), endpoints.put("crm", read, first.etag()).version(), "nothing has changed");
        Endpoint second = endpoints.put("crm", read.concurrency(null).oauth2(read.oauth2()), first.etag());
        assertNull(second.settings().concurrency());
        assertEquals(first.settings().oauth2(), second.settings().oauth2());
        assertThrows(Changed.class, () -> endpoints.put("crm", read, first.etag()));
        assertThrows(Changed.class, () -> endpoints.pause("crm", null, first.etag()));
        assertThrows(Changed.class, () -> endpoints.resume("crm", first.etag()));
        assertThrows(Changed.class, () -> endpoints.delete("crm", first.etag()));
        assertEquals("migration", endpoints.pause("crm", "migration").paused().reason());

        EndpointSettings kept =
                endpoints.put("crm", EndpointSettings.of(URL).oauth2(null)).settings();
        assertEquals(Map.of("x-api-key", "***"), kept.secretHeaders());
        assertNull(kept.oauth2());
        assertNull(endpoints.put("crm", kept.withoutCredentials()).settings().secretHeaders());
    }

    @Test
    void ruleSurvivesReadingAndPuttingBack() {
        NotificationRules rules = client.notificationRules("managed");
        Instant tomorrow = Instant.now().plus(1, ChronoUnit.DAYS).truncatedTo(ChronoUnit.SECONDS);
        NotificationRule first = rules.put(
                "on-call",
                NotificationRuleSettings.of(URL)
                        .failures(3)
                        .countRetries(true)
                        .noSuccessFor(Duration.ofHours(36))
                        .mutedUntil(tomorrow)
                        .labels(Map.of("teamName", "shop"))
                        .headers(Map.of("authorization", "secret"))
                        .signature(new Signature("feishu", "secret"))
                        .body(Map.of("msgText", "{{text}}")));
        NotificationRuleSettings read = rules.list().get(0).settings();
        assertEquals(Duration.ofHours(36), read.noSuccessFor());
        assertEquals(tomorrow, read.mutedUntil());
        assertEquals(Map.of("teamName", "shop"), read.labels());
        assertEquals(new Signature("feishu", "***"), read.signature());
        assertEquals("{{text}}", read.body().path("msgText").asText());
        assertEquals(first.version(), rules.put("on-call", read, first.etag()).version(), "nothing has changed");
        assertEquals(5, rules.put("on-call", read.failures(5)).settings().failures());
        assertThrows(Changed.class, () -> rules.delete("on-call", first.etag()));
        rules.delete("on-call");
    }

    @Test
    void listReadsEveryPageAndKeepsUnknownSettings() {
        String page = "200 {\"endpoints\":[{\"name\":\"%s\",\"settings\":{\"newer\":1}}],\"next\":%s}";
        try (Receiver node = new Receiver(
                (request, body) -> "cursor=a".equals(request.getRequestURI().getQuery())
                        ? page.formatted("b", "null")
                        : page.formatted("a", "\"a\""))) {
            List<Endpoint> all = Client.to(node.address()).endpoints("shop").list();
            assertEquals(List.of("a", "b"), all.stream().map(Endpoint::name).toList());
            assertEquals(
                    "{\"newer\":1,\"burst\":2}",
                    Json.API.valueToTree(all.get(0).settings().burst(2)).toString());
        }
    }

    @Test
    void everyFieldOfTheApiHasAnAccessor() {
        JsonNode schemas = client.call("GET", "/openapi.json", null).at("/components/schemas");
        Map<String, Class<?>> models = Map.ofEntries(
                Map.entry("Endpoint", Endpoint.class),
                Map.entry("EndpointPause", Endpoint.Pause.class),
                Map.entry("EndpointSettings", EndpointSettings.class),
                Map.entry("CredentialSettings", EndpointSettings.class),
                Map.entry("EndpointKeySettings", PerKey.class),
                Map.entry("StatusSettings", Statuses.class),
                Map.entry("OAuth2Settings", OAuth2.class),
                Map.entry("ClientCertificateSettings", EndpointSettings.ClientCertificate.class),
                Map.entry("NotificationRule", NotificationRule.class),
                Map.entry("Alert", NotificationRule.Alert.class),
                Map.entry("NotificationRuleSettings", NotificationRuleSettings.class),
                Map.entry("BotSignature", Signature.class));
        List<String> missing = new ArrayList<>();
        models.forEach((name, model) -> {
            List<String> accessors = Arrays.stream(model.getDeclaredMethods())
                    .map(Method::getName)
                    .map(method -> method.replaceAll("([A-Z])", "_$1").toLowerCase())
                    .toList();
            schemas.get(name).get("properties").fieldNames().forEachRemaining(field -> {
                if (!accessors.contains(field) && !accessors.contains("secret_" + field)) {
                    missing.add(name + "." + field);
                }
            });
        });
        assertEquals(List.of(), missing);
    }
}
