package horolog

import (
	"context"
	"encoding/json"
	"errors"
	"time"
)

const (
	// fetchWait is the long-poll timeout of a request for tasks.
	fetchWait = 20 * time.Second
	// outcomeWait is how long outcomes wait for a pending request, so that a slow server does not let their leases
	// expire.
	outcomeWait = time.Second
)

// fetch polls in a loop, requesting one task per free slot. Handlers run under tasks and requests under polls; running
// ends when the worker begins to stop.
func (r *runner) fetch(tasks, polls, running context.Context) error {
	// Reusing the id after a lost response returns the same tasks.
	for id, failures := newID(), 0; ; {
		r.await(func() bool { return r.stopping || len(r.active) < r.slots })
		if r.stopping || running.Err() != nil {
			r.mutex.Unlock()
			return nil
		}
		free, outcomes := min(r.slots-len(r.active), leasesMax), r.takeBatch()
		// Outcomes need prompt confirmation, and an unhealthy worker a prompt response.
		wait := fetchWait
		if len(outcomes) > 0 || failures > 0 || r.requestErr != nil {
			wait = 0
		}
		r.polling, r.fetchBusy = true, wait > 0
		r.changed.Broadcast()
		r.mutex.Unlock()
		slow := time.AfterFunc(outcomeWait, func() { r.update(func() { r.fetchBusy = true }) })

		var decoded struct {
			Settled []leaseState `json:"settled"`
			Tasks   []lease      `json:"tasks"`
		}
		body := map[string]any{
			"worker": r.id, "queues": r.queues, "max": free, "wait": formatDuration(wait), "request": id, "settle": outcomes,
		}
		resp, err := r.post(polls, request{path: "/v1/leases", body: body, longPoll: wait}, &decoded)
		slow.Stop()
		if err == nil {
			id, failures = newID(), 0
			r.update(func() { r.polling, r.fetchBusy = false, false })
			r.confirm(outcomes, decoded.Settled)
			for _, task := range decoded.Tasks {
				r.start(tasks, task, serverTime(resp))
			}
			continue
		}
		// If an outcome may be at fault, the next poll shows whether the poll itself is invalid.
		suspect := len(outcomes) > 0 && errors.Is(err, ErrInvalid)
		r.update(func() { r.polling, r.fetchBusy = false, true })
		r.requeue(outcomes, suspect)
		if suspect || running.Err() != nil {
			continue
		}
		r.log.Warn("cannot fetch tasks", "error", err)
		if !isTransient(err) {
			return err
		}
		failures++
		sleep(running, pauseAfter(err, failures))
	}
}

// start runs a leased task in a slot, or releases it if the worker is stopping.
func (r *runner) start(ctx context.Context, task lease, serverNow time.Time) {
	h := new(activeLease)
	h.updateExpiry(task.Until, serverNow)
	h.attempt = newAttempt(ctx, task, func(progress json.RawMessage) {
		r.update(func() {
			h.progress = progress
			h.reports++
		})
		r.wake()
	})
	released := false
	r.update(func() {
		if released = r.stopping; released {
			r.settlements = append(r.settlements, settlement{Lease: task.Lease, Release: true})
			return
		}
		r.active[task.Lease] = h
	})
	if released {
		h.stop(ErrStopping)
		return
	}
	r.wake()
	go func() {
		defer h.stop(nil)
		outcome := h.run(r.worker)
		r.update(func() {
			h.returned = true
			// The pending poll would lease a released task again. Deregistering ends the poll first, then releases it.
			if !outcome.Release || h.lost || !r.polling {
				r.finish(h, outcome)
			}
		})
	}()
}

// finish frees the slot and queues the outcome, unless shutdown has given up on the handler. The caller must hold the
// mutex.
func (r *runner) finish(h *activeLease, outcome settlement) {
	if r.active[h.lease] != h {
		return
	}
	delete(r.active, h.lease)
	if h.lost {
		if !h.revoked {
			return
		}
		outcome = settlement{Lease: h.lease, Release: true, expectLost: true}
	} else if outcome.OK != nil || outcome.Snooze != "" || outcome.Release {
		outcome.Progress = h.progress
	}
	r.settlements = append(r.settlements, outcome)
}
