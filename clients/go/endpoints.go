package horolog

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// Ref identifies an endpoint or a notification rule.
type Ref struct {
	App, Name string
	// IfMatch, if set, makes a change fail with ErrChanged unless the object still has this ETag.
	IfMatch string
}

// Endpoint is the delivery policy for an application's webhooks under one URL prefix, with its backlog.
type Endpoint struct {
	App      string           `json:"app"`
	Name     string           `json:"name"`
	Version  uint64           `json:"version"`
	Settings EndpointSettings `json:"settings"`
	// Paused is nil unless the endpoint is paused.
	Paused *EndpointPause `json:"paused"`
	// Backlog counts the due tasks that have not finished an attempt, and OldestAt is their earliest due time.
	Backlog  int64     `json:"backlog"`
	OldestAt time.Time `json:"oldest_at"`
	// DrainRate is the number of finished attempts per second.
	DrainRate float64 `json:"drain_rate"`
	// Reindexing counts the tasks that Backlog may not include yet.
	Reindexing int64 `json:"reindexing"`
	// Encrypted says whether the secrets are encrypted with the current master key; nil if there are none.
	Encrypted *bool `json:"encrypted"`
	// CredentialsError says why deliveries wait for credentials.
	CredentialsError string `json:"credentials_error"`
	Warning          string `json:"warning"`
}

// Ref identifies this version of the endpoint, so that a change fails if another came first.
func (e *Endpoint) Ref() Ref {
	return Ref{e.App, e.Name, versionETag(e.Version)}
}

// EndpointPause says who paused an endpoint, when and why.
type EndpointPause struct {
	Since  time.Time `json:"since"`
	By     string    `json:"by"`
	Reason string    `json:"reason"`
}

// EndpointSettings configures an endpoint. Zero fields take their defaults.
type EndpointSettings struct {
	// URL is the prefix. It matches whole path segments, and the longest match wins.
	URL string `json:"url"`
	// Rate, such as "50/s", and Concurrency hold across the cluster.
	Rate        string         `json:"rate"`
	Burst       int            `json:"burst"`
	Concurrency int            `json:"concurrency"`
	PerKey      *KeyLimits     `json:"per_key"`
	Statuses    *StatusMeaning `json:"statuses"`
	// Credentials keeps the stored ones if nil. RemoveCredentials removes them all, and takes precedence.
	Credentials       *Credentials `json:"credentials"`
	RemoveCredentials bool         `json:"-" removes:"credentials"`
}

// KeyLimits applies separately to each value of the label.
type KeyLimits struct {
	Label       string `json:"label"`
	Rate        string `json:"rate,omitzero"`
	Concurrency int    `json:"concurrency,omitzero"`
	// Ordered delivers one task of a key at a time. With BlockOnDead, a dead task holds back its key.
	Ordered     bool `json:"ordered,omitzero"`
	BlockOnDead bool `json:"block_on_dead,omitzero"`
}

// StatusMeaning overrides what a receiver's HTTP statuses mean.
type StatusMeaning struct {
	Success        []int `json:"success,omitzero"`
	Permanent      []int `json:"permanent,omitzero"`
	RetryUncounted []int `json:"retry_uncounted,omitzero"`
}

// Credentials are added to each request. A nil part keeps the stored one. Its Remove field removes it, and takes
// precedence. Secrets are read as "***", which keeps them when it is sent back.
type Credentials struct {
	Headers                 map[string]string  `json:"headers"`
	OAuth2                  *OAuth2            `json:"oauth2"`
	ClientCertificate       *ClientCertificate `json:"client_certificate"`
	RemoveHeaders           bool               `json:"-" removes:"headers"`
	RemoveOAuth2            bool               `json:"-" removes:"oauth2"`
	RemoveClientCertificate bool               `json:"-" removes:"client_certificate"`
}

// OAuth2 is a client for the client credentials grant.
type OAuth2 struct {
	TokenURL string `json:"token_url"`
	ClientID string `json:"client_id"`
	// ClientSecret keeps the stored one if empty.
	ClientSecret string `json:"client_secret,omitzero"`
	// ClientAuth is "basic" or "body".
	ClientAuth string            `json:"client_auth,omitzero"`
	Scopes     []string          `json:"scopes,omitzero"`
	Params     map[string]string `json:"params,omitzero"`
	// SingleToken makes the cluster use one token. If nil, a stored client keeps its value and a new one gets true.
	// The server omits false from its responses.
	SingleToken *bool `json:"single_token,omitzero"`
}

// ClientCertificate is a TLS client certificate in PEM. An empty Key keeps the stored one.
type ClientCertificate struct {
	Certificate string `json:"certificate"`
	Key         string `json:"key,omitzero"`
}

func (s EndpointSettings) MarshalJSON() ([]byte, error) { return encode(s) }
func (c Credentials) MarshalJSON() ([]byte, error)      { return encode(c) }

// PutEndpoint creates an endpoint or replaces its settings.
func (c *Client) PutEndpoint(ctx context.Context, ref Ref, settings EndpointSettings) (*Endpoint, error) {
	return manage[Endpoint](ctx, c, ref, http.MethodPut, ref.endpointPath(), settings)
}

// GetEndpoint reads an endpoint.
func (c *Client) GetEndpoint(ctx context.Context, app, name string) (*Endpoint, error) {
	ref := Ref{App: app, Name: name}
	return manage[Endpoint](ctx, c, ref, http.MethodGet, ref.endpointPath(), nil)
}

// DeleteEndpoint deletes an endpoint. Its backlog is then delivered without its limits, pause and credentials.
func (c *Client) DeleteEndpoint(ctx context.Context, ref Ref) (*Endpoint, error) {
	return manage[Endpoint](ctx, c, ref, http.MethodDelete, ref.endpointPath(), nil)
}

// PauseEndpoint holds back an endpoint's deliveries. The reason may be empty.
func (c *Client) PauseEndpoint(ctx context.Context, ref Ref, reason string) (*Endpoint, error) {
	body := struct {
		Reason string `json:"reason,omitzero"`
	}{reason}
	return manage[Endpoint](ctx, c, ref, http.MethodPost, ref.endpointPath()+"/pause", body)
}

// ResumeEndpoint ends a pause.
func (c *Client) ResumeEndpoint(ctx context.Context, ref Ref) (*Endpoint, error) {
	return manage[Endpoint](ctx, c, ref, http.MethodPost, ref.endpointPath()+"/resume", nil)
}

// ListEndpoints returns all of an application's endpoints, sorted by name.
func (c *Client) ListEndpoints(ctx context.Context, app string) ([]Endpoint, error) {
	var endpoints []Endpoint
	for query := ""; ; {
		var page struct {
			Endpoints []Endpoint
			Next      string
		}
		list := request{method: http.MethodGet, path: appPath(app) + "/endpoints" + query, accept: decodeIf(&page, "endpoints")}
		if _, err := c.send(ctx, list); err != nil {
			return nil, err
		}
		endpoints = append(endpoints, page.Endpoints...)
		if page.Next == "" {
			return endpoints, nil
		}
		query = "?cursor=" + url.QueryEscape(page.Next)
	}
}

// manage calls a route that responds with an endpoint or a notification rule.
func manage[T any](ctx context.Context, c *Client, ref Ref, method, path string, body any) (*T, error) {
	if ref.App == "" || ref.Name == "" {
		return nil, invalidf("an endpoint or notification rule needs an application and a name")
	}
	object := new(T)
	r := request{method: method, path: path, body: body, ifMatch: ref.IfMatch, accept: decodeIf(object, "settings")}
	if _, err := c.send(ctx, r); err != nil {
		return nil, err
	}
	return object, nil
}

func (r Ref) endpointPath() string {
	return appPath(r.App) + "/endpoints/" + url.PathEscape(r.Name)
}

func appPath(app string) string {
	return "/v1/apps/" + url.PathEscape(app)
}

func versionETag(version uint64) string {
	return strconv.Quote(strconv.FormatUint(version, 10))
}
