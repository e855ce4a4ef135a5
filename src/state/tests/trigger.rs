//! Tests for trigger events: due tasks are triggered in order, and expired deadlines cause retries.

use super::*;

/// Returns the (time, seq) of the attempts that the last entry triggered, in order.
fn triggered_attempts(fx: &Fixture) -> Vec<(u64, u64)> {
    let triggered = |change: &Change| match change {
        Change::Triggered { seq, at, .. } => Some((at.0, seq.0)),
        _ => None,
    };
    fx.changes.iter().filter_map(triggered).collect()
}

#[test]
fn triggers_by_due_time_then_creation_order() {
    for mut fx in Fixture::at_each_level() {
        let seqs: Vec<u64> = [("a", 3_000), ("b", 2_000), ("c", 3_000), ("d", 2_500)]
            .into_iter()
            .map(|(id, due)| fx.submit_at(id, due).seq.0)
            .collect();
        let ordered = [
            (2_000, seqs[1]),
            (2_500, seqs[3]),
            (3_000, seqs[0]),
            (3_000, seqs[2]),
        ];

        // With flows, the planner knows of the remaining tasks, so the outcome does not report them.
        let more = !fx.state.has_flows();
        assert_eq!(fx.at(3_000).trigger_at_most(3_000, 3), counted(3, more));
        assert_eq!(triggered_attempts(&fx), ordered[..3]);
        assert_eq!(fx.trigger_at_most(3_000, 3), counted(1, false));
        assert_eq!(triggered_attempts(&fx), ordered[3..]);
        assert_eq!(fx.trigger_at_most(3_000, 3), counted(0, false));
    }
}

#[test]
fn never_triggers_before_due_time() {
    for mut fx in Fixture::at_each_level() {
        fx.submit_at("a", 3_000);
        assert_eq!(fx.trigger(2_999), counted(0, false));
        assert_eq!(fx.stage("a"), Stage::Scheduled);
        assert_eq!(fx.trigger_at_most(3_000, 1), counted(1, false));
        let row = fx.rows("a").pop().unwrap();
        assert_eq!(
            (row.until, row.node, row.fence.attempt),
            (Time(3_000), OWNER, 1)
        );
    }
}

#[test]
fn early_trigger_keeps_due_time() {
    for mut fx in Fixture::at_each_level() {
        fx.submit_at("a", 3_000);
        fx.at(2_900).trigger_at_most(3_050, 10);
        assert_eq!(
            (fx.stage("a"), fx.task("a").at),
            (Stage::Triggered, Time(3_000))
        );
        assert_eq!(fx.state.triggered_until(), Time(3_050));
    }
}

#[test]
fn triggered_until_is_monotonic() {
    for mut fx in Fixture::at_each_level() {
        fx.trigger_at_most(5_000, 10);
        fx.trigger_at_most(4_000, 10);
        assert_eq!(fx.state.triggered_until(), Time(5_000));
        fx.at(500);
        assert_eq!(
            fx.submit_at("a", 5_000).stage,
            Stage::Triggered,
            "I-12: that time was already triggered"
        );
    }
}

#[test]
fn partial_trigger_stops_before_remaining_tasks() {
    let mut fx = Fixture::at_level(Level::QUEUES);
    for id in ["a", "b", "c"] {
        fx.submit_at(id, 3_000);
    }
    assert_eq!(fx.trigger_at_most(3_500, 2), counted(2, true));
    assert_eq!(
        fx.state.triggered_until(),
        Time(2_999),
        "not everything due at 3,000 was triggered"
    );
    assert_eq!(
        fx.submit_at("d", 3_000).stage,
        Stage::Scheduled,
        "it waits for its turn"
    );
    assert_eq!(fx.trigger_at_most(3_500, 2), counted(2, false));
    assert_eq!(fx.state.triggered_until(), Time(3_500));
}

#[test]
fn zero_limit_only_reports_more() {
    let mut fx = Fixture::at_level(Level::QUEUES);
    fx.submit_at("a", 3_000);
    assert_eq!(fx.trigger_at_most(2_000, 0), counted(0, false));
    assert_eq!(fx.trigger_at_most(3_000, 0), counted(0, true));
    assert_eq!(
        (fx.stage("a"), fx.state.triggered_until()),
        (Stage::Scheduled, Time(2_000))
    );
}

#[test]
fn running_attempt_is_retried_after_deadline() {
    for mut fx in Fixture::at_each_level() {
        fx.create_in_stage("a", Stage::Running);
        // The running attempt's deadline is its start plus the 10 s request timeout plus a 30 s grace
        // period for reporting the result.
        assert_eq!(fx.task("a").at, Time(2_000 + 40_000));
        assert_eq!(fx.at(41_999).trigger_at_most(99_000, 10), counted(0, false));
        assert_eq!(
            fx.stage("a"),
            Stage::Running,
            "only `now` passes a deadline, never `until`"
        );
        let seq = fx.task("a").seq;
        let fence = fx.fence("a");
        assert_eq!(fx.at(42_000).trigger_at_most(42_000, 10), counted(1, false));
        assert_eq!(fx.changes[0], Change::Closed { seq, fence });
        let task = fx.task("a");
        assert_eq!(task.tries, 1);
        assert!(task.error.unwrap().contains("no outcome"));
    }
}

#[test]
fn accepted_task_is_retried_after_deadline() {
    for mut fx in Fixture::at_each_level() {
        fx.create_in_stage("a", Stage::Accepted);
        let hour = 3_600_000;
        assert_eq!(fx.task("a").at, Time(2_000 + hour));
        assert_eq!(fx.trigger(2_000 + hour - 1), counted(0, false));
        assert_eq!(fx.trigger(2_000 + hour), counted(1, false));
        let task = fx.task("a");
        assert_eq!((task.stage, task.at), (Stage::Retrying, Time(3_000 + hour)));
    }
}

#[test]
fn timeout_of_last_attempt_dead_letters_task() {
    for mut fx in Fixture::at_each_level() {
        fx.submit_with_attempts("a", 2_000, 1);
        fx.trigger(2_000);
        fx.apply(started(&fx.task("a")));
        let seq = fx.task("a").seq;
        let fence = fx.fence("a");
        fx.trigger(42_000);
        let stage = Stage::Dead;
        assert_eq!(
            fx.changes,
            [
                Change::Closed { seq, fence },
                Change::Finished { seq, stage }
            ]
        );
        assert_eq!(fx.row_kinds("a").last(), Some(&"dead"));
    }
}

#[test]
fn deadlines_and_due_tasks_share_limit() {
    let mut fx = Fixture::at_level(Level::QUEUES);
    fx.create_in_stage("a", Stage::Running);
    fx.create_in_stage("b", Stage::Running);
    fx.submit_at("c", 42_000);
    fx.at(42_000);
    assert_eq!(fx.trigger_at_most(42_000, 1), counted(1, true));
    assert_eq!(
        [fx.stage("a"), fx.stage("b"), fx.stage("c")],
        [Stage::Retrying, Stage::Running, Stage::Scheduled]
    );
    assert_eq!(fx.trigger_at_most(42_000, 2), counted(2, false));
    assert_eq!(
        [fx.stage("b"), fx.stage("c")],
        [Stage::Retrying, Stage::Triggered]
    );
}

#[test]
fn has_due_reports_tasks_and_deadlines() {
    let mut fx = Fixture::at_level(Level::QUEUES);
    fx.submit_at("a", 50_000);
    assert_eq!(
        fx.state.next_due_and_deadline().unwrap(),
        (Some(Time(50_000)), None),
        "beyond the horizon"
    );
    assert!(!fx.state.has_due(Time(41_000), Time(0)).unwrap());
    assert_eq!(
        fx.state.next_due_and_deadline().unwrap(),
        (Some(Time(50_000)), None)
    );
    fx.create_in_stage("b", Stage::Running);
    assert_eq!(
        fx.state.next_due_and_deadline().unwrap().1,
        Some(Time(42_000))
    );
    assert!(!fx.state.has_due(Time(49_999), Time(41_999)).unwrap());
    assert!(fx.state.has_due(Time(50_000), Time(41_999)).unwrap());
    assert!(fx.state.has_due(Time(49_999), Time(42_000)).unwrap());
    fx.state.checkpoint_and_evict(|_| true);
    assert_eq!(
        fx.state.next_due_and_deadline().unwrap().0,
        Some(Time(50_000))
    );
    assert!(fx.state.has_due(Time(50_000), Time(0)).unwrap());
}

#[test]
fn load_ahead_counts_each_task_once() {
    for mut fx in Fixture::at_each_level() {
        let minute = Span::minutes(1).0;
        for n in 0..5 {
            fx.submit_at(&format!("t-{n}"), (10 + n) * minute);
        }
        let load = |fx: &mut Fixture, until: u64| {
            let mut tasks = 0;
            loop {
                let loaded = fx.state.load_ahead(Time(until), usize::MAX).unwrap();
                tasks += loaded.tasks;
                if loaded.done {
                    return tasks;
                }
            }
        };
        assert_eq!(load(&mut fx, 9 * minute), 0);
        assert_eq!(load(&mut fx, 12 * minute), 3);
        assert_eq!(load(&mut fx, 12 * minute), 0, "once");
        assert_eq!(load(&mut fx, 99 * minute), 2);
    }
}
