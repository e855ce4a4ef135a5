package horolog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestMethodsGetTypedArguments(t *testing.T) {
	var methods Methods
	methods.On("demoTask.demoMethod", func(ctx context.Context, job *Job, a string, flag bool, long int64, double float64, n int32) (string, error) {
		return fmt.Sprint(a, flag, long, double, n, ctx != nil, job.ID), nil
	})
	methods.On("stock.take", func(float64) error { return errors.New("nobody is there") })
	call := func(name, arguments string) (any, error) {
		bean, method, _ := strings.Cut(name, ".")
		job := &Job{ID: "7", Payload: fmt.Appendf(nil, `{"bean":%q,"method":%q,"arguments":[%s],"params":null}`, bean, method, arguments)}
		err := methods.Handle(t.Context(), job)
		return job.result, err
	}
	all := `{"type":"text","value":"a"},{"type":"bool","value":true},{"type":"long","value":9007199254740993},{"type":"double","value":3.0}`
	result, err := call("demoTask.demoMethod", all+`,{"type":"int","value":4}`)
	equal(t, fmt.Sprint(result, " ", err), "atrue 9007199254740993 3 4 true7 <nil>")

	for _, c := range []struct {
		name, arguments, text string
		final                 bool
	}{
		{"demoTask.demoMethod", all, "argument 7, a int32, is missing", true},
		{"demoTask.demoMethod", all + `,{"type":"text","value":"b"}`, "argument 7", true},
		{"demoTask.demoMethod", all + `,{"type":"int","value":4},{"type":"int","value":4}`, "too many", true},
		{"stock.take", `{"type":"long","value":4}`, "64-bit", true},
		{"stock.take", `{"type":"int","value":4}`, "nobody is there", false},
		{"stock.give", "", "there is no method stock.give", false},
	} {
		_, err := call(c.name, c.arguments)
		var final finalError
		if err == nil || !strings.Contains(err.Error(), c.text) || errors.As(err, &final) != c.final {
			t.Errorf("%s(%s): %v", c.name, c.arguments, err)
		}
	}
	for _, wrong := range []any{nil, 3, func() (int, int) { return 1, 2 }, func(...int) {}} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%T was accepted", wrong)
				}
			}()
			methods.On("wrong", wrong)
		}()
	}
}
