package horolog

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"
)

// activeLease is the lease of a running task.
type activeLease struct {
	job    *Job
	cancel context.CancelCauseFunc
	// until is the expiry time and extendAt the renewal time, both on the local clock.
	until, extendAt time.Time
	// progress is the last report. A failed attempt's settlement repeats it, because the two requests can be reordered.
	progress     json.RawMessage
	progressSent bool
	reported     time.Time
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

// settlement is the outcome of a lease, as reported to the server.
type settlement struct {
	Lease      string `json:"lease"`
	OK         *bool  `json:"ok,omitempty"`
	Result     any    `json:"result,omitempty"`
	Error      string `json:"error,omitempty"`
	RetryAfter string `json:"retry_after,omitempty"`
	Final      bool   `json:"final,omitempty"`
	Release    bool   `json:"release,omitempty"`
	// Progress is passed to the next attempt.
	Progress json.RawMessage `json:"progress,omitempty"`
}

// leaseState is the server's view of a lease.
type leaseState struct {
	Lease string    `json:"lease"`
	Until time.Time `json:"until"`
	Lost  string    `json:"lost"`
}

// serverTime returns the server's time at the response, rounded up because the Date header has whole seconds. Leases
// expire by the server's clock.
func serverTime(a *apiResponse) time.Time {
	if now, err := http.ParseTime(a.header.Get("Date")); err == nil {
		return now.Add(time.Second)
	}
	return time.Now()
}

// updateExpiry converts the server's expiry time to local expiry and renewal times.
func (h *activeLease) updateExpiry(until, serverNow time.Time) {
	now, left := time.Now(), until.Sub(serverNow)
	h.until, h.extendAt = now.Add(left), now.Add(left/3)
}

// settle reports outcomes while a long poll is pending. Otherwise they go with the next poll.
func (w *Worker) settle(ctx context.Context) {
	for {
		w.await(func() bool { return w.stopped || len(w.settlements) > 0 && (w.polling || w.stopping) })
		outcomes := w.takeSettlements()
		w.mutex.Unlock()
		if len(outcomes) == 0 {
			return
		}
		var decoded struct {
			Leases []leaseState `json:"leases"`
		}
		err := w.Client.Do(ctx, http.MethodPost, "/v1/leases/settle", map[string]any{"leases": outcomes}, &decoded)
		w.update(func() {
			w.sending -= len(outcomes)
			if err != nil && isRetryable(err) && ctx.Err() == nil {
				w.settlements = append(w.settlements, outcomes...)
			}
		})
		if err != nil {
			w.log().Warn("cannot report outcomes", "tasks", len(outcomes), "error", err)
			continue
		}
		w.logLateOutcomes(decoded.Leases)
	}
}

func (w *Worker) logLateOutcomes(leases []leaseState) {
	for _, lease := range leases {
		if lease.Lost != "" {
			w.log().Warn("an outcome arrived too late", "lease", lease.Lease, "reason", lease.Lost)
		}
	}
}

// wake makes the extend loop recheck the leases.
func (w *Worker) wake() {
	select {
	case w.due <- struct{}{}:
	default:
	}
}

// extend renews each lease when a third of it has elapsed or there is progress to report.
func (w *Worker) extend(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-w.due:
		}
		now, next := time.Now(), time.Now().Add(fetchWait)
		due := map[string]*activeLease{}
		w.mutex.Lock()
		for lease, h := range w.active {
			at := h.extendAt
			if reportAt := h.reported.Add(progressInterval); h.progress != nil && !h.progressSent && reportAt.Before(at) {
				at = reportAt
			}
			if !at.After(now) && len(due) < leasesMax {
				due[lease] = h
			} else if at.Before(next) {
				next = at
			}
		}
		w.mutex.Unlock()
		if len(due) > 0 {
			w.extendNow(ctx, due)
			next = time.Now()
		}
		timer.Reset(time.Until(next))
	}
}

func (w *Worker) extendNow(ctx context.Context, due map[string]*activeLease) {
	type extension struct {
		Lease    string          `json:"lease"`
		Progress json.RawMessage `json:"progress,omitempty"`
	}
	var leases []extension
	until := time.Now().Add(fetchWait)
	w.mutex.Lock()
	for lease, h := range due {
		item := extension{Lease: lease}
		if h.progress != nil && !h.progressSent {
			item.Progress = h.progress
			h.progressSent, h.reported = true, time.Now()
		}
		leases = append(leases, item)
		if h.until.Before(until) {
			until = h.until
		}
	}
	w.mutex.Unlock()
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	// Limit each try, so that an unresponsive node does not let the leases expire.
	tryTimeout := max(time.Until(until)/3, extendRetryDelay)
	var decoded struct {
		Leases []leaseState `json:"leases"`
	}
	body := map[string]any{"worker": w.id, "leases": leases}
	resp, err := w.Client.call(ctx, request{
		method: http.MethodPost, path: "/v1/leases/extend", body: body, tryTimeout: tryTimeout,
	}, &decoded)
	if err != nil {
		w.log().Warn("cannot extend leases", "tasks", len(due), "error", err)
		for lease, h := range due {
			expired := false
			w.update(func() {
				h.progressSent = false
				h.extendAt = time.Now().Add(extendRetryDelay)
				expired = h.extendAt.After(h.until)
			})
			if expired {
				w.abandon(lease, ErrLost)
			}
		}
		return
	}
	for _, state := range decoded.Leases {
		if state.Lost != "" {
			w.abandon(state.Lease, fmt.Errorf("%w: %s", ErrLost, state.Lost))
		} else if h := due[state.Lease]; h != nil {
			w.update(func() { h.updateExpiry(state.Until, serverTime(resp)) })
		}
	}
}

// abandon cancels a task whose lease this worker has lost.
func (w *Worker) abandon(lease string, cause error) {
	w.update(func() {
		if h := w.active[lease]; h != nil {
			h.cancel(cause)
			delete(w.active, lease)
		}
	})
}
