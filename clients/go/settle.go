package horolog

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"
)

const (
	// reportTryTimeout limits one try to report outcomes or to deregister, so that unresponsive nodes leave time for
	// another before the leases expire.
	reportTryTimeout = 3 * time.Second
	// leasesMax is the maximum number of leases in one request.
	leasesMax = 1_000
	// leaseBytesMax bounds the settlements or extensions in one request. It leaves room for the rest of a poll within
	// the server's limit of 1 MiB.
	leaseBytesMax = 768 << 10
	// leaseOverhead exceeds the size of a lease id with the names and fixed-size values of all fields.
	leaseOverhead = 256
	// maxEscapeBytes is the most that one byte of a string takes in JSON.
	maxEscapeBytes = len(`\u0000`)
)

// settlement is the outcome of a lease, as reported to the server.
type settlement struct {
	Lease      string          `json:"lease"`
	OK         *bool           `json:"ok,omitempty"`
	Result     json.RawMessage `json:"result,omitempty"`
	Error      string          `json:"error,omitempty"`
	RetryAfter string          `json:"retry_after,omitempty"`
	Final      bool            `json:"final,omitempty"`
	Release    bool            `json:"release,omitempty"`
	Snooze     string          `json:"snooze,omitempty"`
	// Progress is passed to the next attempt.
	Progress json.RawMessage `json:"progress,omitempty"`

	// batchMax, if not zero, limits the settlements in its request, because a larger one was refused. It then does not
	// go with a poll.
	batchMax int
	// lastResort marks the plain failure that replaces a rejected settlement.
	lastResort bool
	// expectLost means that the lease is known to be lost. The settlement only frees a cancelled task's key.
	expectLost bool
}

func failureSettlement(lease, message string) settlement {
	return settlement{Lease: lease, OK: new(bool), Error: truncate(message, maxErrorBytes)}
}

// maxSize is an upper bound of the encoded size.
func (s settlement) maxSize() int {
	return leaseOverhead + len(s.Result) + len(s.Progress) + maxEscapeBytes*len(s.Error)
}

// settle reports the outcomes that cannot go with the next poll.
func (r *runner) settle(ctx context.Context) {
	outage := &outageLog{log: r.log, action: "report outcomes"}
	for failures := 0; ; {
		r.await(func() bool {
			noPollSoon := r.fetchBusy || r.stopping || len(r.active) >= r.slots
			return r.stopped || len(r.settlements) > 0 && (noPollSoon || r.settlements[0].batchMax > 0)
		})
		if ctx.Err() != nil {
			if unsent := len(r.settlements); unsent > 0 {
				r.log.Warn("stopping with unreported outcomes", "tasks", unsent)
			}
			r.mutex.Unlock()
			return
		}
		outcomes := r.take(r.batchSize())
		r.mutex.Unlock()
		var decoded leaseStates
		_, err := r.post(ctx, request{
			path: "/v1/leases/settle", body: map[string]any{"leases": outcomes},
			tryTimeout: reportTryTimeout, accept: decoded.accept(len(outcomes)),
		}, len(outcomes) > 1, outage)
		switch {
		case err == nil:
			failures = 0
			r.confirm(outcomes, decoded.Leases)
		case len(outcomes) > 1 && (isRejected(err) || isTooLargeForGateway(err)):
			r.requeue(outcomes, err)
		case isRejected(err):
			r.confirm(outcomes, []leaseState{{Lease: outcomes[0].Lease, Error: err.Error()}})
		case r.worker.Client.isTransient(err):
			r.requeue(outcomes, err)
			failures++
			sleep(ctx, pauseAfter(err, failures))
		default:
			r.log.Warn("cannot report outcomes", "tasks", len(outcomes), "error", err)
			r.confirm(outcomes, nil)
		}
	}
}

// batchSize returns how many of the leading settlements can share a request. The caller must hold the mutex.
func (r *runner) batchSize() int {
	size, limit := 0, leasesMax
	for n, outcome := range r.settlements {
		size, limit = size+outcome.maxSize(), min(limit, cmp.Or(outcome.batchMax, limit))
		if n >= limit || size > leaseBytesMax {
			return n
		}
	}
	return len(r.settlements)
}

// takeForPoll removes the leading settlements that can go with a poll. The caller must hold the mutex.
func (r *runner) takeForPoll() []settlement {
	n := r.batchSize()
	if refused := slices.IndexFunc(r.settlements[:n], func(s settlement) bool { return s.batchMax > 0 }); refused >= 0 {
		n = refused
	}
	return r.take(n)
}

// take removes n settlements, which the caller must pass to confirm or requeue. The caller must hold the mutex.
func (r *runner) take(n int) []settlement {
	taken := append([]settlement{}, r.settlements[:n]...)
	r.settlements = slices.Delete(r.settlements, 0, n)
	r.sending += n
	return taken
}

// requeue returns the settlements of a failed request to the queue, in smaller batches if that may help.
func (r *runner) requeue(sent []settlement, err error) {
	batchMax := 0
	if isRejected(err) {
		batchMax = 1
	} else if isTooLargeForGateway(err) {
		batchMax = max(len(sent)/2, 1)
	}
	r.update(func() {
		r.sending -= len(sent)
		for _, outcome := range sent {
			outcome.batchMax = cmp.Or(batchMax, outcome.batchMax)
			r.settlements = append(r.settlements, outcome)
		}
	})
}

// confirm processes the server's results, and queues a replacement for each settlement that it rejected.
func (r *runner) confirm(sent []settlement, results []leaseState) {
	var replacements []settlement
	// Results are in the order of the request.
	for i, result := range results[:min(len(results), len(sent))] {
		switch outcome := sent[i]; {
		case outcome.expectLost:
		case result.Lost != "":
			r.log.Warn("an outcome arrived too late", "lease", outcome.Lease, "reason", result.Lost)
		case result.Error != "":
			r.log.Warn("the server rejected an outcome", "lease", outcome.Lease, "reason", result.Error)
			if !outcome.lastResort {
				replacements = append(replacements, outcome.replacement(result.Error))
			}
		}
	}
	r.update(func() {
		r.sending -= len(sent)
		r.settlements = append(r.settlements, replacements...)
	})
}

// replacement returns what to send after the server has rejected this settlement.
func (s settlement) replacement(reason string) settlement {
	if s.Snooze != "" {
		retry := failureSettlement(s.Lease, "snoozed, which this cluster counts as a retry")
		retry.RetryAfter, retry.Progress = s.Snooze, s.Progress
		return retry
	}
	plain := failureSettlement(s.Lease, "the server rejected the outcome: "+reason)
	plain.lastResort = true
	return plain
}
