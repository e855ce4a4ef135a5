package horolog

import (
	"bytes"
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
)

// encodeBufferSize fits a typical task.
const encodeBufferSize = 512

// apiField is a field of a struct that encode writes.
type apiField struct {
	// name is its JSON name, and goName is Type.Field.
	name, goName string
	index        int
	// removedBy is the index of the bool field whose tag is removes:"name", or -1. If that is set, this one is null.
	removedBy int
}

// fieldsByType caches apiFields.
var fieldsByType sync.Map

// apiFields returns the fields of a struct, sorted by name.
func apiFields(structure reflect.Type) []apiField {
	if cached, found := fieldsByType.Load(structure); found {
		return cached.([]apiField)
	}
	var fields []apiField
	all := reflect.VisibleFields(structure)
	for i, field := range all {
		if name := field.Tag.Get("json"); name != "-" {
			removedBy := slices.IndexFunc(all, func(other reflect.StructField) bool { return other.Tag.Get("removes") == name })
			fields = append(fields, apiField{name, structure.Name() + "." + field.Name, i, removedBy})
		}
	}
	slices.SortFunc(fields, func(a, b apiField) int { return cmp.Compare(a.name, b.name) })
	fieldsByType.Store(structure, fields)
	return fields
}

// encode marshals a struct for the API: zero fields are omitted and durations become strings.
func encode(v any) ([]byte, error) {
	return appendStruct(make([]byte, 0, encodeBufferSize), reflect.ValueOf(v))
}

func appendStruct(text []byte, value reflect.Value) ([]byte, error) {
	text = append(text, '{')
	start := len(text)
	for _, field := range apiFields(value.Type()) {
		content := value.Field(field.index)
		removed := field.removedBy >= 0 && value.Field(field.removedBy).Bool()
		if !removed && isZero(content) {
			continue
		}
		if len(text) > start {
			text = append(text, ',')
		}
		text = append(appendString(text, field.name), ':')
		var err error
		if removed {
			text = append(text, "null"...)
		} else if text, err = appendValue(text, field.goName, content); err != nil {
			return nil, err
		}
	}
	return append(text, '}'), nil
}

func appendValue(text []byte, goName string, value reflect.Value) ([]byte, error) {
	v := value.Interface()
	// A duration within a payload is the application's data.
	if value.Kind() != reflect.Interface {
		switch x := v.(type) {
		case string:
			return appendString(text, x), nil
		case Target:
			// Package json would scan the result of MarshalJSON, and so the payload, once more.
			return appendStruct(text, value)
		case time.Duration:
			warnIfBare(goName, x)
			return appendString(text, formatDuration(x)), nil
		case []time.Duration:
			durations := make([]string, len(x))
			for i, duration := range x {
				warnIfBare(goName, duration)
				durations[i] = formatDuration(duration)
			}
			v = durations
		}
	}
	return appendJSON(text, v)
}

func appendString(text []byte, s string) []byte {
	if strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' || r == '"' || r == '\\' }) {
		// Cannot fail for a string.
		text, _ = appendJSON(text, s)
		return text
	}
	return append(append(append(text, '"'), s...), '"')
}

func isZero(field reflect.Value) bool {
	return field.IsZero() || field.Type() == reflect.TypeFor[time.Time]() && field.Interface().(time.Time).IsZero()
}

// marshal is json.Marshal without HTML escaping, so that receivers get the body unchanged.
func marshal(v any) ([]byte, error) {
	if task, ok := v.(Submission); ok {
		return encode(task)
	}
	return appendJSON(nil, v)
}

func appendJSON(text []byte, v any) ([]byte, error) {
	buffer := bytes.NewBuffer(text)
	encoder := json.NewEncoder(buffer)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n")), err
}
