//! Tests for each schedule policy.

use super::schedules::{every, fire, pause, planned_range, put, run_now};
use super::upsert::advance;
use super::*;
use crate::model::limits::LATE_AFTER;

#[test]
fn an_occurrence_becomes_a_task_once() {
    for mut fx in Fixture::at_each_level() {
        fx.apply(put("shop.report", true, every(500)));
        fx.at(1_600);
        let input = fx.state.planner_input("shop.report").unwrap().unwrap();
        let once = fire(1_600, vec![planned_range(&input, Time(1_600), 10)]);
        assert_eq!(fx.apply(once.clone()), counted(1, false));
        assert_eq!(
            fx.apply(once),
            counted(0, false),
            "a duplicate proposal has no effect"
        );
        assert_eq!(fx.run_history("shop.report"), ["1500 Fired"]);
        let key = Key::new("shop", "report:1:1500").unwrap();
        let task = fx.state.task(&key).unwrap().unwrap();
        assert_eq!((task.stage, task.due), (Stage::Triggered, Time(1_500)));
        let Target::Http(http) = Spec::decode(&task.spec).unwrap().target else {
            panic!("expected an HTTP target")
        };
        assert_eq!(
            http.headers["horolog-planned-at"],
            "1970-01-01T00:00:01.500Z"
        );
        assert_eq!(http.headers["horolog-schedule"], "shop.report");
        fx.apply(done(&task));
        let schedule = fx.schedule("shop.report");
        assert!(schedule.running.is_empty());
        assert_eq!(schedule.fires[0].ended, Some((Time(1_600), Stage::Done)));
        assert_eq!(schedule.watermark, Time(1_600));
        assert_eq!(fx.state.tz_version(), "test");
    }
}

#[test]
fn definitions_have_versions() {
    for mut fx in Fixture::at_each_level() {
        let new = |outcome: Outcome| match outcome {
            Outcome::Schedule { new, schedule } => (new, schedule.version().unwrap().number),
            other => panic!("{other:?}"),
        };
        assert_eq!(new(fx.apply(put("a.b", true, every(500)))), (true, 1));
        assert_eq!(
            new(fx.apply(put("a.b", true, every(500)))),
            (false, 1),
            "repeated"
        );
        let assert_rejected = |outcome, refusal| assert_eq!(outcome, Outcome::Refused(refusal));
        assert_rejected(
            fx.apply(put("a.b", true, every(700))),
            Refusal::ScheduleExists,
        );
        assert_rejected(fx.apply(put("a.c", false, every(700))), Refusal::NoSchedule);
        let on = |version, ms| PutSchedule {
            if_version: Some(version),
            ..put("a.b", false, every(ms))
        };
        assert_rejected(
            fx.apply(on(2, 700)),
            Refusal::ScheduleChanged { version: 1 },
        );
        // Update the schedule at 2,200 ms. Its earlier occurrences have not been processed yet, and
        // must still run under the old definition.
        fx.at(2_200);
        assert_eq!(new(fx.apply(on(1, 700))), (true, 2));
        fx.at(2_900).plan("a.b");
        assert_eq!(
            fx.run_history("a.b"),
            ["1500 Late", "2000 Fired", "2800 Fired"]
        );
        let versions: Vec<u32> = fx.schedule("a.b").fires.iter().map(|f| f.version).collect();
        assert_eq!(versions, [1, 1, 2]);
        for n in 0..40 {
            fx.now += 10;
            fx.apply(put("a.b", false, every(100_000 + n)));
            fx.plan("a.b");
        }
        let schedule = fx.schedule("a.b");
        assert_eq!(schedule.versions.len(), crate::model::limits::VERSIONS_KEPT);
        assert_eq!(schedule.version().unwrap().number, 42);
        let delete = |if_version| DeleteSchedule {
            id: "a.b".into(),
            if_version,
            by: by(),
        };
        assert_rejected(
            fx.apply(delete(Some(1))),
            Refusal::ScheduleChanged { version: 42 },
        );
        fx.apply(delete(None));
        fx.at(90_000).plan("a.b");
        assert_eq!(fx.run_history("a.b").len(), 3, "nothing fires afterwards");
        assert_rejected(fx.apply(pause("a.b", true)), Refusal::NoSchedule);
        assert_eq!(
            new(fx.apply(put("a.b", true, every(500)))),
            (true, 43),
            "version numbers continue"
        );
        fx.at(90_600).plan("a.b");
        assert_eq!(fx.run_history("a.b").last().unwrap(), "90500 Fired");
    }
}

#[test]
fn paused_occurrences_are_skipped_when_planned_late() {
    for mut fx in Fixture::at_each_level() {
        fx.apply(put("a.b", true, every(500)));
        fx.at(1_700).apply(pause("a.b", true));
        fx.at(2_600).apply(pause("a.b", false));
        fx.at(3_100).apply(pause("a.b", true));
        fx.at(3_600).plan("a.b");
        let expected = [
            "1500 Late",
            "2000 SkippedPaused",
            "2500 SkippedPaused",
            "3000 Fired",
            "3500 SkippedPaused",
        ];
        assert_eq!(fx.run_history("a.b"), expected);
        assert!(LATE_AFTER < Span(2_100));
        fx.apply(pause("a.b", false));
        assert_eq!(fx.schedule("a.b").pauses, [], "the planner has passed it");
    }
}

#[test]
fn overlap_policies() {
    let with = |overlap| Definition {
        overlap,
        queue_max: 2,
        ..every(500)
    };
    let run_history = |overlap| {
        let mut fx = Fixture::new();
        fx.apply(put("a.b", true, with(overlap)));
        for now in [1_500, 2_000, 2_500, 3_000] {
            fx.at(now).plan("a.b");
        }
        let open = fx.open_runs("a.b").len();
        fx.deliver("a.b");
        fx.at(3_100).plan("a.b");
        (open, fx.run_history("a.b").join(", "))
    };
    let expected = |open, text: &str| (open, text.to_owned());
    assert_eq!(
        run_history(OverlapPolicy::Allow),
        expected(4, "1500 Fired, 2000 Fired, 2500 Fired, 3000 Fired")
    );
    let skipped = "1500 Fired, 2000 SkippedOverlap, 2500 SkippedOverlap, 3000 SkippedOverlap";
    assert_eq!(run_history(OverlapPolicy::Skip), expected(1, skipped));
    let one = "1500 Fired, 2000 Late, 2500 Coalesced, 3000 Coalesced";
    assert_eq!(run_history(OverlapPolicy::QueueOne), expected(1, one));
    let all = "1500 Fired, 2000 Late, 2500 Queued, 3000 SkippedOverlap";
    assert_eq!(run_history(OverlapPolicy::QueueAll), expected(1, all));
    assert_eq!(
        run_history(OverlapPolicy::CancelRunning),
        expected(1, "1500 Fired, 2000 Fired, 2500 Fired, 3000 Fired")
    );
}

#[test]
fn queued_run_starts_during_a_pause() {
    // The earlier level must keep its result, so that a mixed cluster agrees.
    for (level, fate) in [(Level(14), "SkippedPaused"), (Level::NEWEST, "Late")] {
        let mut fx = Fixture::at_level(level);
        let overlap = OverlapPolicy::QueueAll;
        let definition = Definition {
            overlap,
            ..every(500)
        };
        fx.apply(put("a.b", true, definition));
        fx.at(2_100).plan("a.b");
        advance(&mut fx, 2_100);
        fx.at(2_200).apply(pause("a.b", true));
        // Anything that keeps the run from starting at once will do.
        fx.apply(super::pause("a"));
        fx.at(2_300).deliver("a.b");
        fx.at(2_400).plan("a.b");
        fx.apply(resume("a"));
        advance(&mut fx, 2_500);
        assert_eq!(fx.run_history("a.b")[1], format!("2000 {fate}"));
    }
}

#[test]
fn superseded_run_cannot_report() {
    for mut fx in Fixture::at_each_level() {
        let overlap = OverlapPolicy::CancelRunning;
        fx.apply(put(
            "a.b",
            true,
            Definition {
                overlap,
                ..every(500)
            },
        ));
        fx.at(1_500).plan("a.b");
        let first = fx.open_runs("a.b").remove(0);
        fx.at(2_000).plan("a.b");
        assert!(fx.changes.contains(&Change::Closed {
            seq: first.seq,
            fence: first.fence
        }));
        assert!(matches!(fx.apply(done(&first)), Outcome::Stale { .. }));
        let entries = fx.schedule("a.b").fires;
        assert_eq!(entries[0].ended, Some((Time(2_000), Stage::Cancelled)));
        assert_eq!(entries[1].ended, None);
    }
}

#[test]
fn catch_up_policies() {
    let run_history = |catch_up, max_runs| {
        let mut fx = Fixture::new();
        fx.apply(put(
            "a.b",
            true,
            Definition {
                catch_up,
                max_runs,
                ..every(1_000)
            },
        ));
        fx.at(2_000).plan("a.b");
        // Process the schedule again only after eight seconds. Occurrences that are then more than
        // five seconds late count as missed, and the catch-up policy applies to them.
        fx.at(10_300).plan("a.b");
        fx.at(11_000).plan("a.b");
        let schedule = fx.schedule("a.b");
        let ran = schedule
            .fires
            .iter()
            .filter(|f| f.fate.ran())
            .map(|f| f.planned.0 / 1_000);
        let due = fx.open_runs("a.b").into_iter().map(|task| task.due.0);
        (
            ran.collect::<Vec<_>>(),
            due.collect::<Vec<_>>(),
            schedule.totals[5] + schedule.totals[6],
        )
    };
    assert_eq!(
        run_history(CatchUp::Skip, None),
        (vec![2, 11], vec![2_000, 11_000], 8)
    );
    assert_eq!(
        run_history(CatchUp::Once, None),
        (vec![2, 10, 11], vec![2_000, 10_000, 11_000], 7)
    );
    let all = |window, max| CatchUp::All {
        window: Span(window),
        max,
        pace: Span(20),
    };
    let paced = vec![2_000, 8_000, 10_320, 10_340, 11_000];
    assert_eq!(
        run_history(all(60_000, 3), None),
        (vec![2, 8, 9, 10, 11], paced, 5)
    );
    let paced = vec![2_000, 9_000, 10_320, 11_000];
    assert_eq!(
        run_history(all(1_500, 100), None),
        (vec![2, 9, 10, 11], paced, 6)
    );
    assert_eq!(
        run_history(CatchUp::Once, Some(2)),
        (vec![2, 10], vec![2_000, 10_000], 7)
    );
    assert_eq!(
        run_history(all(60_000, 3), Some(3)),
        (vec![2, 8, 9], vec![2_000, 8_000, 10_320], 6)
    );
}

#[test]
fn max_runs_ends_a_schedule() {
    for mut fx in Fixture::at_each_level() {
        let max_runs = Some(2);
        fx.apply(put(
            "a.b",
            true,
            Definition {
                max_runs,
                ..every(500)
            },
        ));
        fx.at(4_000).plan("a.b");
        assert_eq!(fx.run_history("a.b"), ["1500 Late", "2000 Late"]);
        assert!(fx.state.planner_input("a.b").unwrap().is_none());
        assert_eq!(
            fx.schedule("a.b").version().unwrap().until,
            Some(Time(2_000))
        );
    }
}

#[test]
fn manual_runs_are_idempotent() {
    for mut fx in Fixture::at_each_level() {
        let overlap = OverlapPolicy::Skip;
        fx.apply(put(
            "a.b",
            true,
            Definition {
                overlap,
                ..every(500)
            },
        ));
        let summary = |outcome: Outcome| match outcome {
            Outcome::Schedule { new, schedule } => (new, schedule.fires.len()),
            other => panic!("{other:?}"),
        };
        assert_eq!(summary(fx.apply(run_now("a.b", "r1", &[]))), (true, 1));
        assert_eq!(summary(fx.apply(run_now("a.b", "r1", &[]))), (false, 1));
        let rejected = fx.apply(run_now("a.b", "r2", &[]));
        assert_eq!(rejected, Outcome::Refused(Refusal::ScheduleRuns));
        // A manual run that overlaps the previous run is rejected, but a backfill is queued.
        assert_eq!(
            summary(fx.apply(run_now("a.b", "b1", &[500, 1_000]))),
            (true, 2)
        );
        fx.deliver("a.b");
        fx.at(1_200).plan("a.b");
        assert_eq!(fx.open_runs("a.b")[0].key.id.as_ref(), "b:b1:500");
        fx.deliver("a.b");
        fx.plan("a.b");
        assert_eq!(fx.open_runs("a.b")[0].key.id.as_ref(), "b:b1:1000");
        let totals: u64 = fx.schedule("a.b").totals.iter().sum();
        assert_eq!(totals, 0, "manual runs are not counted as occurrences");
    }
}

#[test]
fn id_conflict_marks_occurrence_missed() {
    for mut fx in Fixture::at_each_level() {
        fx.apply(put("shop.a", true, every(500)));
        let taken = Submit {
            key: Key::new("shop", "a:1:1500").unwrap(),
            ..submit("x", When::At(Time(9_000)), &spec())
        };
        fx.apply(taken);
        fx.at(1_500).plan("shop.a");
        assert_eq!(fx.run_history("shop.a"), ["1500 Missed"]);
    }
}

/// When a schedule's old version has no occurrences left, the schedule must be flagged so that the
/// leader computes the occurrences of its new version. Otherwise the updated schedule would not run
/// until the leader changes.
#[test]
fn end_of_version_requests_replanning() {
    let mut fx = Fixture::new();
    let policy = |period, overlap| Definition {
        overlap,
        ..every(period)
    };
    fx.apply(put("shop.a", true, policy(1_000, OverlapPolicy::Skip)));
    fx.plan("shop.a");
    // Advance the clock before updating the schedule, so that the old version has an unprocessed
    // period left. That is the usual case, because a schedule is processed only when an occurrence
    // is due.
    fx.now += 300;
    fx.apply(put("shop.a", false, policy(2_000, OverlapPolicy::Skip)));
    fx.state.watch_schedules(Some(Time(fx.now)));
    let input = fx.state.planner_input("shop.a").unwrap().unwrap();
    assert_eq!((input.version, input.until), (1, Some(Time(fx.now))));
    let rest = planned_range(&input, Time(fx.now), 4);
    fx.apply(fire(fx.now, vec![rest]));
    assert!(
        fx.state
            .take_schedule_wakeups()
            .contains(&(None, "shop.a".into()))
    );
    assert_eq!(
        fx.state.planner_input("shop.a").unwrap().unwrap().version,
        2
    );
    // Processing more occurrences within the same schedule version must not flag the schedule for
    // recomputation.
    fx.now += 100;
    let input = fx.state.planner_input("shop.a").unwrap().unwrap();
    fx.apply(fire(fx.now, vec![planned_range(&input, Time(fx.now), 4)]));
    assert!(!fx.state.has_schedule_wakeups());
}

#[test]
fn schedule_created_paused_skips_its_first_occurrence() {
    for mut fx in Fixture::at_each_level() {
        let create = || CreateSchedule {
            put: put("shop.report", true, every(500)),
            paused: true,
            after: None,
        };
        fx.apply(create());
        fx.at(1_600);
        fx.plan("shop.report");
        assert_eq!(fx.run_history("shop.report"), ["1500 SkippedPaused"]);
        fx.apply(pause("shop.report", false));
        fx.apply(create());
        assert!(
            fx.schedule("shop.report").paused.is_none(),
            "a repeated create does not pause again"
        );
    }
}

#[test]
fn backdated_schedule_runs_earlier_occurrences_once() {
    for mut fx in Fixture::at_each_level() {
        fx.at(3_200);
        let create = || CreateSchedule {
            put: put("shop.report", true, every(500)),
            paused: false,
            after: Some(Time(2_499)),
        };
        let delete = DeleteSchedule {
            id: "shop.report".into(),
            if_version: None,
            by: by(),
        };
        for event in [
            LogEvent::from(create()),
            create().into(),
            delete.into(),
            create().into(),
        ] {
            fx.apply(event);
            fx.plan("shop.report");
            assert_eq!(fx.run_history("shop.report"), ["2500 Fired", "3000 Fired"]);
        }
    }
}

#[test]
fn queued_manual_run_keeps_its_input() {
    for mut fx in Fixture::at_each_level() {
        let definition = Definition {
            overlap: OverlapPolicy::QueueAll,
            ..every(100_000)
        };
        fx.apply(put("shop.report", true, definition));
        let run = |tag: &str, version| RunWithInput {
            run: run_now("shop.report", tag, &[]),
            version,
            input: format!(r#"{{"day":"{tag}"}}"#).into(),
        };
        for tag in ["mon", "tue", "tue", "wed"] {
            fx.apply(run(tag, 1));
        }
        let stale = Outcome::Refused(Refusal::ScheduleChanged { version: 1 });
        assert_eq!(fx.apply(run("thu", 7)), stale);
        for day in ["mon", "tue"] {
            fx.plan("shop.report");
            let [task] = &fx.open_runs("shop.report")[..] else {
                panic!("expected one run")
            };
            let spec = Spec::decode(&task.spec).unwrap();
            assert_eq!(
                spec.target.http().unwrap().body,
                Body::Json(format!(r#"{{"day":"{day}"}}"#))
            );
            fx.deliver("shop.report");
        }
        assert_eq!(fx.state.memo_count(MemoKind::RunInput), 1);
        fx.apply(DeleteSchedule {
            id: "shop.report".into(),
            if_version: None,
            by: by(),
        });
        assert_eq!(fx.state.memo_count(MemoKind::RunInput), 0);
    }
}
