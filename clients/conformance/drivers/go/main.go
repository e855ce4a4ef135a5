// The Go driver of the conformance suite. See ../../README.md for the protocol.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"time"

	"horolog"
)

type command struct {
	Command, App, Queue, Name, ID, To, TraceParent, Owner string
	IDs                                                   []string
	Count, Slots                                          int
	Upsert, Middleware, Paused                            bool
	DebounceMS                                            *millis   `json:"debounce_ms"`
	MaxDelayMS                                            millis    `json:"max_delay_ms"`
	DelayMS                                               millis    `json:"delay_ms"`
	GraceMS                                               millis    `json:"grace_ms"`
	DryRun                                                bool      `json:"dry_run"`
	CatchUpFrom                                           time.Time `json:"catch_up_from"`
	End                                                   time.Time
	Revision                                              *int64
	Schedules                                             map[string]string
	Typed                                                 []string
	Action, URL                                           string
	Concurrency, Failures                                 int
	TimeoutMS                                             millis `json:"timeout_ms"`
	Tasks                                                 []singleSubmit
	Declare                                               *command
}

type millis int64

func (m millis) duration() time.Duration { return time.Duration(m) * time.Millisecond }

type mail struct {
	To    string `json:"to"`
	Count int    `json:"count"`
}

type fields = map[string]any

type traceKey struct{}

var (
	output sync.Mutex
	client = &horolog.Client{TraceParent: func(ctx context.Context) string {
		traceParent, _ := ctx.Value(traceKey{}).(string)
		return traceParent
	}}
)

func emit(event string, values fields) {
	output.Lock()
	defer output.Unlock()
	values["event"] = event
	if err := json.NewEncoder(os.Stdout).Encode(values); err != nil {
		log.Fatal(err)
	}
}

func main() {
	emit("ready", fields{})
	input := json.NewDecoder(os.Stdin)
	input.UseNumber()
	for {
		var c command
		if err := input.Decode(&c); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		err := c.execute(context.Background())
		if err != nil {
			emit("error", fields{"message": err.Error()})
		}
		if c.Command == "worker" {
			// The library has logged the error.
			if err != nil {
				os.Exit(1)
			}
			return
		}
	}
}

func (c command) execute(ctx context.Context) (err error) {
	ctx = context.WithValue(ctx, traceKey{}, c.TraceParent)
	if c.TimeoutMS > 0 {
		client.Timeout = c.TimeoutMS.duration()
		defer func() { client.Timeout = 0 }()
	}
	event, values := "ok", fields{}
	switch c.Command {
	case "submit_many":
		var tasks []horolog.Submission
		for _, id := range c.IDs {
			tasks = append(tasks, horolog.Submission{App: c.App, ID: id, Target: horolog.Queue(c.Queue, nil)})
		}
		_, err = client.SubmitMany(ctx, tasks)
	case "submit_each":
		event, values = "submitted", fields{"results": c.submitEach(ctx)}
	case "get":
		event, values = "found", fields{"result": taskResult(client.Get(ctx, c.App, c.ID))}
	case "endpoint":
		event, values = "managed", fields{"result": orFailure(c.manageEndpoint(ctx))}
	case "rule":
		event, values = "managed", fields{"result": orFailure(c.manageRule(ctx))}
	case "enqueue":
		_, err = c.enqueue(ctx)
	case "outbox":
		record := horolog.ExecFunc(func(_ context.Context, statement string, parameters ...any) (any, error) {
			event, values = "sql", fields{"statement": statement, "parameters": parameters}
			return nil, nil
		})
		var id string
		outbox, delay := horolog.Outbox{Dialect: horolog.SQLite}, horolog.WithDelay(c.DelayMS.duration())
		id, err = c.definition(c.Name).EnqueueTx(ctx, outbox, record, mail{c.To, c.Count}, delay)
		values["id"] = id
	case "wait":
		var task *horolog.Task
		if task, err = client.Wait(ctx, c.App, c.ID); err == nil {
			event, values = "task", fields{"stage": task.Stage, "result": task.Result}
		}
	case "apply":
		var changes []horolog.Change
		changes, err = c.schedules().Apply(ctx, client, c.DryRun)
		byID := fields{}
		for _, change := range changes {
			byID[change.ID] = change.Change
		}
		event, values = "applied", fields{"changes": byID}
	case "worker":
		return c.work(ctx)
	default:
		err = fmt.Errorf("unknown command %q", c.Command)
	}
	if err == nil {
		emit(event, values)
	}
	return err
}

func (c command) definition(name string) horolog.Definition[mail] {
	return horolog.Definition[mail]{
		App: c.App, Queue: c.Queue, Name: name, Defaults: []horolog.Option{horolog.WithRetry(horolog.Retry{Attempts: 3})},
	}
}

func (c command) enqueue(ctx context.Context) (*horolog.Task, error) {
	definition, payload := c.definition(c.Name), mail{c.To, c.Count}
	maxDelay := horolog.WithMaxDelay(c.MaxDelayMS.duration())
	switch {
	case c.DebounceMS != nil:
		return definition.Debounce(ctx, client, c.ID, c.DebounceMS.duration(), payload, maxDelay)
	case c.Upsert:
		return definition.Upsert(ctx, client, c.ID, payload, maxDelay)
	}
	return definition.Enqueue(ctx, client, payload, horolog.WithID(c.ID))
}

func (c command) schedules() *horolog.Schedules {
	schedules := horolog.NewSchedules(c.Owner)
	if c.Revision != nil {
		schedules.SetRevision(*c.Revision)
	}
	for id, cron := range c.Schedules {
		schedule := horolog.Schedule{ID: id, Target: horolog.Queue(c.Queue, nil), Paused: c.Paused, CatchUpFrom: c.CatchUpFrom, End: c.End}
		schedules.Every(cron, schedule, func(_ context.Context, job *horolog.Job) error {
			emit("scheduled", fields{"schedule": job.Schedule})
			return nil
		})
	}
	return schedules
}
