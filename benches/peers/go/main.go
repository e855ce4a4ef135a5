// Drives the product that the argument names. ../README.md lists the commands.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	callers = 64
	note    = "order.payment_timeout: remind the customer, then release all reserved items into the stock"
)

type payload struct {
	N        int64  `json:"n"`
	Order    string `json:"order"`
	Customer string `json:"customer"`
	Note     string `json:"note"`
}

type product struct {
	description string
	// submit gets the zero time for a task without a due time.
	submit func(task payload, due time.Time) error
	// work returns once running is cancelled and all outcomes are recorded.
	work func(running context.Context, handle func(payload))
}

var (
	ctx = context.Background()
	// The other products need the build tag "peers", so that linting the driver does not download them.
	products = map[string]func() product{"horolog": openHorolog}
)

func main() {
	if len(os.Args) != 2 || products[os.Args[1]] == nil {
		log.Fatal("usage: driver PRODUCT")
	}
	driver := driver{product: products[os.Args[1]](), runs: [][2]int64{}}
	fmt.Printf("%s; %s\n", driver.product.description, runtime.Version())
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		name, numbers, _ := strings.Cut(lines.Text(), " ")
		check(json.NewEncoder(os.Stdout).Encode(driver.execute(name, numbers)))
	}
}

type driver struct {
	product    product
	worker     sync.WaitGroup
	stopWorker func()
	mutex      sync.Mutex // Guards runs.
	runs       [][2]int64
}

func (d *driver) execute(name, numbers string) any {
	switch name {
	case "submit":
		return d.submit(numbers)
	case "start":
		running, stop := context.WithCancel(ctx)
		d.stopWorker = stop
		d.worker.Go(func() { d.product.work(running, d.handle) })
		return nil
	case "stop":
		d.stopWorker()
		d.worker.Wait()
		return nil
	}
	d.mutex.Lock()
	defer d.mutex.Unlock()
	runs := d.runs
	if name == "count" {
		return len(runs)
	}
	d.runs = [][2]int64{}
	return runs
}

func (d *driver) handle(task payload) {
	now := time.Now().UnixMicro()
	d.mutex.Lock()
	defer d.mutex.Unlock()
	d.runs = append(d.runs, [2]int64{task.N, now})
}

func (d *driver) submit(numbers string) int64 {
	var first, count, startMs, untilMs, intervalMs, delayMs int64
	must(fmt.Sscan(numbers, &first, &count, &startMs, &untilMs, &intervalMs, &delayMs))
	var taken atomic.Int64
	var group sync.WaitGroup
	for range callers {
		group.Go(func() {
			for sendMs := time.Now().UnixMilli(); sendMs < untilMs; sendMs = time.Now().UnixMilli() {
				index := taken.Add(1) - 1
				if index >= count {
					return
				}
				if intervalMs > 0 {
					sendMs = startMs + index*intervalMs
					time.Sleep(time.Until(time.UnixMilli(sendMs)))
				}
				var due time.Time
				if delayMs > 0 {
					due = time.UnixMilli(sendMs + delayMs)
				}
				check(d.product.submit(payload{first + index, randomID(), randomID(), note}, due))
			}
		})
	}
	group.Wait()
	return min(taken.Load(), count)
}

func randomID() string {
	return fmt.Sprintf("%016x%016x", rand.Uint64(), rand.Uint64())
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
