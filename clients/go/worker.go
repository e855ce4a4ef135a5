package horolog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"runtime/debug"
	"slices"
	"sync"
	"time"
)

const (
	defaultSlots = 10
	defaultGrace = 30 * time.Second
	// fetchWait is the long-poll timeout of a request for tasks.
	fetchWait = 20 * time.Second
	// outcomeWait is how long outcomes wait for a pending request, so that a slow server does not let their leases
	// expire.
	outcomeWait = time.Second
	// shutdownTimeout bounds each step of releasing leases and deregistering.
	shutdownTimeout = 5 * time.Second
	// leasesMax is the maximum number of leases in one request.
	leasesMax = 1_000
	// progressInterval is the minimum interval between progress reports for one task.
	progressInterval = time.Second
	// extendRetryDelay is the delay after a failed lease extension.
	extendRetryDelay = time.Second
	// maxErrorBytes truncates error messages; the server stores no more than this.
	maxErrorBytes = 1 << 10
)

var (
	// ErrLost is the context.Cause of a job whose lease was lost: the task was cancelled or timed out.
	ErrLost = errors.New("horolog: the lease is lost")
	// ErrStopping is the context.Cause of a job that did not finish within the worker's grace period.
	ErrStopping = errors.New("horolog: the worker is stopping")
)

// Worker fetches tasks from queues and runs them.
type Worker struct {
	Client *Client
	// Slots is the maximum number of concurrent tasks; 10 if zero.
	Slots int
	// Queues are polled in addition to those passed to On, for tasks that invoke a method.
	Queues []string
	// Grace is how long running tasks may continue when the worker stops; 30 s if zero.
	Grace time.Duration
	// Log is the logger; slog.Default() if nil.
	Log *slog.Logger

	handlers map[string]Handler
	methods  Methods
	id       string

	mutex sync.Mutex
	// changed is broadcast whenever one of the fields below changes.
	changed     *sync.Cond
	active      map[string]*activeLease
	settlements []settlement
	// sending is the number of outcomes in flight.
	sending  int
	polling  bool
	stopping bool
	stopped  bool
	// due wakes the loop that extends leases.
	due chan struct{}
}

// On registers the handler for a queue. Call it before Run.
func (w *Worker) On(queue string, handle Handler) {
	if w.handlers == nil {
		w.handlers = map[string]Handler{}
	}
	w.handlers[queue] = handle
}

// OnInvoke registers the function for tasks that invoke method, such as "stock.take", from any queue. See Methods.On.
func (w *Worker) OnInvoke(method string, function any) {
	w.methods.On(method, function)
}

// Serve registers the handlers and queues of these schedules.
func (w *Worker) Serve(schedules *Schedules) {
	for method, run := range schedules.methods {
		w.OnInvoke(method, func(ctx context.Context, job *Job) error { return run(ctx, job) })
	}
	for _, schedule := range schedules.declared {
		if queue := schedule.Target.Queue; queue != "" && !slices.Contains(w.Queues, queue) {
			w.Queues = append(w.Queues, queue)
		}
	}
}

// Run processes tasks until the context is done. It then stops fetching, waits for running tasks, releases those that
// exceed Grace, and returns nil. It returns an error if the server rejects the worker.
func (w *Worker) Run(ctx context.Context) error {
	queues := append(slices.Sorted(maps.Keys(w.handlers)), w.Queues...)
	if len(queues) == 0 {
		return errors.New("horolog: the worker has no queue: call On, or set Queues")
	}
	w.id = newID()
	w.changed = sync.NewCond(&w.mutex)
	w.active, w.due = map[string]*activeLease{}, make(chan struct{}, 1)
	w.stopping, w.stopped = false, false

	// These requests outlive ctx, because running tasks still need them.
	calls, end := context.WithCancel(context.WithoutCancel(ctx))
	polls, endPolls := context.WithCancel(calls)
	var loops sync.WaitGroup
	rejected, fetched := make(chan error, 1), make(chan struct{})
	for _, loop := range []func(){
		func() { defer close(fetched); rejected <- w.fetch(calls, polls, slices.Compact(queues)) },
		func() { w.settle(calls) },
		func() { w.extend(calls) },
	} {
		loops.Add(1)
		go func() {
			defer loops.Done()
			loop()
		}()
	}
	var err error
	select {
	case <-ctx.Done():
	case err = <-rejected:
	}
	w.drain()
	w.deregister(calls)
	// Deregistering ends the pending long poll. Any tasks that it still returns are released.
	late := time.AfterFunc(shutdownTimeout, endPolls)
	<-fetched
	late.Stop()
	w.awaitIdle(shutdownTimeout)
	endPolls()
	end()
	w.update(func() { w.stopped = true })
	loops.Wait()
	return err
}

func (w *Worker) log() *slog.Logger {
	if w.Log == nil {
		return slog.Default()
	}
	return w.Log
}

func (w *Worker) update(mutate func()) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	mutate()
	w.changed.Broadcast()
}

// await blocks until the condition holds and returns with the mutex locked.
func (w *Worker) await(condition func() bool) {
	w.mutex.Lock()
	for !condition() {
		w.changed.Wait()
	}
}

// fetch polls in a loop, requesting one task per free slot.
func (w *Worker) fetch(ctx, polls context.Context, queues []string) error {
	slots := cmp.Or(w.Slots, defaultSlots)
	// Reusing the id after a lost response returns the same tasks.
	for id := newID(); ; {
		w.await(func() bool { return w.stopping || len(w.active) < slots })
		if w.stopping {
			w.mutex.Unlock()
			return nil
		}
		free, outcomes := min(slots-len(w.active), leasesMax), w.takeSettlements()
		// Outcomes need prompt confirmation, so only a request without outcomes long-polls.
		wait := fetchWait
		if len(outcomes) > 0 {
			wait = 0
		}
		w.polling = wait > 0
		w.changed.Broadcast()
		w.mutex.Unlock()
		slow := time.AfterFunc(outcomeWait, func() { w.update(func() { w.polling = true }) })

		var decoded struct {
			Settled []leaseState `json:"settled"`
			Tasks   []lease      `json:"tasks"`
		}
		body := map[string]any{
			"worker": w.id, "queues": queues, "max": free, "wait": formatDuration(wait), "request": id, "settle": outcomes,
		}
		resp, err := w.Client.call(polls, request{
			method: http.MethodPost, path: "/v1/leases", body: body, longPoll: wait,
		}, &decoded)
		slow.Stop()
		if polls.Err() != nil {
			return nil
		}
		stopping := false
		w.update(func() {
			w.polling, stopping = false, w.stopping
			w.sending -= len(outcomes)
			if err != nil {
				w.settlements = append(w.settlements, outcomes...)
			}
		})
		if err != nil {
			if stopping {
				return nil
			}
			w.log().Warn("cannot fetch tasks", "error", err)
			if !isRetryable(err) {
				return err
			}
			continue
		}
		id = newID()
		w.logLateOutcomes(decoded.Settled)
		for _, task := range decoded.Tasks {
			w.start(ctx, task, serverTime(resp))
		}
	}
}

// isRetryable reports whether a failed request may succeed later.
func isRetryable(err error) bool {
	var failure *Error
	return errors.As(err, &failure) && request{}.retryable(failure)
}

func (w *Worker) start(ctx context.Context, task lease, serverNow time.Time) {
	if task.Invoke != nil {
		task.Invoke.Params = task.Payload
		// Cannot fail: the value was just decoded from JSON.
		task.Payload, _ = marshal(task.Invoke)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	stopTimer := func() {}
	if timeout, err := parseDuration(task.Timeout); err == nil {
		ctx, stopTimer = context.WithTimeout(ctx, timeout)
	}
	h := &activeLease{cancel: cancel}
	h.updateExpiry(task.Until, serverNow)
	h.job = &Job{
		App: task.App, ID: task.ID, Queue: task.Queue, Key: task.Key, Attempt: task.Attempt, Fence: task.Fence,
		DueAt: task.DueAt, Payload: task.Payload, Previous: task.Progress,
		Schedule: task.RunOf.Schedule, PlannedAt: task.RunOf.Planned, TraceParent: task.Trace,
		report: func(progress json.RawMessage) {
			w.update(func() { h.progress, h.progressSent = progress, false })
			w.wake()
		},
	}
	released := false
	w.update(func() {
		if released = w.stopping; released {
			w.settlements = append(w.settlements, settlement{Lease: task.Lease, Release: true})
			return
		}
		w.active[task.Lease] = h
	})
	if released {
		stopTimer()
		cancel(ErrStopping)
		return
	}
	w.wake()
	go func() {
		defer cancel(nil)
		defer stopTimer()
		err := w.execute(ctx, task, h.job)
		result := outcome(task.Lease, h.job, err)
		if err != nil && errors.Is(context.Cause(ctx), ErrStopping) {
			result = settlement{Lease: task.Lease, Release: true}
		}
		w.complete(task.Lease, result)
	}()
}

// execute calls the handler. A panic becomes an ordinary error, so that one task cannot crash the others.
func (w *Worker) execute(ctx context.Context, task lease, job *Job) (err error) {
	defer func() {
		if panicked := recover(); panicked != nil {
			err = fmt.Errorf("panic: %v", panicked)
			w.log().Error("a handler panicked", "app", job.App, "id", job.ID, "panic", panicked, "stack", string(debug.Stack()))
		}
	}()
	if task.Invoke != nil {
		return w.methods.Handle(ctx, job)
	}
	handle, found := w.handlers[task.Queue]
	if !found {
		return fmt.Errorf("this worker does tasks of the queue %s only if they name a method", task.Queue)
	}
	return handle(ctx, job)
}

// outcome converts a handler's result to a settlement.
func outcome(lease string, job *Job, err error) settlement {
	if err == nil {
		return settlement{Lease: lease, Result: job.currentResult()}
	}
	var final finalError
	var retry retryError
	failed := settlement{Lease: lease, OK: new(bool), Error: err.Error(), Final: errors.As(err, &final)}
	if len(failed.Error) > maxErrorBytes {
		failed.Error = failed.Error[:maxErrorBytes]
	}
	if errors.As(err, &retry) {
		failed.RetryAfter = formatDuration(retry.after)
	}
	return failed
}

// complete frees the slot and queues the outcome, unless the lease was lost in the meantime.
func (w *Worker) complete(lease string, outcome settlement) {
	w.update(func() {
		if h, found := w.active[lease]; found {
			delete(w.active, lease)
			if outcome.OK != nil || outcome.Release {
				outcome.Progress = h.progress
			}
			w.settlements = append(w.settlements, outcome)
		}
	})
}

// takeSettlements removes the next batch of outcomes. The caller must hold the mutex.
func (w *Worker) takeSettlements() []settlement {
	n := min(len(w.settlements), leasesMax)
	taken := append([]settlement{}, w.settlements[:n]...)
	w.settlements = slices.Delete(w.settlements, 0, n)
	w.sending += n
	return taken
}

// drain waits for running tasks. Those that exceed the grace period are cancelled and get a short time to return.
func (w *Worker) drain() {
	w.update(func() { w.stopping = true })
	w.awaitIdle(cmp.Or(w.Grace, defaultGrace))
	w.update(func() {
		for _, h := range w.active {
			h.cancel(ErrStopping)
		}
	})
	w.awaitIdle(shutdownTimeout)
}

// awaitIdle blocks until no task is running and all outcomes are reported, or the timeout expires.
func (w *Worker) awaitIdle(timeout time.Duration) {
	late := false
	timer := time.AfterFunc(timeout, func() { w.update(func() { late = true }) })
	defer timer.Stop()
	w.await(func() bool { return late || len(w.active)+len(w.settlements)+w.sending == 0 })
	w.mutex.Unlock()
}

// deregister removes the worker from the server, which releases its remaining leases.
func (w *Worker) deregister(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, shutdownTimeout)
	defer cancel()
	if err := w.Client.Do(ctx, http.MethodDelete, "/v1/workers/"+url.PathEscape(w.id), nil, nil); err != nil {
		w.log().Warn("cannot deregister the worker", "error", err)
	}
}
