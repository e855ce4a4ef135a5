package horolog

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"sync"
	"time"
)

// shutdownTimeout is how long handlers may clean up after the grace period. It also bounds each later step of shutdown.
const shutdownTimeout = 5 * time.Second

// runner is the state of one call of Worker.Run. Three loops share it: fetch, settle and extend.
type runner struct {
	worker *Worker
	log    *slog.Logger
	id     string
	queues []string
	slots  int
	// due wakes the loop that extends leases.
	due chan struct{}

	mutex sync.Mutex
	// changed is broadcast whenever one of the fields below changes.
	changed *sync.Cond
	// active has one entry per occupied slot.
	active      map[string]*activeLease
	settlements []settlement
	// sending is the number of settlements in flight.
	sending int
	// polling means that a request for tasks is pending.
	polling bool
	// fetchBusy means that the next poll is too far away for settlements to wait for it.
	fetchBusy bool
	stopping  bool
	stopped   bool
	// requestErr is the error of the latest request to the cluster.
	requestErr error
}

func newRunner(w *Worker, queues []string) *runner {
	r := &runner{
		worker: w, log: w.log(), id: newID(), queues: queues, slots: w.slots(),
		due: make(chan struct{}, 1), active: map[string]*activeLease{}, requestErr: errNoResponse,
	}
	r.changed = sync.NewCond(&r.mutex)
	return r
}

func (r *runner) run(ctx context.Context) error {
	// These requests outlive ctx, because running tasks still need them.
	calls, endCalls := context.WithCancel(context.WithoutCancel(ctx))
	polls, endPolls := context.WithCancel(calls)
	running, stop := context.WithCancel(ctx)
	rejected, fetched := make(chan error, 1+len(r.worker.declared)), make(chan struct{})
	var loops sync.WaitGroup
	loops.Go(func() {
		defer close(fetched)
		rejected <- r.fetch(calls, polls, running)
	})
	loops.Go(func() { r.settle(calls) })
	loops.Go(func() { r.extend(calls) })
	for _, schedules := range r.worker.declared {
		loops.Go(func() {
			if err := schedules.applyWhenReachable(running, r.worker.Client, r.log); err != nil {
				rejected <- err
			}
		})
	}
	var err error
	select {
	case <-ctx.Done():
	case err = <-rejected:
	}
	if err != nil {
		r.worker.fail(err)
	}
	r.update(func() { r.stopping = true })
	stop()
	r.drain()
	r.deregister(calls)
	// Deregistering ends the pending long poll. Any tasks that it still returns are released.
	late := time.AfterFunc(shutdownTimeout, endPolls)
	<-fetched
	late.Stop()
	r.awaitFor(shutdownTimeout, r.allSettled)
	endPolls()
	endCalls()
	r.update(func() { r.stopped = true })
	loops.Wait()
	return err
}

// drain waits for running tasks. Those that exceed the grace period are told to stop and get a short time to return.
// Any leases that are still held afterwards are left for deregister.
func (r *runner) drain() {
	r.awaitFor(cmp.Or(r.worker.Grace, defaultGrace), func() bool { return len(r.active) == 0 && r.allSettled() })
	r.update(func() {
		for _, h := range r.active {
			h.stop(ErrStopping)
		}
	})
	r.awaitFor(shutdownTimeout, func() bool { return r.allLeases(func(h *activeLease) bool { return h.returned }) })
	r.update(func() {
		for _, h := range r.active {
			// A timeout spends the attempt even if the handler never returns.
			if h.timedOut() {
				r.finish(h, h.timeoutFailure())
			}
			h.reportAt = time.Time{}
		}
	})
	r.wake()
	r.awaitFor(shutdownTimeout, func() bool {
		return r.allSettled() && r.allLeases(func(h *activeLease) bool { return h.lost || !h.hasUnsentProgress() })
	})
	r.update(func() { clear(r.active) })
}

// deregister removes the worker from the server, which stores the progress of its remaining leases and releases them.
func (r *runner) deregister(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, shutdownTimeout)
	defer cancel()
	call := request{method: http.MethodDelete, path: "/v1/workers/" + url.PathEscape(r.id), tryTimeout: reportTryTimeout}
	if _, err := r.worker.Client.send(ctx, call); err != nil {
		r.log.Warn("cannot deregister the worker", "error", err)
	}
}

// post tries each node once, and records the outcome for Worker.Health and in the log. With canSplit, the caller
// sends smaller requests if this one is too large.
func (r *runner) post(ctx context.Context, call request, canSplit bool, outage *outageLog) (*apiResponse, error) {
	call.method, call.singleRound = http.MethodPost, true
	resp, err := r.worker.Client.send(ctx, call)
	// An invalid request says nothing about the cluster.
	if isRejected(err) || canSplit && isTooLargeForGateway(err) {
		return nil, err
	}
	r.mutex.Lock()
	r.requestErr = err
	r.mutex.Unlock()
	if err == nil {
		outage.succeeded()
	} else if r.worker.Client.isTransient(err) && !errors.Is(ctx.Err(), context.Canceled) {
		outage.failed(err)
	}
	return resp, err
}

func (r *runner) update(mutate func()) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	mutate()
	r.changed.Broadcast()
}

// await blocks until the condition holds and returns with the mutex locked.
func (r *runner) await(condition func() bool) {
	r.mutex.Lock()
	for !condition() {
		r.changed.Wait()
	}
}

// awaitFor blocks until the condition holds or the timeout expires.
func (r *runner) awaitFor(timeout time.Duration, condition func() bool) {
	late := false
	timer := time.AfterFunc(timeout, func() { r.update(func() { late = true }) })
	defer timer.Stop()
	r.await(func() bool { return late || condition() })
	r.mutex.Unlock()
}

// allSettled reports whether every outcome has been sent. The caller must hold the mutex.
func (r *runner) allSettled() bool {
	return len(r.settlements)+r.sending == 0
}

// allLeases reports whether the condition holds for every active lease. The caller must hold the mutex.
func (r *runner) allLeases(condition func(*activeLease) bool) bool {
	for _, h := range r.active {
		if !condition(h) {
			return false
		}
	}
	return true
}
