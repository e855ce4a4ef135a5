package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"horolog"
)

const pollInterval = 10 * time.Millisecond

type step struct {
	Do, Message, Kind, File, ID, Queue string
	Value, Progress                    json.RawMessage
	MS                                 *millis
}

func (c command) work(ctx context.Context) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	worker := &horolog.Worker{Client: client, Slots: c.Slots, Grace: max(c.GraceMS.duration(), time.Millisecond)}
	worker.OnFailure = func(err error) { emit("failed", fields{"message": err.Error()}) }
	if c.Middleware {
		worker.Use(layer("outer"), layer("inner"))
	}
	for _, name := range c.Typed {
		c.definition(name).Handle(worker, func(_ context.Context, job *horolog.Job, payload mail) error {
			defer announce(job)()
			job.SetResult(fields{"name": orNull(name), "to": payload.To, "count": payload.Count})
			return nil
		})
	}
	if len(c.Typed) == 0 {
		worker.On(c.Queue, func(ctx context.Context, job *horolog.Job) error {
			defer announce(job)()
			var payload struct{ Steps []step }
			if err := job.Decode(&payload); err != nil {
				return err
			}
			return payload.Steps[min(job.Attempt, len(payload.Steps))-1].run(ctx, job)
		})
	}
	if c.Declare != nil {
		worker.Declare(c.Declare.schedules())
	}
	healthy := worker.Health().OK
	emit("health", fields{"ok": healthy})
	ended := make(chan error)
	go func() { ended <- worker.Run(ctx) }()
	for {
		select {
		case err := <-ended:
			if healthy {
				emit("health", fields{"ok": worker.Health().OK})
			}
			return err
		case <-time.After(pollInterval):
			if worker.Health().OK != healthy {
				healthy = !healthy
				emit("health", fields{"ok": healthy})
			}
		}
	}
}

// announce emits the start of a handler, and returns the function that emits its end.
func announce(job *horolog.Job) func() {
	emit("start", fields{"id": job.ID, "attempt": job.Attempt, "progress": job.Previous, "traceparent": orNull(job.TraceParent)})
	return func() { emit("end", fields{"id": job.ID}) }
}

func orNull(text string) any {
	if text == "" {
		return nil
	}
	return text
}

func layer(name string) horolog.Middleware {
	return func(next horolog.Handler) horolog.Handler {
		return func(ctx context.Context, job *horolog.Job) error {
			emit("before", fields{"name": name})
			err := next(ctx, job)
			emit("after", fields{"name": name})
			return err
		}
	}
}

func (s step) run(ctx context.Context, job *horolog.Job) error {
	duration := time.Duration(math.MaxInt64)
	if s.MS != nil {
		duration = s.MS.duration()
	}
	switch s.Do {
	case "return":
		if s.Value != nil && string(s.Value) != "null" {
			job.SetResult(s.Value)
		}
	case "fail":
		return errors.New(s.Message)
	case "final":
		return horolog.Final(errors.New(s.Message))
	case "retry":
		return horolog.RetryAfter(errors.New("retry"), duration)
	case "snooze":
		if s.Progress != nil {
			if err := job.SetProgress(s.Progress); err != nil {
				return err
			}
		}
		return horolog.Snooze(duration)
	case "crash":
		panic("boom")
	case "unsendable":
		cycle := fields{}
		cycle["self"] = cycle
		job.SetResult(fields{"huge": strings.Repeat("€", 1_000_000), "nan": math.NaN(), "cycle": cycle, "malformed": "a\xffb"}[s.Kind])
	case "block":
		for _, err := os.Stat(s.File); err != nil; _, err = os.Stat(s.File) {
			time.Sleep(pollInterval)
		}
	case "hog":
		time.Sleep(duration)
	case "await_stop":
		<-ctx.Done()
		emit("stopped", fields{"id": job.ID})
		if s.MS != nil {
			time.Sleep(duration)
		}
		return job.SetProgress("cleaned")
	case "submit":
		_, err := client.Submit(ctx, horolog.Submission{App: job.App, ID: s.ID, Target: horolog.Queue(s.Queue, nil)})
		return err
	default:
		return horolog.Final(fmt.Errorf("unknown step %q", s.Do))
	}
	return nil
}
