package horolog

import (
	"maps"
	"time"
)

// Option adjusts the Submission that a Definition builds. Later options override earlier ones. Write your own for a
// field that has none.
type Option func(task *Submission)

// WithID sets the id, which makes a repeated enqueue idempotent.
func WithID(id string) Option {
	return func(task *Submission) { task.ID = id }
}

// WithUpsert sets the id and replaces any task that has it, as Definition.Upsert does. Use it for batches and outboxes.
func WithUpsert(id string) Option {
	return func(task *Submission) { task.ID, task.Replace = id, "always" }
}

// WithDelay runs the task after a delay, instead of at a due time.
func WithDelay(delay time.Duration) Option {
	return func(task *Submission) { task.Delay, task.DueAt = delay, time.Time{} }
}

// WithDueAt runs the task at a time, instead of after a delay.
func WithDueAt(at time.Time) Option {
	return func(task *Submission) { task.Delay, task.DueAt = 0, at }
}

// WithMaxDelay limits how long repeated upserts can postpone the task.
func WithMaxDelay(limit time.Duration) Option {
	return func(task *Submission) { task.MaxDelay = limit }
}

// WithExpiresAt marks the task dead if no attempt has started by then.
func WithExpiresAt(at time.Time) Option {
	return func(task *Submission) { task.ExpiresAt = at }
}

// WithKey sets the tenant within the queue, for fairness and per-key limits.
func WithKey(key string) Option {
	return func(task *Submission) { task.Target.Key = key }
}

// WithPriority sets the priority from 0 to 9; higher runs first within a key.
func WithPriority(priority int) Option {
	return func(task *Submission) { task.Target.Priority = &priority }
}

// WithTimeout limits the duration of one attempt.
func WithTimeout(timeout time.Duration) Option {
	return func(task *Submission) { task.Target.Timeout = timeout }
}

// WithRetry replaces the retry policy.
func WithRetry(retry Retry) Option {
	return func(task *Submission) { task.Retry = &retry }
}

// WithLabels adds labels, and replaces earlier ones with the same keys.
func WithLabels(labels map[string]string) Option {
	return func(task *Submission) {
		merged := map[string]string{}
		maps.Copy(merged, task.Labels)
		maps.Copy(merged, labels)
		task.Labels = merged
	}
}
