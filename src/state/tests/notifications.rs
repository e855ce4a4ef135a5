//! Tests for the state of notification rules, and for the event that reports an alert.

use super::schedules::{every, put, run_now, stop};
use super::upsert::{always, version};
use super::*;
use crate::model::format_tests::assert_frozen;
use crate::model::limits::{
    RULE_ALERTS_MAX, RULE_STATES_BYTES_MAX, RULE_STREAKS_MAX, RULES_MAX, STREAKS_MAX,
};
use crate::model::{Subject, SubjectKind};
use crate::state::ActiveRule;

fn id() -> RuleId {
    RuleId {
        app: "shop".into(),
        name: "ops".into(),
    }
}

fn watching(rule: &str) -> Fixture {
    let mut fx = Fixture::new();
    fx.set_rule(Some(rule));
    fx
}

impl Fixture {
    fn rule(&self) -> ActiveRule {
        self.state
            .notification_rule(&id())
            .cloned()
            .unwrap_or_default()
    }

    fn set_rule(&mut self, text: Option<&str>) {
        let name = id().rule_memo().into();
        let if_version = self.rule().version;
        let written = self.apply(KeepMemo {
            name,
            if_version,
            text: text.map(Into::into),
        });
        assert_eq!(written, Outcome::Folded);
    }

    /// Returns a streak's count, and its unreported count.
    fn streak(&self, schedule: &str) -> Option<(u32, u32)> {
        self.rule()
            .streaks
            .get(schedule)
            .map(|s| (s.count, s.unreported))
    }

    fn end_attempt(&mut self, task: &Task, succeeds: bool) {
        if succeeds {
            self.apply(done(task))
        } else {
            self.apply(failed_with(task, Verdict::Final))
        };
    }

    fn end_new_task(&mut self, succeeds: bool) {
        let task = self.submit_at(&format!("t{}", self.index), self.now);
        self.end_attempt(&task, succeeds);
    }

    fn end_new_run(&mut self, name: &str, succeeds: bool) -> Task {
        let schedule = format!("shop.{name}");
        let tag = self.index.to_string();
        self.apply(put(&schedule, true, every(60_000)));
        self.apply(run_now(&schedule, &tag, &[]));
        self.state.checkpoint_and_evict(|_| true);
        let task = self.task(&format!("{name}:run:{tag}"));
        self.end_attempt(&task, succeeds);
        task
    }

    fn notification(&self, task: &str, schedule: &str, firing: bool) -> Notify {
        let ActiveRule {
            version,
            rule,
            status,
            ..
        } = self.rule();
        let spec = NotificationMessage::test(&id(), Time(0))
            .to_spec(&id(), &rule)
            .unwrap();
        Notify {
            rule: id(),
            version,
            number: status.sent,
            alert: Alert::Failures(schedule.into()),
            firing,
            submit: submit(task, When::Now, &spec),
        }
    }
}

#[test]
fn success_resets_the_count_but_not_an_unreported_streak() {
    let mut fx = watching(r#"{"failures":2}"#);
    for (succeeds, streak) in [
        (false, Some((1, 0))),
        (true, None),
        (false, Some((1, 0))),
        (false, Some((2, 2))),
        (true, Some((0, 2))),
    ] {
        fx.end_new_task(succeeds);
        assert_eq!(fx.streak(""), streak);
    }
    fx.apply(fx.notification("alert", "", true));
    assert_eq!(
        (fx.streak(""), fx.rule().status.firing.len()),
        (Some((0, 0)), 1)
    );
    fx.apply(fx.notification("recovery", "", false));
    assert_eq!((fx.streak(""), fx.rule().status.firing.len()), (None, 0));
}

#[test]
fn repeated_or_outdated_notification_has_no_effect() {
    let mut fx = watching(r#"{"failures":1}"#);
    let [first, again] = ["first", "again"].map(|task| fx.notification(task, "", true));
    expect_task(fx.apply(first));
    let rejected = Outcome::Refused(Refusal::MemoChanged);
    assert_eq!(fx.apply(again), rejected);
    assert_eq!(fx.apply(fx.notification("first", "", false)), rejected);
    let outdated = fx.notification("again", "", false);
    fx.set_rule(Some(r#"{"failures":5}"#));
    assert_eq!(fx.apply(outdated), rejected);
    assert_eq!(
        (fx.rule().status.sent, fx.state.task(&key("again")).unwrap()),
        (1, None)
    );
}

#[test]
fn retries_count_only_on_request_and_labels_filter() {
    for (rule, streak) in [
        (r#"{"failures":2}"#, None),
        (r#"{"failures":2,"count_retries":true}"#, Some((1, 0))),
        (
            r#"{"failures":2,"count_retries":true,"labels":{"a":"b"}}"#,
            None,
        ),
        (
            r#"{"failures":2,"count_retries":true,"schedule":"shop.a"}"#,
            None,
        ),
    ] {
        let mut fx = watching(rule);
        let task = fx.submit_at("a", 0);
        fx.apply(failed(&task));
        expect_task(fx.apply(cancel("a")));
        assert_eq!(fx.streak(""), streak, "{rule}");
    }
}

#[test]
fn task_that_is_replaced_before_its_retry_counts_once() {
    for (level, rule, streak) in [
        (Level::NOTIFICATIONS, r#"{"failures":5}"#, None),
        (Level::NEWEST, r#"{"failures":5}"#, Some((1, 0))),
        (
            Level::NEWEST,
            r#"{"failures":5,"count_retries":true}"#,
            Some((1, 0)),
        ),
    ] {
        let mut fx = Fixture::at_level(level);
        fx.set_rule(Some(rule));
        let task = fx.submit_at("a", 0);
        fx.apply(failed(&task));
        for n in [2, 3] {
            expect_task(fx.apply(always(&version(n), 5_000)));
        }
        assert_eq!(fx.streak(""), streak, "{level:?} {rule}");
    }
}

#[test]
fn schedules_count_separately_until_they_are_deleted() {
    let mut fx = watching(r#"{"failures":3}"#);
    let dead = fx.end_new_run("nightly", false);
    fx.end_new_run("minutely", true);
    fx.end_new_task(true);
    assert_eq!(fx.streak("nightly"), Some((1, 0)));
    fx.apply(stop("shop.nightly", true));
    let retried = expect_task(fx.apply(run(&dead.key.id)));
    fx.end_attempt(&retried, false);
    assert!(fx.rule().streaks.is_empty());
}

#[test]
fn streaks_beyond_the_limit_set_the_overflow_flag() {
    let mut fx = watching(r#"{"failures":3}"#);
    let ids = Vec::from_iter((0..=RULE_STREAKS_MAX).map(|n| format!("shop.{n}")));
    let start = |id: &String| {
        [
            put(id, true, every(60_000)).into(),
            run_now(id, "x", &[]).into(),
        ]
    };
    fx.apply_batch(ids.iter().flat_map(start).collect());
    let fail = |n| failed_with(&fx.task(&format!("{n}:run:x")), Verdict::Final).into();
    fx.apply_batch((0..ids.len()).map(fail).collect());
    assert_eq!(
        (fx.rule().streaks.len(), fx.rule().status.overflowed),
        (RULE_STREAKS_MAX, true)
    );
    fx.end_new_task(false);
    assert_eq!(fx.streak(""), Some((1, 0)));
    fx.apply_batch(ids.iter().map(|id| stop(id, true).into()).collect());
    assert_eq!(
        (fx.rule().streaks.len(), fx.rule().status.overflowed),
        (1, false)
    );
}

#[test]
fn state_has_a_frozen_format_and_is_deleted_with_its_rule() {
    let mut fx = Fixture::raised_to(Level::NOTIFICATIONS);
    fx.set_rule(Some(r#"{"failures":1}"#));
    fx.end_new_task(true);
    fx.end_new_run("nightly", false);
    fx.apply(fx.notification("alert", "nightly", true));
    let rule = serde_json::to_vec(&fx.rule().rule).unwrap();
    let stored = fx.state.memos_of(MemoKind::RuleState);
    let stored = stored.map(|(name, memo)| (&**name, memo.text.as_bytes().to_vec()));
    let samples = Vec::from_iter(stored.chain([("rule", rule)]));
    assert_frozen("state/fixtures/notification-state-1.hex", &samples);

    let before = (fx.rule(), fx.state.hash());
    fx.reinstall();
    assert_eq!((fx.rule(), fx.state.hash()), before);
    fx.set_rule(None);
    assert_eq!(
        (fx.state.memos().count(), fx.state.notification_rule(&id())),
        (0, None)
    );
}

#[test]
fn largest_state_fits_its_budget() {
    let name = "n".repeat(limits::APP_BYTES_MAX);
    let id = RuleId {
        app: name.as_str().into(),
        name: name.into(),
    };
    let at = Time::MAX;
    let target = "t".repeat(limits::ALERT_TARGET_BYTES_MAX.max(limits::SCHEDULE_NAME_BYTES_MAX));
    let subject = Subject {
        app: Some(&id.app),
        kind: SubjectKind::Target(&target),
    };
    let subject = subject.to_string();
    let last = Failure {
        at,
        app: Some(id.app.to_string()),
        task: "t".repeat(limits::ID_BYTES_MAX),
        error: "\"".repeat(limits::ALERT_ERROR_BYTES_MAX),
    };
    let status = RuleStatus {
        firing: vec![(Alert::Failures(subject.clone()), at); RULE_ALERTS_MAX + 4],
        reminded: (0..RULE_ALERTS_MAX as u64 + 4)
            .map(|n| (u64::MAX - n, at))
            .collect(),
        last_success: Some(at),
        last_failure: Some(last.clone()),
        undelivered: Some(last.clone()),
        ..RuleStatus::default()
    };
    let streak = Streak {
        count: u32::MAX,
        unreported: u32::MAX,
        deleted: false,
        recovered: true,
        last,
    };
    let status = id.status_memo().len() + serde_json::to_vec(&status).unwrap().len();
    let streak = id.streak_memo(&subject).len() + serde_json::to_vec(&streak).unwrap().len();
    // Only rules for all applications have these alerts, each with the time of a reminder.
    let backlog = (Alert::AppBacklog(id.app.to_string()), at, u64::MAX, at);
    let backlogs = RULE_ALERTS_MAX * serde_json::to_vec(&backlog).unwrap().len();
    let total =
        RULES_MAX * (status + streak) + STREAKS_MAX * streak + limits::APP_RULES_MAX * backlogs;
    assert!(total <= RULE_STATES_BYTES_MAX, "{status} {streak} {total}");
}

#[test]
fn rules_for_all_applications_wait_only_for_the_pauses_of_a_restore() {
    let mut fx = Fixture::new();
    let rule = RuleId {
        app: RuleId::ALL_APPS.into(),
        ..id()
    };
    fx.apply(flows::put_memo(
        &fx.state,
        &rule.rule_memo(),
        Some(r#"{"failures":1}"#),
    ));
    fx.submit_at("a", 9_000);
    fx.apply(pause("retired"));
    // A backup has this pause if its cluster was restored by 0.2.0.
    fx.apply(pause(RuleId::ALL_APPS));

    fx.restore_after(0);
    let paused = fx.state.paused_apps().map(|(app, _)| &**app);
    assert_eq!(Vec::from_iter(paused), ["retired", "shop"]);
    assert!(fx.state.are_rules_held(RuleId::ALL_APPS));

    fx.apply(resume("shop"));
    assert!(!fx.state.are_rules_held(RuleId::ALL_APPS));
    assert!(fx.state.are_rules_held("retired"));
}

#[test]
fn only_a_restore_pauses_notifications() {
    let is_triggered = |fx: &mut Fixture| {
        let limits = crate::state::TriggerLimits {
            now: Time(fx.now),
            max: 16,
            throttled: false,
        };
        fx.state
            .plan_trigger(limits)
            .unwrap()
            .is_some_and(|event| !event.tasks.is_empty())
    };
    let mut fx = watching(r#"{"failures":1}"#);
    fx.apply(pause("shop"));
    fx.apply(fx.notification("alert", "", true));
    assert!(is_triggered(&mut fx));

    let mut fx = watching(r#"{"failures":1}"#);
    fx.restore_after(0);
    fx.apply(fx.notification("alert", "", true));
    assert!(!is_triggered(&mut fx));
    let apps = Arc::new(["shop".into(), notification_sender("shop")].into());
    assert_eq!(fx.state.paused_change(), Change::Paused { apps });
    fx.apply(resume("shop"));
    assert!(is_triggered(&mut fx));
}
