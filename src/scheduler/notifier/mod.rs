//! Evaluates the notification rules periodically, and proposes a notification for each alert that
//! fires or ends. Alerts are replicated, so a new leader continues where the last one stopped.

mod evaluation;
mod pacer;

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::model::limits::RULE_EVALUATION_INTERVAL;
use crate::model::{
    Alert, AlertState, Key, LogEvent, NotificationMessage, Notify, RuleId, Span, Spec, Submit, When,
};
use crate::raft::{LeaderTerm, ProposalClass, SchedulerContext};
use crate::state::ActiveRule;
use evaluation::{BacklogSample, BacklogSamples, evaluate};
use pacer::NotificationPacer;

/// Runs until the term ends.
pub(crate) async fn run(ctx: &SchedulerContext, term: &LeaderTerm) {
    let mut ticks = tokio::time::interval(RULE_EVALUATION_INTERVAL.std());
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut backlogs = BacklogSamples::new();
    let mut pacer = NotificationPacer::default();
    while term.is_current() {
        ticks.tick().await;
        let rules = ctx
            .state()
            .read(|s| s.notification_rules(|app| !s.are_rules_held(app)));
        let now = ctx.wall();
        backlogs = sample_backlogs(ctx, &rules, &backlogs).await;
        pacer.expire(now);
        for (id, active) in &rules {
            let messages = evaluate(id, active, &backlogs, now);
            let numbered = messages.into_iter().zip(active.status.sent..);
            let events: Vec<LogEvent> = numbered
                .take_while(|_| pacer.admit(&active.rule.url, active.rule.rate, now))
                .map_while(|(message, number)| to_event(ctx, (id, active), message, number))
                .collect();
            if !events.is_empty() {
                // If this fails, the next evaluation finds the same changes.
                ctx.propose(ProposalClass::Trigger, events).await;
            }
        }
    }
}

async fn sample_backlogs(
    ctx: &SchedulerContext,
    rules: &[(RuleId, ActiveRule)],
    previous: &BacklogSamples,
) -> BacklogSamples {
    let watching = rules
        .iter()
        .filter(|(_, active)| active.rule.backlog_age.is_some());
    let mut apps: BTreeSet<Arc<str>> = watching.map(|(id, _)| id.app.clone()).collect();
    let mut samples = BacklogSamples::new();
    if apps.is_empty() {
        return samples;
    }
    let now = ctx.wall();
    let watches_all = apps.remove(RuleId::ALL_APPS);
    // An alert ends only with samples, also if its application no longer has a backlog.
    let firing = rules.iter().flat_map(|(_, active)| &active.status.firing);
    apps.extend(firing.filter_map(|(alert, _)| match alert {
        Alert::AppBacklog(app) => Some(app.as_str().into()),
        _ => None,
    }));
    let backlogs = ctx
        .state()
        .read(|state| state.app_backlogs(&apps, watches_all));
    for (app, resident) in ctx.value_or_fail(backlogs) {
        let (measured, is_paused) = ctx.state().read(|state| {
            let is_paused = state.paused(&app).is_some();
            (state.measure_backlog(&app, resident), is_paused)
        });
        let (tasks, oldest) = ctx.value_or_fail(measured);
        let sample = BacklogSample {
            tasks,
            age: oldest.map_or(Span::ZERO, |at| now.since(at)),
            previous_age: previous.get(&app).map(|sample| sample.age),
            is_paused,
        };
        samples.insert(app, sample);
        // The store may have been read, and triggers run in the same task.
        tokio::task::yield_now().await;
    }
    samples
}

fn to_event(
    ctx: &SchedulerContext,
    (id, active): (&RuleId, &ActiveRule),
    mut message: NotificationMessage,
    number: u64,
) -> Option<LogEvent> {
    if let Some(schedule) = message.schedule(id, &active.rule) {
        let description = ctx
            .state()
            .read(|state| state.schedule_description(&schedule));
        message.description = ctx.value_or_fail(description);
    }
    if let Some(failure) = &message.failure {
        let key = Key::new(failure.app.as_deref().unwrap_or(&id.app), &failure.task).ok()?;
        let task = ctx.state().read(|state| state.failed_task(&key));
        message.failed_task = ctx.value_or_fail(task);
    }
    let spec = message.to_spec(id, &active.rule);
    let report = |error: &_| tracing::error!(rule = %id, %error, "cannot render a notification");
    let spec = spec.inspect_err(report).ok()?.encode();
    let (alert, state) = message.change?;
    // With the time in it, the next evaluation chooses another id if this one is taken.
    let task = format!("notification-{}-{}-{number}", id.name, message.at.0);
    let notify = Notify {
        rule: id.clone(),
        version: active.version,
        number,
        alert,
        firing: state == AlertState::Firing,
        submit: Submit {
            key: Key::new(id.sender_app(), &task).ok()?,
            when: When::Now,
            digest: Spec::digest(&spec, When::Now),
            spec,
            by: format!("rule {}", id.name).into(),
        },
    };
    Some(notify.into())
}
