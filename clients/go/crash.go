package horolog

import (
	"fmt"
	"log/slog"
	"reflect"
	"runtime/debug"
)

// crashError is a panic or runtime.Goexit in user code.
type crashError struct {
	// value is the argument of panic, or nil after runtime.Goexit.
	value any
	stack []byte
}

func (e *crashError) Error() string {
	switch value := e.value.(type) {
	case nil:
		return "runtime.Goexit was called"
	case string:
		return "panic: " + value
	default:
		if !isMessage(value) {
			return fmt.Sprintf("panic: %T", value)
		}
		return fmt.Sprintf("panic: %T: %s", value, describe(value))
	}
}

// isMessage reports whether a value is meant to be printed, as opposed to a container of data. The fields of
// an HTTP request, for example, hold credentials.
func isMessage(value any) bool {
	switch value.(type) {
	case error, fmt.Stringer:
		return true
	}

	switch reflect.TypeOf(value).Kind() {
	case reflect.Array, reflect.Map, reflect.Pointer, reflect.Slice, reflect.Struct:
		return false
	default:
		return true
	}
}

// isolate calls f and reports how it crashed, or nil. It uses a goroutine because recover cannot stop runtime.Goexit.
func isolate(f func()) *crashError {
	ended := make(chan *crashError, 1)
	go func() {
		returned := false
		defer func() {
			if returned {
				ended <- nil
				return
			}
			ended <- &crashError{value: recover(), stack: debug.Stack()}
		}()
		f()
		returned = true
	}()
	return <-ended
}

// guard calls a handler. A crash is logged and becomes an ordinary error, so that it affects only this attempt.
func guard(log *slog.Logger, job *Job, handle func() error) error {
	var err error
	if crashed := isolate(func() { err = handle() }); crashed != nil {
		jobLog(log, job).Error("a handler panicked", "panic", crashed.Error(), "stack", string(crashed.stack))
		return crashed
	}
	return err
}
