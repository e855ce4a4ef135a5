//! A stacked bar chart of the tasks and runs due in the next hours.

use maud::{Markup, html};

use super::{time_axis, tooltip};
use crate::api::response_types::ForecastView;
use crate::console::counts::{format_count, plural};
use crate::console::durations::format_duration;
use crate::console::layout::components::absolute_time;

const HEIGHT: f64 = 100.0;
/// Minimum height of a non-zero bar, so that small counts stay visible.
const BAR_HEIGHT_MIN: f64 = 2.0;

/// Renders the response of `GET /v1/forecast`.
pub fn render(forecast: &ForecastView) -> Markup {
    let bars = &forecast.stretches;
    let (Some(first), Some(last)) = (bars.first(), bars.last()) else {
        return html! {};
    };
    let step = bars.get(1).unwrap_or(last).at.since(first.at);
    let end = last.at.plus(step);
    let max_count = bars.iter().map(|bar| bar.tasks + bar.runs).max();
    let max_count = max_count.unwrap_or_default();
    let tasks: u64 = bars.iter().map(|bar| bar.tasks).sum();
    let runs: u64 = bars.iter().map(|bar| bar.runs).sum();
    let is_complete = forecast.until >= end;
    let height = |count: u64| match count {
        0 => 0.0,
        _ => (count as f64 / max_count.max(1) as f64 * HEIGHT).max(BAR_HEIGHT_MIN),
    };
    let summary = format!(
        "{} and {} are due",
        plural(tasks, "task"),
        plural(runs, "run")
    );
    html! {
        figure.plot {
            figcaption {
                span { span.key.tasks {} strong { (format_count(tasks)) } " tasks" }
                span { span.key.runs {} strong { (format_count(runs)) } " runs" }
                span { "at most " (format_count(max_count)) " per " (format_duration(step)) }
            }
            div.canvas {
                svg viewBox={ "0 0 " (bars.len()) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label=(summary) {
                    @for (n, bar) in bars.iter().enumerate() {
                        @let (low, high) = (height(bar.tasks), height(bar.runs));
                        g {
                            (tooltip(bar.at, &format!("{}, {}", plural(bar.tasks, "task"), plural(bar.runs, "run"))))
                            rect.catch x=(n) y="0" width="1" height=(HEIGHT) {}
                            rect.tasks x=(n as f64 + 0.1) y=(HEIGHT - low) width="0.8" height=(low) {}
                            rect.runs x=(n as f64 + 0.1) y=(HEIGHT - low - high) width="0.8" height=(high) {}
                        }
                    }
                }
            }
            (time_axis(first.at, end))
            @if !is_complete { p.hint { "Counted only up to " (absolute_time(forecast.until)) "." } }
        }
    }
}
