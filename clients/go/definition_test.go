package horolog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

type mail struct{ To string }

func TestMisspeltPayloadFieldFailsVet(t *testing.T) {
	const program = `package main

import (
	"context"

	"horolog"
)

type mail struct{ To string }

func main() {
	send := horolog.Definition[mail]{App: "shop", Queue: "mail"}
	send.Enqueue(context.Background(), new(horolog.Client), mail{%s: "a"})
	send.Handle(new(horolog.Worker), func(_ context.Context, job *horolog.Job, m %s) error {
		job.SetResult(m.%s)
		return nil
	})
}
`
	module := newUserModule(t)
	for _, c := range []struct{ enqueued, payloadType, handled, complaint string }{
		{"To", "mail", "To", ""},
		{"Too", "mail", "To", "unknown field Too"},
		{"To", "mail", "Too", "m.Too undefined"},
		{"To", "struct{ Too string }", "Too", "cannot use"},
	} {
		module.write("main.go", fmt.Sprintf(program, c.enqueued, c.payloadType, c.handled))
		if output, err := module.goTool("vet"); (err == nil) != (c.complaint == "") || !strings.Contains(output, c.complaint) {
			t.Errorf("%+v: %v\n%s", c, err, output)
		}
	}
}

func TestOptionsOverrideDefaults(t *testing.T) {
	send := Definition[mail]{App: "shop", Queue: "mail", Name: "mail.send", Defaults: []Option{
		WithDelay(time.Hour), WithPriority(9), WithKey("a"), WithLabels(map[string]string{"a": "1", "b": "1"}),
	}}
	task := must[Submission](t)(send.Submission(mail{"x"},
		WithID("1"), WithDueAt(time.Unix(0, 0).UTC()), WithPriority(0), WithLabels(map[string]string{"b": "2"})))
	equal(t, string(must[[]byte](t)(marshal(task))), `{"app":"shop","due_at":"1970-01-01T00:00:00Z","id":"1","labels":{"a":"1","b":"2"},`+
		`"target":{"invoke":"mail.send()","key":"a","params":{"To":"x"},"priority":0,"queue":"mail"}}`)
	equal(t, must[Submission](t)(send.Submission(mail{})).Labels["b"], "1")
}

func TestInvalidTypedTasksAreRejected(t *testing.T) {
	second := func(_ any, err error) error { return err }
	send := Definition[mail]{App: "shop", Queue: "mail"}
	for want, err := range map[string]error{
		"needs an App":      second(Definition[mail]{Queue: "mail"}.Submission(mail{})),
		"such as mail.send": second(Definition[mail]{App: "a", Queue: "q", Name: "send"}.Submission(mail{})),
		"JSON object":       second(Definition[int]{App: "a", Queue: "q", Name: "a.b"}.Submission(1)),
		"needs an id":       second(send.Debounce(t.Context(), nil, "", time.Second, mail{})),
		"needs an upsert":   second(send.Submission(mail{}, WithMaxDelay(time.Second))),
	} {
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
}

func TestSecondHandlerOfDefinitionPanics(t *testing.T) {
	typed := func(name string) func(*Worker) {
		return func(w *Worker) {
			Definition[mail]{App: "shop", Queue: "mail", Name: name}.Handle(w, func(context.Context, *Job, mail) error { return nil })
		}
	}
	queue := func(w *Worker) { w.On("mail", func(context.Context, *Job) error { return nil }) }
	method := func(w *Worker) { w.OnInvoke("mail.send", func() {}) }
	for i, pair := range [][2]func(*Worker){
		{typed(""), typed("")}, {typed(""), queue}, {queue, typed("")},
		{typed("mail.send"), typed("mail.send")}, {typed("mail.send"), method}, {method, typed("mail.send")},
	} {
		worker := new(Worker)
		pair[0](worker)
		if crashed := isolate(func() { pair[1](worker) }); crashed == nil || !strings.Contains(crashed.Error(), "already has a handler") {
			t.Errorf("pair %d: %v", i, crashed)
		}
	}
}
