package horolog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"
)

const (
	defaultSlots = 10
	defaultGrace = 30 * time.Second
	// queuesMax is the maximum number of queues in one poll.
	queuesMax = 100
)

var (
	// ErrLost is the context.Cause of a job whose lease was lost: the task was cancelled, or the lease expired.
	ErrLost = errors.New("horolog: the lease is lost")
	// ErrStopping is the context.Cause of a job that did not finish within the worker's grace period.
	ErrStopping = errors.New("horolog: the worker is stopping")
)

// Worker fetches tasks from queues and runs them. Set its fields and register handlers before Run.
//
// A handler's context ends with the cause context.DeadlineExceeded, ErrLost or ErrStopping. The handler keeps its slot
// until it returns, and what it then returns is ignored.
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
	// OnFailure, if set, is called with the error that Run is about to return, once running tasks have ended. It lets a
	// program that runs the worker in the background exit or raise an alert.
	OnFailure func(err error)

	handlers   map[string]Handler
	methods    Methods
	middleware []Middleware
	// defined holds the routes that a Definition handles, which cannot be registered again.
	defined  map[route]bool
	declared []*Schedules
	// current is nil unless Run is active.
	current atomic.Pointer[runner]
	// failure is the error that ends or has ended the latest run.
	failure atomic.Pointer[error]
}

// route selects a handler: by method name, or else by queue.
type route struct{ kind, name string }

func queueRoute(queue string) route   { return route{"queue", queue} }
func methodRoute(method string) route { return route{"method", method} }

func (r route) panicIfTaken(taken bool) {
	if taken {
		panic(fmt.Sprintf("horolog: the %s %s already has a handler", r.kind, r.name))
	}
}

// On registers the handler for a queue. It panics if a Definition handles that queue.
func (w *Worker) On(queue string, handle Handler) {
	queueRoute(queue).panicIfTaken(w.defined[queueRoute(queue)])
	if w.handlers == nil {
		w.handlers = map[string]Handler{}
	}
	w.handlers[queue] = handle
}

// OnInvoke registers the function for tasks that invoke method, such as "stock.take", from any queue. See Methods.On.
// It panics if a Definition handles that method.
func (w *Worker) OnInvoke(method string, function any) {
	methodRoute(method).panicIfTaken(w.defined[methodRoute(method)])
	w.methods.On(method, function)
}

// Use adds middleware around every handler. The first added is the outermost.
func (w *Worker) Use(middleware ...Middleware) {
	w.middleware = append(w.middleware, middleware...)
}

// Serve registers the handlers and queues of these schedules.
func (w *Worker) Serve(schedules *Schedules) {
	for method := range schedules.methods {
		w.OnInvoke(method, schedules.handlerFor(method))
	}
	for _, schedule := range schedules.declared {
		if queue := schedule.Target.Queue; queue != "" {
			w.addQueue(queue)
		}
	}
}

// Declare serves these schedules, and makes Run apply them in the background as soon as the cluster is reachable. If
// the cluster rejects them, Run stops and returns that error.
func (w *Worker) Declare(schedules *Schedules) {
	w.Serve(schedules)
	w.declared = append(w.declared, schedules)
}

func (w *Worker) addQueue(queue string) {
	if !slices.Contains(w.Queues, queue) {
		w.Queues = append(w.Queues, queue)
	}
}

// Run processes tasks until the context is done. It then stops fetching, waits for running tasks, releases those that
// exceed Grace, and returns nil. It outlives outages and gateways' responses. It returns an error, and logs it, if
// horolog rejects the worker or its declared schedules, or if the cluster has never responded and an address is invalid
// or its certificate is not trusted.
func (w *Worker) Run(ctx context.Context) error {
	queues := slices.AppendSeq(slices.Clone(w.Queues), maps.Keys(w.handlers))
	slices.Sort(queues)
	r := newRunner(w, slices.Compact(queues))
	if !w.current.CompareAndSwap(nil, r) {
		return errors.New("horolog: the worker is already running")
	}
	w.failure.Store(nil)
	err := w.validate(r.queues)
	if err == nil {
		err = r.run(ctx)
	} else {
		w.fail(err)
	}
	w.current.Store(nil)
	if err != nil && w.OnFailure != nil {
		w.OnFailure(err)
	}
	return err
}

func (w *Worker) validate(queues []string) error {
	warnIfBare("Worker.Grace", w.Grace)
	switch {
	case len(queues) == 0:
		return errors.New("horolog: the worker has no queue: call On, or set Queues")
	case len(queues) > queuesMax:
		return fmt.Errorf("horolog: the worker has %d queues; at most %d are allowed", len(queues), queuesMax)
	case w.Slots < 0:
		return errors.New("horolog: Slots must not be negative")
	case w.Client == nil:
		return errors.New("horolog: the worker has no Client")
	}
	return nil
}

// fail reports that the worker stops for good, without waiting for its running tasks.
func (w *Worker) fail(err error) {
	w.failure.Store(&err)
	w.log().Error("the worker has failed and takes no more tasks", "error", err)
}

func (w *Worker) slots() int {
	return cmp.Or(w.Slots, defaultSlots)
}

func (w *Worker) log() *slog.Logger {
	return cmp.Or(w.Log, slog.Default())
}
