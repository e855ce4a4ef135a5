//! What needs attention: everything that is wrong, why, and the action that fixes it.
//!
//! The overview, an application's page and a schedule's page show the same items for their scope.

pub mod item;

use maud::{Markup, html};
use std::cmp::Reverse;

use self::item::{AttentionItem, Severity};
use super::task_list::stage_count;
use crate::api::response_types::{
    AlertView, Apps, Bridges, ClusterDto, ErrorGroupList, ErrorGroupView, OverdueTasks, RuleList,
    RuleView, ScheduleHealth, SchedulePage, ScheduleView, TaskStats,
};
use crate::console::counts::{format_count, plural};
use crate::console::error::PageResult;
use crate::console::layout::components::icon;
use crate::console::url::build_url;
use crate::console::visitor::Visitor;
use crate::model::{RuleId, Span, Stage, split_schedule_id};

/// Maximum number of items of one kind. A link leads to the rest.
const ITEMS_MAX: usize = 5;
/// Number of the latest failed tasks that are grouped by error.
const FAILED_TASKS_GROUPED: &str = "2000";
/// An error that has occurred within this time is listed before larger, older groups.
const RECENT: Span = Span::hours(1);

/// The problems of one application, or of everything that the visitor may see.
pub struct Attention {
    items: Vec<AttentionItem>,
    pub stats: TaskStats,
    pub late: OverdueTasks,
}

/// Returns the firing alerts, each with its rule and the application that it concerns.
pub fn firing_alerts(rules: &RuleList) -> impl Iterator<Item = (&RuleView, &AlertView, &str)> {
    rules.rules.iter().flat_map(|rule| {
        rule.firing.iter().map(move |alert| {
            let of_schedule = alert.schedule.as_deref().map(|id| split_schedule_id(id).0);
            (
                rule,
                alert,
                alert.app.as_deref().or(of_schedule).unwrap_or(&rule.app),
            )
        })
    })
}

/// Returns the items for the `failing` schedules, and for those firing `alerts` that say more than
/// that.
pub fn alerts_with_schedules<'a>(
    visitor: &Visitor,
    alerts: impl Iterator<Item = (&'a RuleView, &'a AlertView, &'a str)>,
    failing: &[(&ScheduleView, &ScheduleHealth)],
) -> (Vec<AttentionItem>, Vec<AttentionItem>) {
    let mut alerts = Vec::from_iter(alerts);
    // The count of all tasks together adds nothing while one of the same rule's targets fails.
    let of_targets = alerts.iter().filter(|(_, alert, _)| alert.target.is_some());
    let of_targets = Vec::from_iter(of_targets.map(|&(rule, _, app)| (&rule.app, &rule.name, app)));
    alerts.retain(|&(rule, alert, app)| {
        let is_total =
            alert.condition == "failures" && alert.target.is_none() && alert.schedule.is_none();
        !(is_total && of_targets.contains(&(&rule.app, &rule.name, app)))
    });
    let schedules = failing.iter().map(|(schedule, health)| {
        let position = alerts.iter().position(|(_, alert, _)| {
            alert.condition == "failures"
                && alert.schedule.as_deref() == Some(&schedule.definition.id)
        });
        let alert = position.map(|n| alerts.remove(n));
        item::failing_schedule(
            visitor,
            schedule,
            health,
            alert.map(|(rule, alert, _)| (rule, alert)),
        )
    });
    let schedules = schedules.collect();
    let alerts = alerts
        .iter()
        .map(|(rule, alert, app)| item::alert(rule, alert, app));
    (alerts.collect(), schedules)
}

/// Reads every rule that the visitor may see, because a rule for all applications concerns each.
pub async fn fetch_rules(visitor: &Visitor) -> PageResult<RuleList> {
    visitor.client.get_local("/v1/notification-rules").await
}

impl Attention {
    /// `app` is empty for all applications.
    pub async fn fetch(visitor: &Visitor, app: &str) -> PageResult<Attention> {
        let client = &visitor.client;
        let limit = ITEMS_MAX.to_string();
        let stats = build_url("/v1/stats", [("app", app)]);
        let late = build_url(
            "/v1/late",
            [("app", app), ("limit", "1"), ("groups", &limit)],
        );
        let failing = [
            ("group", app),
            ("state", "failing"),
            ("fires", "1"),
            ("limit", &limit),
        ];
        let failing = build_url("/v1/schedules", failing);
        let (stats, late, failing, rules, paused) = tokio::try_join!(
            client.get_local::<TaskStats>(&stats),
            client.get_local::<OverdueTasks>(&late),
            client.get_local::<SchedulePage>(&failing),
            fetch_rules(visitor),
            client.get_local::<Apps>("/v1/apps"),
        )?;
        let is_in_scope = |name: &str| app.is_empty() || name == app;
        let mut items = Vec::new();
        if !visitor.is_isolated {
            items.extend(item::cluster_problems(
                &client.get::<ClusterDto>("/v1/cluster").await?,
            ));
        }

        let alerts = firing_alerts(&rules).filter(|(.., of)| is_in_scope(of));
        let schedules = failing.schedules.iter().filter_map(|listed| {
            Some((
                &listed.schedule,
                failing.health.get(&*listed.schedule.definition.id)?,
            ))
        });
        let (alerts, schedules) =
            alerts_with_schedules(visitor, alerts, &Vec::from_iter(schedules));
        add_limited(&mut items, alerts, "more alert", "/ui/notifications");
        items.extend(schedules);
        if failing.next.is_some() {
            let url = build_url("/ui/schedules", [("group", app), ("state", "failing")]);
            items.push(AttentionItem::link(
                Severity::Bad,
                "More schedules may be failing",
                url,
            ));
        }

        for stage in [Stage::Dead, Stage::Retrying] {
            let total = stage_count(&stats, stage.name());
            items.extend(failed_tasks(visitor, app, (stage, total), &failing).await?);
        }

        items.extend(
            late.groups
                .iter()
                .map(|group| item::late_tasks(group, &late)),
        );
        let paused = paused.apps.iter().filter(|pause| is_in_scope(&pause.app));
        let paused = paused.map(|pause| item::paused_app(visitor, pause));
        add_limited(
            &mut items,
            paused.collect(),
            "more paused application",
            "/ui/applications",
        );

        let watching = |rule: &&RuleView| is_in_scope(&rule.app) || rule.app == RuleId::ALL_APPS;
        let silent = rules
            .rules
            .iter()
            .filter(watching)
            .filter_map(item::undelivered);
        add_limited(
            &mut items,
            silent.collect(),
            "more silent rule",
            "/ui/notifications",
        );
        if app.is_empty() && !visitor.is_isolated {
            let bridges: Bridges = client.get_local("/v1/bridges").await?;
            items.extend(bridges.bridges.iter().filter_map(item::failed_bridge));
        }
        Ok(Attention { items, stats, late })
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub fn render(&self) -> Markup {
        html! {
            @if self.is_empty() {
                p.all-clear { (icon("good", "check")) strong { "Nothing needs attention." }
                    span.soft { "No alert is firing, no schedule is failing, and no task is dead or late." } }
            } @else {
                (item::list("Needs attention", &self.items))
            }
        }
    }
}

fn add_limited(
    items: &mut Vec<AttentionItem>,
    mut found: Vec<AttentionItem>,
    noun: &str,
    url: &str,
) {
    let rest = found.split_off(found.len().min(ITEMS_MAX));
    items.extend(found);
    if let Some(first) = rest.first() {
        let title = plural(rest.len() as u64, noun);
        items.push(AttentionItem::link(first.severity, &title, url.to_owned()));
    }
}

/// Returns the largest error groups among the `total` tasks in a stage, apart from the runs of the
/// schedules that are listed already.
async fn failed_tasks(
    visitor: &Visitor,
    app: &str,
    (stage, total): (Stage, u64),
    failing: &SchedulePage,
) -> PageResult<Vec<AttentionItem>> {
    if total == 0 {
        return Ok(Vec::new());
    }
    let query = [
        ("app", app),
        ("stage", stage.name()),
        ("limit", FAILED_TASKS_GROUPED),
    ];
    let list: ErrorGroupList = (visitor.client)
        .get_local(&build_url("/v1/mistakes", query))
        .await?;
    let is_listed = |group: &ErrorGroupView| {
        (group.schedule.as_ref()).is_some_and(|id| failing.health.contains_key(id))
    };
    let mut groups = Vec::from_iter(list.mistakes.iter().filter(|group| !is_listed(group)));
    let now = visitor.client.now();
    groups.sort_by_key(|group| (now.since(group.last) > RECENT, Reverse(group.tasks)));
    let shown = groups.iter().take(ITEMS_MAX);
    let mut items =
        Vec::from_iter(shown.map(|group| item::error_group(visitor, group, stage, list.complete)));
    if groups.len() > ITEMS_MAX || !list.complete {
        let title = format!("All {} {} tasks", format_count(total), stage.name());
        let url = build_url("/ui/dead", [("app", app), ("stage", stage.name())]);
        items.push(AttentionItem::link(Severity::of(stage), &title, url));
    }
    Ok(items)
}
