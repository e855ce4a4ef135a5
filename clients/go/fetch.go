package horolog

import (
	"context"
	"encoding/json"
	"slices"
	"time"
)

const (
	// fetchWait is the long-poll timeout of a request for tasks.
	fetchWait = 4 * time.Second
	// fetchTryTimeout limits one try of a poll, including its wait, so that an unresponsive node delays a task by less
	// than ten seconds.
	fetchTryTimeout = 9 * time.Second
	// outcomeWait is how long outcomes wait for a pending request, so that a slow server does not let their leases
	// expire.
	outcomeWait = time.Second
)

// pollResponse holds the results of a poll's settlements, and new tasks.
type pollResponse struct {
	Settled []leaseState `json:"settled"`
	Tasks   []lease      `json:"tasks"`
}

// decode reports whether body is horolog's response to a poll with this many settlements.
func (p *pollResponse) decode(body []byte, settlements int) bool {
	if !decodeFresh(body, p) || !answersEach(p.Settled, settlements) {
		return false
	}
	if len(p.Tasks) == 0 {
		return hasField(body, "tasks")
	}
	return !slices.ContainsFunc(p.Tasks, func(task lease) bool { return task.Lease == "" })
}

// fetch polls in a loop, requesting one task per free slot. Handlers run under tasks and requests under polls; running
// ends when the worker begins to stop.
func (r *runner) fetch(tasks, polls, running context.Context) error {
	outage := &outageLog{log: r.log, action: "fetch tasks"}
	// Reusing the id after a lost response returns the same tasks.
	for id, failures := newID(), 0; ; {
		r.await(func() bool { return r.stopping || len(r.active) < r.slots })
		if r.stopping || running.Err() != nil {
			r.mutex.Unlock()
			return nil
		}
		free, outcomes := min(r.slots-len(r.active), leasesMax), r.takeForPoll()
		// Outcomes need prompt confirmation, and an unhealthy worker a prompt response.
		wait := fetchWait
		if len(outcomes) > 0 || failures > 0 || r.requestErr != nil {
			wait = 0
		}
		r.polling, r.fetchBusy = true, wait > 0
		r.changed.Broadcast()
		r.mutex.Unlock()
		slow := time.AfterFunc(outcomeWait, func() { r.update(func() { r.fetchBusy = true }) })

		var decoded pollResponse
		accept := func(body []byte) bool { return decoded.decode(body, len(outcomes)) }
		body := map[string]any{
			"worker": r.id, "queues": r.queues, "max": free, "wait": formatDuration(wait), "request": id, "settle": outcomes,
		}
		poll := request{path: "/v1/leases", body: body, longPoll: wait, tryTimeout: fetchTryTimeout - wait, accept: accept}
		if len(outcomes) > 0 {
			poll.tryTimeout = reportTryTimeout
		}
		resp, err := r.post(polls, poll, len(outcomes) > 0, outage)
		slow.Stop()
		if err == nil {
			id, failures = newID(), 0
			r.update(func() { r.polling, r.fetchBusy = false, false })
			r.confirm(outcomes, decoded.Settled)
			now := serverTime(resp)
			for _, task := range decoded.Tasks {
				r.start(tasks, task, now)
			}
			continue
		}
		// If an outcome may be at fault, the next poll shows whether the poll itself is invalid.
		suspect := len(outcomes) > 0 && (isRejected(err) || isTooLargeForGateway(err))
		r.update(func() { r.polling, r.fetchBusy = false, true })
		r.requeue(outcomes, err)
		if suspect || running.Err() != nil {
			continue
		}
		if !r.worker.Client.isTransient(err) {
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
