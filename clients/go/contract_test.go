package horolog

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestWebhookDelivery(t *testing.T) {
	client, ctx := realClient(t), testContext(t)
	received := make(chan string, 1)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		received <- r.Header.Get("Horolog-Task") + " " + string(body)
	}))
	defer receiver.Close()

	task := must[*Task](t)(client.Submit(ctx, Submission{
		App:    "shop",
		Delay:  100 * time.Millisecond,
		Target: Post(receiver.URL, map[string]any{"order": 1<<62 + 1, "note": "a < b & c"}),
		Labels: map[string]string{"order": "20"},
	}))
	equal(t, <-received, task.ID+` {"note":"a < b & c","order":4611686018427387905}`)
	ended := must[*Task](t)(client.Wait(ctx, "shop", task.ID))
	equal(t, ended.Stage, Succeeded)
	equal(t, ended.Attempt, 1)
	equal(t, ended.Labels["order"], "20")
}

func TestChangeAndCancel(t *testing.T) {
	client, ctx := realClient(t), testContext(t)
	submission := Submission{
		App: "shop", ID: "to-change", Delay: time.Hour, AcceptTimeout: 90 * time.Minute, Placement: "gpu=yes",
		Target: Target{HTTP: &HTTP{URL: "http://127.0.0.1:9/", Body: []byte{0, 255}, Timeout: 1500 * time.Millisecond}},
		Retry:  &Retry{Attempts: 3, Backoff: &Backoff{List: []time.Duration{time.Second, 36 * time.Hour}}, Jitter: new(float64)},
	}
	first := must[*Task](t)(client.Submit(ctx, submission))
	again := must[*Task](t)(client.Submit(ctx, submission))
	equal(t, again.Index, first.Index)
	equal(t, first.Placement, "gpu=yes")
	equal(t, first.Target.HTTP.BodyBase64, "AP8=")
	equal(t, first.Target.HTTP.Timeout, 1500*time.Millisecond)
	equal(t, first.Retry.Backoff.List[1], 36*time.Hour)
	equal(t, *first.Retry.Jitter, 0)

	submission.Retry.Attempts = 4
	_, err := client.Submit(ctx, submission)
	if !errors.Is(err, ErrConflict) {
		t.Fatal(err)
	}

	due := time.Now().Add(2 * time.Hour).Truncate(time.Millisecond)
	changed := must[*Task](t)(client.Change(ctx, "shop", "to-change", Patch{DueAt: due, IfMatch: first.ETag}))
	if !changed.DueAt.Equal(due) {
		t.Fatal(changed.DueAt)
	}
	_, err = client.Change(ctx, "shop", "to-change", Patch{Delay: time.Hour, IfMatch: first.ETag})
	if !errors.Is(err, ErrChanged) {
		t.Fatal(err)
	}
	equal(t, must[*Task](t)(client.Cancel(ctx, "shop", "to-change")).Stage, Cancelled)
	_, err = client.Get(ctx, "shop", "another")
	if !errors.Is(err, ErrNotFound) {
		t.Fatal(err)
	}
}

func TestSubmitManyReportsEachResult(t *testing.T) {
	client, ctx := realClient(t), testContext(t)
	tasks := make([]Submission, 2_500)
	for i := range tasks {
		tasks[i] = Submission{App: "many", Delay: time.Hour, Target: Post("http://127.0.0.1:9/", i)}
	}
	tasks[1_200].Target = Post("no address", nil)
	results, err := client.SubmitMany(ctx, tasks)
	if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), results[1_200].ID) {
		t.Fatal(err)
	}
	for i, result := range results {
		if (result.Err != nil) != (i == 1_200) || result.Err == nil && !result.New {
			t.Fatal(i, result)
		}
	}
	task := must[*Task](t)(client.Get(ctx, "many", results[2_499].ID))
	equal(t, string(task.Target.HTTP.Body.(json.RawMessage)), "2499")
}

func TestExternalCompletion(t *testing.T) {
	client, ctx := realClient(t), testContext(t)
	fences := make(chan uint64, 1)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fences <- jobFromHeaders(r.Header, nil).Fence
		w.WriteHeader(http.StatusAccepted)
	}))
	defer receiver.Close()
	task := must[*Task](t)(client.Submit(ctx, Submission{App: "shop", Target: Post(receiver.URL, "text")}))
	outcome := Outcome{Error: "no paper", Fence: <-fences}
	for task.Stage != Accepted {
		task = must[*Task](t)(client.Get(ctx, "shop", task.ID))
	}
	task = must[*Task](t)(client.Done(ctx, "shop", task.ID, outcome))
	if !strings.Contains(task.Error, "no paper") {
		t.Fatalf("%+v", task)
	}
}

func TestSchedulesAreApplied(t *testing.T) {
	client, ctx := realClient(t), testContext(t)
	target := Post("http://127.0.0.1:9/", nil)
	declare := func(owner string, ids ...string) *Schedules {
		schedules := NewSchedules(owner)
		for _, id := range ids {
			schedules.Every("0 9 * * 1-5", Schedule{ID: id, Zone: "Europe/Berlin", Target: target}, nil)
		}
		return schedules
	}
	apply := func(schedules *Schedules, dryRun bool) string {
		t.Helper()
		var events []string
		for _, change := range must[[]Change](t)(schedules.Apply(ctx, client, dryRun)) {
			events = append(events, change.Change+" "+change.ID)
		}
		return strings.Join(events, ", ")
	}
	equal(t, apply(declare("a", "go.one", "go.two"), true), "create go.one, create go.two")
	equal(t, apply(declare("a", "go.one", "go.two"), false), "create go.one, create go.two")
	equal(t, apply(declare("a", "go.one", "go.two"), false), "none go.one, none go.two")
	equal(t, apply(declare("b", "go.three"), false), "create go.three")

	if err := client.Do(ctx, http.MethodPut, "/v1/calendars/go", map[string]any{"dates": []string{"12-25"}}, nil); err != nil {
		t.Fatal(err)
	}
	next := declare("a", "go.two")
	next.Every("@every 90s", Schedule{
		ID: "go.one", Target: target, Jitter: time.Second, CatchUp: CatchUpAll{Window: time.Hour}, Exclude: &Exclude{Weekdays: []string{"SUN"}},
		Calendars: &Calendars{Except: []string{"go"}, Then: "skip"},
	}, nil)
	equal(t, apply(next, true), "none go.two, change go.one")
	equal(t, apply(next, false), "none go.two, change go.one")
	equal(t, apply(next, false), "none go.two, none go.one")
	equal(t, apply(declare("a", "go.two"), true), "none go.two, remove go.one")
	equal(t, apply(declare("a", "go.two"), false), "none go.two, remove go.one")
	equal(t, apply(declare("b", "go.one", "go.three"), true), "create go.one, none go.three")
	equal(t, apply(declare("b", "go.one", "go.three"), false), "create go.one, none go.three")

	if _, err := declare("a", "go.three").Apply(ctx, client, false); err == nil || !strings.Contains(err.Error(), "belongs to b") {
		t.Fatal(err)
	}
}

// The server's schemas must contain every model field, and the models every required field.
func TestModelsMatchOpenAPISchemas(t *testing.T) {
	var api struct {
		Components struct {
			Schemas map[string]schema
		}
	}
	if err := realClient(t).Do(testContext(t), http.MethodGet, "/openapi.json", nil, &api); err != nil {
		t.Fatal(err)
	}
	// Schedules have their own target schema, but the client uses one type for both.
	schemas := api.Components.Schemas
	maps.Copy(schemas["TargetDto"].Properties, schemas["ScheduleTarget"].Properties)
	// The server accepts these fields, but its schema omits them.
	maps.Copy(schemas["Patch"].Properties, map[string]any{"due_at": nil, "delay": nil})
	for name, model := range map[string]any{
		"Submission": Submission{}, "HttpDto": HTTP{}, "RetryDto": Retry{}, "Task": Task{}, "Group": Group{},
		"Patch": Patch{}, "ScheduleDto": Schedule{}, "Problem": problem{}, "TargetDto": Target{},
	} {
		serverSchema, fields := schemas[name], map[string]bool{}
		if len(serverSchema.Properties) == 0 {
			t.Errorf("the server has no %s", name)
		}
		modelType := reflect.TypeOf(model)
		for i := range modelType.NumField() {
			field := modelType.Field(i).Tag.Get("json")
			fields[field] = true
			if _, found := serverSchema.Properties[field]; !found && field != "-" {
				t.Errorf("%s.%s is unknown to the server", name, field)
			}
		}
		for _, field := range serverSchema.Required {
			if !fields[field] {
				t.Errorf("%s.%s is missing from the model", name, field)
			}
		}
	}
}

type schema struct {
	Properties map[string]any
	Required   []string
}

func TestWebhooksAreSigned(t *testing.T) {
	client, ctx := realClient(t), testContext(t)
	var key struct{ Secret string }
	if err := client.Do(ctx, http.MethodPost, "/v1/apps/signed/keys", struct{}{}, &key); err != nil {
		t.Fatal(err)
	}
	v := must[*Verifier](t)(NewVerifier(key.Secret))
	v.Fences = new(Fences)
	receiver := httptest.NewServer(v.Handler(func(_ context.Context, job *Job) error {
		if job.Attempt == 1 {
			return RetryAfter(errors.New("not yet"), time.Second)
		}
		job.SetResult(string(job.Payload))
		return nil
	}))
	defer receiver.Close()
	task := must[*Task](t)(client.Submit(ctx, Submission{App: "signed", Target: Post(receiver.URL, "ä")}))
	ended := must[*Task](t)(client.Wait(ctx, "signed", task.ID))
	equal(t, ended.Stage, Succeeded)
	equal(t, ended.Attempt, 2)
}
