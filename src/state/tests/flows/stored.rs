//! Flows, counts and memos as rows of the catalog.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::*;
use crate::capacity::Sizing;
use crate::model::limits::{BACKLOGGED_APPS_MAX, FLOWS_CACHED, SEARCHED_APPS_MAX};

impl Fixture {
    /// Submits one task for each of `count` applications.
    pub(super) fn submit_to_apps(&mut self, count: usize, due: u64, spec: &Spec) {
        let one = |n| {
            let key = Key::new(&format!("app-{n}"), "t").unwrap();
            let event = submit("any", When::At(Time(due)), spec);
            LogEvent::from(Submit { key, ..event })
        };
        self.apply_unaudited((0..count).map(one).collect());
    }

    fn evict(&mut self) {
        self.state.checkpoint_and_evict(|_| true);
    }

    fn resident_flows(&self) -> usize {
        self.state.table.flows.flows.len()
    }
}

pub(super) fn keyed(n: usize) -> Spec {
    in_queue(Some(format!("user-{n}")), 5)
}

#[test]
fn deadlines_of_finished_attempts_cause_no_event() {
    // More than the planner reads from the store at a time.
    const MANY: usize = 100;
    let mut fx = Fixture::new();
    let mut accept = |id: &str, timeout_seconds: u64, finishes: bool| {
        let accept_timeout = Some(Span::seconds(timeout_seconds));
        fx.apply(submit(
            id,
            When::Now,
            &Spec {
                accept_timeout,
                ..spec()
            },
        ));
        fx.lead(1_000);
        fx.apply(accepted(&fx.task(id)));
        let deadline = fx.task(id).at.0;
        if finishes {
            fx.apply(complete(id));
        }
        deadline
    };
    let finished = accept("finished", 10, true);
    let running = accept("running", 20, false);
    let behind_many = (0..=MANY).map(|n| accept(&format!("t{n}"), 30, n < MANY));
    let behind_many = behind_many.max().unwrap();
    fx.evict();

    assert!(
        fx.state.table.take_deadlines(Time(finished), 0).1,
        "only the store knows the task"
    );
    assert!(next_leader_event(&mut fx.state, finished, 1_024).is_none());
    fx.lead(running);
    assert_eq!(fx.stage("running"), Stage::Retrying);
    fx.lead(behind_many);
    assert_eq!(fx.stage(&format!("t{MANY}")), Stage::Retrying);
}

#[test]
fn memory_holds_only_the_cached_flows() {
    let mut fx = Fixture::new();
    let count = FLOWS_CACHED + 500;
    fx.submit_many("shop", count, 900_000, keyed);
    fx.state.checkpoint_now(Vec::new()).unwrap();
    assert_eq!(fx.resident_flows(), FLOWS_CACHED);
    assert_eq!(fx.state.backlog_and_flows(), (0, count));

    fx.apply_unaudited(vec![
        submit("again", When::At(Time(900_000)), &keyed(0)).into(),
    ]);
    assert_eq!(
        fx.state.backlog_and_flows(),
        (0, count),
        "it joined the stored flow"
    );
}

#[test]
fn checkpoint_writes_only_what_has_changed() {
    let cost = |apps: usize| {
        let mut fx = Fixture::new();
        fx.submit_to_apps(apps, 900_000, &keyed(0));
        for n in 0..apps / 10 {
            let memo = put_memo(&fx.state, &format!("queue.q{n}"), Some("{}"));
            fx.apply_unaudited(vec![memo.into()]);
        }
        fx.state.checkpoint_now(Vec::new()).unwrap();
        fx.submit_at("one", 950_000);
        let checkpoint = fx.state.begin_checkpoint(Vec::new()).unwrap();
        checkpoint.write().unwrap();
        let rows = fx
            .state
            .table
            .frozen
            .as_ref()
            .unwrap()
            .catalog_rows()
            .count();
        (rows, encode(&fx.state.checkpoint_meta(Vec::new())).len())
    };
    let (rows, header) = cost(100);
    let (more_rows, larger_header) = cost(1_000);
    assert_eq!(rows, more_rows);
    // The progress of up to 64 shards is in the header.
    assert!(
        larger_header < header + 2_000,
        "{header} and {larger_header}"
    );
}

#[test]
fn blocked_keys_stay_on_disk_until_they_can_run() {
    let mut fx = Fixture::new();
    let blocking = ORDERED.replace("true", r#"true,"block_on_dead":true"#);
    fx.put_endpoint("api", Some(&blocking));
    for (id, key) in [("a1", "a"), ("a2", "a"), ("b1", "b"), ("b2", "b")] {
        fx.apply(submit(id, When::Now, &labelled(key)));
    }
    fx.lead(1_000);
    let not_before = Span::minutes(10);
    fx.apply(failed_with(&fx.task("a1"), Verdict::Retry { not_before }));
    fx.apply(failed_with(&fx.task("b1"), Verdict::Final));
    fx.evict();
    fx.lead(300_000);
    assert_eq!(fx.resident_flows(), 0);

    let backlog = fx
        .state
        .endpoint_backlog("shop", "api", Time(300_000))
        .unwrap();
    assert_eq!((backlog.tasks, backlog.oldest), (2, Some(Time(1_000))));
    let first = fx.state.first_of_ordered_key(fx.task("b2").seq).unwrap();
    assert_eq!(first.unwrap().key, key("b1"));

    fx.lead(fx.task("a1").at.0);
    assert!(fx.has_attempt("a1") && !fx.has_attempt("b2"));
    fx.evict();
    fx.put_endpoint("api", Some(ORDERED));
    (1..4).for_each(|step| fx.lead(700_000 + 1_000 * step));
    assert!(
        fx.has_attempt("b2"),
        "the new policy releases the stored dead task's key"
    );
}

#[test]
fn order_holds_while_stored_flows_are_reindexed() {
    let _sizing = Sizing::Smallest.enter();
    let mut fx = Fixture::new();
    fx.apply(pause("shop"));
    fx.submit_many("shop", 20, 900, keyed);
    fx.evict();
    let ordered = r#"{"per_key":{"ordered":true}}"#;
    fx.apply(put_memo(&fx.state, "queue.mail", Some(ordered)));
    fx.apply(submit("new", When::Now, &keyed(19)));
    fx.apply(resume("shop"));
    for step in 0..50 {
        fx.lead(1_000 + 100 * step);
        assert!(!fx.has_attempt("new") || fx.stage("t19") == Stage::Done);
        for id in (0..20).map(|n| format!("t{n}")).chain(["new".into()]) {
            if fx.has_attempt(&id) {
                fx.apply(done(&fx.task(&id)));
            }
        }
    }
    assert_eq!(fx.state.backlog_and_flows(), (0, 0));
}

#[test]
fn queries_cover_stored_flows() {
    let mut fx = Fixture::new();
    fx.apply(pause("shop"));
    fx.submit_many("shop", 30, 900, |n| keyed(n % 10));
    fx.apply(submit("oldest", When::At(Time(700)), &keyed(99)));
    fx.apply(submit("second", When::At(Time(800)), &keyed(98)));
    fx.lead(1_000);
    fx.evict();
    fx.apply(cancel("oldest"));

    let state = &fx.state;
    let shop = Arc::<str>::from("shop");
    assert_eq!(state.queue_ready("mail").unwrap(), 31);
    assert_eq!(
        state
            .queue_key_ready("mail", &shop, Some("user-3"))
            .unwrap(),
        3
    );
    assert_eq!(state.queue_oldest("mail").unwrap(), Some(Time(800)));
    for max in [1, 100] {
        assert_eq!(
            state.backlogged_queues(None, max).unwrap().items,
            [Arc::from("mail")]
        );
    }
    let mut backlogs = state.app_backlogs(&BTreeSet::new(), true).unwrap();
    let backlog = state.measure_backlog(&shop, backlogs.remove(&shop).unwrap());
    assert_eq!(backlog.unwrap(), (31, Some(Time(800))));
}

#[test]
fn searches_across_applications_are_bounded() {
    let mut fx = Fixture::new();
    let all = TaskFilter::default();
    fx.submit_to_apps(SEARCHED_APPS_MAX, 900, &spec());
    assert_eq!(
        fx.state
            .find_by_id_prefix(&all, "t", 3)
            .unwrap()
            .unwrap()
            .len(),
        3
    );

    fx.submit_at("t", 800);
    assert_eq!(fx.state.find_by_id_prefix(&all, "t", 3).unwrap(), None);
    let shop = TaskFilter {
        app: Some("shop".into()),
        ..all
    };
    assert_eq!(
        fx.state
            .find_by_id_prefix(&shop, "t", 3)
            .unwrap()
            .unwrap()
            .len(),
        1
    );
    let backlogs = fx.state.app_backlogs(&BTreeSet::new(), true).unwrap();
    assert_eq!(backlogs.len(), BACKLOGGED_APPS_MAX);
    assert!(backlogs.contains_key("shop"), "it has the oldest task");
}

#[test]
fn successor_of_an_attempt_that_is_taken_back_joins_a_stored_flow() {
    let recall = |task: &Task| {
        let attempts = vec![(task.seq, task.fence)];
        LogEvent::from(Recall { attempts })
    };
    let defer = |task: &Task| {
        let attempts = vec![(task.seq, task.fence, Time(5_000))];
        LogEvent::from(Defer { attempts })
    };
    for take_back in [recall, defer] {
        let mut fx = Fixture::new();
        fx.submit_many("shop", 1, 900_000, keyed);
        fx.apply(upsert::always(&spec(), 0));
        fx.apply(upsert::always(&keyed(0), 60_000));
        fx.evict();
        fx.apply(take_back(&fx.task("a")));
        assert_eq!(fx.state.backlog_and_flows(), (0, 1));
    }
}

#[test]
fn flow_that_is_evicted_behind_the_cursor_of_its_line_gets_its_turn() {
    let mut fx = Fixture::new();
    fx.apply(pause("shop"));
    fx.submit_many("shop", 2, 500, keyed);
    fx.state.checkpoint_now(Vec::new()).unwrap();
    let ids = Vec::from_iter(fx.state.table.flows.flows.keys().copied());
    fx.state.table.evict_flow(ids[1]);
    fx.apply(resume("shop"));
    let event = next_leader_event(&mut fx.state, fx.now, 1).unwrap();
    fx.apply_unaudited(vec![event]);
    assert!(fx.has_attempt("t1") && !fx.has_attempt("t0"));

    fx.state.table.evict_flow(ids[0]);
    assert_eq!(fx.resident_flows(), 1);
    fx.lead(fx.now);
    assert!(fx.has_attempt("t0"));
}
