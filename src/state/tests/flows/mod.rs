//! Tests of flows: credit, backlogs, expiry, changes of policy, order, and the upgrade.

mod buckets;
mod fairness;
mod limits;
mod room;
mod stored;

use super::*;
use crate::model::limits::{FLOW_WINDOW_MAX, GROUP_FLOWS_AHEAD_MAX};
use crate::state::{OutdatedScan, TaskFilter, TimelineScan, TriggerLimits};

pub(crate) fn raise() -> Raise {
    Raise {
        level: Level::FLOWS,
    }
}

/// Builds the event that writes or deletes a memo, whatever its version.
pub(crate) fn put_memo(state: &State, name: &str, text: Option<&str>) -> KeepMemo {
    KeepMemo {
        name: name.into(),
        if_version: state.memo(name).map_or(0, |memo| memo.version),
        text: text.map(Into::into),
    }
}

/// Returns what the leader would propose at `now`: a recall, or else a trigger.
pub(crate) fn next_leader_event(state: &mut State, now: u64, max: usize) -> Option<LogEvent> {
    let mut scan = OutdatedScan::default();
    let mut attempts = Vec::new();
    while state.has_outdated_attempts() && !scan.done {
        let found = state.outdated_attempts(&mut scan, 3).unwrap();
        attempts.extend(found.iter().map(|attempt| (attempt.seq, attempt.fence)));
    }
    if !attempts.is_empty() {
        return Some(Recall { attempts }.into());
    }
    let limits = TriggerLimits {
        now: Time(now),
        max,
        throttled: false,
    };
    while state.next_trigger_at().is_some_and(|at| at.0 <= now) {
        if let Some(trigger) = state.plan_trigger(limits).unwrap() {
            return Some(trigger.into());
        }
    }
    None
}

impl Fixture {
    /// Applies an entry without the audit, which reads the whole state.
    fn apply_unaudited(&mut self, events: Vec<LogEvent>) {
        self.index += 1;
        let stamp = Time(self.now);
        let now = Time(self.now);
        let batch = LogBatch { stamp, now, events };
        self.state.prepare(&batch).unwrap();
        self.state.apply(self.index, batch, &mut Vec::new());
    }

    /// Applies the leader's events until it has nothing to do at `now`.
    fn lead(&mut self, now: u64) {
        self.now = now;
        while let Some(event) = next_leader_event(&mut self.state, now, 1_024) {
            self.apply_unaudited(vec![event]);
        }
        self.state.audit();
    }

    fn submit_many(&mut self, app: &str, count: usize, due: u64, spec: impl Fn(usize) -> Spec) {
        let one = |n| {
            let key = Key::new(app, &format!("t{n}")).unwrap();
            LogEvent::from(Submit {
                key,
                ..submit("any", When::At(Time(due)), &spec(n))
            })
        };
        self.apply_unaudited((0..count).map(one).collect());
    }

    fn put_endpoint(&mut self, name: &str, policy: Option<&str>) {
        self.apply(put_memo(
            &self.state,
            &Endpoint::memo_name("shop", name),
            policy,
        ));
    }

    fn has_attempt(&self, id: &str) -> bool {
        self.state.table.has_attempt(&self.task(id))
    }
}

fn labelled(key: &str) -> Spec {
    Spec {
        labels: [("k".into(), key.into())].into(),
        ..spec()
    }
}

fn in_queue(key: Option<String>, priority: u8) -> Spec {
    let work = Work {
        queue: "mail".into(),
        key,
        priority,
        ..Work::default()
    };
    Spec {
        target: Target::Queue(work),
        ..spec()
    }
}

const ORDERED: &str = r#"{"url":"http://shop.example","per_key":{"label":"k","ordered":true}}"#;

#[test]
fn backlogged_task_is_reported_as_triggered_and_accepts_commands() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        fx.apply(pause("shop"));
        for id in ["cancel", "change", "run", "fail"] {
            fx.submit_with_attempts(id, 2_000, 3);
        }
        assert_eq!(fx.submit_at("now", 900).stage, Stage::Triggered);
        fx.lead(2_000);
        fx.state.checkpoint_and_evict_tasks(|_| true);
        assert!(fx.state.table.open().is_empty());

        let filter = TaskFilter {
            stage: Some(Stage::Triggered),
            ..TaskFilter::default()
        };
        let mut scan = TimelineScan::new(&filter, None, Time::MAX, 9).unwrap();
        while !fx.state.timeline_step(&mut scan).unwrap() {}
        let listed = scan
            .into_page()
            .tasks
            .into_iter()
            .map(|task| task.key.id.to_string());
        assert!(listed.eq(["now", "cancel", "change", "run", "fail"]));

        assert_eq!(
            expect_task(fx.apply(cancel("cancel"))).stage,
            Stage::Cancelled
        );
        assert_eq!(
            expect_task(fx.apply(change_due("change", 9_000))).stage,
            Stage::Scheduled
        );
        assert_eq!(
            expect_task(fx.apply(complete_failed("fail"))).stage,
            Stage::Retrying
        );
        fx.apply(run("run"));
        assert_eq!(fx.row_kinds("run"), ["submitted"]);

        fx.apply(resume("shop"));
        fx.lead(2_500);
        let rows = fx.rows("run");
        assert_eq!(rows[1].by.as_deref(), Some(FlowAction::PAUSE_CAUSE));
        assert!(fx.has_attempt("run") && !fx.has_attempt("change"));
    }
}

#[test]
fn backlogged_task_expires_on_time() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        fx.apply(pause("shop"));
        let expiring = Spec {
            expires_at: Some(Time(3_000)),
            ..spec()
        };
        fx.apply(submit("http", When::Now, &expiring));
        let retry = Some(Retry {
            max_age: Some(Span(2_500)),
            ..Retry::default()
        });
        fx.apply(submit(
            "job",
            When::Now,
            &Spec {
                retry,
                ..in_queue(None, 5)
            },
        ));
        fx.lead(2_999);
        assert_eq!(fx.stage("http"), Stage::Triggered);
        fx.lead(3_000);
        assert_eq!(fx.task("http").outcome.as_deref(), Some("expired"));
        assert_eq!(fx.stage("job"), Stage::Triggered);
        fx.lead(3_500);
        assert_eq!(fx.stage("job"), Stage::Dead);
        assert_eq!(fx.state.backlog_and_flows(), (0, 0));
    }
}

#[test]
fn new_endpoint_takes_over_stored_and_triggered_tasks() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let triggered = fx.submit_at("triggered", 900);
        fx.submit_at("later", 900_000);
        fx.put_endpoint("api", Some(r#"{"url":"HTTP://shop.example:80/hook/","paused":{"since":"2026-01-01T00:00:00Z","by":"me"}}"#));
        let dispatch = fx.state.dispatch(triggered.seq, triggered.fence).unwrap();
        assert!(
            dispatch.unwrap().outdated,
            "the policy holds before the recall"
        );

        fx.lead(1_000);
        let backlog = fx
            .state
            .endpoint_backlog("shop", "api", Time(1_000))
            .unwrap();
        assert_eq!(
            (backlog.tasks, backlog.oldest, backlog.reindexing),
            (1, Some(Time(900)), 0)
        );
        assert!(!fx.has_attempt("triggered"));
        assert_eq!(fx.row_kinds("later"), ["submitted"]);

        fx.put_endpoint("api", None);
        fx.lead(1_100);
        assert!(fx.has_attempt("triggered") && fx.task("triggered").tries == 0);
    }
}

#[test]
fn longest_prefix_wins_on_segment_boundaries() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        fx.put_endpoint("all", Some(r#"{"url":"https://api.example"}"#));
        fx.put_endpoint("pay", Some(r#"{"url":"https://api.example/pay"}"#));
        for (app, url, expected) in [
            ("shop", "https://API.example:443/pay/7?x", Some("pay")),
            ("shop", "https://api.example/%70ay", Some("pay")),
            ("shop", "https://api.example/payouts", Some("all")),
            ("shop", "https://api.example/pay/../admin", Some("all")),
            ("shop", "https://api.example.org/pay", None),
            ("shop", "http://api.example/pay", None),
            ("bank", "https://api.example/pay", None),
        ] {
            let found = fx.state.endpoint_for_url(app, url);
            assert_eq!(found.map(|endpoint| &*endpoint.name), expected, "{url}");
        }
    }
}

#[test]
fn ordered_key_waits_for_retries_and_completions() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        fx.put_endpoint("api", Some(ORDERED));
        for (id, key) in [("a1", "a"), ("a2", "a"), ("a3", "a"), ("b1", "b")] {
            fx.apply(submit(id, When::Now, &labelled(key)));
        }
        let open = |fx: &Fixture| ["a1", "a2", "a3", "b1"].map(|id| fx.has_attempt(id));
        fx.lead(1_000);
        assert_eq!(open(&fx), [true, false, false, true]);
        fx.apply(failed(&fx.task("a1")));
        fx.lead(1_500);
        assert_eq!(open(&fx), [false, false, false, true]);
        fx.lead(3_000);
        fx.apply(accepted(&fx.task("a1")));
        fx.lead(3_000);
        assert_eq!(open(&fx), [false, false, false, true]);
        fx.apply(complete("a1"));
        fx.lead(3_000);
        assert_eq!(open(&fx), [false, true, false, true]);
        fx.apply(failed(&fx.task("a2")));
        fx.lead(3_000);
        fx.apply(cancel("a2"));
        fx.lead(3_000);
        assert_eq!(open(&fx), [false, false, true, true]);
    }
}

#[test]
fn order_holds_while_a_backlog_is_reindexed() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        fx.apply(submit("old", When::Now, &labelled("a")));
        fx.at(1_001).put_endpoint("api", Some(ORDERED));
        fx.apply(submit("new", When::Now, &labelled("a")));
        let limits = TriggerLimits {
            now: Time(1_001),
            max: 9,
            throttled: false,
        };
        assert!(
            fx.state
                .plan_trigger(limits)
                .unwrap()
                .is_none_or(|t| t.tasks.is_empty())
        );
        fx.lead(1_001);
        fx.lead(2_100);
        assert!(fx.has_attempt("old") && !fx.has_attempt("new"));
    }
}

#[test]
fn limited_endpoint_has_one_owner_at_a_time() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let mut half = assign_all(2, 1);
        half.shards.truncate(32);
        fx.apply(half);
        fx.put_endpoint(
            "api",
            Some(r#"{"url":"http://shop.example","concurrency":2}"#),
        );
        fx.submit_many("shop", 20, 900, |_| spec());
        assert_eq!(fx.state.busy_nodes().len(), 1);

        let running = fx.task("t0");
        fx.apply(Assign {
            kept: vec![(running.seq, running.fence)],
            ..assign_all(3, 1)
        });
        fx.lead(1_000);
        assert_eq!(
            fx.state.table.open().len(),
            1,
            "the new owner cannot count the kept attempt"
        );
        fx.apply(done(&running));
        fx.lead(2_000);
        assert_eq!((fx.state.table.open().len(), fx.task("t1").owner), (19, 3));
    }
}

#[test]
fn keys_beyond_the_limit_share_a_flow_until_they_are_due() {
    let mut fx = Fixture::at_level(Level::NOTIFICATIONS);
    let count = GROUP_FLOWS_AHEAD_MAX + 500;
    fx.submit_many("shop", count, 5_000, |n| {
        in_queue(Some(format!("user-{n}")), 5)
    });
    assert_eq!(fx.state.backlog_and_flows(), (0, GROUP_FLOWS_AHEAD_MAX + 1));
    fx.lead(5_000);
    assert_eq!(fx.state.queue("mail").unwrap().ready(), count);
}

#[test]
fn urgent_job_is_offered_despite_a_backlog() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let count = FLOW_WINDOW_MAX + 100;
        fx.submit_many("shop", count, 900, |_| in_queue(None, 5));
        fx.apply(submit("urgent", When::Now, &in_queue(None, 9)));
        assert!(fx.has_attempt("urgent") && !fx.has_attempt(&format!("t{}", count - 1)));
        assert_eq!(fx.state.queue_ready("mail").unwrap() as usize, count + 1);
        assert_eq!(
            fx.state
                .queue_key_ready("mail", &"shop".into(), None)
                .unwrap() as usize,
            count + 1
        );
    }
}

#[test]
fn tasks_for_a_labelled_node_have_their_own_flow() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let placement = Some(Placement::Label {
            name: "gpu".into(),
            value: "yes".into(),
        });
        fx.apply(submit(
            "gpu",
            When::Now,
            &Spec {
                placement,
                ..spec()
            },
        ));
        fx.submit_at("any", 900);
        assert_eq!(fx.state.backlog_and_flows(), (0, 2));
    }
}

#[test]
fn uncounted_retry_backs_off_and_ends_at_max_age() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let retry = Retry {
            attempts: Some(1),
            jitter_milli: Some(0),
            max_age: Some(Span(5_000)),
            backoff: None,
        };
        fx.apply(submit("a", When::Now, &with_retry(retry)));
        for expected in [
            (Stage::Retrying, 2_000),
            (Stage::Retrying, 4_000),
            (Stage::Dead, 4_000),
        ] {
            let task = fx.task("a");
            assert_eq!(task.tries, 0);
            let seq = task.seq;
            let fence = task.fence;
            let end = end(&task, 429);
            fx.apply(RetryUncounted {
                seq,
                fence,
                node: OWNER,
                not_before: Span::ZERO,
                end,
            });
            assert_eq!((fx.stage("a"), fx.task("a").at.0), expected);
            fx.lead(expected.1);
        }
    }
}

#[test]
fn crowded_out_task_repeats_its_last_delay() {
    let mut fx = Fixture::at_level(Level::ISOLATION);
    let retry = Retry {
        attempts: Some(4),
        jitter_milli: Some(0),
        max_age: None,
        backoff: Some(Backoff::List(vec![
            Span::seconds(1),
            Span::seconds(10),
            Span::minutes(60),
        ])),
    };
    fx.apply(submit("a", When::Now, &with_retry(retry)));

    // Each step has whether the attempt counts, its `Retry-After`, and the expected delay.
    let steps = [
        (false, 0, 1_000),
        (false, 0, 1_000),
        (true, 0, 1_000),
        (false, 5_000, 5_000),
        (true, 0, 10_000),
        (false, 0, 10_000),
        (true, 0, 3_600_000),
    ];
    for (counts, not_before, delay) in steps {
        let task = fx.task("a");
        let not_before = Span(not_before);
        if counts {
            fx.apply(failed_with(&task, Verdict::Retry { not_before }));
        } else {
            fx.apply(CrowdedOut(RetryUncounted {
                seq: task.seq,
                fence: task.fence,
                node: OWNER,
                not_before,
                end: end(&task, 503),
            }));
        }

        let retrying = fx.task("a");
        assert_eq!(retrying.tries, task.tries + u32::from(counts));
        assert_eq!(retrying.at.since(task.at), Span(delay));
        fx.lead(retrying.at.0);
    }
}

#[test]
fn raising_the_level_moves_open_attempts_and_waiting_tasks_into_flows() {
    let mut fx = Fixture::at_level(Level::QUEUES);
    fx.apply(pause("shop"));
    fx.submit_many("shop", 600, 900, |n| {
        if n % 2 == 0 {
            spec()
        } else {
            in_queue(None, 5)
        }
    });
    fx.submit_many("stored", 600, 900_000, |_| spec());
    fx.state.checkpoint_and_evict(|_| true);
    fx.submit_at("recent", 900_000);
    let counts = fx.state.total_stats();

    fx.apply(raise());
    (0..4).for_each(|step| fx.lead(1_000 + 100 * step));
    assert!(
        fx.state
            .table
            .all()
            .iter()
            .all(|(record, _)| record.extras.slot.is_some())
    );
    assert!(fx.state.table.open().is_empty() && fx.state.queue("mail").is_none());
    assert_eq!(
        (
            fx.state.total_stats(),
            fx.state.queue_ready("mail").unwrap()
        ),
        (counts, 300)
    );
}

#[test]
fn clock_jump_does_not_fill_the_window() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        fx.put_endpoint("api", Some(r#"{"url":"http://shop.example","rate":"1/s"}"#));
        fx.submit_many("shop", 50, 900_000, |_| spec());
        fx.lead(900_000);
        fx.at(2_000).submit_at("real", 2_000);
        fx.lead(2_000);
        assert!(fx.has_attempt("real"));
    }
}

#[test]
fn snapshot_7_matches_golden_file() {
    let mut fx = Fixture::raised_to(Level::FLOWS);
    fx.put_endpoint("api", Some(ORDERED));
    fx.apply(submit("first", When::Now, &labelled("a")));
    let expiring = Spec {
        expires_at: Some(Time(9_000)),
        ..labelled("a")
    };
    fx.apply(submit("second", When::Now, &expiring));
    fx.apply(submit(
        "job",
        When::At(Time(8_000)),
        &in_queue(Some("k".into()), 7),
    ));
    fx.lead(1_000);
    let bytes = fx.state.snapshot_now(b"");
    assert!(bytes.starts_with(b"HSNP\x07"));
    let (restored, _) = State::restore(&mut &bytes[..], Box::new(MemoryStore::default())).unwrap();
    restored.audit();
    assert_eq!(restored.hash(), fx.state.hash());
    format_tests::assert_frozen("state/fixtures/snapshot-7.hex", &[("snapshot", bytes)]);
}

#[test]
fn snapshot_9_matches_golden_file() {
    let mut fx = Fixture::raised_to(Level::WORK_ITEMS);
    let blocking = ORDERED.replace("true", r#"true,"block_on_dead":true"#);
    fx.put_endpoint("api", Some(&blocking));
    for (id, key) in [("holder", "a"), ("blocked", "a"), ("purged", "b")] {
        fx.apply(submit(id, When::Now, &labelled(key)));
    }
    fx.lead(1_000);
    fx.apply(failed_with(&fx.task("holder"), Verdict::Final));
    fx.apply(done(&fx.task("purged")));
    fx.apply(PurgeTask {
        key: key("purged"),
        if_match: None,
        by: by(),
    });
    let bytes = fx.state.snapshot_now(b"");
    assert!(bytes.starts_with(b"HSNP\x09"));
    let hash = fx.state.hash();
    (fx.state, _) = State::restore(&mut &bytes[..], Box::new(MemoryStore::default())).unwrap();
    assert_eq!(fx.state.hash(), hash);
    fx.lead(9_000);
    assert!(!fx.has_attempt("blocked"));
    format_tests::assert_frozen("state/fixtures/snapshot-9.hex", &[("snapshot", bytes)]);
}
