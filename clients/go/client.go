// Package horolog is a client for horolog, a scheduler for delayed tasks. It submits tasks, receives signed callbacks,
// runs queue workers and applies declarative schedules.
package horolog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"net/http"
	"os"
	"strings"
	"sync"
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
	// HTTP overrides the HTTP client, for example to use custom certificates or a proxy. Redirects are not followed
	// unless it has a CheckRedirect.
	HTTP *http.Client
	// ShareSubmits lets concurrent submits share a request even though HTTP has a Transport other than an
	// *http.Transport. Otherwise they do not, because such a RoundTripper may read a span or credentials from the
	// caller's context, and a shared request has none of its callers' values. Set TraceParent to keep traces.
	ShareSubmits bool
	// TraceParent, if set, returns the W3C traceparent for a submit. If it returns "", the context's applies: see
	// WithTraceParent.
	TraceParent func(ctx context.Context) string

	current atomic.Uint32
	// reached means that horolog itself has responded at least once.
	reached atomic.Bool
	// submitQueues holds a *submitQueue per address.
	submitQueues sync.Map
}

// request describes one API call.
type request struct {
	method, path string
	body         any
	ifMatch      string
	// idempotencyKey lets the server tell a retry from new work.
	idempotencyKey string
	traceParent    string
	// accept decodes the body of a success, and reports whether it has the shape of horolog's response.
	accept func(body []byte) bool
	// shareable marks a submit, which may share a request with others.
	shareable bool
	// singleRound gives up once every node has failed, for callers that do their own backoff.
	singleRound bool
	// once marks a request that is not idempotent.
	once bool
	// longPoll is how long the server may hold the request before it responds.
	longPoll time.Duration
	// tryTimeout limits one try, on top of longPoll; defaultTryTimeout if zero.
	tryTimeout time.Duration
}

func (c *Client) totalTimeout() time.Duration {
	warnIfBare("Client.Timeout", c.Timeout)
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
	r := request{method: method, path: path, body: in}
	if out != nil {
		r.accept = json.Valid
	}
	resp, err := c.send(ctx, r)
	if err != nil || out == nil {
		return err
	}
	return json.Unmarshal(resp.body, out)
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
	try := c.try
	if r.shareable {
		try = c.trySubmit
	}
	// reported is the first try that may have taken effect, which no later failure disproves, or else the latest.
	var reported *Error
	addresses := c.addresses()
	for tries, stale := 0, 0; ; {
		current := c.current.Load()
		tryCtx, cancelTry := ctx, func() {}
		if tries == 0 && len(addresses) > 1 && r.longPoll == 0 && r.isRepeatable() {
			// An unresponsive node must leave time for another.
			deadline, _ := ctx.Deadline()
			tryCtx, cancelTry = context.WithTimeout(ctx, time.Until(deadline)/2)
		}
		resp, failure := try(tryCtx, addresses[int(current)%len(addresses)], r, body)
		cancelTry()
		if failure == nil {
			return resp, nil
		}
		// A try that the context kept from being sent explains less than the one before it.
		if reported == nil || reported.Kind != ErrUnknown && (ctx.Err() == nil || failure.Kind == ErrUnknown) {
			reported = failure
		}
		// Every idle connection may be dead, and each such try discards one.
		if failure.isStale() && stale < idleConnections {
			stale++
			continue
		}
		tries++
		pause := max(failure.RetryAfter, backoff(tries))
		if failure.blamesNode() && !errors.Is(ctx.Err(), context.Canceled) {
			c.current.CompareAndSwap(current, current+1)
			if tries%len(addresses) != 0 {
				pause = 0
			}
		}
		if !r.retryable(failure) {
			// If a try on a stale connection did arrive, it is the reason that the condition no longer holds. And a try
			// that the cluster never looked at says nothing about an earlier one.
			isInconclusive := r.ifMatch != "" || failure.Kind == ErrDenied || failure.isForeign()
			if isInconclusive && reported.Kind == ErrUnknown {
				return nil, reported
			}
			return nil, failure
		}
		if r.singleRound && pause > 0 || !hasTimeFor(ctx, pause) || !sleep(ctx, pause) {
			return nil, reported
		}
	}
}

// retryable reports whether resending the request is safe and may help.
func (r request) retryable(failure *Error) bool {
	switch failure.Kind {
	case ErrTooFast, ErrOverloaded:
		return true
	case ErrUnavailable:
		return failure.Type != "feature-level" && !failure.isMisconfigured()
	case ErrUnknown:
		return r.isRepeatable()
	}
	return false
}

// isRepeatable reports whether the request may be resent after a try that may have taken effect.
func (r request) isRepeatable() bool {
	return !r.once && r.ifMatch == ""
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
