package horolog

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
)

// maxLoggedCauses bounds the errors that traceOf visits.
const maxLoggedCauses = 100

func jobLog(log *slog.Logger, job *Job) *slog.Logger {
	return log.With("app", job.App, "id", job.ID, "attempt", job.Attempt)
}

// logFailure logs a handler's error, unless it asks for a snooze or retry, or guard has logged it as a panic.
func logFailure(log *slog.Logger, job *Job, err error, failed handlerFailure) {
	if failed.delay != nil {
		return
	}
	trace, isCrash := failed.message, false
	// The error's methods are user code.
	_ = isolate(func() {
		isCrash = errors.As(err, new(*crashError))
		trace = traceOf(err)
	})
	if !isCrash {
		jobLog(log, job).Error("an attempt failed", "error", trace)
	}
}

// traceOf formats an error with %+v, by which errors that carry a stack print it. Wrappers such as those of fmt.Errorf
// print only a cause's message, so each cause that has more to say is added.
func traceOf(err error) string {
	trace := fmt.Sprintf("%+v", err)
	pending := causesOf(err)
	for i := 0; i < min(len(pending), maxLoggedCauses); i++ {
		if pending[i] == nil {
			continue
		}
		if text := fmt.Sprintf("%+v", pending[i]); !strings.Contains(trace, text) {
			trace += "\ncaused by: " + text
		}
		pending = append(pending, causesOf(pending[i])...)
	}
	return trace
}

func causesOf(err error) []error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		// The slice belongs to the error, and traceOf appends to it.
		return append([]error(nil), joined.Unwrap()...)
	}
	return []error{errors.Unwrap(err)}
}
