package horolog

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
)

// Methods is a registry of functions that tasks invoke by name with typed arguments: demoTask.run("a", 2L). Handle
// serves callbacks from schedules that invoke a method at a URL; Worker.OnInvoke does the same for queues.
type Methods struct {
	byName map[string]reflect.Value
}

// invocation is a method call as encoded in Job.Payload. Workers receive Name; callbacks receive Bean and Method.
type invocation struct {
	Name      string          `json:"name,omitempty"`
	Bean      string          `json:"bean,omitempty"`
	Method    string          `json:"method,omitempty"`
	Arguments []argument      `json:"arguments"`
	Params    json.RawMessage `json:"params,omitempty"`
}

// argument has the type "text", "bool", "int", "long" or "double". Workers receive a long as a string.
type argument struct {
	Type  string          `json:"type"`
	Value json.RawMessage `json:"value"`
}

var (
	contextType = reflect.TypeFor[context.Context]()
	jobType     = reflect.TypeFor[*Job]()
	errorType   = reflect.TypeFor[error]()
)

// On registers a function under a name such as "demoTask.run". It may take a context.Context and a *Job before the
// task's arguments, and may return a result, an error or both. On panics for any other signature.
func (m *Methods) On(name string, function any) {
	f := reflect.ValueOf(function)
	if f.Kind() != reflect.Func || f.Type().IsVariadic() || !hasValidResults(f.Type()) {
		panic(fmt.Sprintf("horolog: %s is a %T; it must be a function that returns nothing, a result, an error or both",
			name, function))
	}
	if m.byName == nil {
		m.byName = map[string]reflect.Value{}
	}
	m.byName[name] = f
}

func hasValidResults(f reflect.Type) bool {
	return f.NumOut() < 2 || f.NumOut() == 2 && f.Out(1) == errorType
}

// Handle calls the function that the job names. An unknown method is a retryable error, because another version of the
// program may have it. Mismatched arguments are Final.
func (m *Methods) Handle(ctx context.Context, job *Job) error {
	var call invocation
	if err := job.Decode(&call); err != nil {
		return err
	}
	name := call.Name
	if name == "" {
		name = call.Bean + "." + call.Method
	}
	f, found := m.byName[name]
	if !found {
		return fmt.Errorf("there is no method %s here", name)
	}
	arguments, err := bind(f.Type(), ctx, job, call.Arguments)
	if err != nil {
		return Final(fmt.Errorf("%s: %w", name, err))
	}
	for _, out := range f.Call(arguments) {
		if out.Type() == errorType {
			err, _ := out.Interface().(error)
			return err
		}
		job.SetResult(out.Interface())
	}
	return nil
}

// bind converts a task's arguments to those of the function.
func bind(f reflect.Type, ctx context.Context, job *Job, given []argument) ([]reflect.Value, error) {
	var bound []reflect.Value
	for i := range f.NumIn() {
		switch want := f.In(i); want {
		case contextType:
			bound = append(bound, reflect.ValueOf(ctx))
		case jobType:
			bound = append(bound, reflect.ValueOf(job))
		default:
			if len(given) == 0 {
				return nil, fmt.Errorf("argument %d, a %v, is missing", i+1, want)
			}
			value := reflect.New(want)
			// JSON would decode a long into a float and silently lose precision.
			if given[0].Type == "long" && value.Elem().CanFloat() {
				return nil, fmt.Errorf("argument %d is a 64-bit integer, not a %v", i+1, want)
			}
			text := given[0].Value
			if given[0].Type == "long" {
				text = bytes.Trim(text, `"`)
			}
			if err := json.Unmarshal(text, value.Interface()); err != nil {
				return nil, fmt.Errorf("argument %d: %w", i+1, err)
			}
			bound, given = append(bound, value.Elem()), given[1:]
		}
	}
	if len(given) > 0 {
		return nil, fmt.Errorf("there are %d arguments too many", len(given))
	}
	return bound, nil
}
