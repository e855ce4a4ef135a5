package horolog

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func receiverURL(t *testing.T) string {
	receiver := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(receiver.Close)
	return receiver.URL
}

func deepEqual(t *testing.T, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %s, want %s", must[[]byte](t)(marshal(got)), must[[]byte](t)(marshal(want)))
	}
}

func TestEndpointSurvivesReadChangeAndPut(t *testing.T) {
	client, ctx, url, endpoint := realClient(t), testContext(t), receiverURL(t), must[*Endpoint](t)
	ref, singleToken := Ref{App: "endpoints", Name: "crm"}, true
	settings := EndpointSettings{
		URL: url + "/crm", Rate: "50/s", Burst: 10, Concurrency: 4,
		PerKey:   &KeyLimits{Label: "customer", Rate: "1/s", Ordered: true, BlockOnDead: true},
		Statuses: &StatusMeaning{Success: []int{202}, Permanent: []int{400}, RetryUncounted: []int{423}},
		Credentials: &Credentials{Headers: map[string]string{"x-api-key": "secret"}, OAuth2: &OAuth2{
			TokenURL: url + "/token", ClientID: "shop", ClientSecret: "secret", ClientAuth: "body", Scopes: []string{"write"},
			Params: map[string]string{"audience": "crm"}, SingleToken: &singleToken,
		}},
	}
	first := endpoint(client.PutEndpoint(ctx, ref, settings))
	first.Settings.Burst = 5
	second := endpoint(client.PutEndpoint(ctx, first.Ref(), first.Settings))
	settings.Burst, settings.Credentials.Headers["x-api-key"], settings.Credentials.OAuth2.ClientSecret = 5, "***", "***"
	deepEqual(t, second.Settings, settings)
	isKind(t, errorOf(client.DeleteEndpoint(ctx, first.Ref())), ErrChanged)
	equal(t, endpoint(client.PauseEndpoint(ctx, second.Ref(), "migration")).Paused.Reason, "migration")

	stored := func(change EndpointSettings) *Credentials {
		change.URL = settings.URL
		return endpoint(client.PutEndpoint(ctx, ref, change)).Settings.Credentials
	}
	deepEqual(t, stored(EndpointSettings{}), settings.Credentials)
	deepEqual(t, stored(EndpointSettings{Credentials: &Credentials{RemoveOAuth2: true}}), &Credentials{Headers: settings.Credentials.Headers})
	equal(t, stored(EndpointSettings{Credentials: settings.Credentials, RemoveCredentials: true}), nil)
}

func TestListEndpointsReadsEveryPage(t *testing.T) {
	client, _ := scripted(t, `200 {"endpoints":[{"name":"a"}],"next":"a"}`, `200 {"endpoints":[{"name":"b"}],"next":null}`)
	deepEqual(t, must[[]Endpoint](t)(client.ListEndpoints(testContext(t), "shop")), []Endpoint{{Name: "a"}, {Name: "b"}})
}

func TestRuleSurvivesReadChangeAndPut(t *testing.T) {
	client, ctx, url, rule := realClient(t), testContext(t), receiverURL(t), must[*NotificationRule](t)
	settings := RuleSettings{
		Failures: 3, CountRetries: true, CountBy: "target", NoSuccessFor: 36 * time.Hour, Labels: map[string]string{"team": "a"},
		URL: url + "/hook", Headers: map[string]string{"authorization": "secret"}, Body: json.RawMessage(`{"n":9007199254740993,"text":"{{text}}"}`),
		Signature: &BotSignature{"feishu", "secret"}, Rate: "5/m", ConsoleURL: url, Cooldown: time.Minute, RemindEvery: time.Hour,
		MutedUntil: time.Now().Add(time.Hour).Truncate(time.Second).UTC(),
	}
	first := rule(client.PutRule(ctx, Ref{App: "rules", Name: "on-call"}, settings))
	first.Settings.Failures = 4
	second := rule(client.PutRule(ctx, first.Ref(), first.Settings))
	settings.Failures, settings.Headers["authorization"], settings.Signature.Secret = 4, "***", "***"
	deepEqual(t, second.Settings, settings)
	isKind(t, errorOf(client.DeleteRule(ctx, first.Ref())), ErrChanged)
	rule(client.DeleteRule(ctx, second.Ref()))
}

func TestManagedTypesHaveEveryFieldOfTheAPI(t *testing.T) {
	var api struct {
		Components struct {
			Schemas map[string]struct{ Properties map[string]any }
		}
	}
	equal(t, realClient(t).Do(testContext(t), http.MethodGet, "/openapi.json", nil, &api), nil)
	for name, value := range map[string]any{
		"Endpoint": Endpoint{}, "EndpointPause": EndpointPause{}, "EndpointSettings": EndpointSettings{},
		"EndpointKeySettings": KeyLimits{}, "StatusSettings": StatusMeaning{}, "CredentialSettings": Credentials{},
		"OAuth2Settings": OAuth2{}, "ClientCertificateSettings": ClientCertificate{}, "NotificationRule": NotificationRule{},
		"NotificationRuleSettings": RuleSettings{}, "Alert": Alert{}, "BotSignature": BotSignature{},
	} {
		var fields []string
		for _, field := range apiFields(reflect.TypeOf(value)) {
			fields = append(fields, strings.TrimSuffix(field.name, ",omitzero"))
		}
		slices.Sort(fields)
		equal(t, fmt.Sprint(name, fields), fmt.Sprint(name, slices.Sorted(maps.Keys(api.Components.Schemas[name].Properties))))
	}
}
