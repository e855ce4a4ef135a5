package horolog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"time"
)

// ownerLabel records which program owns a schedule.
const ownerLabel = "owner"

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

// Calendars lists the calendars that a schedule observes. Then is "skip" to drop excluded occurrences, or "next_day" to
// move them.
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
	type plain CatchUpAll
	all, err := encode(plain(c))
	if err != nil {
		return nil, err
	}
	return marshal(map[string]any{"all": json.RawMessage(all)})
}

// Schedules is the set of schedules that a program declares. Apply reconciles the cluster with it.
type Schedules struct {
	owner    string
	declared []Schedule
	methods  map[string]Handler
}

// NewSchedules returns an empty set. The owner identifies the program; Apply never changes other owners' schedules.
func NewSchedules(owner string) *Schedules {
	return &Schedules{owner: owner, methods: map[string]Handler{}}
}

var invalidMethodChars = regexp.MustCompile(`[^\w.]`)

// Every declares a schedule with an expression such as "0 9 * * 1-5" or "@every 90s". Each occurrence runs the
// schedule's target or, if run is not nil, run in a worker that serves the target's queue. Every returns run, so that
// it can be used in a package-level variable declaration.
func (s *Schedules) Every(expression string, schedule Schedule, run Handler) Handler {
	schedule.Crons = append([]string{expression}, schedule.Crons...)
	labels := map[string]string{ownerLabel: s.owner}
	maps.Copy(labels, schedule.Labels)
	schedule.Labels = labels
	if run != nil {
		method := invalidMethodChars.ReplaceAllString(schedule.ID, "_")
		schedule.Target.Invoke = method + "()"
		s.methods[method] = run
	}
	s.declared = append(s.declared, schedule)
	return run
}

// Change is what Apply does to a schedule: "create", "change", "remove" or "none".
type Change struct {
	ID     string
	Change string
}

// Apply creates, updates and removes this owner's schedules to match the declared ones. With dryRun it only reports the
// changes. It adopts a schedule that has no owner and fails on one that has another owner.
func (s *Schedules) Apply(ctx context.Context, client *Client, dryRun bool) ([]Change, error) {
	obsolete, err := s.listOwned(ctx, client)
	if err != nil {
		return nil, err
	}
	var changes []Change
	for i, schedule := range s.declared {
		same := func(other Schedule) bool { return other.ID == schedule.ID }
		if slices.ContainsFunc(s.declared[:i], same) {
			return changes, fmt.Errorf("horolog: the schedule %s is declared twice", schedule.ID)
		}
		change, err := s.apply(ctx, client, schedule, dryRun)
		if err != nil {
			return changes, fmt.Errorf("schedule %s: %w", schedule.ID, err)
		}
		changes = append(changes, Change{schedule.ID, change})
		obsolete = slices.DeleteFunc(obsolete, func(id string) bool { return id == schedule.ID })
	}
	for _, id := range obsolete {
		if !dryRun {
			err := client.Do(ctx, http.MethodDelete, schedulePath(id), nil, nil)
			if err != nil && !errors.Is(err, ErrNotFound) {
				return changes, fmt.Errorf("schedule %s: %w", id, err)
			}
		}
		changes = append(changes, Change{id, "remove"})
	}
	return changes, nil
}

func (s *Schedules) apply(ctx context.Context, client *Client, schedule Schedule, dryRun bool) (string, error) {
	var existing struct {
		Labels map[string]string `json:"labels"`
		State  string            `json:"state"`
	}
	err := client.Do(ctx, http.MethodGet, schedulePath(schedule.ID), nil, &existing)
	// A deleted schedule remains readable for a while.
	exists := err == nil && existing.State != "deleted"
	if err != nil && !errors.Is(err, ErrNotFound) {
		return "", err
	}
	if owner := existing.Labels[ownerLabel]; exists && owner != "" && owner != s.owner {
		return "", fmt.Errorf("already belongs to %s", owner)
	}
	if dryRun && !exists {
		return "create", nil
	}
	// If the schedule exists, POST only compares the definitions.
	err = client.Do(ctx, http.MethodPost, "/v1/schedules", schedule, nil)
	switch {
	case err == nil && exists:
		return "none", nil
	case err == nil:
		return "create", nil
	case !errors.Is(err, ErrConflict) || !exists:
		return "", err
	}
	query := ""
	if dryRun {
		query = "?dry_run=true"
	}
	return "change", client.Do(ctx, http.MethodPut, schedulePath(schedule.ID)+query, schedule, nil)
}

// listOwned returns the ids of the owner's schedules.
func (s *Schedules) listOwned(ctx context.Context, client *Client) ([]string, error) {
	query := url.Values{"label." + ownerLabel: {s.owner}}
	var ids []string
	for {
		var page struct {
			Schedules []struct{ ID string }
			Next      string
		}
		if err := client.Do(ctx, http.MethodGet, "/v1/schedules?"+query.Encode(), nil, &page); err != nil {
			return nil, err
		}
		for _, schedule := range page.Schedules {
			ids = append(ids, schedule.ID)
		}
		if page.Next == "" {
			return ids, nil
		}
		query.Set("cursor", page.Next)
	}
}

func schedulePath(id string) string {
	return "/v1/schedules/" + url.PathEscape(id)
}
