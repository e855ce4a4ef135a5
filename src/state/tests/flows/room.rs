//! How flows share the room for triggered attempts, at the real limits.

use super::fairness::on_port;
use super::stored::keyed;
use super::*;
use crate::capacity::Sizing;
use crate::model::limits::{
    ACTIVE_FLOWS_MAX, FAILING_TRIGGERS_PER_SECOND, GROUP_ACTIVE_FLOWS_MAX, POLLED_FLOWS_MIN,
};
use crate::state::{Crowding, CrowdingScan, FlowClass};

/// What a group gets for flows that are late.
const LATE_FLOWS_MAX: usize = GROUP_ACTIVE_FLOWS_MAX / 2;

impl Fixture {
    /// Like [`Fixture::lead`], without the audit.
    fn lead_unaudited(&mut self, now: u64) {
        self.now = now;
        while let Some(event) = next_leader_event(&mut self.state, now, 1_024) {
            self.apply_unaudited(vec![event]);
        }
    }

    fn offered(&self) -> Vec<Task> {
        let offered = self.state.table.open_after(None, usize::MAX).into_iter();
        let tasks = offered.map(|(_, seq)| self.state.task_by_seq(seq).unwrap().unwrap());
        tasks
            .filter(|task| task.stage == Stage::Triggered)
            .collect()
    }

    fn active_queue_flows(&self) -> usize {
        self.state.active_flows(FlowClass::Queue)
    }

    /// Submits a task that is due at `due`, and returns whether the leader triggers it at once.
    fn gets_room(&mut self, id: &str, due: u64, spec: &Spec) -> bool {
        self.apply_unaudited(vec![submit(id, When::At(Time(due)), spec).into()]);
        self.lead_unaudited(self.now);
        self.has_attempt(id)
    }
}

#[test]
fn late_keys_leave_room_for_those_that_are_on_time() {
    let mut fx = Fixture::new();
    fx.submit_many("shop", LATE_FLOWS_MAX + 100, 2_000, keyed);
    fx.lead_unaudited(10_000);
    assert_eq!(fx.active_queue_flows(), LATE_FLOWS_MAX);
    assert!(fx.gets_room("on-time", 10_000, &keyed(1 << 20)));
    assert!(!fx.gets_room("late", 2_000, &keyed(1 << 21)));
    assert!(fx.gets_room("other-priority", 2_000, &in_queue(None, 9)));
}

#[test]
fn leased_keys_take_no_room() {
    let mut fx = Fixture::new();
    let keys = LATE_FLOWS_MAX + 100;
    fx.submit_many("shop", 2 * keys, 2_000, |n| keyed(n % keys));
    for now in [10_000, 12_000] {
        fx.lead_unaudited(now);
        let first = fx
            .offered()
            .into_iter()
            .filter(|task| task.seq.0 <= keys as u64);
        let attempts = Vec::from_iter(first.map(|task| (task.seq, task.fence)));
        let lease = |attempts: &[_]| {
            LogEvent::from(Lease {
                node: OWNER,
                worker: "w".into(),
                attempts: attempts.to_vec(),
            })
        };
        fx.apply_unaudited(attempts.chunks(1_000).map(lease).collect());
    }
    assert_eq!(fx.state.queue("mail").unwrap().leased().len(), keys);
    assert!(fx.gets_room("new", 2_000, &keyed(1 << 20)));
}

#[test]
fn polled_queue_gets_room_that_idle_queues_hold() {
    let mut fx = Fixture::new();
    fx.submit_to_apps(ACTIVE_FLOWS_MAX / 2 + 10, 2_000, &keyed(0));
    fx.submit_many("shop", POLLED_FLOWS_MIN + 10, 2_050, keyed);
    fx.state.checkpoint_now(Vec::new()).unwrap();
    fx.lead_unaudited(10_000);
    let idle = fx.active_queue_flows();
    assert_eq!(idle, ACTIVE_FLOWS_MAX / 2);
    assert!(fx.state.is_crowded(FlowClass::Queue));
    assert!(
        fx.gets_room("webhook", 2_000, &spec()),
        "deliveries have their own room"
    );

    let queues = vec![("mail".into(), Some("shop".into()))];
    fx.apply_unaudited(vec![Demand { queues }.into()]);
    fx.lead_unaudited(10_000);
    let of_shop = fx
        .offered()
        .into_iter()
        .filter(|task| *task.key.app == *"shop");
    assert_eq!(of_shop.count(), POLLED_FLOWS_MIN + 1);
}

/// Workers finish one task for every two new keys that arrive on time.
#[test]
fn keys_in_line_are_not_overtaken_for_ever() {
    let _sizing = Sizing::Smallest.enter();
    let mut fx = Fixture::new();
    fx.submit_many("shop", 10, 2_000, keyed);
    for step in 0..60 {
        fx.now += 1_100;
        for n in [100 + 2 * step, 101 + 2 * step] {
            fx.gets_room(&format!("new-{n}"), fx.now, &keyed(n));
        }
        let first = fx.offered().into_iter().next().unwrap();
        fx.apply(done(&first));
        fx.lead(fx.now);
    }
    assert!((0..10).all(|n| fx.stage(&format!("t{n}")) == Stage::Done));
}

#[test]
fn deferred_flow_gives_up_its_room_until_its_time() {
    let _sizing = Sizing::Smallest.enter();
    let mut fx = Fixture::new();
    fx.submit_many("shop", 2, 2_000, keyed);
    fx.lead(10_000);
    assert!(fx.has_attempt("t0") && !fx.has_attempt("t1"));

    let mut scan = CrowdingScan::new(FlowClass::Queue, OWNER);
    let mut crowding = |limits| (fx.state).crowding_flows(&mut scan, Time(13_000), |_| limits);
    assert!(
        crowding(false).unwrap().is_empty(),
        "its other keys could not start either"
    );
    let flow = crowding(true).unwrap().remove(0);
    assert_eq!(
        (flow.crowding, flow.stalled_for),
        (Crowding::OwnGroup, Span(3_000))
    );

    let attempts = fx
        .state
        .attempts_to_defer(flow.id, OWNER)
        .unwrap()
        .into_iter();
    let attempts = attempts
        .map(|(seq, fence)| (seq, fence, Time::MAX))
        .collect();
    fx.apply(Defer { attempts });
    fx.lead(13_000);
    fx.apply(done(&fx.task("t1")));
    fx.state.checkpoint_and_evict(|_| true);
    assert_eq!(fx.state.queue_oldest("mail").unwrap(), Some(Time(2_000)));

    let end = 10_000 + crate::model::limits::DEFERRAL_MAX.0;
    fx.lead(end - 1);
    assert!(!fx.has_attempt("t0"));
    fx.lead(end);
    assert!(fx.has_attempt("t0") && fx.task("t0").tries == 0);
}

#[test]
fn flow_tries_one_attempt_after_a_deferral() {
    let mut fx = Fixture::new();
    fx.submit_many("shop", 20, 2_000, |_| keyed(0));
    fx.lead(10_000);
    let offered = fx.offered().into_iter();
    let attempts = offered.map(|task| (task.seq, task.fence, Time(20_000)));
    let attempts = attempts.collect();
    fx.apply(Defer { attempts });
    fx.lead(20_000);
    assert_eq!(fx.offered().len(), 1);

    fx.now = 30_000;
    fx.apply(done(&fx.task("t0")));
    fx.lead(30_000);
    assert_eq!(fx.offered().len(), 19);
}

#[test]
fn polled_queue_keeps_its_room_at_its_limit() {
    let _sizing = Sizing::Smallest.enter();
    let mut fx = Fixture::new();
    fx.submit_to_apps(30, 2_000, &keyed(0));
    fx.now = 10_000;
    let queues = vec![("mail".into(), None)];
    fx.apply(Demand { queues });
    fx.lead(10_000);
    assert!(fx.state.table.flows.room.is_overdrawn());

    let mut scan = CrowdingScan::new(FlowClass::Queue, OWNER);
    let crowding = (fx.state).crowding_flows(&mut scan, Time(13_000), |_| false);
    assert_eq!(crowding.unwrap().len(), 0);
}

#[test]
fn failing_flows_keep_their_rate_limit_in_line() {
    let _sizing = Sizing::Smallest.enter();
    let mut fx = Fixture::new();
    fx.put_endpoint("api", Some(&ORDERED.replace("true", "false")));
    fx.submit_many("shop", 1_000, 2_000, |n| labelled(&(n % 10).to_string()));
    let not_before = Span::hours(1);
    let mut failures = 0;
    loop {
        fx.lead_unaudited(10_000);
        let Some(task) = fx.offered().pop() else {
            break;
        };
        let failure = failed_with(&task, Verdict::Retry { not_before });
        fx.apply_unaudited(vec![failure.into()]);
        failures += 1;
    }
    assert!(failures <= FAILING_TRIGGERS_PER_SECOND / 10, "{failures}");
}

#[test]
fn dead_hosts_of_one_application_get_limited_room_below_level_15() {
    let mut fx = Fixture::at_level(Level::NOTIFICATIONS);
    fx.submit_many("shop", GROUP_ACTIVE_FLOWS_MAX + 3_000, 5_000, on_port);
    fx.lead_unaudited(10_000);
    let active = fx.state.active_flows(FlowClass::Delivery);
    assert!(active <= GROUP_ACTIVE_FLOWS_MAX + 1_024, "{active}");
}

#[test]
fn flood_of_new_keys_does_not_delay_another_application() {
    let mut fx = Fixture::new();
    fx.submit_many("flood", LATE_FLOWS_MAX, 2_000, keyed);
    fx.lead_unaudited(10_000);
    fx.submit_at("punctual", 10_300);
    let key = |n| Key::new("flood", &format!("new-{n}")).unwrap();
    let task = |n| Submit {
        key: key(n),
        ..submit("any", When::At(Time(2_000)), &keyed(LATE_FLOWS_MAX + n))
    };
    fx.apply_unaudited((0..4_000).map(|n| task(n).into()).collect());

    let limits = TriggerLimits {
        now: Time(10_100),
        max: 1_024,
        throttled: false,
    };
    let trigger = fx.state.plan_trigger(limits).unwrap().unwrap();
    let punctual = (fx.task("punctual").seq, FlowAction::Trigger);
    assert_eq!(trigger.tasks, [punctual]);
}

#[test]
fn keys_that_fall_due_together_do_not_delay_an_idle_application() {
    let mut fx = Fixture::new();
    fx.submit_many("flood", 4_000, 60_000, keyed);
    fx.submit_at("punctual", 60_060);
    fx.now = 59_900;
    let event = next_leader_event(&mut fx.state, fx.now, 1_024);
    fx.apply_unaudited(Vec::from_iter(event));
    assert!(fx.has_attempt("punctual"));
}

#[test]
fn herd_of_applications_does_not_delay_a_busy_one() {
    let mut fx = Fixture::new();
    fx.submit_to_apps(3_000, 60_000, &spec());
    for (id, due) in [("before", 59_900), ("with", 60_010), ("after", 60_100)] {
        fx.submit_at(id, due);
    }
    fx.lead_unaudited(59_700);
    for (now, id) in [(59_800, "with"), (59_900, "after")] {
        fx.now = now;
        for _ in 0..2 {
            let event = next_leader_event(&mut fx.state, now, 1_024);
            fx.apply_unaudited(Vec::from_iter(event));
        }
        assert!(fx.has_attempt(id), "{id}");
    }
}

/// The room is full of applications that fell due at 20 s, and more of them wait on disk.
fn with_herd_in_line() -> Fixture {
    let mut fx = Fixture::new();
    fx.submit_to_apps(ACTIVE_FLOWS_MAX / 2 + 1_000, 20_000, &spec());
    fx.submit_at("sparse", 60_000);
    fx.state.checkpoint_and_evict(|_| true);
    fx.lead_unaudited(40_000);
    assert_eq!(
        fx.state.active_flows(FlowClass::Delivery),
        ACTIVE_FLOWS_MAX / 2
    );
    fx
}

#[test]
fn application_that_a_stall_has_delayed_passes_a_herd() {
    for is_stored in [false, true] {
        let mut fx = with_herd_in_line();
        if is_stored {
            fx.state.checkpoint_and_evict(|_| true);
        } else {
            fx.submit_at("later", 70_000);
        }
        fx.lead_unaudited(63_000);
        assert!(fx.has_attempt("sparse"), "stored: {is_stored}");
    }
}

#[test]
fn punctual_trigger_changes_no_other_flows_under_backpressure() {
    let _sizing = Sizing::Smallest.enter();
    let mut fx = Fixture::new();
    fx.submit_to_apps(10, 2_000, &keyed(0));
    fx.state.checkpoint_and_evict(|_| true);
    fx.submit_at("punctual", 60_000);
    fx.now = 60_000;
    let limits = TriggerLimits {
        now: Time(fx.now),
        max: 1_024,
        throttled: true,
    };
    let trigger = fx.state.plan_trigger(limits).unwrap().unwrap();
    fx.apply(trigger);
    assert!(fx.has_attempt("punctual"));
    assert_eq!(fx.state.backlog_and_flows().0, 0);

    fx.lead(60_100);
    let scheduled = fx.state.total_stats()[Stage::Scheduled as usize];
    assert_eq!(scheduled, 0);
}
