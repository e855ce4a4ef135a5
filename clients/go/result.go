package horolog

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"unicode/utf8"
)

const (
	// maxResultBytes is how much of a result the server stores.
	maxResultBytes = 1 << 10
	// maxDescribedValues bounds the number of nested values that describe prints.
	maxDescribedValues = 10_000
	replacementChar    = "\uFFFD"
)

// storedResult encodes a result so that the server accepts it: as JSON if that fits, and otherwise as truncated text.
func storedResult(result any) json.RawMessage {
	if result == nil {
		return nil
	}
	encoded, ok := tryMarshal(result)
	var text string
	switch {
	case !ok:
		text = describe(result)
	case encoded[0] == '"' && json.Unmarshal(encoded, &text) == nil:
		// The server stores a string without its quotes and escapes, so those do not count.
	case len(encoded) <= maxResultBytes:
		return encoded
	default:
		text = string(encoded)
	}
	// Cannot fail for a string.
	encoded, _ = marshal(truncate(text, maxResultBytes))
	return encoded
}

// tryMarshal encodes a value whose MarshalJSON methods may crash or return invalid UTF-8.
func tryMarshal(v any) (encoded []byte, ok bool) {
	var err error
	if isolate(func() { encoded, err = marshal(v) }) != nil || err != nil {
		return nil, false
	}
	return bytes.ToValidUTF8(encoded, []byte(replacementChar)), true
}

// describe formats any value as text. Package fmt alone would overflow the stack, which is fatal, on a map or slice
// that contains itself.
func describe(v any) string {
	text := fmt.Sprintf("(unprintable %T)", v)
	_ = isolate(func() {
		value, budget := reflect.ValueOf(v), maxDescribedValues
		if err, ok := v.(error); ok {
			text = err.Error()
		} else if fitsBudget(reflect.Indirect(value), &budget) {
			text = fmt.Sprintf("%+v", v)
		}
	})
	return text
}

// fitsBudget counts the values that fmt would visit. Like fmt, it does not follow nested pointers.
func fitsBudget(v reflect.Value, budget *int) bool {
	if *budget--; *budget < 0 {
		return false
	}
	fits := true
	switch v.Kind() {
	case reflect.Interface:
		fits = fitsBudget(v.Elem(), budget)
	case reflect.Struct:
		for i := 0; fits && i < v.NumField(); i++ {
			fits = fitsBudget(v.Field(i), budget)
		}
	case reflect.Slice, reflect.Array:
		for i := 0; fits && i < v.Len(); i++ {
			fits = fitsBudget(v.Index(i), budget)
		}
	case reflect.Map:
		for entries := v.MapRange(); fits && entries.Next(); {
			fits = fitsBudget(entries.Value(), budget)
		}
	}
	return fits
}

// truncate returns valid UTF-8 of at most limit bytes.
func truncate(text string, limit int) string {
	text = strings.ToValidUTF8(text, replacementChar)
	if len(text) <= limit {
		return text
	}
	for !utf8.RuneStart(text[limit]) {
		limit--
	}
	return text[:limit]
}
