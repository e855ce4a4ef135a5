package horolog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// After a race with another replica, reconciliation restarts at most restartsMax times, each within restartJitter.
	restartsMax   = 10
	restartJitter = 200 * time.Millisecond
	dryRunQuery   = "?dry_run=true"
)

// errRace means that a schedule is no longer as it was read.
var errRace = errors.New("the schedule was changed concurrently")

// reconciler is one call of Schedules.Apply. Every write is conditional on what it has read, so replicas can apply at
// the same time.
type reconciler struct {
	*Schedules
	client *Client
	dryRun bool
	log    *slog.Logger
	// changes accumulates across restarts, so that it includes what an interrupted pass wrote.
	changes []Change
	// notes holds the server's remarks by schedule id.
	notes map[string][]string
	// oldServer means that the server has no dry run of a creation.
	oldServer bool
	// wrote means that the latest pass has changed something.
	wrote bool
}

// storedSchedule is the part of the server's response that reconciliation needs.
type storedSchedule struct {
	ID      string            `json:"id"`
	Version uint64            `json:"version"`
	State   string            `json:"state"`
	Labels  map[string]string `json:"labels"`
	// Next is null if there is no future occurrence. It is a time, or an array of them for a dry run.
	Next  any      `json:"next"`
	Notes []string `json:"notes"`
	// Exists is the response to a dry run of creating the schedule.
	Exists *bool `json:"exists"`
}

func (s *storedSchedule) isLive() bool {
	return s != nil && s.State != "deleted"
}

func (s *storedSchedule) etag() string {
	return versionETag(s.Version)
}

// call sends a request whose response is a schedule, or the result of a dry run.
func (r *reconciler) call(ctx context.Context, call request, out any) (*apiResponse, error) {
	call.accept = decodeIf(out, "state", "exists", "differs")
	return r.client.send(ctx, call)
}

func (r *reconciler) run(ctx context.Context) ([]Change, error) {
	r.notes = map[string][]string{}
	defer r.logWarnings()
	for restarts := 0; ; restarts++ {
		r.wrote = false
		err := r.pass(ctx)
		// An older revision may have been writing at the same time, so check again.
		if err == nil && r.wrote && !r.dryRun && r.revision != nil && restarts < restartsMax {
			continue
		}
		if !errors.Is(err, errRace) || restarts == restartsMax || !sleep(ctx, rand.N(restartJitter)) {
			return r.changes, err
		}
	}
}

func (r *reconciler) pass(ctx context.Context) error {
	stored, obsolete, err := r.read(ctx)
	if err != nil {
		return err
	}
	if newest, found := r.newestRevision(slices.Concat(stored, obsolete)); found && (r.revision == nil || *r.revision < newest) {
		r.log.Warn("a newer revision has applied the schedules; leaving them unchanged",
			"owner", r.owner, "revision", r.ownRevision(), "newest", newest)
		for _, schedule := range r.declared {
			r.record(schedule.ID, "none")
		}
		return nil
	}
	declared := slices.Clone(r.declared)
	for i := range declared {
		// These fields only take effect when a schedule is created.
		if stored[i].isLive() {
			declared[i].Paused, declared[i].CatchUpFrom = false, time.Time{}
		}
	}
	// A partial apply would leave a revision that locks out the running release.
	ended := make([]bool, len(declared))
	for i, schedule := range declared {
		err := r.validate(ctx, withRevision(schedule, r.ownRevision()))
		if ended[i] = hasEnded(schedule, stored[i], err); err != nil && !ended[i] {
			return fmt.Errorf("schedule %s: %w", schedule.ID, err)
		}
	}
	for i, schedule := range declared {
		switch {
		case ended[i]:
			err = nil
		case stored[i].isLive():
			err = r.update(ctx, schedule, stored[i])
		default:
			err = r.create(ctx, schedule)
		}
		// An older server rejects it only now.
		if ended[i] || hasEnded(schedule, stored[i], err) {
			if !slices.ContainsFunc(r.changes, func(c Change) bool { return c.ID == schedule.ID }) {
				r.notes[schedule.ID] = []string{"it has no future occurrences, so it is not applied"}
			}
			r.record(schedule.ID, "none")
		} else if err != nil {
			return fmt.Errorf("schedule %s: %w", schedule.ID, err)
		}
	}
	for _, schedule := range obsolete {
		if err := r.remove(ctx, schedule); err != nil {
			return fmt.Errorf("schedule %s: %w", schedule.ID, err)
		}
	}
	return nil
}

// read returns the stored form of each declared schedule, or nil, and the owner's live schedules that are not declared.
func (r *reconciler) read(ctx context.Context) (stored, obsolete []*storedSchedule, err error) {
	if obsolete, err = r.listOwned(ctx); err != nil {
		return nil, nil, err
	}
	for i, schedule := range r.declared {
		if slices.ContainsFunc(r.declared[:i], func(other Schedule) bool { return other.ID == schedule.ID }) {
			return nil, nil, fmt.Errorf("horolog: the schedule %s is declared twice", schedule.ID)
		}
		var found *storedSchedule
		if at := slices.IndexFunc(obsolete, func(s *storedSchedule) bool { return s.ID == schedule.ID }); at >= 0 {
			found = obsolete[at]
		} else if found, err = r.get(ctx, schedule.ID); err != nil {
			return nil, nil, fmt.Errorf("schedule %s: %w", schedule.ID, err)
		}
		if found.isLive() {
			if owner := found.Labels[ownerLabel]; owner != "" && owner != r.owner {
				return nil, nil, fmt.Errorf("schedule %s: %w: already belongs to %s", schedule.ID, ErrConflict, owner)
			}
			obsolete = slices.DeleteFunc(obsolete, func(s *storedSchedule) bool { return s.ID == found.ID })
		}
		stored = append(stored, found)
	}
	return stored, obsolete, nil
}

// get returns nil if the schedule does not exist.
func (r *reconciler) get(ctx context.Context, id string) (found *storedSchedule, err error) {
	if _, err = r.call(ctx, request{method: http.MethodGet, path: schedulePath(id)}, &found); errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	return found, err
}

func (r *reconciler) listOwned(ctx context.Context) ([]*storedSchedule, error) {
	query := url.Values{"label." + ownerLabel: {r.owner}}
	var owned []*storedSchedule
	for {
		var page struct {
			Schedules []*storedSchedule
			Next      string
		}
		list := request{method: http.MethodGet, path: "/v1/schedules?" + query.Encode(), accept: decodeIf(&page, "schedules")}
		if _, err := r.client.send(ctx, list); err != nil {
			return nil, err
		}
		owned = append(owned, page.Schedules...)
		if page.Next == "" {
			return owned, nil
		}
		query.Set("cursor", page.Next)
	}
}

// newestRevision returns the highest revision among this owner's schedules, deleted ones included.
func (r *reconciler) newestRevision(schedules []*storedSchedule) (newest int64, found bool) {
	for _, schedule := range schedules {
		if schedule == nil || schedule.Labels[ownerLabel] != r.owner {
			continue
		}
		if revision, err := strconv.ParseInt(schedule.Labels[revisionLabel], 10, 64); err == nil && (!found || revision > newest) {
			newest, found = revision, true
		}
	}
	return newest, found
}

func (r *reconciler) create(ctx context.Context, schedule Schedule) error {
	schedule = withRevision(schedule, r.ownRevision())
	var created storedSchedule
	if !r.dryRun {
		if _, err := r.call(ctx, request{method: http.MethodPost, path: "/v1/schedules", body: schedule}, &created); err != nil {
			return raceIf(err, ErrConflict)
		}
	}
	r.notes[schedule.ID] = created.Notes
	r.record(schedule.ID, "create")
	return nil
}

// hasEnded reports whether a request failed only because the schedule's last occurrence has passed.
func hasEnded(declared Schedule, stored *storedSchedule, err error) bool {
	if !isRejected(err) || !strings.Contains(err.Error(), "would never") {
		return false
	}
	if stored.isLive() {
		return stored.Next == nil
	}
	return !declared.End.IsZero() || !declared.At.IsZero()
}

// noDryRun matches how older servers reject a dry run of a creation.
var noDryRun = regexp.MustCompile("unknown query parameter \"dry_run\"|unknown field `paused`")

// validate checks a definition without creating it. An older server ignores dry_run and would create the schedule,
// so the request includes the field "paused", which such a server rejects.
func (r *reconciler) validate(ctx context.Context, schedule Schedule) error {
	var fields map[string]json.RawMessage
	encoded, err := marshal(schedule)
	if err == nil {
		err = json.Unmarshal(encoded, &fields)
	}
	if err != nil {
		return err
	}
	fields["paused"] = json.RawMessage(strconv.FormatBool(schedule.Paused))
	_, err = r.call(ctx, request{method: http.MethodPost, path: "/v1/schedules" + dryRunQuery, body: fields}, new(storedSchedule))
	var failure *Error
	if errors.As(err, &failure) && isRejected(err) && noDryRun.MatchString(failure.Detail) {
		r.oldServer = true
		if r.dryRun {
			r.log.Warn("this version of the server cannot validate new schedules", "schedule", schedule.ID)
		}
		return nil
	}
	if errors.Is(err, ErrConflict) {
		return nil
	}
	return err
}

func (r *reconciler) update(ctx context.Context, schedule Schedule, stored *storedSchedule) error {
	// For an existing schedule, POST only compares. The stored revision keeps an unchanged one from getting a new version.
	var compared storedSchedule
	compare := request{method: http.MethodPost, path: "/v1/schedules", body: withRevision(schedule, stored.Labels[revisionLabel])}
	if !r.oldServer {
		compare.path += dryRunQuery
	}
	resp, err := r.call(ctx, compare, &compared)
	var failure *Error
	switch {
	case err == nil && resp.status == http.StatusCreated:
		// It was deleted in the meantime, and this was no dry run.
		r.record(schedule.ID, "create")
		stored = &compared
	case err == nil && compared.Exists != nil && !*compared.Exists:
		return errRace
	case err == nil:
		r.notes[schedule.ID] = stored.Notes
		r.record(schedule.ID, "none")
		return nil
	case !errors.As(err, &failure) || failure.Type != "schedule-differs":
		return err
	}
	put := request{
		method: http.MethodPut, path: schedulePath(schedule.ID), body: withRevision(schedule, r.ownRevision()), ifMatch: stored.etag(),
	}
	if r.dryRun {
		put.path += dryRunQuery
	}
	var changed storedSchedule
	if _, err := r.call(ctx, put, &changed); err != nil {
		return raceIf(err, ErrChanged, ErrNotFound, ErrUnknown)
	}
	r.notes[schedule.ID] = changed.Notes
	r.record(schedule.ID, "change")
	return nil
}

func (r *reconciler) remove(ctx context.Context, stored *storedSchedule) error {
	if !r.dryRun {
		// The label on the deleted schedule keeps an older replica from creating it again. Changing a finished
		// schedule would restart its max_runs, and one that has just ended cannot be changed.
		if own := r.ownRevision(); own != "" && stored.Next != nil && own != stored.Labels[revisionLabel] {
			patch := map[string]any{"labels": map[string]string{revisionLabel: own}}
			label := request{method: http.MethodPatch, path: schedulePath(stored.ID), body: patch, ifMatch: stored.etag()}
			if _, err := r.call(ctx, label, stored); err != nil && !isRejected(err) {
				return raceIf(err, ErrChanged, ErrNotFound, ErrUnknown)
			}
		}
		remove := request{method: http.MethodDelete, path: schedulePath(stored.ID), ifMatch: stored.etag()}
		if _, err := r.call(ctx, remove, new(storedSchedule)); err != nil && !errors.Is(err, ErrNotFound) {
			return raceIf(err, ErrChanged, ErrUnknown)
		}
	}
	r.record(stored.ID, "remove")
	return nil
}

// record notes what happened to a schedule. A write of an earlier pass takes precedence.
func (r *reconciler) record(id, change string) {
	r.wrote = r.wrote || change != "none"
	if i := slices.IndexFunc(r.changes, func(c Change) bool { return c.ID == id }); i < 0 {
		r.changes = append(r.changes, Change{id, change})
	} else if r.changes[i].Change == "none" {
		r.changes[i].Change = change
	}
}

func (r *reconciler) logWarnings() {
	overwritten := false
	for _, change := range r.changes {
		overwritten = overwritten || change.Change == "change" || change.Change == "remove"
		for _, note := range r.notes[change.ID] {
			r.log.Warn(note, "schedule", change.ID)
		}
	}
	if overwritten && !r.dryRun && r.revision == nil {
		r.log.Warn("schedules were changed or removed without a revision, so an older replica can revert them", "owner", r.owner)
	}
}

// ownRevision returns the value of the revision label, or "" if there is no revision.
func (r *reconciler) ownRevision() string {
	if r.revision == nil {
		return ""
	}
	return strconv.FormatInt(*r.revision, 10)
}

func withRevision(schedule Schedule, revision string) Schedule {
	if revision != "" {
		schedule.Labels = maps.Clone(schedule.Labels)
		schedule.Labels[revisionLabel] = revision
	}
	return schedule
}

// raceIf marks err as a race if it is of one of these kinds.
func raceIf(err error, kinds ...error) error {
	if slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) }) {
		return fmt.Errorf("%w: %w", errRace, err)
	}
	return err
}

func schedulePath(id string) string {
	return "/v1/schedules/" + url.PathEscape(id)
}
