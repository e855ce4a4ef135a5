package horolog

import (
	"errors"
	"fmt"
	"time"
)

const (
	// maxRetryDelay bounds the delay of a retry or snooze, well within what the server accepts.
	maxRetryDelay = 3650 * 24 * time.Hour
	// maxErrorBytes truncates error messages; the server stores no more than this.
	maxErrorBytes = 1 << 10
)

// ErrLater is returned by a callback handler that will report its result later with Client.Done.
var ErrLater = errors.New("the result follows later")

type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// Final wraps an error to fail the task permanently, without retries.
func Final(err error) error {
	if err == nil {
		err = errors.New("failed permanently")
	}
	return finalError{err}
}

// IsFinal reports whether a handler's error fails the task permanently.
func IsFinal(err error) bool {
	return errors.As(err, new(finalError))
}

type retryError struct {
	error
	after time.Duration
}

func (e retryError) Unwrap() error { return e.error }

// RetryAfter wraps an error to delay the next attempt by at least after, which is clamped to between 0 and 3,650 days.
func RetryAfter(err error, after time.Duration) error {
	if err == nil {
		err = errors.New("retry requested")
	}
	warnIfBare("the delay of RetryAfter", after)
	return retryError{err, clampDelay(after)}
}

type snoozeError struct{ delay time.Duration }

func (e snoozeError) Error() string { return fmt.Sprint("snoozed for ", e.delay) }

// Snooze returns the error with which a handler runs its task again after delay, without spending an attempt. The delay
// is clamped as for RetryAfter.
func Snooze(delay time.Duration) error {
	warnIfBare("the delay of Snooze", delay)
	return snoozeError{clampDelay(delay)}
}

// IsSnooze reports whether a handler's error snoozes the task, which middleware should not count as a failure.
func IsSnooze(err error) bool {
	return errors.As(err, new(snoozeError)) && !IsFinal(err)
}

func clampDelay(delay time.Duration) time.Duration {
	return min(max(delay, 0), maxRetryDelay)
}

// handlerFailure is what a handler's error asks for.
type handlerFailure struct {
	message              string
	final, snooze, later bool
	// delay is set for a snooze and for RetryAfter.
	delay *time.Duration
}

// classify inspects a handler's error. The error's methods are user code, and may panic or exit the goroutine.
func classify(err error) handlerFailure {
	var failed handlerFailure
	_ = isolate(func() {
		var snooze snoozeError
		var retry retryError
		switch {
		case IsFinal(err):
			failed.final = true
		case errors.As(err, &snooze):
			failed.snooze, failed.delay = true, &snooze.delay
		case errors.As(err, &retry):
			failed.delay = &retry.after
		}
		failed.later = errors.Is(err, ErrLater)
	})
	if crashed := isolate(func() { failed.message = err.Error() }); crashed != nil {
		failed.message = fmt.Sprintf("the Error method of %T failed: %v", err, crashed)
	}
	if failed.message == "" {
		failed.message = fmt.Sprintf("%T", err)
	}
	failed.message = truncate(failed.message, maxErrorBytes)
	return failed
}
