package horolog

import (
	"encoding/json"
	"reflect"
	"slices"
	"sync"
	"time"
)

// wireTypes caches wireType.
var wireTypes sync.Map

// decode is the inverse of encode. Fields of type any keep their raw JSON, so that numbers lose no precision.
//
// It decodes into a counterpart of v's type that has no UnmarshalJSON methods on structs, because package json would
// scan the text twice more for each level of those.
func decode(data []byte, v any) error {
	value := reflect.ValueOf(v).Elem()
	counterpart, found := wireTypes.Load(value.Type())
	if !found {
		counterpart, _ = wireTypes.LoadOrStore(value.Type(), wireType(value.Type(), nil))
	}
	wire := reflect.New(counterpart.(reflect.Type))
	// Fields that the JSON omits keep their values.
	if !value.IsZero() {
		copyFields(wire.Elem(), value)
	}
	if err := json.Unmarshal(data, wire.Interface()); err != nil {
		return err
	}
	copyFields(value, wire.Elem())
	return nil
}

// wireType returns t with jsonDuration for each duration and json.RawMessage for each any. A struct within itself stays
// as it is, and decodes through its own UnmarshalJSON.
func wireType(t reflect.Type, enclosing []reflect.Type) reflect.Type {
	switch kind := t.Kind(); {
	case t == reflect.TypeFor[time.Duration]():
		return reflect.TypeFor[jsonDuration]()
	case kind == reflect.Interface:
		return reflect.TypeFor[json.RawMessage]()
	case kind == reflect.Pointer:
		return reflect.PointerTo(wireType(t.Elem(), enclosing))
	case kind == reflect.Slice && t != reflect.TypeFor[json.RawMessage]():
		return reflect.SliceOf(wireType(t.Elem(), enclosing))
	case kind == reflect.Struct && t != reflect.TypeFor[time.Time]() && !slices.Contains(enclosing, t):
		fields := reflect.VisibleFields(t)
		for i := range fields {
			fields[i].Type = wireType(fields[i].Type, append(enclosing, t))
		}
		return reflect.StructOf(fields)
	}
	return t
}

// copyFields copies between a value and its wire type, in either direction.
func copyFields(to, from reflect.Value) {
	switch kind := to.Kind(); {
	case to.Type() == from.Type():
		to.Set(from)
	case kind == reflect.Int64:
		to.SetInt(from.Int())
	case kind == reflect.Struct:
		for i := range to.NumField() {
			copyFields(to.Field(i), from.Field(i))
		}
	case from.Kind() == reflect.Interface || from.IsNil():
	case kind == reflect.Interface:
		if string(from.Bytes()) != "null" {
			to.Set(from)
		}
	case kind == reflect.Pointer:
		if to.IsNil() {
			to.Set(reflect.New(to.Type().Elem()))
		}
		copyFields(to.Elem(), from.Elem())
	case kind == reflect.Slice:
		to.Set(reflect.MakeSlice(to.Type(), from.Len(), from.Len()))
		for i := range from.Len() {
			copyFields(to.Index(i), from.Index(i))
		}
	}
}
