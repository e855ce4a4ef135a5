//! How flows share the leader's events and the budget of triggered attempts.

use super::*;
use crate::model::limits::{FAILING_TRIGGERS_PER_SECOND, FLOW_WINDOW_MAX, TRIGGERED_BUDGET};

#[test]
fn backlog_gets_one_window_and_does_not_delay_other_applications() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        fx.submit_many("herd", FLOW_WINDOW_MAX + 3_000, 5_000, |_| spec());
        fx.submit_at("late", 5_001);
        let first = next_leader_event(&mut fx.state, 4_800, 1_024).unwrap();
        fx.at(4_800).apply(first);
        assert!(fx.has_attempt("late"), "the first event covers both flows");

        fx.lead(4_800);
        let open = fx.state.table.open().len();
        assert!(
            (FLOW_WINDOW_MAX - 1_024..=FLOW_WINDOW_MAX + 1).contains(&open),
            "{open}"
        );
        let triggered = fx.state.stats(Some("herd")).unwrap()[Stage::Triggered as usize];
        assert_eq!(triggered as usize, FLOW_WINDOW_MAX + 3_000);
        assert_eq!(
            fx.state.next_trigger_at(),
            None,
            "a blocked flow costs nothing"
        );
        assert_eq!(
            fx.state.count_delayed(Time(5_001)).unwrap(),
            (triggered as usize, false)
        );

        let open: Vec<Seq> = fx.state.table.open().keys().map(|(_, seq)| *seq).collect();
        let finish = |seq: &Seq| done(&fx.state.task_by_seq(*seq).unwrap().unwrap()).into();
        fx.apply_unaudited(open.iter().map(finish).collect());
        fx.lead(6_000);
        assert_eq!(fx.state.backlog_and_flows(), (0, 1));
    }
}

#[test]
fn many_blocked_flows_share_one_budget() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        for app in 0..12 {
            fx.submit_many(&format!("a{app}"), 3_500, 500, |_| spec());
        }
        assert!(fx.state.table.open().len() < TRIGGERED_BUDGET + 12 * 16);
        fx.apply_unaudited(vec![submit("new", When::Now, &spec()).into()]);
        assert!(fx.has_attempt("new"));
    }
}

#[test]
fn punctual_flow_goes_before_stalled_and_failing_ones() {
    assert_punctual_flow_goes_first(false);
    assert_punctual_flow_goes_first(true);
}

fn assert_punctual_flow_goes_first(others_fail: bool) {
    let mut fx = Fixture::new();
    let start = fx.now;
    // The first attempt of these applications fails or never starts. Each has another task, which is
    // due a little later than the punctual ones.
    for app in (0..600).map(|n| format!("stalled-{n}")) {
        fx.submit_many(&app, 1, start, |_| spec());
        let later = submit("later", When::At(Time(start + 10_100)), &spec());
        let key = Key::new(&app, "later").unwrap();
        fx.apply_unaudited(vec![Submit { key, ..later }.into()]);
        if others_fail {
            while let Some(event) = next_leader_event(&mut fx.state, start, 16) {
                fx.apply_unaudited(vec![event]);
            }
            fail_attempt(&mut fx, &app, "t0");
        }
    }
    fx.submit_many("shop", 2, start + 10_000, |_| spec());
    fx.lead(start + 5_000);
    let mut trigger_at = |now: u64, max: usize| {
        fx.now = now;
        let event = next_leader_event(&mut fx.state, now, max).unwrap();
        fx.apply_unaudited(vec![event]);
    };
    trigger_at(start + 9_800, 1);
    trigger_at(start + 9_900, 16);
    assert!(fx.has_attempt("t0") && fx.has_attempt("t1"));
}

/// Ends the attempt of an application's task `id`, which must have been triggered.
fn fail_attempt(fx: &mut Fixture, app: &str, id: &str) {
    let task = fx.state.task(&Key::new(app, id).unwrap()).unwrap().unwrap();
    let not_before = Span::hours(1);
    fx.apply_unaudited(vec![
        failed_with(&task, Verdict::Retry { not_before }).into(),
    ]);
}

/// Lets the leader run for `millis`, and returns how many attempts it triggered.
fn count_triggers(fx: &mut Fixture, millis: u64) -> u64 {
    let load = |fx: &Fixture| -> usize {
        let flows = fx.state.table.flows.flows.values();
        flows.map(|flow| flow.load()).sum()
    };
    let before = load(fx);
    for now in fx.now..fx.now + millis {
        fx.now = now;
        while let Some(event) = next_leader_event(&mut fx.state, now, 1_024) {
            fx.apply_unaudited(vec![event]);
        }
    }
    (load(fx) - before) as u64
}

#[test]
fn failing_flows_share_a_rate_limit_until_they_succeed() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let start = fx.now;
        let apps = (0..20).map(|n| format!("failing-{n}"));
        let submit_to = |fx: &mut Fixture, app: &str, id: &str| {
            let key = Key::new(app, id).unwrap();
            let due = When::At(Time(start));
            fx.apply_unaudited(vec![
                Submit {
                    key,
                    ..submit(id, due, &spec())
                }
                .into(),
            ]);
        };
        for app in apps.clone() {
            submit_to(&mut fx, &app, "fails");
            submit_to(&mut fx, &app, "succeeds");
            fx.submit_many(&app, 200, start + 10_000, |_| spec());
        }
        fx.submit_many("shop", 500, start + 10_000, |_| spec());
        fx.lead(start);
        apps.for_each(|app| fail_attempt(&mut fx, &app, "fails"));

        fx.now = start + 9_800;
        let first = count_triggers(&mut fx, 1);
        assert!(fx.has_attempt("t499"), "the healthy flow is not limited");
        assert!(first <= 500 + FAILING_TRIGGERS_PER_SECOND / 10, "{first}");
        assert_eq!(
            count_triggers(&mut fx, 501),
            FAILING_TRIGGERS_PER_SECOND / 2
        );

        let key = |id| Key::new("failing-7", id).unwrap();
        let task = fx.state.task(&key("succeeds")).unwrap().unwrap();
        fx.apply_unaudited(vec![done(&task).into()]);
        count_triggers(&mut fx, 60);
        let last = fx.state.task(&key("t199")).unwrap().unwrap();
        assert_eq!(last.fence.attempt, 1, "a success lifts the limit");
        fx.state.audit();
    }
}

#[test]
fn flow_that_fails_while_in_line_is_limited() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let start = fx.now;
        fx.submit_many("failing", 1_000, start + 10_000, |_| spec());
        fx.now = start + 10_000;
        let event = next_leader_event(&mut fx.state, fx.now, 1).unwrap();
        fx.apply_unaudited(vec![event]);
        fail_attempt(&mut fx, "failing", "t0");
        let triggered = count_triggers(&mut fx, 1);
        assert!(
            (1..=FAILING_TRIGGERS_PER_SECOND / 10).contains(&triggered),
            "{triggered}"
        );
    }
}

/// Regression test: one application's failing keys took all turns of the failing flows.
#[test]
fn applications_with_failing_flows_take_turns() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let start = fx.now;
        // Each port is a flow with one task that fails now, and more that are due later.
        for (app, flows, due) in [("noisy", 600, start + 10_000), ("shop", 1, start + 10_100)] {
            fx.submit_many(app, flows, start, on_port);
            fx.lead(start);
            for (n, k) in (0..flows).flat_map(|n| (0..2).map(move |k| (n, k))) {
                let id = format!("later-{n}-{k}");
                let key = Key::new(app, &id).unwrap();
                let due = When::At(Time(due));
                fx.apply_unaudited(vec![
                    Submit {
                        key,
                        ..submit(&id, due, &on_port(n))
                    }
                    .into(),
                ]);
            }
            (0..flows).for_each(|n| fail_attempt(&mut fx, app, &format!("t{n}")));
        }
        fx.now = start + 9_800;
        assert!(count_triggers(&mut fx, 160) < 600, "the limit holds");
        assert!(fx.has_attempt("later-0-1"));
    }
}

pub(super) fn on_port(n: usize) -> Spec {
    let http = Http {
        url: format!("http://shop.example:{}/", 1_000 + n),
        ..Http::default()
    };
    Spec {
        target: Target::Http(http),
        ..spec()
    }
}

#[test]
fn queues_and_occasional_failures_are_not_limited() {
    for (spec, successes) in [(in_queue(None, 0), 0), (spec(), 1)] {
        for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
            let start = fx.now;
            fx.submit_many("shop", 500, start + 10_000, |_| spec.clone());
            fx.now = start + 10_000;
            let event = next_leader_event(&mut fx.state, fx.now, 4).unwrap();
            fx.apply_unaudited(vec![event]);
            let flow = fx.state.table.flows.flows.values_mut().next().unwrap();
            (0..successes).for_each(|_| flow.history.on_attempt_end(false));
            (0..3).for_each(|_| flow.history.on_attempt_end(true));
            assert_eq!(count_triggers(&mut fx, 1), 496);
        }
    }
}

#[test]
fn unstarted_retries_do_not_keep_first_attempts_waiting() {
    for (level, is_triggered) in [(Level::WORK_ITEMS, false), (Level::NEWEST, true)] {
        let mut fx = Fixture::at_level(level);
        fx.put_endpoint("api", Some(r#"{"url":"http://shop.example","rate":"1/s"}"#));
        let snoozed = failed(&fx.submit_at("snoozed", fx.now));
        fx.apply(Snooze {
            seq: snoozed.seq,
            fence: snoozed.fence,
            node: snoozed.node,
            delay: Span::seconds(30),
            end: snoozed.end,
        });
        for number in 0..40 {
            let id = format!("failing{number}");
            let task = fx.submit_with_attempts(&id, fx.now, 3);
            fx.apply(failed(&task));
        }

        fx.state.checkpoint_and_evict_tasks(|_| true);
        fx.lead(fx.now + 60_000);
        fx.submit_at("untried", fx.now);
        fx.lead(fx.now + 1_000);
        for id in ["untried", "snoozed"] {
            assert_eq!(fx.has_attempt(id), is_triggered, "{id} at level {level}");
        }
    }
}
