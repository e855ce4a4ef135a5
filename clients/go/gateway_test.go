package horolog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// gateway answers a request itself if respond writes a body, and otherwise passes it on.
type gateway struct {
	next    http.RoundTripper
	respond func(w http.ResponseWriter, r *http.Request)
}

func (g gateway) RoundTrip(r *http.Request) (*http.Response, error) {
	response := httptest.NewRecorder()
	if g.respond(response, r); response.Body.Len() > 0 {
		return response.Result(), nil
	}
	return g.next.RoundTrip(r)
}

func behindGateway(status int, mediaType, body string) *Client {
	return &Client{Addresses: []string{"http://user:secret@a"}, HTTP: &http.Client{Transport: gateway{respond: func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", mediaType)
		w.Header().Set("Location", "/sign-in")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}}}}
}

func TestForeignResponsesAreClassifiedByStatus(t *testing.T) {
	page := "<html>\n" + strings.Repeat("x", excerptBytes) + "</html>"
	for status, kind := range map[int]error{
		200: ErrUnknown, 302: ErrUnavailable, 400: ErrInvalid, 401: ErrDenied, 404: ErrUnavailable, 405: ErrUnavailable,
		408: ErrUnknown, 409: ErrUnknown, 413: ErrInvalid, 429: ErrTooFast, 500: ErrUnknown, 503: ErrUnknown,
	} {
		synctest.Test(t, func(t *testing.T) {
			started := time.Now()
			_, err := behindGateway(status, "text/html", page).Submit(t.Context(), Submission{})
			isKind(t, err, kind)
			equal(t, time.Since(started) == 0, kind == ErrInvalid || kind == ErrDenied)
			equal(t, err.Error(), fmt.Sprintf(`horolog: %v: the response %d of http://user:xxxxx@a/v1/tasks is not from horolog: "<html> %s"`,
				kind, status, page[7:excerptBytes]))
		})
	}
}

func TestForeignSuccessCompletesNoCall(t *testing.T) {
	for _, response := range [][2]string{{jsonType, `{"status":"ok"}`}, {ndjsonType, `{"status":200}`}, {jsonType, "null"}, {"text/html", task}} {
		synctest.Test(t, func(t *testing.T) {
			client, ctx := behindGateway(200, response[0], response[1]), t.Context()
			for _, err := range []error{
				errorOf(client.Submit(ctx, Submission{})), errorOf(client.SubmitMany(ctx, []Submission{{}})),
				errorOf(client.Done(ctx, "a", "1", Outcome{})), errorOf(client.Wait(ctx, "a", "1")),
				errorOf(NewSchedules("a").Apply(ctx, client, false)), errorOf(client.DeleteEndpoint(ctx, Ref{App: "a", Name: "b"})),
				errorOf(client.ListEndpoints(ctx, "a")), errorOf(client.ListRules(ctx, "a")),
			} {
				isKind(t, err, ErrUnknown, errForeign)
			}
		})
	}
}

func errorOf(_ any, err error) error { return err }

func TestOwnRequestTimeoutIsRetried(t *testing.T) {
	client, _ := scripted(t, `408 {"type":"/problems/request-timeout"}`, "201 "+task)
	must[*Task](t)(client.Submit(testContext(t), Submission{}))
}

func TestWaitOutlastsGatewaysDenial(t *testing.T) {
	client, _ := scripted(t, "403 <html>", "400 <html>", `200 {"id":"1","stage":"done"}`)
	equal(t, must[*Task](t)(client.Wait(context.Background(), "shop", "1")).Stage, Succeeded)
}

func TestStaleConnectionFailsNoConditionalRequest(t *testing.T) {
	for last, want := range map[string]error{"200 " + task: nil, `412 {"type":"/problems/changed"}`: ErrUnknown} {
		client, bodies := scripted(t, "200 "+task, "0", last)
		must[*Task](t)(client.Get(testContext(t), "shop", "1"))
		isKind(t, errorOf(client.Change(testContext(t), "shop", "1", Patch{IfMatch: `"1-1"`})), want)
		equal(t, len(bodies()), 3)
	}
}

func TestOutcomesAreSplitForGateway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tasks = 40
		q := &mockQueue{}
		events := work(t, q, tasks, func(w *Worker) {
			q.add(tasks, nil)
			w.Slots = tasks
			w.Client.HTTP.Transport = gateway{q, func(w http.ResponseWriter, r *http.Request) {
				if r.ContentLength > 300 {
					http.Error(w, "too large", http.StatusRequestEntityTooLarge)
				}
			}}
			w.On("mail", func(_ context.Context, job *Job) error {
				time.Sleep(time.Minute)
				job.SetResult("sent")
				return nil
			})
		})
		equal(t, events, "DELETE 0 left\n{\"result\":\"sent\"}")
	})
}

func TestOutageIsLoggedOncePerIntervalAndIsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		var recovered atomic.Bool
		q := &mockQueue{}
		work(t, q, 1, func(w *Worker) {
			q.add(1, nil)
			w.Log = slog.New(slog.NewTextHandler(&log, nil))
			w.Client.HTTP.Transport = gateway{q, func(w http.ResponseWriter, _ *http.Request) {
				if !recovered.Load() {
					http.Error(w, "sign in", http.StatusUnauthorized)
				}
			}}
			w.On("mail", func(context.Context, *Job) error { return nil })
			time.AfterFunc(outageLogInterval*3/2, func() {
				if statusOf(w.HealthHandler()) != 503 || statusOf(w.LivenessHandler()) != 200 {
					t.Error(w.Health())
				}
				recovered.Store(true)
			})
		})
		equal(t, strings.Count(log.String(), "cannot fetch tasks"), 2)
		equal(t, strings.Count(log.String(), "can fetch tasks again"), 1)
	})
}

func statusOf(probe http.Handler) int {
	response := httptest.NewRecorder()
	probe.ServeHTTP(response, httptest.NewRequest("GET", "/", nil))
	return response.Code
}

func TestWorkerThatCannotStartFailsLoudly(t *testing.T) {
	for reason, worker := range map[string]*Worker{
		"no queue":          {},
		"http or https URL": {Queues: []string{"q"}, Client: &Client{Addresses: []string{"node.invalid:7400"}}},
	} {
		var log bytes.Buffer
		var reported error
		worker.Log, worker.OnFailure = slog.New(slog.NewTextHandler(&log, nil)), func(err error) { reported = err }
		err := worker.Run(testContext(t))
		if err == nil || !errors.Is(reported, err) || !strings.Contains(err.Error(), reason) {
			t.Fatal(err, reported)
		}
		equal(t, strings.Contains(log.String(), `level=ERROR msg="the worker has failed`), true)
		equal(t, statusOf(worker.LivenessHandler()), 503)
	}
}
