package horologtest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"horolog"
	"horolog/internal/offline"
)

// Status is how an attempt ended.
type Status string

// The ways in which an attempt ends.
const (
	Done Status = "done"
	// Failed includes panics and timeouts.
	Failed Status = "failed"
	// Final is a permanent failure.
	Final Status = "final"
	// Retry is a failure that asked for a delay.
	Retry   Status = "retry"
	Snoozed Status = "snoozed"
)

// Outcome is what the worker would report to the server.
type Outcome struct {
	Status Status
	// Result is the text that Task.Result would hold, or "".
	Result string
	Error  string
	// Delay is set for Retry and Snoozed.
	Delay time.Duration
	// Progress is the last progress report, or nil.
	Progress json.RawMessage
}

// Attempt describes the attempt that RunAttempt simulates.
type Attempt struct {
	// Number is 1 if zero.
	Number int
	// Previous is the progress of the previous attempt.
	Previous    json.RawMessage
	TraceParent string
}

// Run runs the worker's middleware and handler for the first attempt of a task. The payload passes through JSON. The
// worker needs no Client.
func Run[T any](t testing.TB, worker *horolog.Worker, definition horolog.Definition[T], payload T, options ...horolog.Option) Outcome {
	t.Helper()
	task, err := definition.Submission(payload, options...)
	if err != nil {
		t.Fatal(err)
	}
	return RunAttempt(t, worker, task, Attempt{})
}

// RunAttempt is Run for any attempt of any queue task, such as one that a Fake has recorded. A task that invokes a
// method cannot have arguments, because only the server parses those.
func RunAttempt(t testing.TB, worker *horolog.Worker, task horolog.Submission, attempt Attempt) Outcome {
	t.Helper()
	leased, err := leaseOf(task, attempt)
	if err != nil {
		t.Fatal(err)
	}
	encoded, err := offline.Run(t.Context(), worker, leased)
	if err != nil {
		t.Fatal(err)
	}
	var settled struct {
		Result, Progress json.RawMessage
		Error, Snooze    string
		RetryAfter       string `json:"retry_after"`
		Final, Release   bool
	}
	if err := json.Unmarshal(encoded, &settled); err != nil {
		t.Fatal(err)
	}
	outcome := Outcome{Status: Done, Result: resultText(settled.Result), Error: settled.Error, Progress: settled.Progress}
	if outcome.Delay, err = time.ParseDuration(cmp.Or(settled.Snooze, settled.RetryAfter, "0")); err != nil {
		t.Fatal(err)
	}
	switch {
	case settled.Release:
		t.Fatal("the test's context ended before the handler returned")
	case settled.Snooze != "":
		outcome.Status = Snoozed
	case settled.Final:
		outcome.Status = Final
	case settled.RetryAfter != "":
		outcome.Status = Retry
	case settled.Error != "":
		outcome.Status = Failed
	}
	return outcome
}

// leaseOf returns the lease that the server would grant for a task.
func leaseOf(task horolog.Submission, attempt Attempt) ([]byte, error) {
	target, number := task.Target, cmp.Or(attempt.Number, 1)
	if target.Queue == "" {
		return nil, errors.New("the task has no queue")
	}
	if task.DueAt.IsZero() {
		task.DueAt = time.Now()
	}
	lease := map[string]any{
		"app": task.App, "id": cmp.Or(task.ID, "test"), "queue": target.Queue, "key": target.Key, "payload": target.Payload,
		"attempt": number, "fence": strconv.Itoa(number), "due_at": task.DueAt, "traceparent": attempt.TraceParent,
	}
	if attempt.Previous != nil {
		lease["progress"] = attempt.Previous
	}
	if target.Timeout != 0 {
		lease["timeout"] = target.Timeout.String()
	}
	if target.Invoke != "" {
		name := strings.TrimSuffix(target.Invoke, "()")
		if strings.Contains(name, "(") {
			return nil, fmt.Errorf("cannot run %s without a server, because it has arguments", target.Invoke)
		}
		lease["invoke"], lease["payload"] = map[string]any{"name": name}, target.Params
	}
	return json.Marshal(lease)
}

// resultText returns a result as the server stores it: a string as it is, any other value as JSON.
func resultText(result json.RawMessage) string {
	var text string
	if json.Unmarshal(result, &text) != nil {
		return string(result)
	}
	return text
}
