//! Tests for upserts that arrive while an attempt may be running.

use super::upsert::{advance, always, debounced, lease, queued, version, version_of, with_request};
use super::*;

/// Returns the version and due time of the successor of the task `a`.
fn successor(state: &State) -> Option<(u32, u64)> {
    let (_, successor) = state.task_with_successor(&key("a")).unwrap()?;
    successor.map(|next| (version_of(&next.submit.spec), next.due().0))
}

/// Triggers version 1 of the task `a`, and submits version 2, due at 6,000, as its successor.
fn with_successor(level: Level) -> (Fixture, Task) {
    let mut fx = Fixture::at_level(level);
    fx.apply(always(&version(1), 0));
    let task = expect_task(fx.apply(always(&version(2), 5_000)));
    assert_eq!(successor(&fx.state), Some((2, 6_000)));
    (fx, task)
}

#[track_caller]
fn assert_successor_started(fx: &Fixture, previous: &Task, end: Stage) {
    let task = fx.task("a");
    assert!(task.seq > previous.seq && task.fence >= previous.fence);
    assert_eq!((version_of(&task.spec), task.due), (2, Time(6_000)));
    assert_eq!((task.tries, successor(&fx.state)), (0, None));
    let histories = fx.state.histories(&key("a")).unwrap();
    assert_eq!((histories.len(), histories[1].task.stage), (2, end));
}

#[test]
fn newest_submit_during_an_attempt_becomes_the_only_successor() {
    for stage in [Stage::Triggered, Stage::Running, Stage::Accepted] {
        for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
            fx.apply(always(&version(1), 1_000));
            // The task is triggered shortly before it is due.
            advance(&mut fx, 1_900);
            let first = fx.task("a");
            match stage {
                Stage::Running => drop(fx.apply(started(&first))),
                Stage::Accepted => drop(fx.apply(accepted(&first))),
                _ => {}
            }
            let before = fx.task("a");
            fx.apply(always(&version(9), 0));
            let task = expect_task(fx.apply(always(&version(2), 4_100)));
            assert_eq!(fx.changes, []);
            assert_eq!((task.stage, task.fence), (stage, first.fence));
            assert_eq!(version_of(&task.spec), 1);
            assert_ne!(task.etag(), before.etag());

            let finished = Complete {
                fence: Some(first.fence.number()),
                ..complete("a")
            };
            let outcome = expect_task(fx.at(3_000).apply(finished.clone()));
            assert_eq!((outcome.seq, outcome.stage), (first.seq, Stage::Done));
            assert_successor_started(&fx, &first, Stage::Done);
            let repeated = fx.apply(finished);
            assert!(matches!(
                repeated,
                Outcome::Refused(Refusal::StaleFence { .. })
            ));
        }
    }
}

#[test]
fn successor_replaces_an_attempt_that_has_not_started() {
    let (mut fx, first) = with_successor(Level::NEWEST);
    let recall = flows::next_leader_event(&mut fx.state, 1_000, 8).unwrap();
    fx.apply(recall);
    let task = fx.task("a");
    assert_eq!((task.seq, task.stage), (first.seq, Stage::Scheduled));
    assert_eq!((version_of(&task.spec), task.due), (2, Time(6_000)));
    assert_eq!(successor(&fx.state), None);

    // An attempt that has started is left alone.
    let (mut fx, first) = with_successor(Level::NEWEST);
    fx.apply(started(&first));
    assert!(!fx.state.has_outdated_attempts());
}

#[test]
fn overdue_successor_is_triggered_when_the_task_finishes() {
    let (mut fx, first) = with_successor(Level::NEWEST);
    fx.at(9_000).apply(done(&first));
    assert_successor_started(&fx, &first, Stage::Done);
    assert!(fx.fence("a") > first.fence);
    // A repeated report does not finish the successor.
    fx.apply(done(&first));
    assert_eq!(fx.stage("a"), Stage::Triggered);
}

#[test]
fn successor_replaces_a_task_instead_of_its_retry() {
    for times_out in [false, true] {
        let (mut fx, first) = with_successor(Level::NEWEST);
        fx.apply(started(&first));
        fx.state.checkpoint_and_evict(|_| true);

        if times_out {
            fx.trigger(fx.task("a").at.0);
        } else {
            fx.apply(failed(&first));
        }

        let task = fx.task("a");
        assert_eq!((version_of(&task.spec), task.due), (2, Time(6_000)));
        assert_eq!((task.tries, successor(&fx.state)), (0, None));
    }
}

#[test]
fn successor_waits_for_all_retries_below_level_15() {
    let (mut fx, first) = with_successor(Level::NOTIFICATIONS);
    fx.apply(failed(&first));
    advance(&mut fx, 2_000);
    assert_eq!(version_of(&fx.task("a").spec), 1);
    fx.apply(failed(&fx.task("a")));
    assert_successor_started(&fx, &first, Stage::Dead);
}

#[test]
fn upsert_between_retries_discards_the_older_successor() {
    let (mut fx, first) = with_successor(Level::NEWEST);
    fx.at(2_000).apply(failed(&first));
    let task = expect_task(fx.apply(debounced(3, 9_000, 9_000)));
    assert_eq!((version_of(&task.spec), task.due), (3, Time(10_000)));
    assert_eq!(successor(&fx.state), None);
}

#[test]
fn max_delay_counts_from_the_first_submit_of_the_successor() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let first = expect_task(fx.apply(always(&version(1), 0)));
        fx.at(4_000).apply(debounced(2, 5_000, 7_000));
        fx.at(7_000).apply(debounced(3, 5_000, 7_000));
        assert_eq!(successor(&fx.state), Some((3, 11_000)));
        fx.at(8_000).apply(done(&first));
        let task = expect_task(fx.apply(debounced(4, 5_000, 7_000)));
        assert_eq!(task.due, Time(11_000));
    }
}

#[test]
fn successor_starts_after_expiry() {
    let (mut fx, first) = with_successor(Level::NEWEST);
    fx.apply(failed_with(&first, Verdict::Expired));
    assert_successor_started(&fx, &first, Stage::Dead);
}

#[test]
fn successor_starts_after_the_last_timeout_below_level_15() {
    let (mut fx, first) = with_successor(Level::NOTIFICATIONS);
    fx.apply(failed(&first));
    advance(&mut fx, 2_000);
    fx.apply(started(&fx.task("a")));
    fx.state.checkpoint_and_evict(|_| true);
    let deadline = fx.task("a").at.0;
    advance(&mut fx, deadline);
    assert_successor_started(&fx, &first, Stage::Dead);
}

#[test]
fn cancel_discards_the_successor_only_if_it_succeeds() {
    let (mut fx, first) = with_successor(Level::NEWEST);
    fx.apply(started(&first));
    assert_wrong_stage(fx.apply(cancel("a")), Stage::Running);
    assert!(successor(&fx.state).is_some());
    fx.apply(failed(&first));
    assert_eq!(expect_task(fx.apply(cancel("a"))).stage, Stage::Cancelled);
    assert_eq!(successor(&fx.state), None);
    // Running the task again does not bring the successor back.
    fx.apply(run("a"));
    fx.apply(done(&fx.task("a")));
    assert_eq!(fx.stage("a"), Stage::Done);
}

#[test]
fn change_run_and_purge_keep_the_successor() {
    let (mut fx, first) = with_successor(Level::NEWEST);
    fx.apply(ChangeTask {
        withdrawn: Some(first.fence),
        spec: Some(version(7).encode()),
        ..change_due("a", 4_000)
    });
    assert_eq!(fx.apply(retire(9_000, 9_000, 10)), counted(0, false));
    assert_eq!(version_of(&expect_task(fx.apply(run("a"))).spec), 7);
    fx.apply(done(&fx.task("a")));
    assert_successor_started(&fx, &first, Stage::Done);
}

#[test]
fn leased_task_keeps_its_lease() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let first = expect_task(fx.apply(always(&queued(1), 0)));
        fx.apply(lease(&first));
        let task = expect_task(fx.apply(always(&queued(2), 5_000)));
        assert_eq!(task.stage, Stage::Running);
        assert!(fx.state.lease_of("mail", first.seq, first.fence).is_some());
        assert_eq!(fx.apply(done(&first)), Outcome::Folded);
        assert_successor_started(&fx, &first, Stage::Done);
    }
}

#[test]
fn retried_request_does_not_create_a_second_successor() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let request = |n: u32| with_request(always(&version(n), 0), n.into());
        fx.apply(request(1));
        fx.apply(request(1));
        assert_eq!(successor(&fx.state), None);
        fx.apply(request(2));
        fx.apply(done(&fx.task("a")));
        fx.apply(request(2));
        assert_eq!(
            (version_of(&fx.task("a").spec), successor(&fx.state)),
            (2, None)
        );
    }
}

fn with_follow_up(number: u32, id: Option<&str>) -> Spec {
    let template = Template {
        app: None,
        id: id.map(Into::into),
        delay: Span(60_000),
        spec: version(number).encode(),
    };
    Spec {
        next: Next::new(Some(template), None),
        ..version(number)
    }
}

#[test]
fn task_and_successor_each_start_their_chain() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        for number in [1, 2] {
            fx.apply(always(&with_follow_up(number, None), 0));
        }
        for number in [1, 2] {
            fx.apply(done(&fx.task("a")));
            assert_eq!(version_of(&fx.task("a:done").spec), number);
            fx.apply(complete("a:done"));
        }
    }
}

#[test]
fn chain_of_the_successor_is_prefetched() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let existing = fx.submit_at("b", 90_000);
        let first = expect_task(fx.apply(always(&version(1), 0)));
        fx.apply(always(&with_follow_up(2, Some("b")), 5_000));
        fx.state.checkpoint_and_evict(|_| true);
        fx.apply_batch(vec![done(&first).into(), complete("a").into()]);
        assert_eq!(fx.stage("a"), Stage::Done);
        assert_eq!(fx.task("b"), existing);
    }
}

/// The state is stored and hashed, so its encoding is frozen.
#[test]
fn upsert_state_matches_golden_file() {
    let (mut fx, task) = with_successor(Level::NEWEST);
    fx.apply(with_request(debounced(3, 5_000, 9_000), 7));
    let samples = [(
        "upsert-state",
        encode(&fx.state.table.upsert_state(task.seq)),
    )];
    format_tests::assert_frozen("state/fixtures/upsert-state-1.hex", &samples);
}

#[test]
fn successor_is_hashed_and_survives_a_snapshot() {
    let (mut fx, first) = with_successor(Level::NEWEST);
    let mut other = Fixture::new();
    other.apply(always(&version(1), 0));
    other.apply(always(&version(3), 5_000));
    assert_ne!(fx.state.hash(), other.state.hash());

    let bytes = fx.state.snapshot_now(b"");
    let hash = fx.state.hash();
    let store = Box::new(MemoryStore::default());
    fx.state = State::restore(&mut &bytes[..], store).unwrap().0;
    assert_eq!(fx.state.hash(), hash);
    fx.apply(done(&first));
    assert_successor_started(&fx, &first, Stage::Done);
}

#[test]
fn restore_replaces_a_task_unless_its_receiver_has_accepted_it() {
    for stage in [Stage::Triggered, Stage::Running, Stage::Accepted] {
        let (mut fx, first) = with_successor(Level::NEWEST);
        match stage {
            Stage::Running => drop(fx.apply(started(&first))),
            Stage::Accepted => drop(fx.apply(accepted(&first))),
            _ => {}
        }
        assert!(fx.restore_after(100).apps.is_empty(), "nothing is overdue");
        fx.reinstall();
        let task = fx.task("a");
        let expected = match stage {
            Stage::Accepted => (stage, 1, Some((2, 6_000))),
            _ => (Stage::Scheduled, 2, None),
        };
        assert_eq!(
            (task.stage, version_of(&task.spec), successor(&fx.state)),
            expected
        );
    }
}
