//! All settings of a schedule, in words.

use maud::{Markup, html};

use super::settings;
use crate::api::response_types::{CatchUpDto, DefinitionView, ScheduleTargetView};
use crate::calendar::ExcludedRuns;
use crate::console::durations::exact_duration;
use crate::console::layout::components::absolute_time;
use crate::console::layout::components::calendar_url;
use crate::console::layout::json_text::text_or_json;
use crate::model::OverlapPolicy;

/// The stored fields that need no more than a label.
const PLAIN_FIELDS: [(&str, &str); 7] = [
    ("dialect", "Cron dialect"),
    ("day_rule", "Day rule"),
    ("max_runs", "Maximum runs"),
    ("max_runs_scope", "Runs counted per"),
    ("pause_after_failures", "Pause after failures"),
    ("delete_when_finished", "Delete when finished"),
    ("every", "Interval"),
];

pub fn render(definition: &DefinitionView) -> Markup {
    html! {
        dl.pairs {
            (target(&definition.target))
            (settings::text("Parameters", definition.params.as_deref().map(|json| json.get())))
            (settings::retry(&definition.retry, definition.accept_timeout))
            (timing(definition))
            dt { "Overlapping runs" } dd { (overlap(definition)) }
            dt { "Missed runs" } dd { "Over " (exact_duration(definition.misfire)) " late: " (catch_up(definition)) }
            (settings::labels(&definition.labels))
            @if let Some(placement) = &definition.placement {
                dt { "Placement" } dd { (text_or_json(&serde_json::to_string(placement).unwrap_or_default())) }
            }
            (settings::follow_ups(definition.on_success.as_deref(), definition.on_failure.as_deref()))
        }
    }
}

fn target(target: &ScheduleTargetView) -> Markup {
    match target {
        ScheduleTargetView::Http { http } => settings::http(http),
        ScheduleTargetView::Queue(target) => settings::target(target),
        ScheduleTargetView::Handler { invoke, timeout } => html! {
            dt { "Target" } dd { code { (invoke) } }
            (settings::duration("Timeout", Some(*timeout)))
        },
        ScheduleTargetView::Remote {
            invoke,
            url,
            headers,
            timeout,
        } => html! {
            dt { "Target" } dd { code { (invoke) " at " (url) } }
            (settings::headers(headers))
            (settings::duration("Timeout", Some(*timeout)))
        },
    }
}

fn timing(definition: &DefinitionView) -> Markup {
    let plan = definition.plan_spec();
    let stored = |name: &str| definition.plan.get(name).map(|json| json.get());
    let dst = stored("dst").and_then(|json| json.parse::<serde_json::Value>().ok());
    let dst = dst.unwrap_or_default();
    let excluded = [plan.exclude.weekdays, plan.exclude.dates].concat();
    html! {
        @if !plan.crons.is_empty() { dt { "Cron" } dd { @for cron in &plan.crons { div { code { (cron) } } } } }
        @for (name, label) in PLAIN_FIELDS {
            @if let Some(json) = stored(name) { dt { (label) } dd { (text_or_json(json)) } }
        }
        dt { "Time zone" } dd { (plan.zone) }
        @if plan.zone != "UTC" {
            dt { "Clock changes" }
            dd {
                "A skipped time " @if dst["gap"] == "after" { "runs afterwards" } @else { "does not run" }
                "; a repeated time runs "
                @match dst["overlap"].as_str() { Some("twice") => "twice", Some("last") => "the second time", _ => "the first time" }
            }
        }
        @for (label, at) in [("Start", plan.start), ("End", plan.end)] {
            @if at.is_some() { dt { (label) } dd { (absolute_time(at)) } }
        }
        (settings::duration("Start jitter", plan.jitter))
        @if !excluded.is_empty() { dt { "Not on" } dd { (excluded.join(", ")) } }
        @if let Some(rules) = definition.calendars() {
            dt { "Calendars" }
            dd {
                div.chips { @for name in &rules.except { a.chip href=(calendar_url(name)) { (name) } } }
                "An excluded run "
                @match rules.then {
                    ExcludedRuns::Skip => "is skipped",
                    ExcludedRuns::NextDay => "moves to the next free day",
                    ExcludedRuns::PreviousDay => "moves to the previous free day",
                }
            }
        }
    }
}

fn overlap(definition: &DefinitionView) -> String {
    match definition.overlap.known() {
        Some(OverlapPolicy::Allow) => "Allowed".to_owned(),
        Some(OverlapPolicy::Skip) => "The later one is skipped".to_owned(),
        Some(OverlapPolicy::QueueOne) => "One waits".to_owned(),
        Some(OverlapPolicy::QueueAll) => format!("Up to {} wait", definition.queue_max),
        Some(OverlapPolicy::CancelRunning) => "The earlier one is cancelled".to_owned(),
        None => definition.overlap.to_string(),
    }
}

fn catch_up(definition: &DefinitionView) -> String {
    match definition.catch_up.known() {
        Some(CatchUpDto::Skip) => "skipped".to_owned(),
        Some(CatchUpDto::Once) => "only the newest runs".to_owned(),
        Some(CatchUpDto::All { window, max, pace }) => format!(
            "the newest {max} within {} run, {} apart",
            exact_duration(*window),
            exact_duration(*pace)
        ),
        None => definition.catch_up.to_string(),
    }
}
