//! Tests of the thresholds at which alerts fire and end.

use std::sync::Arc;

use super::*;

fn rule(json: &str) -> ActiveRule {
    ActiveRule {
        rule: serde_json::from_str(json).unwrap(),
        ..ActiveRule::default()
    }
}

/// Evaluates the rule, and records the changes as the state machine does.
fn step(
    active: &mut ActiveRule,
    now: u64,
    backlog: Option<&BacklogSample>,
) -> Vec<(Alert, AlertState)> {
    let backlogs = backlog.map(|sample| ("".into(), sample.clone()));
    let backlogs = BacklogSamples::from_iter(backlogs);
    let messages = evaluate(&RuleId::default(), active, &backlogs, Time(now));
    let changes: Vec<_> = messages.into_iter().filter_map(|m| m.change).collect();
    let firing = &mut Arc::make_mut(&mut active.status).firing;
    for (alert, state) in &changes {
        firing.retain(|(other, _)| other != alert);
        firing.extend((*state == Firing).then(|| (alert.clone(), Time(now))));
    }
    changes
}

fn set_streaks(active: &mut ActiveRule, schedules: usize, count: u32) {
    let streak = |n: usize| {
        (
            n.to_string(),
            Streak {
                count,
                ..Streak::default()
            },
        )
    };
    active.streaks = Arc::new((0..schedules).map(streak).collect());
}

#[test]
fn failures_fire_once_and_recover_after_the_cooldown() {
    let mut active = rule(r#"{"failures":2,"cooldown":"10s"}"#);
    for (now, count, expected) in [
        (0, 1, None),
        (1_000, 2, Some(Firing)),
        (2_000, 3, None),
        (10_999, 0, None),
        (11_000, 1, None),
        (11_000, 0, Some(Recovered)),
        (12_000, 0, None),
    ] {
        set_streaks(&mut active, 1, count);
        let expected = expected.map(|state| (Alert::Failures("0".into()), state));
        assert_eq!(
            step(&mut active, now, None),
            Vec::from_iter(expected),
            "{now}"
        );
    }
}

#[test]
fn many_failing_schedules_are_one_alert() {
    let mut active = rule(r#"{"failures":1}"#);
    set_streaks(&mut active, RULE_ALERTS_MAX + 1, 1);
    assert_eq!(step(&mut active, 0, None), [(Alert::ManyFailures, Firing)]);
    set_streaks(&mut active, RULE_ALERTS_MAX, 1);
    assert_eq!(step(&mut active, 1, None), []);
    set_streaks(&mut active, 1, 1);
    assert_eq!(
        step(&mut active, 2, None),
        [(Alert::ManyFailures, Recovered)]
    );
    assert_eq!(
        step(&mut active, 3, None),
        [(Alert::Failures("0".into()), Firing)]
    );
}

#[test]
fn only_a_success_recovers_from_no_success() {
    let mut active = rule(r#"{"no_success_for":"10s"}"#);
    assert_eq!(step(&mut active, 10_999, None), []);
    assert_eq!(
        step(&mut active, 11_000, None),
        [(Alert::NoSuccess, Firing)]
    );
    assert_eq!(step(&mut active, 50_000, None), []);
    Arc::make_mut(&mut active.status).last_success = Some(Time(50_500));
    assert_eq!(
        step(&mut active, 51_000, None),
        [(Alert::NoSuccess, Recovered)]
    );
    assert_eq!(
        step(&mut active, 70_000, None),
        [(Alert::NoSuccess, Firing)]
    );
    active.rule = rule(r#"{"no_success_for":"1h"}"#).rule;
    assert_eq!(
        step(&mut active, 71_000, None),
        [(Alert::NoSuccess, Closed)]
    );
}

#[test]
fn backlog_needs_two_samples_and_recovers_at_half_the_limit() {
    let mut active = rule(r#"{"backlog_age":"10s"}"#);
    let mut previous_age = None;
    for (seconds, expected) in [
        (99, None),
        (0, None),
        (11, None),
        (12, Some(Firing)),
        (9, None),
        (6, None),
        (5, None),
        (4, Some(Recovered)),
    ] {
        let age = Span::seconds(seconds);
        let previous_age = previous_age.replace(age);
        let sample = BacklogSample {
            tasks: 1,
            age,
            previous_age,
            is_paused: false,
        };
        let expected = Vec::from_iter(expected.map(|state| (Alert::Backlog, state)));
        assert_eq!(step(&mut active, 0, Some(&sample)), expected, "{seconds}");
    }
}

#[test]
fn alert_recovers_although_a_failure_has_followed_the_success() {
    let mut active = rule(r#"{"failures":3}"#);
    set_streaks(&mut active, 1, 3);
    let alert = Alert::Failures("0".into());
    assert_eq!(step(&mut active, 0, None), [(alert.clone(), Firing)]);
    set_streaks(&mut active, 1, 1);
    let streaks = Arc::make_mut(&mut active.streaks).values_mut();
    streaks.for_each(|streak| streak.recovered = true);
    assert_eq!(step(&mut active, 1_000, None), [(alert, Recovered)]);
}

#[test]
fn muted_rule_fires_and_reminds_only_afterwards_but_reports_ends() {
    let mut active = rule(r#"{"failures":1,"remind_every":"1m"}"#);
    let mute = |active: &mut ActiveRule, until| {
        Arc::make_mut(&mut active.rule).muted_until = Some(Time(until));
    };
    let change = |state| [(Alert::Failures("0".into()), state)];
    set_streaks(&mut active, 1, 1);
    mute(&mut active, 5_000);
    assert_eq!(step(&mut active, 4_999, None), []);
    assert_eq!(step(&mut active, 5_000, None), change(Firing));
    assert_eq!(step(&mut active, 64_999, None), []);
    assert_eq!(step(&mut active, 65_000, None), change(Firing));
    mute(&mut active, 900_000);
    assert_eq!(step(&mut active, 800_000, None), []);
    set_streaks(&mut active, 1, 0);
    assert_eq!(step(&mut active, 801_000, None), change(Recovered));
}

#[test]
fn alert_of_a_target_that_is_no_longer_called_closes() {
    let mut active = rule(r#"{"failures":1,"per_target":true}"#);
    let streak = Streak {
        count: 1,
        ..Streak::default()
    };
    active.streaks = Arc::new([(">http://a/b".to_owned(), streak)].into());
    let change = |state| [(Alert::Failures(">http://a/b".into()), state)];
    assert_eq!(step(&mut active, 0, None), change(Firing));
    let end = TARGET_ALERT_LIFETIME.0;
    assert_eq!(step(&mut active, end - 1, None), []);
    assert_eq!(step(&mut active, end, None), change(Closed));
    assert_eq!(step(&mut active, end + 1, None), []);
}

#[test]
fn rule_for_all_applications_reports_a_bounded_number_of_backlogs() {
    let id = RuleId {
        app: RuleId::ALL_APPS.into(),
        name: "ops".into(),
    };
    let sample = BacklogSample {
        age: Span::hours(1),
        previous_age: Some(Span::hours(1)),
        ..BacklogSample::default()
    };
    let samples = (0..=RULE_ALERTS_MAX).map(|n| (n.to_string().into(), sample.clone()));
    let active = rule(r#"{"backlog_age":"10s"}"#);
    let messages = evaluate(&id, &active, &samples.collect(), Time(0));
    assert_eq!(messages.len(), RULE_ALERTS_MAX);
}
