package horolog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// roundTrip is how long slowNode takes for a request.
const roundTrip = time.Second

// slowNode answers submits on the test's clock.
type slowNode struct {
	t      *testing.T
	client *Client
	// sharedStatus, if set, is a gateway's response to a shared request.
	sharedStatus int

	mutex sync.Mutex
	// requests holds the task ids of each request, and aborted counts those that were cancelled.
	requests [][]string
	aborted  int
}

type callerKey struct{}

// newBusyNode returns a node to which further submits have to wait.
func newBusyNode(t *testing.T, sharedStatus int) *slowNode {
	n := &slowNode{t: t, sharedStatus: sharedStatus}
	n.client = &Client{Addresses: []string{"http://a"}, HTTP: &http.Client{Transport: n}, ShareSubmits: true}
	t.Cleanup(func() { time.Sleep(time.Hour) })
	n.occupy()
	return n
}

func (n *slowNode) occupy() {
	for range submitRequestsMax {
		n.start(n.t.Context(), "busy", nil)
	}
}

// start returns once the submit is blocked.
func (n *slowNode) start(ctx context.Context, id string, payload any) <-chan error {
	result := make(chan error, 1)
	go func() {
		task, err := n.client.Submit(ctx, Submission{ID: id, Target: Queue("q", payload)})
		if err == nil && task.ID != id {
			err = fmt.Errorf("%s got the result of %s", id, task.ID)
		}
		result <- err
	}()
	synctest.Wait()
	return result
}

// sizes lists the number of submits in each request, without those of occupy.
func (n *slowNode) sizes() string {
	synctest.Wait()
	n.mutex.Lock()
	defer n.mutex.Unlock()
	var sizes []int
	for _, ids := range n.requests {
		if ids[0] != "busy" {
			sizes = append(sizes, len(ids))
		}
	}
	return fmt.Sprint(sizes)
}

func (n *slowNode) RoundTrip(r *http.Request) (*http.Response, error) {
	var body struct {
		ID      string
		Submits []struct{ Task struct{ ID string } }
	}
	if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
		return nil, err
	}
	ids, reply := []string{body.ID}, any(Task{ID: body.ID, Stage: Scheduled})
	isShared := body.Submits != nil
	if isShared {
		var results []any
		ids = nil
		for _, submit := range body.Submits {
			ids = append(ids, submit.Task.ID)
			results = append(results, map[string]any{"status": 201, "body": Task{ID: submit.Task.ID, Stage: Scheduled}})
		}
		reply = map[string]any{"results": results}
		if r.Context().Value(callerKey{}) != nil {
			n.t.Error("a shared request has one caller's context")
		}
	}
	n.mutex.Lock()
	n.requests = append(n.requests, ids)
	n.mutex.Unlock()
	if !sleep(r.Context(), roundTrip) {
		n.mutex.Lock()
		defer n.mutex.Unlock()
		n.aborted++
		return nil, r.Context().Err()
	}
	response := httptest.NewRecorder()
	if isShared && n.sharedStatus != 0 {
		http.Error(response, "no", n.sharedStatus)
	} else {
		_ = json.NewEncoder(response).Encode(reply)
	}
	return response.Result(), nil
}

func isKind(t *testing.T, err error, kinds ...error) {
	t.Helper()
	if slices.ContainsFunc(kinds, func(kind error) bool { return !errors.Is(err, kind) }) {
		t.Fatalf("got %v, want %v", err, kinds)
	}
}

func TestSharingStartsAfterLongestWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, ctx := newBusyNode(t, 0), context.WithValue(t.Context(), callerKey{}, true)
		equal(t, len(n.requests), submitRequestsMax)
		a, b := n.start(ctx, "a", nil), n.start(ctx, "b", nil)
		time.Sleep(submitWaitMax - 1)
		equal(t, n.sizes(), "[]")
		time.Sleep(time.Nanosecond)
		equal(t, n.sizes(), "[2]")
		equal(t, errors.Join(<-a, <-b), nil)
	})
}

func TestSharingStartsWhenRequestEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newBusyNode(t, 0)
		time.Sleep(roundTrip - 1)
		a, b := n.start(t.Context(), "a", nil), n.start(t.Context(), "b", nil)
		time.Sleep(time.Nanosecond)
		equal(t, n.sizes(), "[2]")
		equal(t, errors.Join(<-a, <-b), nil)
	})
}

func TestSharingLimits(t *testing.T) {
	for _, c := range []struct {
		submits int
		payload any
		atOnce  string
	}{
		{sharedSubmitsMax + 1, nil, "[256]"},
		{4, strings.Repeat("x", sharedBytesMax/4), "[3]"},
		{2, strings.Repeat("x", sharedTaskBytesMax), "[1 1]"},
		{2, json.RawMessage("\"\xff\""), "[1 1]"},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newBusyNode(t, 0)
			var results []<-chan error
			for i := range c.submits {
				results = append(results, n.start(t.Context(), fmt.Sprint(i), c.payload))
			}
			equal(t, n.sizes(), c.atOnce)
			for _, result := range results {
				equal(t, <-result, nil)
			}
		})
	}
}

func TestSharingKeepsCancellationsApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, started := newBusyNode(t, 0), time.Now()
		waiting, cancel := context.WithCancel(t.Context())
		hurried, release := context.WithTimeout(t.Context(), roundTrip/2)
		defer release()
		a, b, c := n.start(waiting, "a", nil), n.start(hurried, "b", nil), n.start(t.Context(), "c", nil)
		cancel()
		isKind(t, <-a, ErrUnavailable, context.Canceled)
		isKind(t, <-b, ErrUnknown, context.DeadlineExceeded)
		equal(t, time.Since(started), roundTrip/2)
		equal(t, <-c, nil)
		equal(t, fmt.Sprint(n.requests[submitRequestsMax:]), "[[b c]]")
	})
}

func TestSharingEndsWithLastCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newBusyNode(t, 0)
		ctx, cancel := context.WithTimeout(t.Context(), roundTrip/2)
		defer cancel()
		a, b := n.start(ctx, "a", nil), n.start(ctx, "b", nil)
		isKind(t, <-a, ErrUnknown)
		isKind(t, <-b, ErrUnknown)
		synctest.Wait()
		equal(t, n.aborted, 1)
	})
}

func TestSharingPausesAfterRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newBusyNode(t, http.StatusForbidden)
		submitTwo := func() {
			a, b := n.start(t.Context(), "a", nil), n.start(t.Context(), "b", nil)
			equal(t, errors.Join(<-a, <-b), nil)
		}
		submitTwo()
		equal(t, n.sizes(), "[2 1 1]")
		n.occupy()
		submitTwo()
		equal(t, n.sizes(), "[2 1 1 1 1]")
		time.Sleep(sharingPause)
		n.occupy()
		submitTwo()
		equal(t, n.sizes(), "[2 1 1 1 1 2 1 1]")
	})
}

func TestSharingFailsEachCallerWithItsOwnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newBusyNode(t, http.StatusBadGateway)
		ctx, cancel := context.WithTimeout(t.Context(), submitWaitMax+roundTrip+time.Millisecond)
		defer cancel()
		a, b := n.start(ctx, "a", nil), n.start(ctx, "b", nil)
		first, second := <-a, <-b
		isKind(t, first, ErrUnknown, errForeign)
		isKind(t, second, ErrUnknown, errForeign)
		equal(t, first == second, false)
	})
}

func TestSharingSparesCallsWhoseContextMatters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newBusyNode(t, 0)
		n.start(httptrace.WithClientTrace(t.Context(), new(httptrace.ClientTrace)), "traced", nil)
		equal(t, n.sizes(), "[1]")
		n.client.ShareSubmits = false
		n.start(t.Context(), "wrapped", nil)
		equal(t, n.sizes(), "[1 1]")
	})
	for _, plain := range []*http.Client{nil, {}, {Transport: new(http.Transport)}} {
		equal(t, (&Client{HTTP: plain}).canShare(t.Context()), true)
	}
}

func TestSharingWithRealNodeAndRandomDeadlines(t *testing.T) {
	client, ctx := realClient(t), testContext(t)
	var callers sync.WaitGroup
	for caller := range 32 {
		callers.Go(func() {
			for i := range 10 {
				task := Submission{App: "sharing", ID: fmt.Sprint(caller, "-", i), Delay: time.Hour, Target: Queue("q", nil)}
				hurried, cancel := context.WithTimeout(ctx, time.Duration(i)*time.Millisecond)
				_, first := client.Submit(hurried, task)
				cancel()
				if errors.Is(first, ErrUnavailable) {
					// It had no effect, so other content must be accepted.
					task.Target.Payload = "other"
				}
				if stored, err := client.Submit(ctx, task); err != nil || stored.ID != task.ID || stored.ETag == "" {
					t.Error(task.ID, first, stored, err)
				}
			}
		})
	}
	callers.Wait()
}
