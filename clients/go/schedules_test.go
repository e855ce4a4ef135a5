package horolog

import (
	"context"
	"testing"
	"time"
)

func TestScheduleIDsYieldValidMethodNames(t *testing.T) {
	for id, want := range map[string]string{
		"shop.tick-tock": "shop.tick_tock", "shop.5min": "shop._5min", "nightly": "schedule.nightly", "a..b": "a._.b",
	} {
		equal(t, methodName(id), want)
		equal(t, methodSyntax.MatchString(want), true)
	}
}

func TestSchedulesThatShareMethodKeepTheirHandlers(t *testing.T) {
	schedules, ids := NewSchedules("shop"), []string{"shop.a-b", "shop.a_b"}
	for _, id := range ids {
		schedules.Every("@daily", Schedule{ID: id}, func(_ context.Context, job *Job) error {
			job.SetResult(id)
			return nil
		})
	}
	for _, id := range ids {
		job := &Job{Schedule: id}
		equal(t, schedules.handlerFor("shop.a_b")(t.Context(), job), nil)
		equal(t, job.Result(), any(id))
	}
}

func TestReservedLabelsCannotBeOverridden(t *testing.T) {
	schedules := NewSchedules("shop")
	schedules.Every("@daily", Schedule{ID: "shop.a", Labels: map[string]string{ownerLabel: "other", revisionLabel: "9"}}, nil)
	equal(t, string(must[[]byte](t)(marshal(schedules.declared[0].Labels))), `{"owner":"shop"}`)
}

func TestScheduleWithoutExpression(t *testing.T) {
	schedules := NewSchedules("once")
	schedules.Every("", Schedule{ID: "once.a", At: time.Now().Add(time.Hour), Target: Queue("once", nil)}, nil)
	equal(t, must[[]Change](t)(schedules.Apply(testContext(t), realClient(t), false))[0].Change, "create")
}
