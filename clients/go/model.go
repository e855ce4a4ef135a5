package horolog

import (
	"encoding/base64"
	"encoding/json"
	"strings"
	"time"
)

// Submission is a task to run at DueAt, after Delay, or immediately. Zero fields take their defaults.
type Submission struct {
	App string `json:"app"`
	// ID makes a repeated submit idempotent. Submit generates one if it is empty.
	ID     string            `json:"id"`
	DueAt  time.Time         `json:"due_at"`
	Delay  time.Duration     `json:"delay"`
	Target Target            `json:"target"`
	Retry  *Retry            `json:"retry"`
	Labels map[string]string `json:"labels"`
	// ExpiresAt marks the task dead if no attempt has started by then.
	ExpiresAt time.Time `json:"expires_at"`
	// AcceptTimeout is how long the server waits for Done after a 202 response.
	AcceptTimeout time.Duration `json:"accept_timeout"`
	Placement     Placement     `json:"placement"`
	// OnSuccess and OnFailure are successors, started when this task finishes. Their App and ID are optional.
	OnSuccess *Submission `json:"on_success"`
	OnFailure *Submission `json:"on_failure"`
	// WaitsFor makes the task a group, which becomes due once this many tasks that are PartOf it have finished.
	WaitsFor int    `json:"waits_for"`
	PartOf   string `json:"part_of"`
	// Replace, if "final", replaces a finished task with the same ID. "always" also replaces an unfinished one;
	// a retry by SubmitMany can then run the task twice, but one by Submit cannot.
	Replace string `json:"replace"`
	// MaxDelay, with "always", is how long repeated submits may postpone the task.
	MaxDelay time.Duration `json:"max_delay"`
}

// Target is where a task runs: HTTP, a Queue for workers, or Invoke alone for a handler in a program that embeds a
// node.
type Target struct {
	HTTP *HTTP `json:"http"`

	Queue    string `json:"queue"`
	Payload  any    `json:"payload"`
	Key      string `json:"key"`
	Priority *int   `json:"priority"`

	// Invoke names a method and its arguments: demoTask.run("a", 2L).
	Invoke string `json:"invoke"`
	Params any    `json:"params"`
	// URL and Headers apply only to schedules: the Invoke call is sent to URL as JSON.
	URL     string            `json:"url"`
	Headers map[string]string `json:"headers"`
	// Timeout limits one attempt of a queue or method target. HTTP has its own timeout.
	Timeout time.Duration `json:"timeout"`
}

// Post returns a target that sends body to a URL.
func Post(url string, body any) Target {
	return Target{HTTP: &HTTP{URL: url, Body: body}}
}

// Queue returns a target that passes payload to a worker.
func Queue(queue string, payload any) Target {
	return Target{Queue: queue, Payload: payload}
}

// HTTP describes a webhook request.
type HTTP struct {
	Method  string            `json:"method"`
	URL     string            `json:"url"`
	Headers map[string]string `json:"headers"`
	// Body is sent as text if it is a string, verbatim if it is a []byte, and otherwise as JSON. In responses it is a
	// json.RawMessage.
	Body       any           `json:"body"`
	BodyBase64 string        `json:"body_base64"`
	Timeout    time.Duration `json:"timeout"`
}

// Retry is the retry policy of a task.
type Retry struct {
	// Attempts is the maximum number of attempts, including the first.
	Attempts int           `json:"attempts"`
	Backoff  *Backoff      `json:"backoff"`
	Jitter   *float64      `json:"jitter"`
	MaxAge   time.Duration `json:"max_age"`
}

// Backoff is the delay before the next attempt. Set exactly one field.
type Backoff struct {
	Fixed       time.Duration   `json:"fixed"`
	Linear      *Linear         `json:"linear"`
	Exponential *Exponential    `json:"exponential"`
	List        []time.Duration `json:"list"`
}

// Linear is a backoff that grows by Step.
type Linear struct {
	First time.Duration `json:"first"`
	Step  time.Duration `json:"step"`
	Max   time.Duration `json:"max"`
}

// Exponential is a backoff that grows by Factor.
type Exponential struct {
	First  time.Duration `json:"first"`
	Factor float64       `json:"factor"`
	Max    time.Duration `json:"max"`
}

// Placement selects the node that delivers a task: "owner", "round_robin", "random", "hash", "leader", "broadcast", or
// a node label such as "gpu=yes".
type Placement string

// Stage is the status of a task.
type Stage string

// The stages of a task. The last three are final.
const (
	Scheduled Stage = "scheduled"
	Triggered Stage = "triggered"
	Running   Stage = "running"
	Accepted  Stage = "accepted"
	Retrying  Stage = "retrying"
	Succeeded Stage = "done"
	Dead      Stage = "dead"
	Cancelled Stage = "cancelled"
)

// Final reports whether the task has finished.
func (s Stage) Final() bool {
	return s == Succeeded || s == Dead || s == Cancelled
}

// Task is the current state of a task.
type Task struct {
	App        string            `json:"app"`
	ID         string            `json:"id"`
	Stage      Stage             `json:"stage"`
	DueAt      time.Time         `json:"due_at"`
	Attempt    int               `json:"attempt"`
	CreatedAt  time.Time         `json:"created_at"`
	FinishedAt time.Time         `json:"finished_at"`
	Outcome    string            `json:"outcome"`
	Error      string            `json:"error"`
	Labels     map[string]string `json:"labels"`
	Target     Target            `json:"target"`
	Retry      Retry             `json:"retry"`
	Placement  Placement         `json:"placement"`
	OnSuccess  *Submission       `json:"on_success"`
	OnFailure  *Submission       `json:"on_failure"`
	PartOf     string            `json:"part_of"`
	Group      *Group            `json:"group"`
	Shard      int               `json:"shard"`
	Owner      uint64            `json:"owner"`
	Index      uint64            `json:"index"`
	// Result is what a finished task returned: a string as it is, any other value as JSON, cut to 1 KiB. Get and Wait
	// set it; it is nil if there is none.
	Result *string `json:"result"`
	// ETag identifies this version, for Patch.IfMatch.
	ETag string `json:"-"`
}

// Group counts the outcomes of a group's members.
type Group struct {
	Tasks     int `json:"tasks"`
	Done      int `json:"done"`
	Dead      int `json:"dead"`
	Cancelled int `json:"cancelled"`
}

// Patch is a partial update of a task. Zero fields are left unchanged, including those of the target.
type Patch struct {
	DueAt         time.Time     `json:"due_at"`
	Delay         time.Duration `json:"delay"`
	Target        *Target       `json:"target"`
	Retry         *Retry        `json:"retry"`
	ExpiresAt     time.Time     `json:"expires_at"`
	AcceptTimeout time.Duration `json:"accept_timeout"`
	Placement     Placement     `json:"placement"`
	// Labels are merged into the task's labels; a nil value removes one.
	Labels map[string]*string `json:"labels"`
	// IfMatch makes the update conditional on the task still having this ETag.
	IfMatch string `json:"-"`
}

// Outcome is the result of a task whose webhook returned 202.
type Outcome struct {
	// Error is the reason for failure; empty means success.
	Error string
	// Result is stored with the task, truncated to 1 KiB.
	Result any
	// Fence selects the attempt by its fencing token; 0 matches any attempt.
	Fence uint64
}

func (s Submission) MarshalJSON() ([]byte, error)   { return encode(s) }
func (t Target) MarshalJSON() ([]byte, error)       { return encode(t) }
func (r Retry) MarshalJSON() ([]byte, error)        { return encode(r) }
func (b Backoff) MarshalJSON() ([]byte, error)      { return encode(b) }
func (l Linear) MarshalJSON() ([]byte, error)       { return encode(l) }
func (e Exponential) MarshalJSON() ([]byte, error)  { return encode(e) }
func (p Patch) MarshalJSON() ([]byte, error)        { return encode(p) }
func (s *Submission) UnmarshalJSON(b []byte) error  { return decode(b, s) }
func (t *Target) UnmarshalJSON(b []byte) error      { return decode(b, t) }
func (h *HTTP) UnmarshalJSON(b []byte) error        { return decode(b, h) }
func (r *Retry) UnmarshalJSON(b []byte) error       { return decode(b, r) }
func (b *Backoff) UnmarshalJSON(raw []byte) error   { return decode(raw, b) }
func (l *Linear) UnmarshalJSON(b []byte) error      { return decode(b, l) }
func (e *Exponential) UnmarshalJSON(b []byte) error { return decode(b, e) }

// MarshalJSON encodes a []byte body so that the receiver gets the raw bytes, not a base64 JSON string.
func (h HTTP) MarshalJSON() ([]byte, error) {
	if raw, ok := h.Body.([]byte); ok {
		h.Body, h.BodyBase64 = nil, base64.StdEncoding.EncodeToString(raw)
	}
	return encode(h)
}

// MarshalJSON encodes a node label as the object that the API expects.
func (p Placement) MarshalJSON() ([]byte, error) {
	if strings.Contains(string(p), "=") {
		return marshal(map[string]string{"label": string(p)})
	}
	return marshal(string(p))
}

func (p *Placement) UnmarshalJSON(b []byte) error {
	var name string
	if json.Unmarshal(b, &name) == nil {
		*p = Placement(name)
		return nil
	}
	var label struct{ Label string }
	err := json.Unmarshal(b, &label)
	*p = Placement(label.Label)
	return err
}
