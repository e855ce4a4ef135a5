package horolog

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"
)

const (
	// A batch is sent once it reaches either of these limits.
	batchTasks = 1_000
	batchBytes = 4 << 20
	// The polling interval of Wait grows from pollIntervalMin to pollIntervalMax.
	pollIntervalMin = 50 * time.Millisecond
	pollIntervalMax = 2 * time.Second
)

// Submit submits a task. It is idempotent for the same ID and content. Concurrent submits may share a request.
func (c *Client) Submit(ctx context.Context, task Submission) (*Task, error) {
	if task.ID == "" {
		task.ID = newID()
	}
	r := request{method: http.MethodPost, path: "/v1/tasks", body: task, traceParent: c.traceParent(ctx), shareable: true}
	if task.Replace == "always" {
		r.idempotencyKey = newID()
	}
	return c.task(ctx, r)
}

// Submitted is the result for one task of SubmitMany.
type Submitted struct {
	ID string
	// Index is the task's log index.
	Index uint64
	// New is false if the same task already existed.
	New bool
	Err error
}

// SubmitMany submits tasks in batches and returns one result per task, in input order. A rejected task does not affect
// the others. The error joins the errors of all failed tasks.
func (c *Client) SubmitMany(ctx context.Context, tasks []Submission) ([]Submitted, error) {
	results := make([]Submitted, len(tasks))
	lines := make([][]byte, len(tasks))
	var pending []int
	for i, task := range tasks {
		if task.ID == "" {
			task.ID = newID()
		}
		results[i].ID = task.ID
		if lines[i], results[i].Err = marshal(task); results[i].Err == nil {
			pending = append(pending, i)
		}
	}
	for len(pending) > 0 {
		size, n := 0, 0
		for n < len(pending) && n < batchTasks && size < batchBytes {
			size += len(lines[pending[n]]) + 1
			n++
		}
		c.submitBatch(ctx, lines, pending[:n], results)
		pending = pending[n:]
	}
	var failed []error
	for _, result := range results {
		if result.Err != nil {
			failed = append(failed, fmt.Errorf("task %s: %w", result.ID, result.Err))
		}
	}
	return results, errors.Join(failed...)
}

// submitBatch resends the pending lines until each has a definitive result or the timeout expires.
func (c *Client) submitBatch(ctx context.Context, lines [][]byte, pending []int, results []Submitted) {
	ctx, cancel := context.WithTimeout(ctx, c.totalTimeout())
	defer cancel()
	for tries := 1; len(pending) > 0; tries++ {
		var body bytes.Buffer
		for _, i := range pending {
			body.Write(lines[i])
			body.WriteByte('\n')
		}
		r := request{method: http.MethodPost, path: "/v1/tasks/batch", body: body.Bytes(), traceParent: c.traceParent(ctx)}
		r.accept = startsWithResult
		resp, err := c.send(ctx, r)
		if err != nil {
			for _, i := range pending {
				results[i].recordFailure(err)
			}
			return
		}
		var retry []int
		pause := backoff(tries)
		decoded := bytes.Split(bytes.TrimSpace(resp.body), []byte("\n"))
		for n, i := range pending {
			// A truncated response leaves the outcome of the remaining tasks unknown.
			failure := &Error{Kind: ErrUnknown, Detail: "the response ended before this task's result"}
			if n < len(decoded) {
				failure = results[i].parseResult(decoded[n])
			}
			if failure == nil {
				results[i].Err = nil
				continue
			}
			if !r.retryable(failure) {
				results[i].Err = failure
				continue
			}
			results[i].recordFailure(failure)
			retry = append(retry, i)
			pause = max(pause, failure.RetryAfter)
		}
		pending = retry
		if len(pending) > 0 && (!hasTimeFor(ctx, pause) || !sleep(ctx, pause)) {
			return
		}
	}
}

// recordFailure stores err, unless an earlier try may have taken effect.
func (s *Submitted) recordFailure(err error) {
	if !errors.Is(s.Err, ErrUnknown) {
		s.Err = err
	}
}

// batchResult is one line of the response to a batch: a stored task or a problem.
type batchResult struct {
	problem
	ID    string `json:"id"`
	Index uint64 `json:"index"`
}

// parseBatchResult reports whether the line is one that horolog writes.
func parseBatchResult(line []byte) (result batchResult, ok bool) {
	if json.Unmarshal(line, &result) != nil {
		return result, false
	}
	return result, result.Status/100 == 2 && result.ID != "" || result.Status >= http.StatusBadRequest && result.isOwn()
}

func startsWithResult(body []byte) bool {
	first, _, _ := bytes.Cut(body, []byte("\n"))
	_, ok := parseBatchResult(first)
	return ok
}

func (s *Submitted) parseResult(line []byte) *Error {
	decoded, ok := parseBatchResult(line)
	if !ok {
		return &Error{Kind: ErrUnknown, Detail: "the response has no valid result for this task"}
	}
	if decoded.Status >= http.StatusBadRequest {
		return decoded.err()
	}
	s.Index, s.New = decoded.Index, decoded.Status == http.StatusCreated
	return nil
}

// Get reads a task.
func (c *Client) Get(ctx context.Context, app, id string) (*Task, error) {
	return c.task(ctx, request{method: http.MethodGet, path: taskPath(app, id)})
}

// Cancel cancels a pending or leased task. No delivery starts after a successful cancellation.
func (c *Client) Cancel(ctx context.Context, app, id string) (*Task, error) {
	return c.task(ctx, request{method: http.MethodDelete, path: taskPath(app, id)})
}

// Change updates a task that has not started.
func (c *Client) Change(ctx context.Context, app, id string, patch Patch) (*Task, error) {
	return c.task(ctx, request{method: http.MethodPatch, path: taskPath(app, id), body: patch, ifMatch: patch.IfMatch})
}

// Done completes a task externally, for example after its webhook returned 202.
func (c *Client) Done(ctx context.Context, app, id string, outcome Outcome) (*Task, error) {
	body := map[string]any{"ok": outcome.Error == ""}
	if outcome.Error != "" {
		body["error"] = truncate(outcome.Error, maxErrorBytes)
	}
	if outcome.Result != nil {
		body["result"] = storedResult(outcome.Result)
	}
	if outcome.Fence != 0 {
		body["fence"] = outcome.Fence
	}
	return c.task(ctx, request{method: http.MethodPost, path: taskPath(app, id) + "/done", body: body})
}

// Wait blocks until the task has finished or the context is done. A task that succeeded has its Result. Wait continues
// through an outage until the context's deadline or, if it has none, for the client's Timeout.
func (c *Client) Wait(ctx context.Context, app, id string) (*Task, error) {
	_, hasDeadline := ctx.Deadline()
	answeredAt := time.Now()
	for pause := pollIntervalMin; ; pause = min(pause*3/2, pollIntervalMax) {
		task, err := c.Get(ctx, app, id)
		switch {
		case err == nil && task.Stage.Final():
			return task, nil
		case err == nil:
			answeredAt = time.Now()
		case !c.isTransient(err), !hasDeadline && time.Since(answeredAt)+pauseAfter(err, 1) > c.totalTimeout():
			return nil, err
		}
		if !sleep(ctx, pause) {
			if err != nil {
				return nil, fmt.Errorf("%w: %w", context.Cause(ctx), err)
			}
			return task, context.Cause(ctx)
		}
	}
}

// task calls a route that responds with a task.
func (c *Client) task(ctx context.Context, r request) (*Task, error) {
	task := new(Task)
	r.accept = func(body []byte) bool {
		*task = Task{}
		// Applications' stubs for Wait respond with as little as a final stage.
		return decode(body, task) == nil && (task.isComplete() || r.method == http.MethodGet && task.Stage.Final())
	}
	resp, err := c.send(ctx, r)
	if err != nil {
		return nil, err
	}
	if resp.task != nil {
		*task = *resp.task
	}
	task.ETag = resp.etag
	return task, nil
}

func (t *Task) isComplete() bool {
	return t.ID != "" && t.Stage != ""
}

func taskPath(app, id string) string {
	return "/v1/tasks/" + url.PathEscape(app) + "/" + url.PathEscape(id)
}

// newID returns a UUIDv7. Time-ordered ids keep tasks that are submitted together adjacent.
func newID() string {
	var id [16]byte
	// rand.Read is documented never to fail.
	_, _ = rand.Read(id[:])
	ms := uint64(time.Now().UnixMilli())
	binary.BigEndian.PutUint32(id[:], uint32(ms>>16))
	binary.BigEndian.PutUint16(id[4:], uint16(ms))
	id[6] = id[6]&0x0f | 0x70
	id[8] = id[8]&0x3f | 0x80
	text := hex.EncodeToString(id[:])
	return text[:8] + "-" + text[8:12] + "-" + text[12:16] + "-" + text[16:20] + "-" + text[20:]
}
