package horolog

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// encode marshals a struct for the API: zero fields are omitted and durations become strings.
func encode(v any) ([]byte, error) {
	fields := map[string]any{}
	value := reflect.ValueOf(v)
	for i := range value.NumField() {
		field, name := value.Field(i), value.Type().Field(i).Tag.Get("json")
		if name == "-" || isZero(field) {
			continue
		}
		switch x := field.Interface().(type) {
		case time.Duration:
			fields[name] = formatDuration(x)
		case []time.Duration:
			durations := make([]string, len(x))
			for i, duration := range x {
				durations[i] = formatDuration(duration)
			}
			fields[name] = durations
		default:
			fields[name] = x
		}
	}
	return marshal(fields)
}

// decode is the inverse of encode. Fields of type any keep their raw JSON, so that numbers lose no precision.
func decode(data []byte, v any) error {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(data, &fields); err != nil {
		return err
	}
	value := reflect.ValueOf(v).Elem()
	for i := range value.NumField() {
		name := value.Type().Field(i).Tag.Get("json")
		raw, found := fields[name]
		if !found || string(raw) == "null" {
			continue
		}
		var err error
		switch x := value.Field(i).Addr().Interface().(type) {
		case *any:
			*x = raw
		case *time.Duration:
			*x, err = parseDuration(raw)
		case *[]time.Duration:
			var durations []json.RawMessage
			err = json.Unmarshal(raw, &durations)
			for i := 0; i < len(durations) && err == nil; i++ {
				var duration time.Duration
				duration, err = parseDuration(durations[i])
				*x = append(*x, duration)
			}
		default:
			err = json.Unmarshal(raw, x)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func isZero(field reflect.Value) bool {
	if at, ok := field.Interface().(time.Time); ok {
		return at.IsZero()
	}
	return field.IsZero()
}

// marshal is json.Marshal without HTML escaping, so that receivers get the body unchanged.
func marshal(v any) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return bytes.TrimSuffix(text.Bytes(), []byte("\n")), err
}

// formatDuration formats d in milliseconds, the API's unit. It rounds up, because zero has a different meaning.
func formatDuration(d time.Duration) string {
	ms := d.Milliseconds()
	if d%time.Millisecond > 0 {
		ms++
	}
	return strconv.FormatInt(ms, 10) + "ms"
}

// parseDuration parses "250ms", "1d12h" or a number of milliseconds.
func parseDuration(raw json.RawMessage) (time.Duration, error) {
	var text string
	if err := json.Unmarshal(raw, &text); err != nil {
		var ms int64
		err = json.Unmarshal(raw, &ms)
		return time.Duration(ms) * time.Millisecond, err
	}
	days, rest, found := strings.Cut(text, "d")
	if !found {
		return time.ParseDuration(text)
	}
	n, err := strconv.ParseInt(days, 10, 32)
	if err != nil || rest == "" {
		return time.Duration(n) * 24 * time.Hour, err
	}
	duration, err := time.ParseDuration(rest)
	return time.Duration(n)*24*time.Hour + duration, err
}
