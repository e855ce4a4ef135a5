package horolog

import (
	"errors"
	"fmt"
	"net/http"
	"path"
	"time"
)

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

// Error describes a failed request: a problem reported by the server, or a network error.
type Error struct {
	// Kind is one of the errors above, or nil.
	Kind error
	// Status is the HTTP status; 0 if there was no response.
	Status int
	// Type is the stable name of the problem, such as "content-differs".
	Type string
	// Detail says what happened, and what to change.
	Detail string
	// RetryAfter is the delay after which the same request may succeed, if the server gave one.
	RetryAfter time.Duration
	// Cause is the underlying error, such as a network error, if any.
	Cause error
}

func (e *Error) Error() string {
	if e.Status == 0 {
		return fmt.Sprintf("horolog: %v: %s", e.Kind, e.Detail)
	}
	return fmt.Sprintf("horolog: %s (%d %s)", e.Detail, e.Status, e.Type)
}

// Unwrap lets errors.Is find the kind and the cause.
func (e *Error) Unwrap() []error {
	return []error{e.Kind, e.Cause}
}

// problem is the server's error response (RFC 9457).
type problem struct {
	Type       string `json:"type"`
	Title      string `json:"title"`
	Status     int    `json:"status"`
	Detail     string `json:"detail"`
	RetryAfter int64  `json:"retry_after"`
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
	case http.StatusServiceUnavailable:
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
