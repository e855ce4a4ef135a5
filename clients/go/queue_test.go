package horolog

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// runWorker runs the worker until the test ends or stop is called.
func runWorker(t *testing.T, worker *Worker) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- worker.Run(ctx) }()
	stopped := false
	stop = func() {
		if cancel(); stopped {
			return
		}
		stopped = true
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(stop)
	return stop
}

func TestWorkerDrainsQueue(t *testing.T) {
	client, ctx := realClient(t), testContext(t)
	tasks := make([]Submission, 500)
	for i := range tasks {
		tasks[i] = Submission{App: "numbers", Target: Queue("numbers", i)}
	}
	must[[]Submitted](t)(client.SubmitMany(ctx, tasks))
	// Delivery is at least once.
	var done sync.Map
	worker := &Worker{Client: client, Slots: 50}
	worker.On("numbers", func(_ context.Context, job *Job) error {
		done.Store(string(job.Payload), true)
		return nil
	})
	runWorker(t, worker)
	var stats struct{ Tasks map[string]int }
	for stats.Tasks["done"] < len(tasks) {
		time.Sleep(50 * time.Millisecond)
		if err := client.Do(ctx, "GET", "/v1/stats?app=numbers", nil, &stats); err != nil {
			t.Fatal(err, stats)
		}
	}
	for i := range tasks {
		if _, found := done.Load(fmt.Sprint(i)); !found {
			t.Fatal(i, "was not done")
		}
	}
}

func TestInvokePassesProgressToNextAttempt(t *testing.T) {
	client, ctx := realClient(t), testContext(t)
	worker := &Worker{Client: client, Queues: []string{"jobs"}}
	worker.OnInvoke("demoTask.demoMethod", func(job *Job, a string, flag bool, long int64, double float64, n int) (string, error) {
		if job.Attempt == 1 {
			return "", errors.Join(job.SetProgress(map[string]int{"row": 400}), errors.New("the first always fails"))
		}
		return fmt.Sprint(a, flag, long, double, n, string(job.Previous)), nil
	})
	runWorker(t, worker)
	task := must[*Task](t)(client.Submit(ctx, Submission{
		App:    "queue",
		Target: Target{Queue: "jobs", Invoke: `demoTask.demoMethod("a", true, 9007199254740993L, 3D, 4)`},
		Retry:  &Retry{Attempts: 2, Backoff: &Backoff{Fixed: 10 * time.Millisecond}},
	}))
	equal(t, must[*Task](t)(client.Wait(ctx, "queue", task.ID)).Stage, Succeeded)
	var reply struct {
		Attempts []struct{ Answer, Error string }
	}
	if err := client.Do(ctx, "GET", taskPath("queue", task.ID)+"/attempts", nil, &reply); err != nil {
		t.Fatal(err)
	}
	equal(t, reply.Attempts[0].Error, "the first always fails")
	equal(t, reply.Attempts[1].Answer, `atrue 9007199254740993 3 4{"row":400}`)
}

func TestLeaseIsExtendedUntilTaskFinishes(t *testing.T) {
	client, ctx := realClient(t), testContext(t)
	started, lost := make(chan string, 2), make(chan error, 1)
	worker := &Worker{Client: client}
	worker.On("long", func(ctx context.Context, job *Job) error {
		started <- job.ID
		if job.ID == "outlasts" {
			// Longer than the first lease.
			time.Sleep(12 * time.Second)
			return nil
		}
		<-ctx.Done()
		lost <- context.Cause(ctx)
		return nil
	})
	runWorker(t, worker)
	for _, id := range []string{"outlasts", "ended"} {
		must[*Task](t)(client.Submit(ctx, Submission{App: "queue", ID: id, Target: Queue("long", nil)}))
		<-started
	}
	must[*Task](t)(client.Done(ctx, "queue", "ended", Outcome{}))
	if err := <-lost; !errors.Is(err, ErrLost) {
		t.Fatal(err)
	}
	task := must[*Task](t)(client.Wait(ctx, "queue", "outlasts"))
	equal(t, fmt.Sprint(task.Stage, task.Attempt), "done1")
}

func TestReleasedTaskGoesToAnotherWorker(t *testing.T) {
	client, ctx := realClient(t), testContext(t)
	var runs atomic.Int32
	started := make(chan int, 2)
	handle := func(ctx context.Context, job *Job) error {
		started <- job.Attempt
		if runs.Add(1) == 1 {
			<-ctx.Done()
			return ctx.Err()
		}
		return nil
	}
	first, second := &Worker{Client: client, Grace: time.Millisecond}, &Worker{Client: client}
	first.On("moved", handle)
	second.On("moved", handle)
	stop := runWorker(t, first)
	task := must[*Task](t)(client.Submit(ctx, Submission{
		App: "queue", Target: Queue("moved", nil), Retry: &Retry{Attempts: 1},
	}))
	<-started
	stop()
	runWorker(t, second)
	equal(t, must[*Task](t)(client.Wait(ctx, "queue", task.ID)).Stage, Succeeded)
}

func TestScheduledHandlerRuns(t *testing.T) {
	client, ctx := realClient(t), testContext(t)
	ran := make(chan *Job, 10)
	schedules := NewSchedules("go-worker")
	schedules.Every("@every 1s", Schedule{ID: "queue.tick-tock", Target: Target{Queue: "ticks"}}, func(_ context.Context, job *Job) error {
		ran <- job
		return nil
	})
	must[[]Change](t)(schedules.Apply(ctx, client, false))
	worker := &Worker{Client: client}
	worker.Serve(schedules)
	stop := runWorker(t, worker)
	job := <-ran
	equal(t, job.Schedule, "queue.tick-tock")
	equal(t, job.PlannedAt.Nanosecond(), 0)
	stop()
	must[[]Change](t)(NewSchedules("go-worker").Apply(ctx, client, false))
}
