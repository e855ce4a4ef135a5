// Package horologtest helps to test code that enqueues or handles horolog tasks, without a server.
package horologtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"horolog"
)

// Fake records tasks in memory and never runs them. It is safe for concurrent use.
type Fake struct {
	// Client is a real client that talks to the fake. It supports Submit, SubmitMany, Get, Wait, Cancel and Done; any
	// other request fails.
	Client *horolog.Client

	mutex sync.Mutex
	tasks []*record
}

type record struct {
	submission horolog.Submission
	// submitted is the request body, to which a repeated submit is compared.
	submitted []byte
	state     horolog.Task
}

// Recorded is an enqueued task.
type Recorded[T any] struct {
	horolog.Submission
	// Payload has passed through JSON.
	Payload T
}

// NewFake returns a fake without tasks.
func NewFake() *Fake {
	f := new(Fake)
	routes := http.NewServeMux()
	routes.HandleFunc("POST /v1/tasks", f.serveSubmit)
	routes.HandleFunc("POST /v1/tasks/batch", f.serveBatch)
	routes.HandleFunc("GET /v1/tasks/{app}/{id}", f.serveTask(func(*horolog.Task, *http.Request) bool { return true }))
	routes.HandleFunc("DELETE /v1/tasks/{app}/{id}", f.serveTask(cancel))
	routes.HandleFunc("POST /v1/tasks/{app}/{id}/done", f.serveTask(complete))
	routes.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		respond(w, refuse(http.StatusNotImplemented, "unsupported", "the fake does not support %s %s", r.Method, r.URL.Path))
	})
	f.Client = &horolog.Client{
		Addresses: []string{"http://fake.invalid"},
		HTTP:      &http.Client{Transport: transport{f, routes}},
	}
	return f
}

// Submissions returns the tasks that have not been cancelled, in the order of their first submit. An upsert replaces
// the task with its id.
func (f *Fake) Submissions() []horolog.Submission {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	var submissions []horolog.Submission
	for _, task := range f.tasks {
		if task.state.Stage != horolog.Cancelled {
			submissions = append(submissions, task.submission)
		}
	}
	return submissions
}

// Enqueued returns the fake's Submissions of one definition. It fails the test if a payload does not fit.
func Enqueued[T any](t testing.TB, f *Fake, definition horolog.Definition[T]) []Recorded[T] {
	t.Helper()
	invoke := ""
	if definition.Name != "" {
		invoke = definition.Name + "()"
	}
	var recorded []Recorded[T]
	for _, submission := range f.Submissions() {
		if submission.App != definition.App || submission.Target.Queue != definition.Queue || submission.Target.Invoke != invoke {
			continue
		}
		task := Recorded[T]{Submission: submission}
		if encoded := payloadOf(submission.Target); encoded != nil {
			if err := json.Unmarshal(encoded, &task.Payload); err != nil {
				t.Fatalf("the payload of task %s does not fit %T: %v", submission.ID, task.Payload, err)
			}
		}
		recorded = append(recorded, task)
	}
	return recorded
}

// payloadOf returns the payload of a target that was decoded from JSON or built by a Definition.
func payloadOf(target horolog.Target) json.RawMessage {
	payload := target.Payload
	if target.Invoke != "" {
		payload = target.Params
	}
	encoded, _ := payload.(json.RawMessage)
	return encoded
}

// transport serves each request in memory, under the fake's mutex.
type transport struct {
	fake   *Fake
	routes http.Handler
}

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		defer r.Body.Close()
	}
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	t.fake.mutex.Lock()
	defer t.fake.mutex.Unlock()
	response := httptest.NewRecorder()
	t.routes.ServeHTTP(response, r.Clone(r.Context()))
	return response.Result(), nil
}

// reply is a task or a problem.
type reply struct {
	*horolog.Task
	Status int    `json:"status"`
	Type   string `json:"type,omitempty"`
	Detail string `json:"detail,omitempty"`
}

func refuse(status int, problem, format string, values ...any) reply {
	return reply{Status: status, Type: "/problems/" + problem, Detail: fmt.Sprintf(format, values...)}
}

func respond(w http.ResponseWriter, r reply) {
	w.Header().Set("Content-Type", "application/json")
	if r.Task == nil {
		w.Header().Set("Content-Type", "application/problem+json")
	}
	w.WriteHeader(r.Status)
	_ = json.NewEncoder(w).Encode(r)
}

func (f *Fake) serveSubmit(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	respond(w, f.submit(body))
}

func (f *Fake) serveBatch(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	w.Header().Set("Content-Type", "application/x-ndjson")
	for line := range bytes.Lines(body) {
		_ = json.NewEncoder(w).Encode(f.submit(bytes.TrimSpace(line)))
	}
}

func (f *Fake) submit(body []byte) reply {
	var task horolog.Submission
	if err := json.Unmarshal(body, &task); err != nil {
		return refuse(http.StatusBadRequest, "invalid", "%v", err)
	}
	now := time.Now()
	next := &record{submission: task, submitted: body, state: horolog.Task{
		App: task.App, ID: task.ID, Stage: horolog.Scheduled, DueAt: task.DueAt, CreatedAt: now,
		Labels: task.Labels, Target: task.Target,
	}}
	if task.DueAt.IsZero() {
		next.state.DueAt = now.Add(task.Delay)
	}
	switch existing := f.find(task.App, task.ID); {
	case existing == nil:
		f.tasks = append(f.tasks, next)
		return reply{Task: &next.state, Status: http.StatusCreated}
	case task.Replace != "" && existing.state.Stage.Final():
		*existing = *next
		return reply{Task: &next.state, Status: http.StatusCreated}
	case task.Replace == "always":
		*existing = *next
		return reply{Task: &next.state, Status: http.StatusOK}
	case bytes.Equal(existing.submitted, body):
		return reply{Task: &existing.state, Status: http.StatusOK}
	}
	return refuse(http.StatusConflict, "content-differs", "task %s exists with different content", task.ID)
}

func (f *Fake) find(app, id string) *record {
	i := slices.IndexFunc(f.tasks, func(task *record) bool { return task.state.App == app && task.state.ID == id })
	if i < 0 {
		return nil
	}
	return f.tasks[i]
}

// serveTask applies an operation to a task. The operation reports whether the task's stage allows it.
func (f *Fake) serveTask(operate func(*horolog.Task, *http.Request) bool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch task := f.find(r.PathValue("app"), r.PathValue("id")); {
		case task == nil:
			respond(w, refuse(http.StatusNotFound, "not-found", "there is no task %s", r.PathValue("id")))
		case !operate(&task.state, r):
			respond(w, refuse(http.StatusConflict, "conflict", "the task is %s", task.state.Stage))
		default:
			respond(w, reply{Task: &task.state, Status: http.StatusOK})
		}
	}
}

func cancel(task *horolog.Task, _ *http.Request) bool {
	if !task.Stage.Final() {
		task.Stage, task.FinishedAt = horolog.Cancelled, time.Now()
	}
	return task.Stage == horolog.Cancelled
}

// complete finishes a task. The fake does not retry, so a failure is permanent.
func complete(task *horolog.Task, r *http.Request) bool {
	var outcome struct {
		Error  string
		Result json.RawMessage
	}
	if task.Stage.Final() || json.NewDecoder(r.Body).Decode(&outcome) != nil {
		return false
	}
	task.Stage, task.FinishedAt, task.Error = horolog.Dead, time.Now(), outcome.Error
	if outcome.Error == "" {
		task.Stage = horolog.Succeeded
		if outcome.Result != nil {
			result := resultText(outcome.Result)
			task.Result = &result
		}
	}
	return true
}
