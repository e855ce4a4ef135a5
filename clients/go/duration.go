package horolog

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"time"
)

// warnedFields holds the names that warnIfBare has reported.
var warnedFields sync.Map

// isBare reports whether d looks like a number without a unit, such as Timeout: 300. The API's resolution is 1 ms.
func isBare(d time.Duration) bool {
	return 0 < d && d < time.Millisecond
}

// warnIfBare logs such a duration, once per field.
func warnIfBare(field string, d time.Duration) {
	if !isBare(d) {
		return
	}
	if _, warned := warnedFields.LoadOrStore(field, true); !warned {
		slog.Warn(fmt.Sprintf("horolog: %s is %d, which Go reads as nanoseconds; write a unit, such as %[2]d * time.Second", field, int64(d)))
	}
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
	// Durations contain nothing that JSON escapes.
	text, isString := strings.CutPrefix(strings.TrimSuffix(string(raw), `"`), `"`)
	if !isString {
		ms, err := strconv.ParseInt(text, 10, 64)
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

// jsonDuration decodes a duration of the API.
type jsonDuration time.Duration

func (d *jsonDuration) UnmarshalJSON(raw []byte) error {
	if string(raw) == "null" {
		return nil
	}
	parsed, err := parseDuration(raw)
	*d = jsonDuration(parsed)
	return err
}
