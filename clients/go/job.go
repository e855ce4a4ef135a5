package horolog

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"
)

// Handler runs a task. The same handler can serve callbacks and a queue. An error triggers the task's retry policy;
// Final, RetryAfter, Snooze and ErrLater override that.
type Handler func(ctx context.Context, job *Job) error

// Middleware wraps a worker's handlers. It sees a panic of the handler as an error, and can change the outcome.
type Middleware func(next Handler) Handler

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
	// Name is the method that a queue task invokes, such as the name of its Definition.
	Name string
	// Previous is the progress reported by the previous attempt. For a queue task without any, it is the JSON null.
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
	// A json.RawMessage can hold invalid UTF-8, for which the server would reject the whole request.
	progress = bytes.ToValidUTF8(progress, []byte(replacementChar))
	if len(progress) > progressMax {
		return fmt.Errorf("progress is %d bytes; at most %d are allowed", len(progress), progressMax)
	}
	if j.report != nil {
		j.report(progress)
	}
	return nil
}

// Result returns the value passed to SetResult, or nil.
func (j *Job) Result() any {
	j.mutex.Lock()
	defer j.mutex.Unlock()
	return j.result
}
