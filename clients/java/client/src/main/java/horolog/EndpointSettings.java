package horolog;

import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonValue;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.List;
import java.util.Map;

/**
 * The settings of an endpoint. A field that is not set reads as null, and setting null removes it. A put keeps the
 * stored credentials of each kind that was not set.
 */
public final class EndpointSettings {
    /** Also holds the fields of a newer server, so that putting the settings back loses nothing. */
    @JsonValue
    private final ObjectNode json;

    @JsonCreator(mode = JsonCreator.Mode.DELEGATING)
    private EndpointSettings(ObjectNode json) {
        this.json = json;
    }

    public static EndpointSettings of(String url) {
        return new EndpointSettings(Json.API.createObjectNode()).url(url);
    }

    /**
     * Limits for each value of a label.
     *
     * @param rate may be null, as may {@code concurrency}
     * @param ordered deliver one task per key at a time, in order
     * @param blockOnDead a dead task blocks its ordered key
     */
    public record PerKey(String label, String rate, Integer concurrency, boolean ordered, boolean blockOnDead) {}

    /** HTTP statuses whose meaning differs from the default. Each list may be null. */
    public record Statuses(List<Integer> success, List<Integer> permanent, List<Integer> retryUncounted) {}

    /**
     * A client for the OAuth2 client credentials grant. All but the first two components may be null.
     *
     * @param clientSecret null keeps the stored secret
     * @param clientAuth {@code basic} or {@code body}
     * @param params further parameters of the token request, such as {@code audience}
     * @param singleToken whether one node makes all deliveries, so that the cluster uses one token
     */
    public record OAuth2(
            String tokenUrl,
            String clientId,
            String clientSecret,
            List<String> scopes,
            String clientAuth,
            Map<String, String> params,
            Boolean singleToken) {
        public static OAuth2 of(String tokenUrl, String clientId, String clientSecret, String... scopes) {
            return new OAuth2(tokenUrl, clientId, clientSecret, List.of(scopes), null, null, null);
        }

        /** Omits the secret. */
        @Override
        public String toString() {
            return "OAuth2[tokenUrl=" + tokenUrl + ", clientId=" + clientId + "]";
        }
    }

    /**
     * A TLS client certificate and its unencrypted private key, both in PEM.
     *
     * @param key null keeps the stored key
     */
    public record ClientCertificate(String certificate, String key) {
        /** Omits the key. */
        @Override
        public String toString() {
            return "ClientCertificate[certificate=" + certificate + "]";
        }
    }

    public String url() {
        return Json.asNullable(json.at("/url"), String.class);
    }

    /** The URL prefix of the tasks that the endpoint covers. */
    public EndpointSettings url(String url) {
        Json.set(json, "url", url);
        return this;
    }

    public String rate() {
        return Json.asNullable(json.at("/rate"), String.class);
    }

    /** The rate limit across the cluster, such as {@code 50/s}. */
    public EndpointSettings rate(String rate) {
        Json.set(json, "rate", rate);
        return this;
    }

    public Integer burst() {
        return Json.asNullable(json.at("/burst"), Integer.class);
    }

    /** How many requests may start at once after an idle period. Needs a rate. */
    public EndpointSettings burst(Integer burst) {
        Json.set(json, "burst", burst);
        return this;
    }

    public Integer concurrency() {
        return Json.asNullable(json.at("/concurrency"), Integer.class);
    }

    /** The most requests in flight across the cluster. */
    public EndpointSettings concurrency(Integer concurrency) {
        Json.set(json, "concurrency", concurrency);
        return this;
    }

    public PerKey perKey() {
        return Json.asNullable(json.at("/per_key"), PerKey.class);
    }

    /** Limits or strict order for each value of a label. */
    public EndpointSettings perKey(PerKey perKey) {
        Json.set(json, "per_key", perKey);
        return this;
    }

    public Statuses statuses() {
        return Json.asNullable(json.at("/statuses"), Statuses.class);
    }

    /** Overrides the meaning of responses. */
    public EndpointSettings statuses(Statuses statuses) {
        Json.set(json, "statuses", statuses);
        return this;
    }

    public Map<String, String> secretHeaders() {
        return Json.strings(json.at("/credentials/headers"));
    }

    /** Replaces all secret headers. The value {@code ***} keeps the stored one. */
    public EndpointSettings secretHeaders(Map<String, String> secretHeaders) {
        credentials().set("headers", Json.API.valueToTree(secretHeaders));
        return this;
    }

    public OAuth2 oauth2() {
        return Json.asNullable(json.at("/credentials/oauth2"), OAuth2.class);
    }

    /** Adds a bearer token to each request. */
    public EndpointSettings oauth2(OAuth2 oauth2) {
        credentials().set("oauth2", Json.API.valueToTree(oauth2));
        return this;
    }

    public ClientCertificate clientCertificate() {
        return Json.asNullable(json.at("/credentials/client_certificate"), ClientCertificate.class);
    }

    /** Presents a certificate to an {@code https} URL. */
    public EndpointSettings clientCertificate(ClientCertificate clientCertificate) {
        credentials().set("client_certificate", Json.API.valueToTree(clientCertificate));
        return this;
    }

    /** Removes the stored credentials of every kind. */
    public EndpointSettings withoutCredentials() {
        return secretHeaders(null).oauth2(null).clientCertificate(null);
    }

    private ObjectNode credentials() {
        return json.get("credentials") instanceof ObjectNode existing ? existing : json.putObject("credentials");
    }
}
