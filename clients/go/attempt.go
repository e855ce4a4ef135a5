package horolog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"horolog/internal/offline"
)

// attempt is one execution of a leased task. It does no I/O, so that horologtest can run it without a server.
type attempt struct {
	lease string
	job   *Job
	// ctx is the handler's context, and stop signals the handler to stop.
	ctx     context.Context
	stop    context.CancelCauseFunc
	timeout time.Duration
}

func newAttempt(ctx context.Context, task lease, report func(progress json.RawMessage)) *attempt {
	a := &attempt{lease: task.Lease, job: &Job{
		App: task.App, ID: task.ID, Queue: task.Queue, Key: task.Key, Attempt: task.Attempt, Fence: task.Fence,
		DueAt: task.DueAt, Payload: task.Payload, Previous: task.Progress,
		Schedule: task.RunOf.Schedule, PlannedAt: task.RunOf.Planned, TraceParent: task.Trace,
		report: report,
	}}
	if task.Invoke != nil {
		task.Invoke.Params = task.Payload
		a.job.Name = task.Invoke.Name
		// Cannot fail: the value was just decoded from JSON.
		a.job.Payload, _ = marshal(task.Invoke)
	}
	ctx, cancel := context.WithCancelCause(WithTraceParent(ctx, task.Trace))
	stopTimer := func() {}
	if timeout, err := parseDuration(task.Timeout); err == nil {
		a.timeout = timeout
		ctx, stopTimer = context.WithTimeout(ctx, timeout)
	}
	a.ctx = ctx
	a.stop = func(cause error) {
		cancel(cause)
		stopTimer()
	}
	return a
}

// run calls the middleware and the handler, and returns what to report.
func (a *attempt) run(w *Worker) settlement {
	// A handler that hangs is logged too. The logger is built first, because the handler may change its job.
	log := jobLog(w.log(), a.job)
	logTimeout := sync.OnceFunc(func() {
		if a.timedOut() {
			log.Error("an attempt timed out", "timeout", a.timeout)
		}
	})
	defer context.AfterFunc(a.ctx, logTimeout)()
	err := guard(w.log(), a.job, func() error {
		handle := Handler(w.dispatch)
		for _, wrap := range slices.Backward(w.middleware) {
			handle = wrap(handle)
		}
		return handle(a.ctx, a.job)
	})
	switch {
	case a.timedOut():
		logTimeout()
		return a.timeoutFailure()
	case a.ctx.Err() != nil:
		return settlement{Lease: a.lease, Release: true}
	case err == nil:
		return settlement{Lease: a.lease, Result: storedResult(a.job.Result())}
	}
	failed := classify(err)
	logFailure(w.log(), a.job, err, failed)
	outcome := failureSettlement(a.lease, failed.message)
	switch {
	case failed.snooze:
		return settlement{Lease: a.lease, Snooze: formatDuration(*failed.delay)}
	case failed.delay != nil:
		outcome.RetryAfter = formatDuration(*failed.delay)
	}
	outcome.Final = failed.final
	return outcome
}

func (a *attempt) timedOut() bool {
	return errors.Is(context.Cause(a.ctx), context.DeadlineExceeded)
}

func (a *attempt) timeoutFailure() settlement {
	return failureSettlement(a.lease, fmt.Sprint("timed out after ", a.timeout))
}

// dispatch calls the job's handler.
func (w *Worker) dispatch(ctx context.Context, job *Job) error {
	handle, found := w.handlers[job.Queue]
	if job.Name != "" {
		handle = w.methods.Handle
	} else if !found {
		return fmt.Errorf("this worker handles tasks of the queue %s only if they name a method", job.Queue)
	}
	if len(w.middleware) == 0 {
		return handle(ctx, job)
	}
	// Middleware sees a crash of the handler as an error.
	return guard(w.log(), job, func() error { return handle(ctx, job) })
}

func init() {
	offline.Run = func(ctx context.Context, worker any, leased []byte) ([]byte, error) {
		var task lease
		if err := json.Unmarshal(leased, &task); err != nil {
			return nil, err
		}
		var mutex sync.Mutex
		var latest json.RawMessage
		a := newAttempt(ctx, task, func(progress json.RawMessage) {
			mutex.Lock()
			defer mutex.Unlock()
			latest = progress
		})
		defer a.stop(nil)
		outcome := a.run(worker.(*Worker))
		mutex.Lock()
		defer mutex.Unlock()
		outcome.Progress = latest
		return marshal(outcome)
	}
}
