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

// scripted answers requests one after the other: a status and a body, or a broken connection for status 0.
func scripted(t *testing.T, answers ...string) (*Client, func() []string) {
	t.Helper()
	var mutex sync.Mutex
	var bodies []string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mutex.Lock()
		defer mutex.Unlock()
		bodies = append(bodies, string(body))
		var status int
		text := answers[min(len(bodies), len(answers))-1]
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

func TestASubmitIsRepeatedWithItsFirstID(t *testing.T) {
	client, bodies := scripted(t, "0", `503 {"type":"/problems/no-leader"}`, `504 {}`, "201 "+task)
	must[*Task](t)(client.Submit(within(t), Submission{App: "shop"}))
	equal(t, len(bodies()), 4)
	for _, body := range bodies() {
		equal(t, body, bodies()[0])
	}
	if !strings.Contains(bodies()[0], `"id":"`) {
		t.Fatal(bodies()[0])
	}
}

func TestWhatMayHaveHappenedStaysUnknown(t *testing.T) {
	client, bodies := scripted(t, "0", `503 {"type":"/problems/no-leader","retry_after":60}`)
	client.Timeout = 30 * time.Second
	_, err := client.Submit(within(t), Submission{App: "shop"})
	if !errors.Is(err, ErrUnknown) || len(bodies()) < 2 {
		t.Fatal(err, len(bodies()))
	}
	client, _ = scripted(t, `503 {"type":"/problems/no-leader","retry_after":60}`)
	client.Timeout = 30 * time.Second
	_, err = client.Submit(within(t), Submission{App: "shop"})
	if !errors.Is(err, ErrUnavailable) {
		t.Fatal(err)
	}
}

func TestRetryAfterIsHonoured(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tries, began := 0, time.Now()
		client := &Client{Addresses: []string{"http://a"}, HTTP: &http.Client{Transport: transport(func(*http.Request) (int, string) {
			if tries++; tries < 3 {
				return 429, `{"type":"/problems/too-fast","retry_after":7}`
			}
			return 200, task
		})}}
		must[*Task](t)(client.Get(t.Context(), "shop", "1"))
		equal(t, time.Since(began), 14*time.Second)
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

func TestTheNextAddressIsTriedAtOnceAndKept(t *testing.T) {
	client, bodies := scripted(t, "200 "+task)
	gone := httptest.NewServer(nil)
	gone.Close()
	client.Addresses = []string{gone.URL, client.Addresses[0]}
	began := time.Now()
	for range 3 {
		must[*Task](t)(client.Get(within(t), "shop", "1"))
	}
	equal(t, len(bodies()), 3)
	equal(t, client.current.Load(), 1)
	if took := time.Since(began); took > 5*time.Second {
		t.Fatal(took)
	}
}

func TestRefusalsAreNotRepeated(t *testing.T) {
	for _, c := range []struct {
		answer string
		kind   error
	}{
		{`409 {"type":"/problems/content-differs","detail":"the task exists"}`, ErrConflict},
		{`412 {"type":"/problems/changed"}`, ErrChanged},
		{`422 {"type":"/problems/invalid"}`, ErrInvalid},
		{`401 {"type":"/problems/unauthorized"}`, ErrDenied},
		{`503 {"type":"/problems/feature-level"}`, ErrUnavailable},
		{`404 <html>`, ErrNotFound},
	} {
		client, bodies := scripted(t, c.answer)
		_, err := client.Cancel(within(t), "shop", "1")
		var problem *Error
		if !errors.Is(err, c.kind) || !errors.As(err, &problem) || len(bodies()) != 1 {
			t.Error(c.answer, err, len(bodies()))
		}
	}
	client, bodies := scripted(t, "0")
	if _, err := client.Change(within(t), "shop", "1", Patch{IfMatch: `"1-1"`}); !errors.Is(err, ErrUnknown) || len(bodies()) != 1 {
		t.Fatal(err, "a change of one version cannot be repeated")
	}
}

func TestACallerThatLeavesIsNotKept(t *testing.T) {
	client, _ := scripted(t, `503 {"retry_after":20}`)
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(50*time.Millisecond, cancel)
	began := time.Now()
	if _, err := client.Get(ctx, "shop", "1"); err == nil || time.Since(began) > 10*time.Second {
		t.Fatal(err, time.Since(began))
	}
}

func TestOnlyOpenLinesOfABatchAreRepeated(t *testing.T) {
	client, bodies := scripted(t,
		`200 {"status":201,"id":"a","index":5}
{"type":"/problems/too-fast","status":429,"detail":"slow down"}
{"type":"/problems/invalid","status":422,"detail":"no"}`,
		`200 {"status":200,"id":"b","index":6}`+"\n"+`{"status":201,"id":"d","index":7}`)
	tasks := []Submission{{ID: "a"}, {ID: "b"}, {ID: "c"}, {ID: "d"}}
	results, err := client.SubmitMany(within(t), tasks)
	if !errors.Is(err, ErrInvalid) || errors.Is(err, ErrTooFast) {
		t.Fatal(err)
	}
	equal(t, fmt.Sprint(results[0].Index, results[1].Index, results[3].Index, results[0].New, results[1].New), "5 6 7 true false")
	equal(t, bodies()[1], "{\"id\":\"b\"}\n{\"id\":\"d\"}\n")
}

func TestDurationsAreReadAndWritten(t *testing.T) {
	for text, want := range map[string]time.Duration{
		`"250ms"`: 250 * time.Millisecond, `"1d12h"`: 36 * time.Hour, `"2d"`: 48 * time.Hour,
		`"1s500ms"`: 1500 * time.Millisecond, `1500`: 1500 * time.Millisecond,
	} {
		equal(t, must[time.Duration](t)(readSpan(json.RawMessage(text))), want)
	}
	equal(t, spanText(time.Microsecond), "1ms")
	if _, err := readSpan(json.RawMessage(`"soon"`)); err == nil {
		t.Fatal("not a duration")
	}
}
