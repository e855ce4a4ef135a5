package horolog

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// NotificationRule reports an application's failures or backlog to a URL.
type NotificationRule struct {
	App      string       `json:"app"`
	Name     string       `json:"name"`
	Version  uint64       `json:"version"`
	Settings RuleSettings `json:"settings"`
	// Firing lists the alerts that have fired and not ended.
	Firing []Alert `json:"firing"`
	// Notifications counts the messages so far, without tests.
	Notifications int64 `json:"notifications"`
	// LastSuccessAt is when one of the rule's tasks last succeeded.
	LastSuccessAt time.Time `json:"last_success_at"`
	// DeliveryError says why the last attempt to deliver a message failed, if it did.
	DeliveryError string `json:"delivery_error"`
	// Encrypted says whether the secrets are encrypted with the current master key; nil if there are none.
	Encrypted *bool  `json:"encrypted"`
	Warning   string `json:"warning"`
}

// Ref identifies this version of the rule, so that a change fails if another came first.
func (n *NotificationRule) Ref() Ref {
	return Ref{n.App, n.Name, versionETag(n.Version)}
}

// Alert is a condition of a rule that currently holds.
type Alert struct {
	// Condition is "failures", "many_failures", "no_success_for" or "backlog_age".
	Condition string    `json:"condition"`
	Since     time.Time `json:"since"`
	App       string    `json:"app"`
	Schedule  string    `json:"schedule"`
	Target    string    `json:"target"`
	// Task and Error describe the last failure.
	Task  string `json:"task"`
	Error string `json:"error"`
	// Message is what the receiver said with that error.
	Message string `json:"message"`
}

// RuleSettings configures a notification rule. It needs one of Failures, NoSuccessFor and BacklogAge. Secrets are read
// as "***", which keeps them when it is sent back.
type RuleSettings struct {
	// Failures fires after this many dead tasks in a row. With CountRetries, failed attempts count too.
	Failures     int  `json:"failures"`
	CountRetries bool `json:"count_retries"`
	// CountBy is "target" or "schedule". It keeps the stored value if empty, as do Rate and ConsoleURL.
	CountBy      string        `json:"count_by"`
	NoSuccessFor time.Duration `json:"no_success_for"`
	BacklogAge   time.Duration `json:"backlog_age"`
	// Schedule and Labels select the tasks that the rule watches.
	Schedule string            `json:"schedule"`
	Labels   map[string]string `json:"labels"`

	URL     string            `json:"url"`
	Headers map[string]string `json:"headers"`
	// Body is an object or array whose strings may contain placeholders, such as {{text}}. In responses it is a
	// json.RawMessage.
	Body      any           `json:"body"`
	Signature *BotSignature `json:"signature"`
	// Rate, such as "20/m", limits what URL gets from all rules.
	Rate string `json:"rate"`
	// ConsoleURL is the base of links in messages.
	ConsoleURL string `json:"console_url"`
	// Cooldown is the minimum time from an alert to its recovery.
	Cooldown    time.Duration `json:"cooldown"`
	RemindEvery time.Duration `json:"remind_every"`
	MutedUntil  time.Time     `json:"muted_until"`
}

// BotSignature is the signature that a chat bot requires. Scheme is "dingtalk" or "feishu".
type BotSignature struct {
	Scheme string `json:"scheme"`
	Secret string `json:"secret"`
}

func (s RuleSettings) MarshalJSON() ([]byte, error)  { return encode(s) }
func (s *RuleSettings) UnmarshalJSON(b []byte) error { return decode(b, s) }

// PutRule creates a notification rule or replaces its settings.
func (c *Client) PutRule(ctx context.Context, ref Ref, settings RuleSettings) (*NotificationRule, error) {
	return manage[NotificationRule](ctx, c, ref, http.MethodPut, ref.rulePath(), settings)
}

// GetRule reads a notification rule.
func (c *Client) GetRule(ctx context.Context, app, name string) (*NotificationRule, error) {
	ref := Ref{App: app, Name: name}
	return manage[NotificationRule](ctx, c, ref, http.MethodGet, ref.rulePath(), nil)
}

// DeleteRule deletes a notification rule.
func (c *Client) DeleteRule(ctx context.Context, ref Ref) (*NotificationRule, error) {
	return manage[NotificationRule](ctx, c, ref, http.MethodDelete, ref.rulePath(), nil)
}

// TestRule sends a test message, and returns the task that delivers it.
func (c *Client) TestRule(ctx context.Context, app, name string) (*Task, error) {
	return c.task(ctx, request{method: http.MethodPost, path: Ref{App: app, Name: name}.rulePath() + "/test", once: true})
}

// ListRules returns the notification rules of an application, or of all applications if app is empty.
func (c *Client) ListRules(ctx context.Context, app string) ([]NotificationRule, error) {
	var list struct{ Rules []NotificationRule }
	r := request{method: http.MethodGet, path: "/v1/notification-rules", accept: decodeIf(&list, "rules")}
	if app != "" {
		r.path += "?app=" + url.QueryEscape(app)
	}
	if _, err := c.send(ctx, r); err != nil {
		return nil, err
	}
	return list.Rules, nil
}

func (r Ref) rulePath() string {
	return appPath(r.App) + "/notification-rules/" + url.PathEscape(r.Name)
}
