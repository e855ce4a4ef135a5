package horolog

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"unicode/utf8"
)

const (
	// maxResultBytes is how much of a result the server stores.
	maxResultBytes  = 1 << 10
	replacementChar = "\uFFFD"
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

// describe formats a scalar, or a value that describes itself. Of any other value it names only the type: the fields of
// an HTTP request, for example, hold credentials.
func describe(v any) string {
	text := fmt.Sprintf("(unprintable %T)", v)
	// The value's methods are user code.
	_ = isolate(func() {
		if err, ok := v.(error); ok {
			text = err.Error()
		} else if isMessage(v) {
			text = fmt.Sprint(v)
		}
	})
	return text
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
