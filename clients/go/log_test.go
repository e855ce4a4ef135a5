package horolog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"
)

// tracedError prints a stack for %+v, as the errors of github.com/pkg/errors do.
type tracedError struct{}

func (tracedError) Error() string { return "refused" }

func (tracedError) Format(f fmt.State, _ rune) {
	fmt.Fprint(f, "refused")
	if f.Flag('+') {
		fmt.Fprint(f, "\n\tsmtp.go:12")
	}
}

func TestFailuresAreLoggedWithTheirStack(t *testing.T) {
	run := func(handle func() error) (log, stored string) {
		var text bytes.Buffer
		worker := &Worker{Log: slog.New(slog.NewTextHandler(&text, nil))}
		worker.On("mail", func(context.Context, *Job) error { return handle() })
		outcome := newAttempt(t.Context(), lease{App: "shop", ID: "17", Queue: "mail", Attempt: 2}, nil).run(worker)
		return text.String(), outcome.Error
	}
	log, stored := run(func() error { return Final(errors.Join(fmt.Errorf("send: %w", tracedError{}))) })
	equal(t, stored, "send: refused")
	equal(t, strings.HasSuffix(log, `app=shop id=17 attempt=2 error="send: refused\ncaused by: refused\n\tsmtp.go:12"`+"\n"), true)

	log, stored = run(func() error { panic("boom") })
	equal(t, stored, "panic: boom")
	equal(t, strings.Count(log, "app=shop id=17 attempt=2"), 1)
	equal(t, strings.Contains(log, "log_test.go:"), true)

	// A value that is not an error may hold credentials.
	request := &http.Request{Header: http.Header{"Authorization": {"Bearer SECRET"}}}
	log, stored = run(func() error { panic(request) })
	equal(t, stored, "panic: *http.Request")
	equal(t, strings.Contains(log, "SECRET"), false)
	_, stored = run(func() error { panic(7) })
	equal(t, stored, "panic: int: 7")

	for _, err := range []error{nil, Snooze(time.Second), RetryAfter(tracedError{}, time.Second)} {
		log, _ = run(func() error { return err })
		equal(t, log, "")
	}
}

type endlessError struct{}

func (endlessError) Error() string   { return "again" }
func (e endlessError) Unwrap() error { return e }

func TestEndlessCausesAreCutOff(t *testing.T) {
	equal(t, traceOf(endlessError{}), "again")
}

func TestBareDurationIsReportedOnceAndKeepsItsMeaning(t *testing.T) {
	var log bytes.Buffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	warnedFields.Clear()
	for range 2 {
		encoded := must[[]byte](t)(marshal(Submission{Delay: time.Millisecond, Target: Target{Timeout: 300}}))
		equal(t, string(encoded), `{"delay":"1ms","target":{"timeout":"1ms"}}`)
	}
	equal(t, strings.Count(log.String(), "\n"), 1)
	equal(t, strings.Contains(log.String(), "Target.Timeout is 300, which Go reads as nanoseconds; write a unit, such as 300 * time.Second"), true)
}
