package horolog

// This file lets concurrent submits share a request. It works on single tries, below the retry loop, so every call
// keeps its own deadline, backoff and error.

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"time"
	"unicode/utf8"
)

const (
	// submitRequestsMax is the number of requests in flight to a node from which further submits wait.
	submitRequestsMax = 2
	// A shared request holds at most this many submits and bytes. The server allows 256 and 1 MiB.
	sharedSubmitsMax = 256
	sharedBytesMax   = 512 << 10
	// sharedTaskBytesMax is the size above which a task gets a request of its own.
	sharedTaskBytesMax = 256 << 10
	// submitWaitMax keeps a hung connection or a long round trip from holding up the waiting submits.
	submitWaitMax = 50 * time.Millisecond
	// sharingPause is how long a node gets only single submits after it, or a gateway, has refused a shared request.
	sharingPause = time.Minute
)

// submitQueue holds the submits that wait for a request to one node.
type submitQueue struct {
	client  *Client
	address string

	mutex    sync.Mutex
	inFlight int
	// waiting is empty unless timer is running, so no submit can be stranded.
	waiting []*waitingSubmit
	// size is the sum of the waiting entries' lengths.
	size        int
	timer       *time.Timer
	pausedUntil time.Time
}

// waitingSubmit is one try of one call.
type waitingSubmit struct {
	ctx context.Context
	// entry is its element of the shared request's body.
	entry []byte
	// reply receives one value, and has room for it.
	reply chan submitReply
	// sent is the request that it has left with, or nil. The queue's mutex guards it.
	sent *sharedRequest
}

// submitReply is a response or a failure. With neither, the caller sends the submit itself.
type submitReply struct {
	response *apiResponse
	failure  *Error
}

// sharedRequest is cancelled when its last caller has given up. The queue's mutex guards callers.
type sharedRequest struct {
	callers int
	cancel  context.CancelFunc
}

// trySubmit is try for a submit.
func (c *Client) trySubmit(ctx context.Context, address string, r request, body []byte) (*apiResponse, *Error) {
	// The server would reject a whole request for one task's invalid UTF-8.
	if len(body) > sharedTaskBytesMax || !utf8.Valid(body) || !c.canShare(ctx) {
		return c.try(ctx, address, r, body)
	}
	stored, found := c.submitQueues.Load(address)
	if !found {
		stored, _ = c.submitQueues.LoadOrStore(address, &submitQueue{client: c, address: address})
	}
	q := stored.(*submitQueue)
	if submit := q.join(ctx, r, body); submit != nil {
		reply := q.await(submit)
		switch {
		case reply.failure != nil:
			return nil, reply.failure
		case reply.response != nil:
			return c.interpret(address, r, reply.response)
		}
		q.mutex.Lock()
		q.inFlight++
		q.mutex.Unlock()
	}
	defer q.finish()
	return c.try(ctx, address, r, body)
}

// canShare reports whether nothing depends on the values of the caller's context, which a shared request lacks.
func (c *Client) canShare(ctx context.Context) bool {
	if httptrace.ContextClientTrace(ctx) != nil {
		return false
	}
	if c.HTTP == nil || c.ShareSubmits {
		return true
	}
	roundTripper := c.HTTP.Transport
	if roundTripper == nil {
		roundTripper = http.DefaultTransport
	}
	_, isPlain := roundTripper.(*http.Transport)
	return isPlain
}

// join adds a submit to the queue. If it need not wait, join counts it as in flight and returns nil.
func (q *submitQueue) join(ctx context.Context, r request, body []byte) *waitingSubmit {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	if q.inFlight < submitRequestsMax || q.isPaused() {
		q.inFlight++
		return nil
	}
	submit := &waitingSubmit{ctx: ctx, entry: submitEntry(r, body), reply: make(chan submitReply, 1)}
	if q.size+len(submit.entry) > sharedBytesMax {
		q.flush()
	}
	q.waiting = append(q.waiting, submit)
	q.size += len(submit.entry)
	if len(q.waiting) == sharedSubmitsMax {
		q.flush()
	} else if q.timer == nil {
		q.timer = time.AfterFunc(submitWaitMax, func() {
			q.mutex.Lock()
			defer q.mutex.Unlock()
			q.flush()
		})
	}
	return submit
}

// isPaused reports whether submits must go singly. The caller must hold the mutex.
func (q *submitQueue) isPaused() bool {
	return !q.pausedUntil.IsZero() && time.Now().Before(q.pausedUntil)
}

// submitEntry encodes a submit with its headers, followed by a comma.
func submitEntry(r request, task []byte) []byte {
	parts := [][]byte{[]byte(`{"task":`), task}
	if r.idempotencyKey != "" {
		parts = append(parts, appendString([]byte(`,"idempotency_key":`), r.idempotencyKey))
	}
	if r.traceParent != "" {
		parts = append(parts, appendString([]byte(`,"traceparent":`), r.traceParent))
	}
	return slices.Concat(append(parts, []byte("},"))...)
}

// await returns the submit's reply, or withdraws the submit when its context ends.
func (q *submitQueue) await(submit *waitingSubmit) submitReply {
	select {
	case reply := <-submit.reply:
		return reply
	case <-submit.ctx.Done():
	}
	q.mutex.Lock()
	defer q.mutex.Unlock()
	if i := slices.Index(q.waiting, submit); i >= 0 {
		q.waiting = slices.Delete(q.waiting, i, i+1)
		q.size -= len(submit.entry)
	} else if submit.sent != nil {
		if submit.sent.callers--; submit.sent.callers == 0 {
			submit.sent.cancel()
		}
	}
	return submitReply{failure: networkError(submit.sent != nil, context.Cause(submit.ctx))}
}

// finish ends a request in flight, which lets the waiting submits leave.
func (q *submitQueue) finish() {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	q.inFlight--
	q.flush()
}

// flush sends the waiting submits. The caller must hold the mutex.
func (q *submitQueue) flush() {
	if q.timer != nil {
		q.timer.Stop()
	}
	// A caller whose context has ended may not have withdrawn its submit yet.
	submits := slices.DeleteFunc(q.waiting, func(submit *waitingSubmit) bool { return submit.ctx.Err() != nil })
	size := q.size
	q.waiting, q.size, q.timer = nil, 0, nil
	if len(submits) <= 1 || q.isPaused() {
		for _, submit := range submits {
			submit.reply <- submitReply{}
		}
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	shared := &sharedRequest{callers: len(submits), cancel: cancel}
	for _, submit := range submits {
		submit.sent = shared
	}
	q.inFlight++
	go func() {
		defer cancel()
		q.send(ctx, submits, size)
	}()
}

// send makes the shared request, and replies to each submit.
func (q *submitQueue) send(ctx context.Context, submits []*waitingSubmit, size int) {
	const prefix, suffix = `{"submits":[`, `]}`
	body := append(make([]byte, 0, len(prefix)+size+len(suffix)), prefix...)
	for _, submit := range submits {
		body = append(body, submit.entry...)
	}
	// The suffix replaces the last entry's comma.
	body = append(body[:len(body)-1], suffix...)

	var responses []apiResponse
	r := request{method: http.MethodPost, path: "/v1/tasks/submits", body: json.RawMessage(body)}
	r.accept = func(body []byte) bool {
		responses = splitResults(body)
		return len(responses) == len(submits)
	}
	_, failure := q.client.try(ctx, q.address, r, body)
	refused := failure != nil && refusesSharing(failure.Status)
	if refused {
		q.mutex.Lock()
		q.pausedUntil = time.Now().Add(sharingPause)
		q.mutex.Unlock()
	}
	q.finish()
	for i, submit := range submits {
		switch {
		case refused:
			submit.reply <- submitReply{}
		case failure != nil:
			own := *failure
			submit.reply <- submitReply{failure: &own}
		default:
			submit.reply <- submitReply{response: &responses[i]}
		}
	}
}

// sharedResponse is the response to a shared request.
type sharedResponse[Body any] struct {
	Results []struct {
		Status int    `json:"status"`
		ETag   string `json:"etag"`
		Body   Body   `json:"body"`
	} `json:"results"`
}

// splitResults returns each submit's response, or nil if body is not the response to a shared request.
func splitResults(body []byte) []apiResponse {
	// Decoding dominates the cost of a submit, so the usual case, in which all succeeded, takes a single pass.
	var tasks sharedResponse[Task]
	allStored := decode(body, &tasks) == nil
	responses := make([]apiResponse, len(tasks.Results))
	for i := range responses {
		result := &tasks.Results[i]
		allStored = allStored && result.Status/100 == 2 && result.Body.isComplete()
		responses[i] = apiResponse{status: result.Status, etag: result.ETag, task: &result.Body}
	}
	if allStored {
		return responses
	}
	var mixed sharedResponse[json.RawMessage]
	if json.Unmarshal(body, &mixed) != nil {
		return nil
	}
	responses = make([]apiResponse, len(mixed.Results))
	for i, result := range mixed.Results {
		responses[i] = apiResponse{status: result.Status, etag: result.ETag, body: result.Body}
	}
	return responses
}

// refusesSharing reports whether single submits may succeed where a shared request got this status.
func refusesSharing(status int) bool {
	return status/100 == 4 && status != http.StatusRequestTimeout && status != http.StatusTooManyRequests
}
