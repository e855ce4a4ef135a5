package horolog

import (
	"encoding/json"
	"time"
)

// Schedule defines what runs and when. Zero fields take their defaults.
type Schedule struct {
	// ID is group.name. The group is the application of its runs.
	ID     string    `json:"id"`
	Crons  []string  `json:"crons"`
	Every  string    `json:"every"`
	At     time.Time `json:"at"`
	Zone   string    `json:"zone"`
	Target Target    `json:"target"`
	// Params is the body of an HTTP target that has none, or the parameters of a method.
	Params any `json:"params"`
	// Overlap is "allow", "skip", "queue_one", "queue_all" or "cancel_running".
	Overlap  string `json:"overlap"`
	QueueMax int    `json:"queue_max"`
	// CatchUp is "skip", "once", or a CatchUpAll.
	CatchUp       any               `json:"catch_up"`
	Misfire       time.Duration     `json:"misfire"`
	Retry         *Retry            `json:"retry"`
	AcceptTimeout time.Duration     `json:"accept_timeout"`
	Labels        map[string]string `json:"labels"`
	Placement     Placement         `json:"placement"`
	Start         time.Time         `json:"start"`
	End           time.Time         `json:"end"`
	MaxRuns       int64             `json:"max_runs"`
	Jitter        time.Duration     `json:"jitter"`
	// Dialect is "quartz", "spring" or "unix", and DayRule "cron" or "either".
	Dialect string   `json:"dialect"`
	DayRule string   `json:"day_rule"`
	DST     *DST     `json:"dst"`
	Exclude *Exclude `json:"exclude"`
	// Calendars excludes the days and hours of shared calendars.
	Calendars *Calendars `json:"calendars"`
	// OnSuccess and OnFailure are successors, started when each run finishes.
	OnSuccess *Submission `json:"on_success"`
	OnFailure *Submission `json:"on_failure"`
	// Description says what the schedule is for.
	Description string `json:"description"`
	// Paused starts the schedule paused, and occurrences since CatchUpFrom count as missed. Neither has an effect once
	// the schedule exists.
	Paused      bool      `json:"paused"`
	CatchUpFrom time.Time `json:"catch_up_from"`
	// FixedDelay runs the schedule at once, and then this long after each run has ended.
	FixedDelay time.Duration `json:"fixed_delay"`
	// MaxRunsScope is "version", or "schedule" to count the runs of all versions towards MaxRuns.
	MaxRunsScope string `json:"max_runs_scope"`
	// DeleteWhenFinished deletes the schedule after its last run.
	DeleteWhenFinished bool `json:"delete_when_finished"`
	// PauseAfterFailures pauses the schedule when this many runs in a row are dead.
	PauseAfterFailures int `json:"pause_after_failures"`
}

// DST is the policy for daylight saving transitions: Gap is "skip" or "after", Overlap "once", "last" or "twice".
type DST struct {
	Gap     string `json:"gap"`
	Overlap string `json:"overlap"`
}

// Exclude names days on which nothing runs, such as "12-25" and "SUN".
type Exclude struct {
	Dates    []string `json:"dates"`
	Weekdays []string `json:"weekdays"`
}

// Calendars lists the calendars that a schedule observes. Then is "skip" to drop excluded occurrences, or "next_day" or
// "previous_day" to move them.
type Calendars struct {
	Except []string `json:"except"`
	Then   string   `json:"then"`
}

// CatchUpAll runs missed occurrences.
type CatchUpAll struct {
	Window time.Duration `json:"window"`
	Max    int           `json:"max"`
	Pace   time.Duration `json:"pace"`
}

func (s Schedule) MarshalJSON() ([]byte, error)  { return encode(s) }
func (d DST) MarshalJSON() ([]byte, error)       { return encode(d) }
func (e Exclude) MarshalJSON() ([]byte, error)   { return encode(e) }
func (c Calendars) MarshalJSON() ([]byte, error) { return encode(c) }

// MarshalJSON writes {"all": …}, which distinguishes this policy from the other catch-up policies.
func (c CatchUpAll) MarshalJSON() ([]byte, error) {
	all, err := encode(c)
	if err != nil {
		return nil, err
	}
	return marshal(map[string]any{"all": json.RawMessage(all)})
}
