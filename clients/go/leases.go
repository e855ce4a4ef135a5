package horolog

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"
)

const (
	// progressInterval is the minimum interval between progress reports for one task.
	progressInterval = time.Second
	// extendRetryDelay is the delay after a failed lease extension.
	extendRetryDelay = time.Second
	// extendIntervalMin paces the extensions of a lease that cannot grow any more, because its task has timed out.
	extendIntervalMin = 250 * time.Millisecond
)

// activeLease is the lease of a task that occupies a slot. The runner's mutex guards its fields.
type activeLease struct {
	*attempt
	// until is the expiry time and extendAt the renewal time, both on the local clock.
	until, extendAt time.Time
	// progress is the last report. A failed attempt's settlement repeats it, because the two requests can be reordered.
	progress json.RawMessage
	// reports counts the handler's progress reports, and confirmed those that the server has received.
	reports, confirmed int
	// reportAt is the earliest time to send progress again.
	reportAt       time.Time
	lost, returned bool
	// revoked means that the lease is lost, but counts against the queue's concurrency limits until it is released.
	revoked bool
}

// lease is a leased task as the server returns it.
type lease struct {
	Lease    string          `json:"lease"`
	App      string          `json:"app"`
	ID       string          `json:"id"`
	Queue    string          `json:"queue"`
	Key      string          `json:"key"`
	Attempt  int             `json:"attempt"`
	Fence    uint64          `json:"fence,string"`
	DueAt    time.Time       `json:"due_at"`
	Payload  json.RawMessage `json:"payload"`
	Invoke   *invocation     `json:"invoke"`
	Progress json.RawMessage `json:"progress"`
	Until    time.Time       `json:"until"`
	Timeout  json.RawMessage `json:"timeout"`
	Trace    string          `json:"traceparent"`
	RunOf    struct {
		Schedule string    `json:"schedule"`
		Planned  time.Time `json:"planned"`
	} `json:"run_of"`
}

// leaseState is the server's view of a lease.
type leaseState struct {
	Lease   string    `json:"lease"`
	Until   time.Time `json:"until"`
	Lost    string    `json:"lost"`
	Revoked bool      `json:"revoked"`
	// Error is why a settlement was rejected.
	Error string `json:"error"`
}

// leaseStates is the response to settlements or extensions.
type leaseStates struct {
	Leases []leaseState `json:"leases"`
}

// accept returns the accept function of a request about n leases.
func (s *leaseStates) accept(n int) func(body []byte) bool {
	return func(body []byte) bool { return decodeFresh(body, s) && answersEach(s.Leases, n) }
}

// answersEach reports whether the states are horolog's results for n leases.
func answersEach(states []leaseState, n int) bool {
	return len(states) == n && !slices.ContainsFunc(states, func(state leaseState) bool { return state.Lease == "" })
}

// extension asks to renew a lease.
type extension struct {
	Lease    string          `json:"lease"`
	Progress json.RawMessage `json:"progress,omitempty"`

	held *activeLease
	// reports is the number of progress reports that this extension covers.
	reports int
}

// serverTime returns the server's time at the response, rounded up because the Date header has whole seconds. Leases
// expire by the server's clock.
func serverTime(a *apiResponse) time.Time {
	if now, err := http.ParseTime(a.date); err == nil {
		return now.Add(time.Second)
	}
	return time.Now()
}

// updateExpiry converts the server's expiry time to local expiry and renewal times.
func (h *activeLease) updateExpiry(until, serverNow time.Time) {
	now, left := time.Now(), until.Sub(serverNow)
	h.until, h.extendAt = now.Add(left), now.Add(max(left/3, extendIntervalMin))
}

func (h *activeLease) hasUnsentProgress() bool {
	return h.confirmed < h.reports
}

// lose stops extending the lease and tells the handler to stop.
func (h *activeLease) lose(cause error) {
	h.lost = true
	h.stop(cause)
}

// wake makes the extend loop recheck the leases.
func (r *runner) wake() {
	select {
	case r.due <- struct{}{}:
	default:
	}
}

// extend renews each lease when a third of it has elapsed or there is progress to report.
func (r *runner) extend(ctx context.Context) {
	outage := &outageLog{log: r.log, action: "extend leases"}
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-r.due:
		}
		due, expiry, next := r.dueExtensions()
		if len(due) > 0 {
			r.extendNow(ctx, due, expiry, outage)
			next = time.Now()
		}
		timer.Reset(time.Until(next))
	}
}

// dueExtensions returns one request's worth of extensions, the earliest expiry among them, and when the next is due.
func (r *runner) dueExtensions() (due []extension, expiry, next time.Time) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	now, size := time.Now(), 0
	expiry, next = now.Add(defaultTimeout), now.Add(defaultTimeout)
	for _, h := range r.active {
		if h.lost {
			continue
		}
		at, item := h.extendAt, extension{Lease: h.lease, held: h, reports: h.reports}
		if h.hasUnsentProgress() {
			at, item.Progress = earlier(at, h.reportAt), h.progress
		}
		itemSize := leaseOverhead + len(item.Progress)
		if at.After(now) || len(due) == leasesMax || size+itemSize > leaseBytesMax {
			next = earlier(next, at)
			continue
		}
		if item.Progress != nil {
			h.reportAt = now.Add(progressInterval)
		}
		due, size, expiry = append(due, item), size+itemSize, earlier(expiry, h.until)
	}
	return due, expiry, next
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func (r *runner) extendNow(ctx context.Context, due []extension, expiry time.Time, outage *outageLog) {
	left := time.Until(expiry)
	ctx, cancel := context.WithTimeout(ctx, max(left, extendRetryDelay))
	defer cancel()
	var decoded leaseStates
	// Limit each try, so that an unresponsive node does not let the leases expire.
	resp, err := r.post(ctx, request{
		path: "/v1/leases/extend", body: map[string]any{"worker": r.id, "leases": due},
		tryTimeout: max(left/3, extendRetryDelay), accept: decoded.accept(len(due)),
	}, len(due) > 1, outage)
	states := map[string]leaseState{}
	switch {
	case err == nil:
		for _, state := range decoded.Leases {
			states[state.Lease] = state
		}
	case isTooLargeForGateway(err) && len(due) > 1:
		for half := range slices.Chunk(due, (len(due)+1)/2) {
			r.extendNow(ctx, half, expiry, outage)
		}
		return
	case !r.worker.Client.isTransient(err):
		outage.failed(err)
	}
	r.update(func() {
		for _, item := range due {
			h := item.held
			switch state, answered := states[item.Lease]; {
			case !answered:
				if h.extendAt = time.Now().Add(extendRetryDelay); h.extendAt.After(h.until) {
					h.lose(ErrLost)
				}
			case state.Lost != "":
				h.revoked = state.Revoked
				h.lose(fmt.Errorf("%w: %s", ErrLost, state.Lost))
			default:
				h.updateExpiry(state.Until, serverTime(resp))
				h.confirmed = item.reports
			}
		}
	})
}
