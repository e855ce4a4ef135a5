package horolog

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// strictQueue rejects a whole request if it exceeds the server's body limit or contains a forbidden text.
type strictQueue struct {
	*mockQueue
	t         *testing.T
	forbidden []string
}

func (q strictQueue) RoundTrip(r *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(r.Body)
	if len(body) > 1<<20 {
		q.t.Errorf("a request to %s has %d bytes", r.URL.Path, len(body))
	}
	for _, text := range q.forbidden {
		if bytes.Contains(body, []byte(text)) {
			response := httptest.NewRecorder()
			http.Error(response, `{"type":"/problems/invalid","detail":"no"}`, http.StatusBadRequest)
			return response.Result(), nil
		}
	}
	r = r.Clone(r.Context())
	r.Body = io.NopCloser(bytes.NewReader(body))
	return q.mockQueue.RoundTrip(r)
}

func TestRejectedSettlementFailsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := &mockQueue{}
		events := work(t, q, 3, func(w *Worker) {
			// The quotes keep random hexadecimal ids from matching.
			w.Client.HTTP.Transport = strictQueue{q, t, []string{`"bad"`, `"snooze"`}}
			for _, id := range []string{"good", "bad", "snooze"} {
				q.add(1, map[string]any{"id": id})
			}
			w.On("mail", func(_ context.Context, job *Job) error {
				if job.SetResult(job.ID); job.ID == "snooze" {
					return Snooze(time.Second)
				}
				return nil
			})
		})
		equal(t, events, `DELETE 0 left
{"error":"snoozed, which this cluster counts as a retry","ok":false,"retry_after":"1000ms"}
{"error":"the server rejected the outcome: horolog: no (400 invalid)","ok":false}
{"result":"good"}`)
	})
}

func TestRequestsStayWithinBodyLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tasks = 600
		q := &mockQueue{}
		// Each task yields a progress report and a settlement.
		events := work(t, q, 2*tasks, func(w *Worker) {
			w.Client.HTTP.Transport, w.Slots = strictQueue{q, t, nil}, tasks
			q.add(tasks, nil)
			w.On("mail", func(_ context.Context, job *Job) error {
				err := job.SetProgress(strings.Repeat("p", progressMax-2))
				time.Sleep(time.Minute)
				return fmt.Errorf("%v%s", err, strings.Repeat("\x00", maxErrorBytes))
			})
		})
		equal(t, strings.HasPrefix(events, "DELETE 0 left\n"), true)
		equal(t, strings.Contains(events, "too late"), false)
	})
}
