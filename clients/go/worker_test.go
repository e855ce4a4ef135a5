package horolog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// mockQueue is an in-process queue server that runs on the test's clock.
type mockQueue struct {
	mutex       sync.Mutex
	ready       []map[string]any
	until       map[string]time.Time
	events      []string
	unreachable bool
	lost        bool
}

func (q *mockQueue) add(n int, task map[string]any) {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	for range n {
		copied := map[string]any{"queue": "mail", "app": "shop", "fence": "4294967297", "attempt": 1}
		for name, value := range task {
			copied[name] = value
		}
		copied["lease"] = fmt.Sprint("l", len(q.ready)+len(q.until))
		q.ready = append(q.ready, copied)
	}
}

func (q *mockQueue) change(mutate func()) {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	mutate()
}

func (q *mockQueue) log(format string, values ...any) {
	q.events = append(q.events, fmt.Sprintf(format, values...))
}

func (q *mockQueue) RoundTrip(r *http.Request) (*http.Response, error) {
	var body struct {
		Max    int
		Wait   string
		Leases []map[string]any
		Settle []map[string]any
	}
	if r.Method != http.MethodDelete {
		if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
			return nil, err
		}
	}
	response := httptest.NewRecorder()
	response.Header().Set("Date", time.Now().UTC().Format(http.TimeFormat))
	q.mutex.Lock()
	defer q.mutex.Unlock()
	if q.unreachable {
		return nil, errors.New("broken")
	}
	reply := map[string]any{}
	switch r.URL.Path {
	case "/v1/leases":
		reply["settled"] = q.settle(body.Settle)
		wait, _ := time.ParseDuration(body.Wait)
		for end := time.Now().Add(wait); len(q.ready) == 0 && time.Now().Before(end) && r.Context().Err() == nil; {
			q.mutex.Unlock()
			time.Sleep(10 * time.Millisecond)
			q.mutex.Lock()
		}
		tasks := q.ready[:min(body.Max, len(q.ready))]
		q.ready = q.ready[len(tasks):]
		for _, task := range tasks {
			q.hold(task, "lease", 10*time.Second)
		}
		reply["tasks"] = tasks
	case "/v1/leases/extend":
		for _, lease := range body.Leases {
			if progress := lease["progress"]; progress != nil {
				q.log("progress %v", progress)
			}
			if q.lost {
				lease["lost"], lease["revoked"] = "cancelled", true
			} else {
				q.hold(lease, "lease", 30*time.Second)
			}
		}
		reply["leases"] = body.Leases
	case "/v1/leases/settle":
		reply["leases"] = q.settle(body.Leases)
	default:
		q.log("%s %d left", r.Method, len(q.until))
	}
	_ = json.NewEncoder(response).Encode(reply)
	return response.Result(), nil
}

func (q *mockQueue) hold(task map[string]any, name string, duration time.Duration) {
	until := time.Now().Add(duration)
	q.until[task[name].(string)] = until
	task["until"] = until
}

func (q *mockQueue) settle(leases []map[string]any) []map[string]any {
	var responses []map[string]any
	for _, lease := range leases {
		id := lease["lease"].(string)
		delete(lease, "lease")
		text, _ := json.Marshal(lease)
		if until, found := q.until[id]; !found || time.Now().After(until) {
			text = append(text, " too late"...)
		}
		delete(q.until, id)
		q.log("%s", text)
		responses = append(responses, map[string]any{"lease": id, "stage": "done"})
	}
	return responses
}

// work runs a worker until the queue has recorded the wanted number of events, then stops it.
func work(t *testing.T, q *mockQueue, wanted int, prepare func(*Worker)) string {
	t.Helper()
	q.until = map[string]time.Time{}
	worker := &Worker{Client: &Client{Addresses: []string{"http://a"}, HTTP: &http.Client{Transport: q}}, Slots: 4}
	prepare(worker)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- worker.Run(ctx) }()
	for range int(time.Hour / time.Second) {
		q.mutex.Lock()
		events := len(q.events)
		q.mutex.Unlock()
		if events >= wanted {
			break
		}
		time.Sleep(time.Second)
	}
	stop()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	slices.Sort(q.events)
	return strings.Join(slices.Compact(q.events), "\n")
}

func TestWorkerRunsTasksWithinSlotLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := &mockQueue{until: map[string]time.Time{}}
		q.add(100, map[string]any{"payload": map[string]string{"to": "a"}})
		var running, peak int
		var mutex sync.Mutex
		events := work(t, q, 100, func(w *Worker) {
			w.On("mail", func(_ context.Context, job *Job) error {
				mutex.Lock()
				running++
				peak = max(peak, running)
				mutex.Unlock()
				time.Sleep(time.Second)
				mutex.Lock()
				running--
				mutex.Unlock()
				var mail struct{ To string }
				err := job.Decode(&mail)
				job.SetResult(mail.To)
				return err
			})
		})
		equal(t, peak, 4)
		equal(t, len(q.events), 101)
		equal(t, events, "DELETE 0 left\n{\"result\":\"a\"}")
	})
}

func TestSettlementsReflectHandlerOutcomes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := &mockQueue{until: map[string]time.Time{}}
		for _, id := range []string{"1", "2", "3", "4", "5"} {
			q.add(1, map[string]any{"id": id})
		}
		invoke := map[string]any{"name": "stock.take", "arguments": []any{map[string]any{"type": "long", "value": "3"}}}
		q.add(1, map[string]any{"invoke": invoke, "payload": map[string]int{"order": 17}})
		events := work(t, q, 6, func(w *Worker) {
			w.OnInvoke("stock.take", func(n int64) int64 { return n * 2 })
			w.On("mail", func(_ context.Context, job *Job) error {
				switch job.ID {
				case "1":
					return Final(errors.New("no"))
				case "2":
					return RetryAfter(errors.New("later"), time.Minute)
				case "3":
					panic("oops")
				case "4":
					return errors.New("again")
				}
				return nil
			})
		})
		equal(t, events, `DELETE 0 left
{"error":"again","ok":false}
{"error":"later","ok":false,"retry_after":"60000ms"}
{"error":"no","final":true,"ok":false}
{"error":"panic: oops","ok":false}
{"result":6}
{}`)
	})
}

func TestLongTaskKeepsLeaseAndReportsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := &mockQueue{}
		events := work(t, q, 2, func(w *Worker) {
			q.add(1, map[string]any{"progress": 7})
			w.On("mail", func(_ context.Context, job *Job) error {
				time.Sleep(5 * time.Minute)
				_ = job.SetProgress(json.RawMessage("70"))
				time.Sleep(progressInterval / 2)
				_ = job.SetProgress(json.RawMessage(string(job.Previous) + "1"))
				return errors.New("broke down")
			})
		})
		equal(t, events, "DELETE 0 left\nprogress 70\n{\"error\":\"broke down\",\"ok\":false,\"progress\":71}")
	})
}

func TestLostLeaseCancelsTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Either the server reports the loss, or it is unreachable until the lease expires.
		for _, q := range []*mockQueue{{lost: true}, {}} {
			started := time.Now()
			events := work(t, q, 1, func(w *Worker) {
				q.add(1, nil)
				w.On("mail", func(ctx context.Context, _ *Job) error {
					q.change(func() { q.unreachable = !q.lost })
					<-ctx.Done()
					q.change(func() {
						q.unreachable = false
						q.log("%v", context.Cause(ctx))
					})
					return nil
				})
			})
			if q.lost {
				equal(t, events, "DELETE 0 left\nhorolog: the lease is lost: cancelled\n{\"release\":true}")
			} else {
				equal(t, events, "DELETE 1 left\nhorolog: the lease is lost")
			}
			// The first lease lasts 10 s. The handler stops when it expires; shutdown then takes up to 5 s.
			if took := time.Since(started); !q.lost && (took < 6*time.Second || took > 17*time.Second) {
				t.Fatal(took)
			}
		}
	})
}

func TestShutdownReleasesUnfinishedTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := &mockQueue{}
		var stopped []string
		events := work(t, q, 1, func(w *Worker) {
			q.add(1, map[string]any{"id": "1"})
			q.add(1, map[string]any{"id": "20"})
			q.add(1, map[string]any{"id": "100"})
			w.On("mail", func(ctx context.Context, job *Job) error {
				var seconds time.Duration
				_, _ = fmt.Sscan(job.ID, &seconds)
				select {
				case <-time.After(seconds * time.Second):
					return nil
				case <-ctx.Done():
					stopped = append(stopped, job.ID)
					return context.Cause(ctx)
				}
			})
		})
		equal(t, strings.Join(stopped, " "), "100")
		equal(t, events, "DELETE 0 left\n{\"release\":true}\n{}")
	})
}

func TestRunFailsIfRejectedOrWithoutQueue(t *testing.T) {
	if err := new(Worker).Run(t.Context()); err == nil || !strings.Contains(err.Error(), "no queue") {
		t.Fatal(err)
	}
	client, _ := scripted(t, `401 {"type":"/problems/unauthorized"}`)
	worker := &Worker{Client: client, Queues: []string{"jobs"}}
	if err := worker.Run(t.Context()); !errors.Is(err, ErrDenied) {
		t.Fatal(err)
	}
	if health := worker.Health(); health.OK || !strings.HasPrefix(health.Reason, "the worker has failed: ") {
		t.Fatal(health)
	}
}
