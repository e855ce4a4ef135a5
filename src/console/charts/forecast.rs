//! A stacked bar chart of the tasks and runs due in the next hours.

use maud::{Markup, html};
use serde_json::Value;

use super::{plural, time_axis, tooltip};
use crate::console::layout::components::{
    absolute_time, array_items, format_count, format_duration, parse_time,
};

const HEIGHT: f64 = 100.0;
/// Minimum height of a non-zero bar, so that small counts stay visible.
const BAR_HEIGHT_MIN: f64 = 2.0;

/// Renders the response of `GET /v1/forecast`.
pub fn render(forecast: &Value) -> Markup {
    let bars: Vec<_> = array_items(forecast, "stretches")
        .filter_map(|bucket| {
            let number = |name: &str| bucket[name].as_u64().unwrap_or_default();
            Some((parse_time(&bucket["at"])?, number("tasks"), number("runs")))
        })
        .collect();
    let (Some((from, ..)), Some((last, ..))) = (bars.first(), bars.last()) else {
        return html! {};
    };
    let step = bars.get(1).map_or(*last, |second| second.0).since(*from);
    let max_count = bars.iter().map(|(_, tasks, runs)| tasks + runs).max();
    let max_count = max_count.unwrap_or_default();
    let sum = |of: fn(&(crate::model::Time, u64, u64)) -> u64| bars.iter().map(of).sum::<u64>();
    let (tasks, runs) = (sum(|bar| bar.1), sum(|bar| bar.2));
    let until = parse_time(&forecast["until"]).unwrap_or(*last);
    let is_complete = until >= last.plus(step);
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
                span { strong { (format_count(tasks)) } " pending tasks and " strong { (format_count(runs)) } " runs, at most " (format_count(max_count)) " per " (format_duration(step)) }
                span { span { span.key.tasks {} "tasks" } span { span.key.runs {} "runs" } }
            }
            div.canvas {
                svg viewBox={ "0 0 " (bars.len()) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label=(summary) {
                    @for (n, (at, tasks, runs)) in bars.iter().enumerate() {
                        @let (low, high) = (height(*tasks), height(*runs));
                        g {
                            (tooltip(*at, &format!("{}, {}", plural(*tasks, "task"), plural(*runs, "run"))))
                            rect.catch x=(n) y="0" width="1" height=(HEIGHT) {}
                            rect.tasks x=(n as f64 + 0.1) y=(HEIGHT - low) width="0.8" height=(low) {}
                            rect.runs x=(n as f64 + 0.1) y=(HEIGHT - low - high) width="0.8" height=(high) {}
                        }
                    }
                }
            }
            (time_axis(*from, last.plus(step)))
            @if !is_complete { p.hint { "Counted only up to " (absolute_time(&forecast["until"])) "." } }
        }
    }
}
