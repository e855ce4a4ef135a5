// Package horolog is a client for horolog, a scheduler for delayed tasks. It submits tasks, receives signed callbacks,
// runs queue workers and applies declarative schedules.
package horolog

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// defaultTimeout is the total timeout of a request, including retries.
	defaultTimeout = 30 * time.Second
	// defaultTryTimeout limits one try, which bounds the time lost to an unresponsive node.
	defaultTryTimeout = 10 * time.Second
	// The retry delay doubles from backoffMin to backoffMax, with jitter.
	backoffMin = 100 * time.Millisecond
	backoffMax = 5 * time.Second
	// idleConnections is the number of idle connections kept per node.
	idleConnections = 64
)

// Client is an API client for a cluster. It is safe for concurrent use.
type Client struct {
	// Addresses lists the nodes. Any node serves any request; on failure the next one is tried. The default is
	// the comma-separated list in HOROLOG_SERVER, or else http://127.0.0.1:7400.
	Addresses []string
	// Token is the API token. The default is HOROLOG_TOKEN.
	Token string
	// Timeout is the total timeout of a request, including retries; 30 s if zero. A context can cancel it earlier.
	Timeout time.Duration
	// HTTP overrides the HTTP client, for example to use custom certificates or a proxy.
	HTTP *http.Client
	// TraceParent, if set, returns the W3C traceparent for a submit. If it returns "", the context's applies: see
	// WithTraceParent.
	TraceParent func(ctx context.Context) string

	current atomic.Uint32
}

var defaultHTTP = func() *http.Client {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.MaxIdleConnsPerHost = idleConnections
	return &http.Client{Transport: transport}
}()

// request describes one API call.
type request struct {
	method, path string
	body         any
	ifMatch      string
	// idempotencyKey lets the server tell a retry from new work.
	idempotencyKey string
	traceParent    string
	// singleRound gives up once every node has failed, for callers that do their own backoff.
	singleRound bool
	// once marks a request that is not idempotent.
	once bool
	// longPoll is how long the server may hold the request before it responds.
	longPoll time.Duration
	// tryTimeout limits one try, on top of longPoll; defaultTryTimeout if zero.
	tryTimeout time.Duration
}

// apiResponse is a response whose body has been read in full.
type apiResponse struct {
	status int
	header http.Header
	body   []byte
}

func (c *Client) totalTimeout() time.Duration {
	return cmp.Or(c.Timeout, defaultTimeout)
}

func (c *Client) addresses() []string {
	if len(c.Addresses) > 0 {
		return c.Addresses
	}
	var addresses []string
	for address := range strings.SplitSeq(os.Getenv("HOROLOG_SERVER"), ",") {
		if address = strings.TrimSpace(address); address != "" {
			addresses = append(addresses, address)
		}
	}
	if len(addresses) == 0 {
		return []string{"http://127.0.0.1:7400"}
	}
	return addresses
}

// Do calls an API route that has no dedicated method and decodes the response into out, unless out is nil. The request
// is retried when a node fails.
func (c *Client) Do(ctx context.Context, method, path string, in, out any) error {
	_, err := c.call(ctx, request{method: method, path: path, body: in}, out)
	return err
}

func (c *Client) call(ctx context.Context, r request, out any) (*apiResponse, error) {
	resp, err := c.send(ctx, r)
	if err != nil || out == nil {
		return resp, err
	}
	return resp, json.Unmarshal(resp.body, out)
}

// send retries until it gets a definitive response or times out.
func (c *Client) send(ctx context.Context, r request) (*apiResponse, error) {
	body, isRaw := r.body.([]byte)
	if !isRaw && r.body != nil {
		var err error
		if body, err = marshal(r.body); err != nil {
			return nil, &Error{Kind: ErrInvalid, Detail: err.Error(), Cause: err}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, c.totalTimeout()+r.longPoll)
	defer cancel()
	// The first try that may have taken effect. A later rejection does not prove that it did not.
	var unknown *Error
	addresses := c.addresses()
	for tries := 1; ; tries++ {
		current := c.current.Load()
		address := addresses[int(current)%len(addresses)]
		resp, failure := c.try(ctx, address, r, body)
		if failure == nil {
			return resp, nil
		}
		if failure.Kind == ErrUnknown && unknown == nil {
			unknown = failure
		}
		if !r.retryable(failure) {
			return nil, failure
		}
		pause := max(failure.RetryAfter, backoff(tries))
		if failure.Kind != ErrTooFast && failure.Kind != ErrOverloaded {
			c.current.CompareAndSwap(current, current+1)
			if tries%len(addresses) != 0 {
				pause = 0
			}
		}
		if r.singleRound && pause > 0 || !hasTimeFor(ctx, pause) || !sleep(ctx, pause) {
			if unknown != nil {
				return nil, unknown
			}
			return nil, failure
		}
	}
}

// retryable reports whether resending the request is safe and may help.
func (r request) retryable(failure *Error) bool {
	switch failure.Kind {
	case ErrTooFast, ErrOverloaded:
		return true
	case ErrUnavailable:
		var certificate *tls.CertificateVerificationError
		return failure.Type != "feature-level" && !errors.As(failure.Cause, &certificate)
	case ErrUnknown:
		return !r.once && r.ifMatch == ""
	}
	return false
}

func (c *Client) try(ctx context.Context, address string, r request, body []byte) (*apiResponse, *Error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(r.tryTimeout, defaultTryTimeout)+r.longPoll)
	defer cancel()
	call, err := http.NewRequestWithContext(ctx, r.method, strings.TrimRight(address, "/")+r.path, bytes.NewReader(body))
	if err != nil {
		return nil, &Error{Kind: ErrInvalid, Detail: err.Error(), Cause: err}
	}
	if r.body != nil {
		call.Header.Set("Content-Type", "application/json")
	}
	if _, isRaw := r.body.([]byte); isRaw {
		call.Header.Set("Content-Type", "application/x-ndjson")
	}
	if r.ifMatch != "" {
		call.Header.Set("If-Match", r.ifMatch)
	}
	if r.idempotencyKey != "" {
		call.Header.Set("Idempotency-Key", r.idempotencyKey)
	}
	if r.traceParent != "" {
		call.Header.Set("traceparent", r.traceParent)
	}
	if token := strings.TrimSpace(cmp.Or(c.Token, os.Getenv("HOROLOG_TOKEN"))); token != "" {
		call.Header.Set("Authorization", "Bearer "+token)
	}
	client := c.HTTP
	if client == nil {
		client = defaultHTTP
	}
	response, err := client.Do(call)
	if err != nil {
		return nil, r.networkError(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, r.networkError(err)
	}
	if response.StatusCode < http.StatusBadRequest {
		return &apiResponse{response.StatusCode, response.Header, text}, nil
	}
	decoded := problem{Detail: response.Status}
	// A proxy may respond in another format, in which case only the status is used.
	_ = json.Unmarshal(text, &decoded)
	decoded.Status = response.StatusCode
	return nil, decoded.err()
}

// networkError classifies a request that got no response. A read or an unsent request had no effect.
func (r request) networkError(err error) *Error {
	var connection *net.OpError
	var certificate *tls.CertificateVerificationError
	unsent := errors.As(err, &connection) && connection.Op == "dial" || errors.As(err, &certificate)
	kind := ErrUnknown
	if r.method == http.MethodGet || unsent {
		kind = ErrUnavailable
	}
	return &Error{Kind: kind, Detail: err.Error(), Cause: err}
}

// backoff returns the delay after the given number of tries.
func backoff(tries int) time.Duration {
	pause := min(backoffMin<<min(tries-1, 10), backoffMax)
	return pause/2 + rand.N(pause/2)
}

// hasTimeFor reports whether the context's deadline is more than pause away.
func hasTimeFor(ctx context.Context, pause time.Duration) bool {
	end, ok := ctx.Deadline()
	return !ok || time.Until(end) > pause
}

// sleep waits for pause and reports whether the context is still active.
func sleep(ctx context.Context, pause time.Duration) bool {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
