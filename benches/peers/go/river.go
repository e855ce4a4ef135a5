//go:build peers

package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
	"github.com/riverqueue/river/rivertype"
)

const (
	riverWorkers = 2000
	// riverSchedulerInterval is how often River makes scheduled jobs available. It has no setting.
	riverSchedulerInterval = 5 * time.Second
)

func init() { products["river"] = openRiver }

func (payload) Kind() string { return "bench" }

func openRiver() product {
	driver := riverpgxv5.New(openPool())
	must(must(rivermigrate.New(driver, nil)).Migrate(ctx, rivermigrate.DirectionUp, nil))
	inserter := must(river.NewClient(driver, &river.Config{Hooks: []rivertype.Hook{river.HookInsertBeginFunc(skipScheduler)}}))
	return product{
		description: fmt.Sprintf(
			"River %s: %d connections, MaxWorkers %d, FetchCooldown %v, FetchPollInterval %v, jobs due within %v skip its scheduler",
			versionOf("github.com/riverqueue/river"), connections, riverWorkers, river.FetchCooldownMin,
			river.FetchPollIntervalMin, riverSchedulerInterval),
		submit: func(task payload, due time.Time) error {
			_, err := inserter.Insert(ctx, task, &river.InsertOpts{ScheduledAt: due})
			return err
		},
		work: func(running context.Context, handle func(payload)) {
			workers := river.NewWorkers()
			river.AddWorker(workers, river.WorkFunc(func(_ context.Context, job *river.Job[payload]) error {
				handle(job.Args)
				return nil
			}))
			client := must(river.NewClient(driver, &river.Config{
				FetchCooldown:     river.FetchCooldownMin,
				FetchPollInterval: river.FetchPollIntervalMin,
				Logger:            slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})),
				Queues:            map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: riverWorkers}},
				Workers:           workers,
			}))
			check(client.Start(ctx))
			<-running.Done()
			check(client.Stop(ctx))
		},
	}
}

// skipScheduler keeps a job that is due soon from being up to five seconds late. An available job is still not fetched
// before its time, and River treats its own short retries in the same way.
func skipScheduler(_ context.Context, job *rivertype.JobInsertParams) error {
	if job.ScheduledAt != nil && time.Until(*job.ScheduledAt) < riverSchedulerInterval {
		job.State = rivertype.JobStateAvailable
	}
	return nil
}
