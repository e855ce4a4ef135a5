package horolog

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strings"
)

const (
	// ownerLabel records which program owns a schedule.
	ownerLabel = "owner"
	// revisionLabel records the revision of the program that last wrote a schedule.
	revisionLabel = "owner-revision"
)

// Schedules is the set of schedules that a program declares. Apply reconciles the cluster with it.
type Schedules struct {
	// Log receives warnings. The default is the log of the worker that applies the schedules, or slog.Default().
	Log *slog.Logger

	owner    string
	revision *int64
	declared []Schedule
	// methods lists the handlers by method name. Ids such as "a.b-c" and "a.b_c" share one.
	methods map[string][]scheduleHandler
}

type scheduleHandler struct {
	id  string
	run Handler
}

// NewSchedules returns an empty set. The owner identifies the program; Apply never changes other owners' schedules.
func NewSchedules(owner string) *Schedules {
	return &Schedules{owner: owner, methods: map[string][]scheduleHandler{}}
}

// SetRevision sets a number that rises with every deployment, rollbacks included. Apply then keeps an older replica
// from reverting the schedules of a newer one.
func (s *Schedules) SetRevision(revision int64) {
	s.revision = &revision
}

// Every declares a schedule with an expression such as "0 9 * * 1-5" or "@every 90s". Each occurrence runs the
// schedule's target or, if run is not nil, run in a worker that serves the target's queue. Every returns run, so that
// it can be used in a package-level variable declaration. The labels "owner" and "owner-revision" are reserved.
// The expression is empty for a schedule that has only At, Every or FixedDelay.
func (s *Schedules) Every(expression string, schedule Schedule, run Handler) Handler {
	if expression != "" {
		schedule.Crons = append([]string{expression}, schedule.Crons...)
	}
	labels := map[string]string{}
	maps.Copy(labels, schedule.Labels)
	labels[ownerLabel] = s.owner
	delete(labels, revisionLabel)
	schedule.Labels = labels
	if run != nil {
		method := methodName(schedule.ID)
		schedule.Target.Invoke = method + "()"
		s.methods[method] = append(s.methods[method], scheduleHandler{schedule.ID, run})
	}
	s.declared = append(s.declared, schedule)
	return run
}

var invalidMethodChars = regexp.MustCompile(`[^\w.]`)

// methodName derives a valid method name from a schedule's id.
func methodName(id string) string {
	parts := strings.Split(invalidMethodChars.ReplaceAllString(id, "_"), ".")
	for i, part := range parts {
		if part == "" || part[0] >= '0' && part[0] <= '9' {
			parts[i] = "_" + part
		}
	}
	if len(parts) == 1 {
		return "schedule." + parts[0]
	}
	return strings.Join(parts, ".")
}

// handlerFor returns the handler of a method, which selects by the job's schedule if several share the method.
func (s *Schedules) handlerFor(method string) Handler {
	handlers := s.methods[method]
	return func(ctx context.Context, job *Job) error {
		i := slices.IndexFunc(handlers, func(h scheduleHandler) bool { return h.id == job.Schedule })
		return handlers[max(i, 0)].run(ctx, job)
	}
}

// Change is what Apply does to a schedule: "create", "change", "remove" or "none".
type Change struct {
	ID     string
	Change string
}

// Apply creates, updates and removes this owner's schedules to match the declared ones. With dryRun it only validates
// them and reports the changes. It adopts a schedule that has no owner and fails on one that has another owner. If a
// higher revision has been applied, it changes nothing.
func (s *Schedules) Apply(ctx context.Context, client *Client, dryRun bool) ([]Change, error) {
	r := &reconciler{Schedules: s, client: client, dryRun: dryRun, log: cmp.Or(s.Log, slog.Default())}
	return r.run(ctx)
}

// applyWhenReachable retries Apply until it succeeds, the cluster rejects it or the context ends.
func (s *Schedules) applyWhenReachable(ctx context.Context, client *Client, log *slog.Logger) error {
	log = cmp.Or(s.Log, log)
	outage := &outageLog{log: log.With("owner", s.owner), action: "apply the schedules"}
	for failures := 1; ; failures++ {
		r := &reconciler{Schedules: s, client: client, log: log}
		_, err := r.run(ctx)
		if err == nil || ctx.Err() != nil {
			return nil
		}
		if !client.isTransient(err) && !errors.Is(err, errRace) {
			return err
		}
		outage.failed(err)
		if !sleep(ctx, pauseAfter(err, failures)) {
			return nil
		}
	}
}
