package horolog

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"
)

// excerptBytes is how much of a foreign response an error quotes.
const excerptBytes = 120

// Error kinds, for use with errors.Is.
var (
	// ErrTooFast means that the application exceeded its rate limit. The request had no effect.
	ErrTooFast = errors.New("too fast")
	// ErrOverloaded means that the backlog is too large. The request had no effect.
	ErrOverloaded = errors.New("overloaded")
	// ErrUnavailable means that no node could accept the request. It had no effect.
	ErrUnavailable = errors.New("unavailable")
	// ErrUnknown means that the request may have taken effect. Check the state, or resend the same request.
	ErrUnknown = errors.New("outcome unknown")
	// ErrConflict means that a different resource already exists, or that its stage does not allow the operation.
	ErrConflict = errors.New("conflict")
	// ErrChanged means that the resource no longer matches If-Match.
	ErrChanged = errors.New("changed since")
	// ErrNotFound means that the resource does not exist.
	ErrNotFound = errors.New("not found")
	// ErrInvalid means that the request is invalid. Detail says how to fix it.
	ErrInvalid = errors.New("invalid")
	// ErrDenied means that the token is missing or invalid, or that its role lacks permission.
	ErrDenied = errors.New("denied")
)

// errForeign is the Cause of a response that something other than horolog wrote, such as a gateway.
var errForeign = errors.New("the response is not from horolog")

// addressError is the Cause of a request to something that is not a URL.
type addressError struct{ error }

func (e addressError) Unwrap() error { return e.error }

// staleError is the Cause of a request whose reused connection broke before a response began.
type staleError struct{ error }

func (e staleError) Unwrap() error { return e.error }

// Error describes a failed request: a problem reported by the server, a gateway's response, or a network error.
type Error struct {
	// Kind is one of the errors above, or nil.
	Kind error
	// Status is the HTTP status; 0 if there was no response.
	Status int
	// Type is the stable name of the problem, such as "content-differs". It is empty unless horolog responded.
	Type string
	// Detail says what happened, and what to change.
	Detail string
	// RetryAfter is the delay after which the same request may succeed, if the server gave one.
	RetryAfter time.Duration
	// Cause is the underlying error, such as a network error, if any.
	Cause error
}

func (e *Error) Error() string {
	if e.Status == 0 || e.isForeign() {
		return fmt.Sprintf("horolog: %v: %s", e.Kind, e.Detail)
	}
	return fmt.Sprintf("horolog: %s (%d %s)", e.Detail, e.Status, e.Type)
}

// Unwrap lets errors.Is find the kind and the cause.
func (e *Error) Unwrap() []error {
	return []error{e.Kind, e.Cause}
}

func (e *Error) isForeign() bool {
	return e.Cause == errForeign
}

func (e *Error) isStale() bool {
	return errors.As(e.Cause, new(staleError))
}

// isMisconfigured reports whether the address is invalid or its certificate is not trusted.
func (e *Error) isMisconfigured() bool {
	return errors.As(e.Cause, new(addressError)) || isUntrusted(e.Cause)
}

// blamesNode reports whether another node may do better.
func (e *Error) blamesNode() bool {
	return e.Kind == ErrUnavailable || e.Kind == ErrUnknown || e.isForeign() || e.isMisconfigured()
}

// isRejected reports whether horolog itself found the request invalid.
func isRejected(err error) bool {
	var failure *Error
	return errors.As(err, &failure) && failure.Kind == ErrInvalid && !failure.isForeign() && !failure.isMisconfigured()
}

// isTooLargeForGateway reports whether a smaller request may get through.
func isTooLargeForGateway(err error) bool {
	var failure *Error
	return errors.As(err, &failure) && failure.isForeign() && failure.Status == http.StatusRequestEntityTooLarge
}

// networkError describes a request that got no complete response.
func networkError(mayHaveEffect bool, cause error) *Error {
	kind := ErrUnavailable
	if mayHaveEffect {
		kind = ErrUnknown
	}
	return &Error{Kind: kind, Detail: cause.Error(), Cause: cause}
}

// foreignError describes a response that is not horolog's. It says nothing about a task or any other resource.
func foreignError(address string, resp *apiResponse) *Error {
	// An address can hold a gateway's password.
	if parsed, err := url.Parse(address); err == nil {
		address = parsed.Redacted()
	}
	detail := fmt.Sprintf("the response %d of %s is not from horolog", resp.status, address)
	if excerpt := strings.Fields(string(resp.body[:min(len(resp.body), excerptBytes)])); len(excerpt) > 0 {
		detail += fmt.Sprintf(": %q", strings.Join(excerpt, " "))
	}
	return &Error{Kind: foreignKind(resp.status), Status: resp.status, Detail: detail, Cause: errForeign}
}

func foreignKind(status int) error {
	switch status {
	case http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusMisdirectedRequest:
		return ErrUnavailable
	case http.StatusTooManyRequests:
		return ErrTooFast
	case http.StatusUnauthorized, http.StatusForbidden:
		return ErrDenied
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge:
		return ErrInvalid
	}
	if status/100 == 3 {
		return ErrUnavailable
	}
	return ErrUnknown
}

// problem is the server's error response (RFC 9457).
type problem struct {
	Type       string `json:"type"`
	Title      string `json:"title"`
	Status     int    `json:"status"`
	Detail     string `json:"detail"`
	RetryAfter int64  `json:"retry_after"`
}

func (p problem) isOwn() bool {
	return strings.HasPrefix(p.Type, "/problems/")
}

func (p problem) err() *Error {
	slug := path.Base(p.Type)
	return &Error{
		Kind:       kindOf(p.Status, slug),
		Status:     p.Status,
		Type:       slug,
		Detail:     p.Detail,
		RetryAfter: time.Duration(p.RetryAfter) * time.Second,
	}
}

func kindOf(status int, slug string) error {
	switch status {
	case http.StatusTooManyRequests:
		if slug == "too-fast" {
			return ErrTooFast
		}
		return ErrOverloaded
	case http.StatusServiceUnavailable, http.StatusRequestTimeout:
		return ErrUnavailable
	case http.StatusBadGateway, http.StatusGatewayTimeout:
		return ErrUnknown
	case http.StatusConflict:
		return ErrConflict
	case http.StatusPreconditionFailed:
		return ErrChanged
	case http.StatusNotFound:
		return ErrNotFound
	case http.StatusUnauthorized, http.StatusForbidden:
		return ErrDenied
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType,
		http.StatusUnprocessableEntity:
		return ErrInvalid
	}
	return nil
}
