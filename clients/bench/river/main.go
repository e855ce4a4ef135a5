// The benchmark's submit workload on River; see ../README.md.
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

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

type payload struct {
	Text string `json:"text"`
}

func (payload) Kind() string { return "bench" }

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	must(0, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// callConcurrently makes count calls, and returns their latencies.
func callConcurrently(callers, count int, call func()) []time.Duration {
	latencies := make([]time.Duration, count)
	var next atomic.Int64
	var group sync.WaitGroup
	for range callers {
		group.Go(func() {
			for n := next.Add(1); n <= int64(count); n = next.Add(1) {
				start := time.Now()
				call()
				latencies[n-1] = time.Since(start)
			}
		})
	}
	group.Wait()
	return latencies
}

func main() {
	if len(os.Args) != 4 || os.Args[1] != "submit" {
		log.Fatal("usage: bench submit CALLERS COUNT")
	}
	callers, count := must(strconv.Atoi(os.Args[2])), must(strconv.Atoi(os.Args[3]))
	ctx := context.Background()
	url := fmt.Sprintf("%s?pool_max_conns=%d", os.Getenv("DATABASE_URL"), callers+1)
	driver := riverpgxv5.New(must(pgxpool.New(ctx, url)))
	must(must(rivermigrate.New(driver, nil)).Migrate(ctx, rivermigrate.DirectionUp, nil))
	client := must(river.NewClient(driver, &river.Config{}))
	task := payload{strings.Repeat("x", 189)}
	submit := func() {
		must(client.Insert(ctx, task, &river.InsertOpts{ScheduledAt: time.Now().Add(time.Hour)}))
	}

	callConcurrently(callers, count/3, submit)
	start, cpu := time.Now(), cpuTime()
	latencies := callConcurrently(callers, count, submit)
	elapsed, cpu := time.Since(start), cpuTime()-cpu
	slices.Sort(latencies)
	fmt.Printf("%s\n", must(json.Marshal(map[string]float64{
		"per_second": float64(count) / elapsed.Seconds(),
		"p50_us":     float64(latencies[count/2].Microseconds()),
		"cpu_us":     float64(cpu.Microseconds()) / float64(count),
	})))
}
