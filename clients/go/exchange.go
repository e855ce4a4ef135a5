package horolog

// This file sends one HTTP request to one node, and decides whether the response is horolog's.

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// idleConnections is the number of idle connections kept per node.
	idleConnections = 64
	// pingAfter is how long an HTTP/2 connection may be silent before it is checked. A request that times out does not
	// close such a connection, so one that a NAT has forgotten would otherwise stay in use.
	pingAfter = 15 * time.Second

	jsonType    = "application/json"
	ndjsonType  = "application/x-ndjson"
	problemType = "application/problem+json"
)

var defaultHTTP = func() *http.Client {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.MaxIdleConnsPerHost = idleConnections
	transport.HTTP2 = &http.HTTP2Config{SendPingTimeout: pingAfter}
	return &http.Client{Transport: transport}
}()

// apiResponse is a response whose body has been read in full.
type apiResponse struct {
	status                  int
	contentType, etag, date string
	body                    []byte
	// task replaces body for a submit whose shared response has been decoded as a whole.
	task *Task
}

// try sends the request to one node, once.
func (c *Client) try(ctx context.Context, address string, r request, body []byte) (*apiResponse, *Error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(r.tryTimeout, defaultTryTimeout)+r.longPoll)
	defer cancel()
	connection := new(connectionUse)
	call, err := http.NewRequestWithContext(connection.track(ctx), r.method, r.url(address), bytes.NewReader(body))
	if err != nil {
		return nil, &Error{Kind: ErrInvalid, Detail: err.Error(), Cause: addressError{err}}
	}
	c.setHeaders(call.Header, r)
	client := *cmp.Or(c.HTTP, defaultHTTP)
	if client.CheckRedirect == nil {
		client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	}
	response, err := client.Do(call)
	if err != nil {
		return nil, connection.failure(call, err)
	}
	defer response.Body.Close()
	header := response.Header
	resp := &apiResponse{
		status: response.StatusCode, contentType: header.Get("Content-Type"), etag: header.Get("Etag"), date: header.Get("Date"),
	}
	if resp.body, err = io.ReadAll(response.Body); err != nil {
		return nil, networkError(r.method != http.MethodGet, err)
	}
	return c.interpret(address, r, resp)
}

func (r request) url(address string) string {
	return strings.TrimRight(address, "/") + r.path
}

func (c *Client) setHeaders(header http.Header, r request) {
	if r.body != nil {
		header.Set("Content-Type", r.mediaType())
	}
	if r.ifMatch != "" {
		header.Set("If-Match", r.ifMatch)
	}
	if r.idempotencyKey != "" {
		header.Set("Idempotency-Key", r.idempotencyKey)
	}
	if r.traceParent != "" {
		header.Set("Traceparent", r.traceParent)
	}
	if token := strings.TrimSpace(cmp.Or(c.Token, os.Getenv("HOROLOG_TOKEN"))); token != "" {
		header.Set("Authorization", "Bearer "+token)
	}
}

func (r request) mediaType() string {
	if _, isRaw := r.body.([]byte); isRaw {
		return ndjsonType
	}
	return jsonType
}

// interpret returns the response if it is horolog's success, and otherwise horolog's problem or a foreign error.
func (c *Client) interpret(address string, r request, resp *apiResponse) (*apiResponse, *Error) {
	if resp.task != nil || r.isSuccess(resp) {
		c.reached.Store(true)
		return resp, nil
	}
	var decoded problem
	if resp.status >= http.StatusBadRequest && resp.hasType(problemType) && json.Unmarshal(resp.body, &decoded) == nil && decoded.isOwn() {
		c.reached.Store(true)
		decoded.Status = resp.status
		return nil, decoded.err()
	}
	return nil, foreignError(r.url(address), resp)
}

func (r request) isSuccess(resp *apiResponse) bool {
	// No route of the API responds with 204, a redirect or HTML.
	if resp.status < http.StatusOK || resp.status >= http.StatusMultipleChoices || resp.status == http.StatusNoContent {
		return false
	}
	if r.accept == nil {
		return !strings.HasPrefix(resp.contentType, "text/html")
	}
	return resp.hasType(r.mediaType()) && r.accept(resp.body)
}

// hasType reports whether the response has this media type or declares none. Stubs in applications' tests rarely
// declare one, and net/http then labels their JSON as plain text. The body alone decides in that case.
func (a *apiResponse) hasType(mediaType string) bool {
	declared, _, _ := strings.Cut(a.contentType, ";")
	return strings.EqualFold(strings.TrimSpace(declared), mediaType) || declared == "" || a.contentType == "text/plain; charset=utf-8"
}

// decodeIf returns a request's accept function, which decodes a JSON object into out if it has one of these fields.
func decodeIf(out any, fields ...string) func(body []byte) bool {
	return func(body []byte) bool {
		return hasField(body, fields...) && json.Unmarshal(body, out) == nil
	}
}

// decodeFresh decodes into out, and drops what an earlier try has left there.
func decodeFresh[T any](body []byte, out *T) bool {
	var zero T
	*out = zero
	return json.Unmarshal(body, out) == nil
}

// hasField reports whether body is a JSON object with one of these fields.
func hasField(body []byte, fields ...string) bool {
	var object map[string]json.RawMessage
	if json.Unmarshal(body, &object) != nil {
		return false
	}
	for _, field := range fields {
		if _, found := object[field]; found {
			return true
		}
	}
	return false
}

// connectionUse records how far a request got. It stays empty with a RoundTripper that is not based on net/http.
type connectionUse struct {
	requested, obtained, reused atomic.Bool
}

func (u *connectionUse) track(ctx context.Context) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) {
			u.requested.Store(true)
			u.reused.Store(false)
		},
		GotConn: func(connection httptrace.GotConnInfo) {
			u.obtained.Store(true)
			u.reused.Store(connection.Reused)
		},
	})
}

// failure classifies a request that got no response. A read or an unsent request had no effect.
func (u *connectionUse) failure(call *http.Request, err error) *Error {
	if scheme := call.URL.Scheme; !u.requested.Load() && (scheme != "http" && scheme != "https" || call.URL.Host == "") {
		detail := fmt.Sprintf("an address must be an http or https URL with a host: %v", err)
		return &Error{Kind: ErrInvalid, Detail: detail, Cause: addressError{err}}
	}
	var operation *net.OpError
	neverConnected := u.requested.Load() || errors.As(err, &operation) && operation.Op == "dial" || isUntrusted(err)
	mayHaveEffect := call.Method != http.MethodGet && (u.obtained.Load() || !neverConnected)
	var network net.Error
	if u.reused.Load() && call.Context().Err() == nil && !(errors.As(err, &network) && network.Timeout()) {
		err = staleError{err}
	}
	return networkError(mayHaveEffect, err)
}

func isUntrusted(err error) bool {
	return errors.As(err, new(*tls.CertificateVerificationError))
}
