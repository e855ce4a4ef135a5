package horologtest_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime"
	"strings"
	"testing"
	"time"

	"horolog"
	"horolog/horologtest"
)

type mail struct {
	To string
	// Draft does not survive JSON.
	Draft bool `json:"-"`
}

var sendMail = horolog.Definition[mail]{App: "shop", Queue: "mail", Name: "mail.send"}

// crashing is an error and a result whose methods crash.
type crashing struct{ crash func() }

func (c crashing) Error() string                { c.crash(); return "" }
func (c crashing) MarshalJSON() ([]byte, error) { c.crash(); return nil, nil }

func workerWith(handle horolog.Handler) *horolog.Worker {
	worker := &horolog.Worker{Log: slog.New(slog.DiscardHandler)}
	sendMail.Handle(worker, func(ctx context.Context, job *horolog.Job, _ mail) error { return handle(ctx, job) })
	return worker
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestFailuresAffectOnlyTheAttempt(t *testing.T) {
	cycle := map[string]any{}
	cycle["self"] = cycle
	const brokenError = "the Error method of horologtest_test.crashing failed: "
	for want, handle := range map[string]func() error{
		"failed 0s no":                                           func() error { return errors.New("no") },
		"failed 0s *errors.errorString":                          func() error { return errors.New("") },
		"failed 0s panic: boom":                                  func() error { panic("boom") },
		"failed 0s panic: *errors.errorString: boom":             func() error { panic(errors.New("boom")) },
		"failed 0s runtime.Goexit was called":                    func() error { runtime.Goexit(); return nil },
		"failed 0s " + brokenError + "panic: boom":               func() error { return crashing{func() { panic("boom") }} },
		"failed 0s " + brokenError + "runtime.Goexit was called": func() error { return crashing{runtime.Goexit} },
		"failed 0s panic: map[string]interface {}":               func() error { panic(cycle) },
		"final 0s failed permanently":                            func() error { return horolog.Final(nil) },
		"retry 0s retry requested":                               func() error { return horolog.RetryAfter(nil, -time.Second) },
		"retry 87600h0m0s retry requested":                       func() error { return horolog.RetryAfter(nil, math.MaxInt64) },
		"snoozed 1m0s ":                                          func() error { return fmt.Errorf("wrapped: %w", horolog.Snooze(time.Minute)) },
		"snoozed 0s ":                                            func() error { return horolog.Snooze(math.MinInt64) },
	} {
		outcome := horologtest.Run(t, workerWith(func(context.Context, *horolog.Job) error { return handle() }), sendMail, mail{})
		equal(t, fmt.Sprintf("%s %v %s", outcome.Status, outcome.Delay, outcome.Error), want)
	}
}

func TestEveryResultCanBeStored(t *testing.T) {
	cycle := []any{math.NaN(), nil}
	cycle[1] = cycle
	for _, c := range []struct {
		result any
		want   string
	}{
		{nil, ""},
		{mail{To: "a"}, `{"To":"a"}`},
		{map[string]float64{"a": math.NaN()}, "map[a:NaN]"},
		{cycle, "(unprintable []interface {})"},
		{strings.Repeat("€", 1e6), strings.Repeat("€", 341)},
		{[]string{strings.Repeat("a", 3e6)}, `["` + strings.Repeat("a", 1022)},
		{json.RawMessage("[\"\xff\"]"), "[\"\uFFFD\"]"},
		{crashing{func() { panic("boom") }}, "(unprintable horologtest_test.crashing)"},
		{crashing{runtime.Goexit}, "(unprintable horologtest_test.crashing)"},
	} {
		outcome := horologtest.Run(t, workerWith(func(_ context.Context, job *horolog.Job) error {
			job.SetResult(c.result)
			return nil
		}), sendMail, mail{})
		equal(t, outcome.Status, horologtest.Done)
		equal(t, outcome.Result, c.want)
	}
}

func TestMiddlewareCanChangeTheOutcomeOfACrash(t *testing.T) {
	worker := workerWith(func(context.Context, *horolog.Job) error { runtime.Goexit(); return nil })
	worker.Use(func(next horolog.Handler) horolog.Handler {
		return func(ctx context.Context, job *horolog.Job) error {
			return horolog.Final(fmt.Errorf("%s: %w", job.Name, next(ctx, job)))
		}
	})
	outcome := horologtest.Run(t, worker, sendMail, mail{})
	equal(t, outcome.Status, horologtest.Final)
	equal(t, outcome.Error, "mail.send: runtime.Goexit was called")
}

func TestAttemptReachesTheHandler(t *testing.T) {
	worker := workerWith(func(ctx context.Context, job *horolog.Job) error {
		<-ctx.Done()
		return job.SetProgress([]any{job.Attempt, job.Previous, horolog.TraceParentFrom(ctx)})
	})
	task, err := sendMail.Submission(mail{}, horolog.WithTimeout(time.Millisecond))
	equal(t, err, nil)
	outcome := horologtest.RunAttempt(t, worker, task, horologtest.Attempt{Number: 2, Previous: []byte("7"), TraceParent: "t"})
	equal(t, outcome.Error, "timed out after 1ms")
	equal(t, string(outcome.Progress), `[2,7,"t"]`)
}

func TestMismatchedPayloadIsFinal(t *testing.T) {
	worker := workerWith(func(context.Context, *horolog.Job) error { return nil })
	for _, params := range []any{nil, map[string]int{"To": 1}} {
		task := horolog.Submission{Target: horolog.Target{Queue: "mail", Invoke: "mail.send()", Params: params}}
		equal(t, horologtest.RunAttempt(t, worker, task, horologtest.Attempt{}).Status, horologtest.Final)
	}
}
