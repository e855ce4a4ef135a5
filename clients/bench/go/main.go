// Measures the Go client against the node in HOROLOG_SERVER, and prints one line of JSON.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"horolog"
)

const (
	usage         = "usage: bench submit CALLERS COUNT | drain SLOTS COUNT | lateness RATE COUNT"
	payloadBytes  = 200
	latenessSlots = 100
	runTimeout    = 5 * time.Minute
)

type figures = map[string]float64

type payload struct {
	DueAt   int64  `json:"due_at"`
	Padding string `json:"padding"`
}

var (
	client  = new(horolog.Client)
	padding = strings.Repeat("x", payloadBytes-len(`{"due_at":1700000000000,"padding":""}`))
	modes   = map[string]func(ctx context.Context, queue string, n, count int) figures{
		"submit": submit, "drain": drain, "lateness": lateness,
	}
)

func main() {
	if len(os.Args) != 4 || modes[os.Args[1]] == nil {
		log.Fatal(usage)
	}
	ctx, cancel := context.WithTimeout(context.Background(), runTimeout)
	defer cancel()
	queue := fmt.Sprintf("%s-%d", os.Args[1], os.Getpid())
	check(json.NewEncoder(os.Stdout).Encode(modes[os.Args[1]](ctx, queue, positive(os.Args[2]), positive(os.Args[3]))))
}

func submit(ctx context.Context, queue string, callers, count int) figures {
	run := func(count int) []time.Duration {
		latencies := make([]time.Duration, count)
		var next atomic.Int64
		var group sync.WaitGroup
		for range callers {
			group.Go(func() {
				for i := next.Add(1) - 1; i < int64(count); i = next.Add(1) - 1 {
					started := time.Now()
					task := newTask(queue, started)
					task.Delay = time.Hour
					_, err := client.Submit(ctx, task)
					check(err)
					latencies[i] = time.Since(started)
				}
			})
		}
		group.Wait()
		return latencies
	}
	run(count / 3)
	var latencies []time.Duration
	result := measure(count, func() { latencies = run(count) })
	result["p50_us"] = percentile(latencies, 50).Seconds() * 1e6
	return result
}

func drain(ctx context.Context, queue string, slots, count int) figures {
	_, err := client.SubmitMany(ctx, slices.Repeat([]horolog.Submission{newTask(queue, time.Now())}, count))
	check(err)
	return measure(count, func() { work(ctx, queue, slots, count, func(*horolog.Job) {}) })
}

func lateness(ctx context.Context, queue string, rate, count int) figures {
	if count <= rate {
		log.Fatal("COUNT must exceed RATE, because the first second is ignored")
	}
	started := time.Now()
	go func() {
		for i := range count {
			time.Sleep(time.Until(started.Add(time.Duration(i) * time.Second / time.Duration(rate))))
			go func() {
				due := time.Now().Add(time.Second).Truncate(time.Millisecond)
				task := newTask(queue, due)
				task.DueAt = due
				_, err := client.Submit(ctx, task)
				check(err)
			}()
		}
	}()
	var mutex sync.Mutex
	var delays []time.Duration
	work(ctx, queue, latenessSlots, count, func(job *horolog.Job) {
		now := time.Now()
		var p payload
		check(job.Decode(&p))
		if due := time.UnixMilli(p.DueAt); due.Sub(started) >= 2*time.Second {
			mutex.Lock()
			defer mutex.Unlock()
			delays = append(delays, now.Sub(due))
		}
	})
	return figures{"p50_ms": percentile(delays, 50).Seconds() * 1e3, "p99_ms": percentile(delays, 99).Seconds() * 1e3}
}

func newTask(queue string, due time.Time) horolog.Submission {
	return horolog.Submission{App: "bench", Target: horolog.Queue(queue, payload{due.UnixMilli(), padding})}
}

// work runs a worker until it has handled and reported count tasks.
func work(ctx context.Context, queue string, slots, count int, handle func(*horolog.Job)) {
	running, stop := context.WithCancel(ctx)
	defer stop()
	var handled atomic.Int64
	worker := &horolog.Worker{Client: client, Slots: slots}
	worker.On(queue, func(_ context.Context, job *horolog.Job) error {
		handle(job)
		if handled.Add(1) == int64(count) {
			stop()
		}
		return nil
	})
	check(worker.Run(running))
	check(ctx.Err())
}

func measure(count int, run func()) figures {
	started, cpuBefore := time.Now(), cpuTime()
	run()
	return figures{
		"per_second": float64(count) / time.Since(started).Seconds(),
		"cpu_us":     (cpuTime() - cpuBefore).Seconds() * 1e6 / float64(count),
	}
}

func cpuTime() time.Duration {
	var used syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &used))
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

func percentile(values []time.Duration, percent int) time.Duration {
	slices.Sort(values)
	return values[len(values)*percent/100]
}

func positive(text string) int {
	n, err := strconv.Atoi(text)
	if err != nil || n <= 0 {
		log.Fatal(usage)
	}
	return n
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
