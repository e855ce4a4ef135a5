//! The cron preview page: shows when an expression fires, updating as the user types.

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};

use crate::calendar::{DayRule, Effect, Plan, PlanError, PlanSpec, Reading, preview, zone_names};
use crate::console::charts::run_calendar::{CalendarData, ZoneClock, render_calendar};
use crate::console::form_fields::FormFields;
use crate::console::layout::components::{error_message, panel, table, time_with_relative};
use crate::console::layout::page;
use crate::console::visitor::Visitor;
use crate::model::{Span, Time};

/// Number of occurrences listed in the table.
const TABLE_OCCURRENCES: usize = 10;
/// Number of occurrences shown in the calendar.
const CALENDAR_OCCURRENCES: usize = 200;
/// How far ahead DST transitions are shown.
const DST_HORIZON: Span = Span::days(366);

pub async fn show(visitor: Visitor, Query(params): Query<FormFields>) -> Response {
    let param = |name: &str| params.get(name).map_or("", |value| value.trim());
    let cron = param("cron");
    let zone = param("zone");
    let now = visitor.client.now();
    let body = html! {
        form.filter data-typed action="/ui/schedules/preview" {
            label.wide { span { "Expression" } input name="cron" value=(cron) placeholder="0 30 9 ? * MON-FRI, or @every 90s" autocomplete="off" spellcheck="false" autofocus; }
            label { span { "Time zone" } input name="zone" value=(zone) placeholder="UTC" list="zones" size="22"; }
            datalist #zones { @for name in zone_names() { option value=(name) {} } }
            button { "Show" }
        }
        div data-preview aria-live="polite" {
            @if cron.is_empty() {
                p.hint { "Use five fields for cron, six or seven for Quartz, or shortcuts such as " code { "@every 90s" } " and " code { "@daily" } "." }
            } @else {
                @match render_preview(cron, zone, now) { Ok(markup) => (markup), Err(error) => (error_message(&error.to_string())) }
            }
        }
    };
    page(&visitor, "Cron preview", Ok(body))
}

fn render_preview(cron: &str, zone: &str, now: Time) -> Result<Markup, PlanError> {
    let spec = PlanSpec {
        crons: vec![cron.to_owned()],
        ..PlanSpec::default()
    };
    let zone_name = Some(zone).filter(|zone| !zone.is_empty());
    let resolved = spec.kept(zone_name)?;
    // Interpret the expression with the cron dialect options that a newly created schedule would
    // get.
    let reading = Reading {
        day_rule: DayRule::Cron,
        ..Reading::default()
    };
    let plan = Plan::read("", &resolved, reading)?;
    let fires: Vec<Time> = plan.after(now).take(CALENDAR_OCCURRENCES).collect();
    let rows = fires.iter().take(TABLE_OCCURRENCES).map(|at| {
        vec![
            time_with_relative(*at),
            html! { (plan.weekday(*at)) " " (plan.shown(*at).get(..25).unwrap_or_default().replace('T', " ")) },
        ]
    });
    let transitions = preview(&plan, now, DST_HORIZON)
        .into_iter()
        .map(|transition| {
            let effect = match transition.effect {
                Effect::Skipped => "does not fire",
                Effect::MovedToEnd => "fires once, when the gap ends",
                Effect::FiresOnce => "fires only once",
                Effect::FiresTwice => "fires both times",
            };
            vec![
                time_with_relative(transition.at),
                html! { (transition.times.join(", ")) },
                html! { (effect) },
            ]
        });
    let data = CalendarData {
        fires: &[],
        upcoming: &fires,
        kept_from: None,
        wall: &ZoneClock::for_zone(plan.zone()),
        now,
        base: "/ui/schedules/preview",
        ahead: true,
    };
    Ok(html! {
        p.in-words { (plan.in_words()) }
        @for note in plan.notes() { p.hint { (note) } }
        div.panels {
            (panel("Next", None, &table(&["Time", "Schedule time zone"], rows.collect(), "This expression never fires.")))
            @if !fires.is_empty() { (panel("Calendar", None, &render_calendar(&data, None))) }
        }
        (panel("DST transitions", None, &table(&["Time", "Affected local times", "Effect"], transitions.collect(),
            "No DST transition affects this expression within a year.")))
    })
}
