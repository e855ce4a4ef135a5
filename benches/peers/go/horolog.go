package main

import (
	"context"
	"fmt"
	"time"

	"horolog"
)

const slots = 1000

func openHorolog() product {
	client := new(horolog.Client)
	return product{
		description: fmt.Sprintf("horolog's Go client: %d slots", slots),
		submit: func(task payload, due time.Time) error {
			_, err := client.Submit(ctx, horolog.Submission{App: "bench", DueAt: due, Target: horolog.Queue("bench", task)})
			return err
		},
		work: func(running context.Context, handle func(payload)) {
			worker := &horolog.Worker{Client: client, Slots: slots}
			worker.On("bench", func(_ context.Context, job *horolog.Job) error {
				var task payload
				check(job.Decode(&task))
				handle(task)
				return nil
			})
			check(worker.Run(running))
		},
	}
}
