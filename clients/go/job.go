package horolog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"
)

// Handler runs a task. The same handler can serve callbacks and a queue. An error triggers the task's retry policy;
// Final, RetryAfter and ErrLater override that.
type Handler func(ctx context.Context, job *Job) error

// Job is one attempt at a task. A task can be delivered more than once; each attempt has a higher Fence.
type Job struct {
	App, ID string
	Attempt int
	Fence   uint64
	DueAt   time.Time
	// Payload is the callback body or the queue task's payload. If the task invokes a method, Methods decodes it.
	Payload json.RawMessage

	// Queue and Key are set for queue tasks.
	Queue, Key string
	// Previous is the progress reported by the previous attempt.
	Previous json.RawMessage

	// Schedule and PlannedAt identify the schedule and occurrence, if the task is a run of a schedule.
	Schedule  string
	PlannedAt time.Time
	// TraceParent is the trace that the task belongs to (W3C Trace Context), if any.
	TraceParent string
	// MessageID is a callback's webhook-id. It is the same for all attempts and is covered by the signature.
	MessageID string

	report func(progress json.RawMessage)
	mutex  sync.Mutex
	result any
}

// Decode unmarshals the payload. Errors are Final, because a retry would fail in the same way.
func (j *Job) Decode(v any) error {
	if err := json.Unmarshal(j.Payload, v); err != nil {
		return Final(err)
	}
	return nil
}

// SetResult sets the result that is stored with the task, truncated to 1 KiB.
func (j *Job) SetResult(v any) {
	j.mutex.Lock()
	defer j.mutex.Unlock()
	j.result = v
}

// progressMax is the server's limit. Exceeding it would fail the whole request, including other tasks' updates.
const progressMax = 4 << 10

// SetProgress reports progress to operators, and to the next attempt if this one fails: up to 4 KiB of JSON. Callbacks
// do not report progress.
func (j *Job) SetProgress(v any) error {
	progress, err := marshal(v)
	if err != nil {
		return err
	}
	if len(progress) > progressMax {
		return fmt.Errorf("progress is %d bytes; at most %d are allowed", len(progress), progressMax)
	}
	if j.report != nil {
		j.report(progress)
	}
	return nil
}

func (j *Job) currentResult() any {
	j.mutex.Lock()
	defer j.mutex.Unlock()
	return j.result
}

// ErrLater is returned by a callback handler that will report its result later with Client.Done.
var ErrLater = errors.New("the result follows later")

type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// Final wraps an error to fail the task permanently, without retries.
func Final(err error) error {
	return finalError{err}
}

type retryError struct {
	error
	after time.Duration
}

func (e retryError) Unwrap() error { return e.error }

// RetryAfter wraps an error to delay the next attempt by at least after.
func RetryAfter(err error, after time.Duration) error {
	return retryError{err, after}
}
