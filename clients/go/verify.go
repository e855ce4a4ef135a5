package horolog

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// clockTolerance is the maximum clock skew between scheduler and receiver.
	clockTolerance = 5 * time.Minute
	// bodyMax exceeds the largest body that a task can have.
	bodyMax = 2 << 20
	// maxFences is the number of tasks that a Fences remembers.
	maxFences = 100_000
)

// ErrSignature means that a callback failed verification.
var ErrSignature = errors.New("horolog: the signature is not valid")

// Verifier authenticates callbacks by their Standard Webhooks signature. The signature covers the message id, timestamp
// and body, but not the Horolog-* headers, so use HTTPS.
type Verifier struct {
	// Fences, if set, rejects deliveries superseded by a later attempt.
	Fences  *Fences
	secrets [][]byte
	now     func() time.Time
}

// NewVerifier takes the application's signing secret (whsec_…), or several during rotation.
func NewVerifier(secrets ...string) (*Verifier, error) {
	if len(secrets) == 0 {
		return nil, errors.New("horolog: a verifier needs a secret")
	}
	v := &Verifier{now: time.Now}
	for i, secret := range secrets {
		key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(strings.TrimSpace(secret), "whsec_"))
		if err != nil || len(key) == 0 {
			return nil, fmt.Errorf("horolog: secret %d must be whsec_ followed by base64", i+1)
		}
		v.secrets = append(v.secrets, key)
	}
	return v, nil
}

// Verify authenticates a callback. Pass the raw body: re-serialized JSON has a different signature.
func (v *Verifier) Verify(header http.Header, body []byte) (*Job, error) {
	id, at := header.Get("webhook-id"), header.Get("webhook-timestamp")
	seconds, err := strconv.ParseInt(at, 10, 64)
	if id == "" || err != nil {
		return nil, fmt.Errorf("%w: webhook-id or webhook-timestamp is missing", ErrSignature)
	}
	if age := v.now().Sub(time.Unix(seconds, 0)); age.Abs() > clockTolerance {
		return nil, fmt.Errorf("%w: the timestamp is %v old; check for clock skew", ErrSignature, age.Round(time.Second))
	}
	for _, secret := range v.secrets {
		mac := hmac.New(sha256.New, secret)
		fmt.Fprintf(mac, "%s.%s.", id, at)
		mac.Write(body)
		expected := mac.Sum(nil)
		for _, signature := range strings.Fields(header.Get("webhook-signature")) {
			encoded, isV1 := strings.CutPrefix(signature, "v1,")
			given, err := base64.StdEncoding.DecodeString(encoded)
			if isV1 && err == nil && hmac.Equal(given, expected) {
				return jobFromHeaders(header, body), nil
			}
		}
	}
	return nil, ErrSignature
}

// jobFromHeaders builds a Job from a callback's headers and body.
func jobFromHeaders(header http.Header, body []byte) *Job {
	job := &Job{
		App:         header.Get("Horolog-App"),
		ID:          header.Get("Horolog-Task"),
		Payload:     body,
		MessageID:   header.Get("webhook-id"),
		Schedule:    header.Get("Horolog-Schedule"),
		TraceParent: header.Get("traceparent"),
	}
	// Missing or malformed values stay zero: these headers are not signed and may be stripped in transit.
	job.Attempt, _ = strconv.Atoi(header.Get("Horolog-Attempt"))
	job.Fence, _ = strconv.ParseUint(header.Get("Horolog-Fence"), 10, 64)
	job.DueAt, _ = time.Parse(time.RFC3339, header.Get("Horolog-Due"))
	job.PlannedAt, _ = time.Parse(time.RFC3339, header.Get("Horolog-Planned-At"))
	return job
}

type jobKey struct{}

// JobFrom returns the job that Middleware has verified.
func JobFrom(ctx context.Context) *Job {
	job, _ := ctx.Value(jobKey{}).(*Job)
	return job
}

// Middleware passes only verified callbacks to next, which gets the job from JobFrom. Respond with 202 to report the
// result later with Client.Done.
func (v *Verifier) Middleware(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyMax))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		job, err := v.Verify(r.Header, body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusUnauthorized)
			return
		}
		if v.Fences != nil && !v.Fences.Raise(job.MessageID, job.Fence) {
			http.Error(w, "a later attempt of this task has begun", http.StatusConflict)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		ctx := WithTraceParent(r.Context(), job.TraceParent)
		next.ServeHTTP(w, r.WithContext(context.WithValue(ctx, jobKey{}, job)))
	})
}

// Handler verifies callbacks, calls handle and maps its outcome to an HTTP response.
func (v *Verifier) Handler(handle Handler) http.Handler {
	return v.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		job := JobFrom(r.Context())
		err := guard(slog.Default(), job, func() error { return handle(r.Context(), job) })
		if err == nil {
			writeResult(w, job.Result())
			return
		}
		failed := classify(err)
		if !failed.later {
			logFailure(slog.Default(), job, err, failed)
		}
		switch {
		case failed.later:
			w.WriteHeader(http.StatusAccepted)
		case failed.final:
			http.Error(w, failed.message, http.StatusGone)
		case failed.delay != nil:
			w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(failed.delay.Seconds()))))
			if failed.snooze {
				w.Header().Set("Horolog-Snooze", formatDuration(*failed.delay))
			}
			http.Error(w, failed.message, http.StatusServiceUnavailable)
		default:
			http.Error(w, failed.message, http.StatusInternalServerError)
		}
	}))
}

func writeResult(w http.ResponseWriter, result any) {
	if result == nil {
		return
	}
	contentType := "application/json"
	text, ok := tryMarshal(result)
	if !ok {
		contentType, text = "text/plain; charset=utf-8", []byte(describe(result))
	}
	w.Header().Set("Content-Type", contentType)
	_, _ = w.Write(text)
}

// Fences tracks the highest fencing token of recent tasks in this process. If several processes receive callbacks,
// compare Job.Fence in the database that the task modifies instead.
type Fences struct {
	mutex   sync.Mutex
	highest map[string]uint64
	// order is a ring buffer of message ids, so that the oldest is evicted first.
	order []string
	next  int
}

// Raise records the fencing token and reports whether it is at least the highest seen for this message.
func (f *Fences) Raise(messageID string, fence uint64) bool {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	highest, found := f.highest[messageID]
	switch {
	case found:
		if fence < highest {
			return false
		}
	case f.highest == nil:
		f.highest = map[string]uint64{}
		fallthrough
	case len(f.order) < maxFences:
		f.order = append(f.order, messageID)
	default:
		delete(f.highest, f.order[f.next])
		f.order[f.next] = messageID
		f.next = (f.next + 1) % maxFences
	}
	f.highest[messageID] = fence
	return true
}
