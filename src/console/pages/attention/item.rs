//! One thing that needs attention, and how each kind of problem is worded.

use maud::{Markup, html};

use crate::api::display_principal;
use crate::api::response_types::{
    AlertView, AppView, ClusterDto, ErrorGroupView, NamedBridge, OverdueGroup, OverdueTasks,
    RuleView, ScheduleHealth, ScheduleView,
};
use crate::console::counts::{format_count, plural};
use crate::console::durations::exact_duration;
use crate::console::forms::form_link;
use crate::console::layout::components::{
    ActionButton, app_url, error_text, icon, relative_time, schedule_url, task_link,
};
use crate::console::layout::sentences::explain_sentence;
use crate::console::pages::task_actions::{group_actions, group_url, retry_runs_button};
use crate::console::url::{build_url, url_encode};
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::{RuleId, Schedule, Span, Stage, split_schedule_id};

#[derive(Clone, Copy)]
pub enum Severity {
    /// Work has failed or stopped.
    Bad,
    /// Work is delayed, or at risk.
    Warning,
}

impl Severity {
    pub fn of(stage: Stage) -> Severity {
        match stage {
            Stage::Dead => Severity::Bad,
            _ => Severity::Warning,
        }
    }
}

pub struct AttentionItem {
    pub severity: Severity,
    /// What is wrong.
    title: String,
    /// The page with the details.
    url: String,
    /// Why it is wrong.
    cause: Markup,
    /// Where and since when.
    context: Markup,
    /// How to fix it.
    actions: Markup,
}

impl AttentionItem {
    pub fn link(severity: Severity, title: &str, url: String) -> AttentionItem {
        AttentionItem {
            severity,
            title: title.to_owned(),
            url,
            cause: html! {},
            context: html! {},
            actions: html! {},
        }
    }
}

pub fn list(heading: &str, items: &[AttentionItem]) -> Markup {
    html! {
        @if !items.is_empty() {
            section.attention {
                h2 { (heading) }
                ul { @for item in items {
                    @let (class, symbol) = match item.severity { Severity::Bad => ("bad", "cross"), Severity::Warning => ("warn", "alert") };
                    li {
                        span.sign.{ (class) } { (icon(class, symbol)) }
                        div {
                            a.title href=(item.url) { (item.title) }
                            p { (item.cause) }
                            p.context { (item.context) }
                        }
                        div.actions { (item.actions) }
                    }
                } }
            }
        }
    }
}

pub fn cluster_problems(cluster: &ClusterDto) -> Vec<AttentionItem> {
    let item = |severity, title: &str| AttentionItem::link(severity, title, "/ui/cluster".into());
    let mut items = Vec::new();
    if cluster.leader.is_none() {
        items.push(AttentionItem {
            cause: html! { "Nothing runs until a majority of the nodes can reach each other." },
            ..item(Severity::Bad, "The cluster has no leader")
        });
    }
    for node in cluster
        .nodes
        .iter()
        .filter(|node| !node.alive || node.problem.is_some())
    {
        let problem = node.problem.as_deref().unwrap_or("is unreachable");
        let is_down = !node.alive || node.stalled.is_some();
        let severity = if is_down {
            Severity::Bad
        } else {
            Severity::Warning
        };
        items.push(AttentionItem {
            context: html! { (node.http) },
            ..item(severity, &format!("Node {} {problem}", node.id))
        });
    }
    if let Some(store) = cluster.store.as_ref().filter(|store| store.outgrows_disk) {
        items.push(AttentionItem {
            cause: html! { (store.summary()) },
            ..item(
                Severity::Warning,
                "The store is projected to outgrow the disk",
            )
        });
    }
    items
}

/// Says what an alert is about.
fn alert_summary(rule: &RuleView, alert: &AlertView, app: &str) -> String {
    let app = if app == RuleId::ALL_APPS {
        "all applications"
    } else {
        app
    };
    let subject = alert.schedule.as_deref().unwrap_or(app);
    let limit = |limit: Option<Span>| limit.map(exact_duration).unwrap_or_default();
    match (&*alert.condition, &alert.schedule) {
        ("failures", Some(schedule)) => format!("runs of {schedule} are failing"),
        ("failures", None) => format!("tasks of {app} are failing"),
        ("many_failures", _) => format!("many schedules or targets of {app} are failing"),
        ("no_success_for", _) => format!(
            "{subject} had no success for {}",
            limit(rule.settings.no_success_for)
        ),
        ("backlog_age", _) => format!(
            "the backlog of {app} is older than {}",
            limit(rule.settings.backlog_age)
        ),
        (other, _) => other.replace('_', " "),
    }
}

pub fn alert(rule: &RuleView, alert: &AlertView, app: &str) -> AttentionItem {
    let title = format!("Alert: {}", alert_summary(rule, alert, app));
    let url = match &alert.schedule {
        Some(id) => schedule_url(id),
        None if app == RuleId::ALL_APPS => "/ui/applications".to_owned(),
        None => app_url(app),
    };
    AttentionItem {
        cause: html! { @if let Some(error) = &alert.error { (error_text(error, alert.message.as_deref())) } },
        context: html! {
            span { "fired " (relative_time(alert.since)) }
            span { "rule " (rule.name) }
            @if let Some(target) = &alert.target { span { (target) } }
            @if let Some(task) = &alert.task { span { (task_link(app, task)) } }
        },
        ..AttentionItem::link(Severity::Bad, &title, url)
    }
}

pub fn undelivered(rule: &RuleView) -> Option<AttentionItem> {
    let title = format!(
        "The rule {}/{} cannot deliver its notifications",
        rule.app, rule.name
    );
    let url = build_url("/ui/notifications", [("app", &*rule.app)]);
    Some(AttentionItem {
        cause: error_text(rule.delivery_error.as_ref()?, None),
        ..AttentionItem::link(Severity::Warning, &title, url)
    })
}

pub fn failing_schedule(
    visitor: &Visitor,
    schedule: &ScheduleView,
    health: &ScheduleHealth,
    alert: Option<(&RuleView, &AlertView)>,
) -> AttentionItem {
    let id = &*schedule.definition.id;
    let severity = if health.is_failing() {
        Severity::Bad
    } else {
        Severity::Warning
    };
    let title = match &schedule.paused {
        Some(pause) if &*pause.by == Schedule::ACTOR => {
            format!(
                "{id} has paused itself: {}",
                pause.reason.as_deref().unwrap_or_default()
            )
        }
        _ if !health.is_failing() => format!("A run of {id} is being retried"),
        _ if health.failures > 1 => format!(
            "The last {} runs of {id} failed",
            format_count(health.failures as u64)
        ),
        _ => format!("The last run of {id} failed"),
    };
    AttentionItem {
        cause: html! { @if let Some(error) = &health.error { (error_text(error, health.message.as_deref())) } },
        context: html! {
            @if let Some((rule, alert)) = alert { span.bad { "alert " (rule.name) " fired " (relative_time(alert.since)) } }
            @if health.at.is_some() { span { "latest result " (relative_time(health.at)) } }
            @if let Some(description) = schedule.definition.description() { span { (description) } }
        },
        actions: html! {
            (form_link(visitor, ("Edit…", "edit-schedule"), Some(split_schedule_id(id).0), &[("id", id)]))
            @if health.task.is_some() && health.error.is_some() { (retry_runs_button(visitor, id)) }
        },
        ..AttentionItem::link(severity, &title, schedule_url(id))
    }
}

/// `is_complete` is false if older tasks may belong to the group too.
pub fn error_group(
    visitor: &Visitor,
    group: &ErrorGroupView,
    stage: Stage,
    is_complete: bool,
) -> AttentionItem {
    let count = plural(group.tasks as u64, &format!("{} task", stage.name()));
    let title = format!(
        "{}{count} in {}",
        if is_complete { "" } else { "At least " },
        group.app
    );
    AttentionItem {
        cause: error_text(&group.error, group.message.as_deref()),
        context: html! {
            @if stage == Stage::Dead { span { "latest " (relative_time(group.last)) } } @else { span { "next attempt " (relative_time(group.first)) } }
            span { (group.target) }
        },
        actions: group_actions(visitor, group, stage),
        ..AttentionItem::link(Severity::of(stage), &title, group_url(group, stage))
    }
}

pub fn late_tasks(group: &OverdueGroup, all: &OverdueTasks) -> AttentionItem {
    let grouped: usize = all.groups.iter().map(|group| group.tasks).sum();
    let bound = if grouped < all.count || all.more {
        "At least "
    } else {
        ""
    };
    let title = format!(
        "{bound}{} in {}",
        plural(group.tasks as u64, "late task"),
        group.app
    );
    let url = build_url("/ui/tasks", [("app", &*group.app), ("stage", "late")]);
    AttentionItem {
        cause: explain_sentence(&group.cause),
        context: html! {
            span { "oldest " (task_link(&group.app, &group.example)) ", due " (relative_time(group.since)) }
            span { (group.target) }
        },
        ..AttentionItem::link(Severity::Warning, &title, url)
    }
}

pub fn resume_button(visitor: &Visitor, app: &str) -> Markup {
    let resume = ActionButton {
        name: "Resume",
        call: format!("POST /v1/apps/{}/resume", url_encode(app)),
        body: &[],
        confirm: None,
        needs: VisitorRole::Manage,
        app: Some(app),
    };
    resume.render(visitor)
}

pub fn paused_app(visitor: &Visitor, pause: &AppView) -> AttentionItem {
    let title = format!("The application {} is paused", pause.app);
    AttentionItem {
        cause: html! { @if let Some(reason) = &pause.reason { (reason) } },
        context: html! { span { (relative_time(pause.since)) @if let Some(by) = &pause.by { " by " (display_principal(by)) } } },
        actions: resume_button(visitor, &pause.app),
        ..AttentionItem::link(Severity::Warning, &title, app_url(&pause.app))
    }
}

pub fn failed_bridge(bridge: &NamedBridge) -> Option<AttentionItem> {
    let error = bridge
        .standing
        .error
        .as_deref()
        .filter(|error| !error.is_empty())?;
    let title = format!("The bridge {} has stopped", bridge.name);
    Some(AttentionItem {
        cause: error_text(error, None),
        ..AttentionItem::link(Severity::Bad, &title, "/ui/bridges".into())
    })
}
