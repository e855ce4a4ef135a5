package horolog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"time"
)

// methodSyntax is the server's syntax for the name of a method.
var methodSyntax = regexp.MustCompile(`^[\pL_$][\pL\pN_$]*(\.[\pL_$][\pL\pN_$]*)+$`)

// Definition is a kind of task whose payload is a T. The same value enqueues the task and registers its handler.
type Definition[T any] struct {
	App, Queue string
	// Name, such as "mail.send", lets several definitions share a queue. T must then be encoded as a JSON object.
	Name string
	// Defaults apply before the options of each call.
	Defaults []Option
}

// Enqueue submits the task.
func (d Definition[T]) Enqueue(ctx context.Context, client *Client, payload T, options ...Option) (*Task, error) {
	task, err := d.Submission(payload, options...)
	if err != nil {
		return nil, err
	}
	return client.Submit(ctx, task)
}

// Upsert submits the task and replaces any task with this id. A running task finishes first.
func (d Definition[T]) Upsert(ctx context.Context, client *Client, id string, payload T, options ...Option) (*Task, error) {
	return d.Enqueue(ctx, client, payload, slices.Concat(options, []Option{WithUpsert(id)})...)
}

// Debounce is an Upsert with a delay: the task runs that long after the last call. WithMaxDelay bounds the wait.
func (d Definition[T]) Debounce(
	ctx context.Context, client *Client, id string, delay time.Duration, payload T, options ...Option,
) (*Task, error) {
	return d.Upsert(ctx, client, id, payload, slices.Concat(options, []Option{WithDelay(delay)})...)
}

// EnqueueTx inserts the task into an outbox table as part of the caller's transaction, and returns its id.
func (d Definition[T]) EnqueueTx(ctx context.Context, outbox Outbox, tx Execer, payload T, options ...Option) (string, error) {
	task, err := d.Submission(payload, options...)
	if err != nil {
		return "", err
	}
	return outbox.Insert(ctx, tx, task)
}

// Submission returns the task without submitting it, for Client.SubmitMany or a chain.
func (d Definition[T]) Submission(payload T, options ...Option) (Submission, error) {
	if err := d.validate(); err != nil {
		return Submission{}, err
	}
	// A pointer also finds MarshalJSON methods that have a pointer receiver.
	encoded, err := marshal(&payload)
	if err != nil {
		return Submission{}, &Error{Kind: ErrInvalid, Detail: err.Error(), Cause: err}
	}
	task := Submission{App: d.App, Target: Queue(d.Queue, json.RawMessage(encoded))}
	if d.Name != "" {
		if encoded[0] != '{' {
			return Submission{}, invalidf("the payload of %s must be a JSON object", d.Name)
		}
		task.Target = Target{Queue: d.Queue, Invoke: d.Name + "()", Params: json.RawMessage(encoded)}
	}
	for _, apply := range slices.Concat(d.Defaults, options) {
		apply(&task)
	}
	switch upsert := task.Replace == "always"; {
	case upsert && task.ID == "":
		return Submission{}, invalidf("an upsert needs an id")
	case !upsert && task.MaxDelay != 0:
		return Submission{}, invalidf("a maximum delay needs an upsert or a debounce")
	}
	return task, nil
}

// Handle registers the task's handler. A payload that does not fit T fails the task permanently. Handle panics if the
// definition is invalid, or if the worker already has a handler for its name or, without a name, its queue.
func (d Definition[T]) Handle(w *Worker, handle func(ctx context.Context, job *Job, payload T) error) {
	if err := d.validate(); err != nil {
		panic(err)
	}
	typed := func(ctx context.Context, job *Job) error {
		payload, err := d.decode(job)
		if err != nil {
			return Final(fmt.Errorf("the payload does not fit %v: %w", reflect.TypeFor[T](), err))
		}
		return handle(ctx, job, payload)
	}
	claimed := queueRoute(d.Queue)
	if d.Name == "" {
		claimed.panicIfTaken(w.handlers[d.Queue] != nil)
		w.On(d.Queue, typed)
	} else {
		claimed = methodRoute(d.Name)
		claimed.panicIfTaken(w.methods.byName[d.Name].IsValid())
		w.OnInvoke(d.Name, typed)
		w.addQueue(d.Queue)
	}
	if w.defined == nil {
		w.defined = map[route]bool{}
	}
	w.defined[claimed] = true
}

func (d Definition[T]) validate() error {
	switch {
	case d.App == "" || d.Queue == "":
		return invalidf("a definition needs an App and a Queue")
	case d.Name != "" && !methodSyntax.MatchString(d.Name):
		return invalidf("the name %q must be two or more identifiers joined by dots, such as mail.send", d.Name)
	}
	return nil
}

func (d Definition[T]) decode(job *Job) (payload T, err error) {
	encoded := job.Payload
	if d.Name != "" {
		var call invocation
		if err := json.Unmarshal(encoded, &call); err != nil {
			return payload, err
		}
		encoded = call.Params
	}
	if len(encoded) > 0 && string(encoded) != "null" {
		err = json.Unmarshal(encoded, &payload)
		return payload, err
	}
	// Package json accepts null for every type. Here it fits only a type that is empty or whose zero value is null.
	if zero, _ := marshal(&payload); string(zero) != "null" && reflect.TypeFor[T]().Size() > 0 {
		return payload, errors.New("it is null")
	}
	return payload, nil
}

func invalidf(format string, values ...any) error {
	return &Error{Kind: ErrInvalid, Detail: fmt.Sprintf(format, values...)}
}
