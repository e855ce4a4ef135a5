package horolog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// scripted serves the responses in order. Each is "status body"; status 0 drops the connection.
func scripted(t *testing.T, responses ...string) (*Client, func() []string) {
	t.Helper()
	var mutex sync.Mutex
	var bodies []string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mutex.Lock()
		defer mutex.Unlock()
		bodies = append(bodies, string(body))
		var status int
		text := responses[min(len(bodies), len(responses))-1]
		_, rest, _ := strings.Cut(text, " ")
		if _, err := fmt.Sscan(text, &status); err != nil || status == 0 {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, rest)
	}))
	t.Cleanup(server.Close)
	return &Client{Addresses: []string{server.URL}}, func() []string {
		mutex.Lock()
		defer mutex.Unlock()
		return slices.Clone(bodies)
	}
}

const task = `{"app":"shop","id":"1","stage":"scheduled"}`

func TestSubmitRetriesWithSameID(t *testing.T) {
	client, bodies := scripted(t, "0", `503 {"type":"/problems/no-leader"}`, `504 {}`, "201 "+task)
	must[*Task](t)(client.Submit(testContext(t), Submission{App: "shop"}))
	equal(t, len(bodies()), 4)
	for _, body := range bodies() {
		equal(t, body, bodies()[0])
	}
	if !strings.Contains(bodies()[0], `"id":"`) {
		t.Fatal(bodies()[0])
	}
}

func TestUpsertRetriesWithSameKey(t *testing.T) {
	var keys []string
	client := &Client{Addresses: []string{"http://a"}, HTTP: &http.Client{Transport: transport(func(r *http.Request) (int, string) {
		if keys = append(keys, r.Header.Get("Idempotency-Key")); len(keys) == 1 {
			return 504, "{}"
		}
		return 200, task
	})}}
	for range 2 {
		must[*Task](t)(client.Submit(testContext(t), Submission{App: "shop", ID: "1", Replace: "always"}))
	}
	if keys[0] == "" || keys[0] != keys[1] || keys[1] == keys[2] {
		t.Fatal(keys)
	}
}

func TestUnknownOutcomeSurvivesLaterRejection(t *testing.T) {
	client, bodies := scripted(t, "0", `503 {"type":"/problems/no-leader","retry_after":60}`)
	client.Timeout = 30 * time.Second
	_, err := client.Submit(testContext(t), Submission{App: "shop"})
	if !errors.Is(err, ErrUnknown) || len(bodies()) < 2 {
		t.Fatal(err, len(bodies()))
	}
	client, _ = scripted(t, `503 {"type":"/problems/no-leader","retry_after":60}`)
	client.Timeout = 30 * time.Second
	_, err = client.Submit(testContext(t), Submission{App: "shop"})
	if !errors.Is(err, ErrUnavailable) {
		t.Fatal(err)
	}
}

func TestRetryAfterIsHonoured(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tries, started := 0, time.Now()
		client := &Client{Addresses: []string{"http://a"}, HTTP: &http.Client{Transport: transport(func(*http.Request) (int, string) {
			if tries++; tries < 3 {
				return 429, `{"type":"/problems/too-fast","retry_after":7}`
			}
			return 200, task
		})}}
		must[*Task](t)(client.Get(t.Context(), "shop", "1"))
		equal(t, time.Since(started), 14*time.Second)
	})
}

type transport func(*http.Request) (int, string)

func (f transport) RoundTrip(r *http.Request) (*http.Response, error) {
	status, body := f(r)
	if status == 0 {
		return nil, errors.New(body)
	}
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func TestFailoverIsImmediateAndSticky(t *testing.T) {
	client, bodies := scripted(t, "200 "+task)
	gone := httptest.NewServer(nil)
	gone.Close()
	client.Addresses = []string{gone.URL, client.Addresses[0]}
	started := time.Now()
	for range 3 {
		must[*Task](t)(client.Get(testContext(t), "shop", "1"))
	}
	equal(t, len(bodies()), 3)
	equal(t, client.current.Load(), 1)
	if took := time.Since(started); took > 5*time.Second {
		t.Fatal(took)
	}
}

func TestPermanentErrorsAreNotRetried(t *testing.T) {
	for _, c := range []struct {
		response string
		kind     error
	}{
		{`409 {"type":"/problems/content-differs","detail":"the task exists"}`, ErrConflict},
		{`412 {"type":"/problems/changed"}`, ErrChanged},
		{`422 {"type":"/problems/invalid"}`, ErrInvalid},
		{`401 {"type":"/problems/unauthorized"}`, ErrDenied},
		{`503 {"type":"/problems/feature-level"}`, ErrUnavailable},
		{`404 {"type":"/problems/unknown-task"}`, ErrNotFound},
	} {
		client, bodies := scripted(t, c.response)
		_, err := client.Cancel(testContext(t), "shop", "1")
		var problem *Error
		if !errors.Is(err, c.kind) || !errors.As(err, &problem) || len(bodies()) != 1 {
			t.Error(c.response, err, len(bodies()))
		}
	}
	client, bodies := scripted(t, "0")
	if _, err := client.Change(testContext(t), "shop", "1", Patch{IfMatch: `"1-1"`}); !errors.Is(err, ErrUnknown) || len(bodies()) != 1 {
		t.Fatal(err, "a conditional update must not be retried")
	}
}

func TestCancelledContextStopsRetries(t *testing.T) {
	client, _ := scripted(t, `503 {"retry_after":20}`)
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(50*time.Millisecond, cancel)
	started := time.Now()
	if _, err := client.Get(ctx, "shop", "1"); err == nil || time.Since(started) > 10*time.Second {
		t.Fatal(err, time.Since(started))
	}
}

func TestBatchResendsOnlyPendingTasks(t *testing.T) {
	client, bodies := scripted(t,
		`200 {"status":201,"id":"a","index":5}
{"type":"/problems/too-fast","status":429,"detail":"slow down"}
{"type":"/problems/invalid","status":422,"detail":"no"}`,
		`200 {"status":200,"id":"b","index":6}`+"\n"+`{"status":201,"id":"d","index":7}`)
	tasks := []Submission{{ID: "a"}, {ID: "b"}, {ID: "c"}, {ID: "d"}}
	results, err := client.SubmitMany(testContext(t), tasks)
	if !errors.Is(err, ErrInvalid) || errors.Is(err, ErrTooFast) {
		t.Fatal(err)
	}
	equal(t, fmt.Sprint(results[0].Index, results[1].Index, results[3].Index, results[0].New, results[1].New), "5 6 7 true false")
	equal(t, bodies()[1], "{\"id\":\"b\"}\n{\"id\":\"d\"}\n")
}

func TestDurationEncoding(t *testing.T) {
	for text, want := range map[string]time.Duration{
		`"250ms"`: 250 * time.Millisecond, `"1d12h"`: 36 * time.Hour, `"2d"`: 48 * time.Hour,
		`"1s500ms"`: 1500 * time.Millisecond, `1500`: 1500 * time.Millisecond,
	} {
		equal(t, must[time.Duration](t)(parseDuration(json.RawMessage(text))), want)
	}
	equal(t, formatDuration(time.Microsecond), "1ms")
	if _, err := parseDuration(json.RawMessage(`"soon"`)); err == nil {
		t.Fatal("not a duration")
	}
}

func TestWaitWithDeadlineOutlastsOutage(t *testing.T) {
	const outage = `503 {"type":"/problems/no-leader","retry_after":60}`
	client, _ := scripted(t, outage, outage, outage, `200 {"stage":"done"}`)
	if _, err := client.Wait(context.Background(), "shop", "1"); !errors.Is(err, ErrUnavailable) {
		t.Fatal(err)
	}
	equal(t, must[*Task](t)(client.Wait(testContext(t), "shop", "1")).Stage.Final(), true)
}

func TestDecodingKeepsRawPayloadsAndSkipsNull(t *testing.T) {
	var got Submission
	text := `{"delay":null,"max_delay":5,"retry":null,"target":{"payload":9007199254740993,"params":null},"on_success":{"delay":"1d"}}`
	equal(t, json.Unmarshal([]byte(text), &got), nil)
	deepEqual(t, got, Submission{
		MaxDelay: 5 * time.Millisecond, Target: Target{Payload: json.RawMessage("9007199254740993")},
		OnSuccess: &Submission{Delay: 24 * time.Hour},
	})
}

func TestDecodingOverwritesOnlyGivenFields(t *testing.T) {
	got := Submission{App: "shop", ID: "1", Delay: time.Hour, Target: Queue("q", 7), Retry: &Retry{Attempts: 3}}
	equal(t, json.Unmarshal([]byte(`{"id":"","retry":{"backoff":{"list":["1s"]}}}`), &got), nil)
	deepEqual(t, got, Submission{
		App: "shop", Delay: time.Hour, Target: Queue("q", 7),
		Retry: &Retry{Attempts: 3, Backoff: &Backoff{List: []time.Duration{time.Second}}},
	})
}
