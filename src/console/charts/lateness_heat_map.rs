//! A heat map of how late deliveries were over time, with one row per range of delay. Darker cells
//! have more deliveries.

use maud::{Markup, html};

use super::{recorded_buckets, time_axis, tooltip};
use crate::api::response_types::LatenessHistogram;
use crate::console::counts::{format_count, plural};
use crate::console::durations::format_duration;
use crate::console::layout::components::absolute_time;

/// Row height; must match the style sheet.
const ROW_HEIGHT: usize = 16;
/// The heat map's rows are ranges of delay. This many of the shortest ranges, covering delays up to
/// 100 ms, count as on time.
const ON_TIME_CLASSES: usize = 2;

/// Renders the response of `GET /v1/lateness`.
pub fn render(response: &LatenessHistogram) -> Markup {
    let bounds = &response.bounds;
    let buckets = recorded_buckets(response);
    let (Some(first), Some(last)) = (buckets.first(), buckets.last()) else {
        return html! {};
    };
    let classes = bounds.len() + 1;
    let sum = |class: usize| {
        buckets
            .iter()
            .filter_map(|bucket| bucket.late.get(class))
            .sum::<u64>()
    };
    let sums: Vec<u64> = (0..classes).map(sum).collect();
    let all = sums.iter().sum::<u64>();
    let on_time = sums.iter().take(ON_TIME_CLASSES).sum::<u64>();
    if all == 0 {
        return html! { p.none.empty { "No deliveries since " (absolute_time(response.since)) "." } };
    }
    let max_count = buckets.iter().flat_map(|bucket| &bucket.late).max();
    let max_count = max_count.copied().unwrap_or_default().max(1) as f64;
    // Use a log scale, so that one late delivery among thousands is visible.
    let shade = |count: u64| 0.25 + 0.75 * (1.0 + count as f64).ln() / (1.0 + max_count).ln();
    let name = |class: usize| match bounds.get(class) {
        Some(bound) => format!("≤ {}", format_duration(*bound)),
        None => format!(
            "> {}",
            bounds
                .last()
                .map_or_else(String::new, |last| format_duration(*last))
        ),
    };
    let step = buckets.get(1).unwrap_or(last).at.since(first.at);
    let percent = on_time as f64 / all.max(1) as f64 * 100.0;
    // Round down, so that 100 % is shown only if every delivery was on time.
    let percent = format!("{:.2} %", (percent * 100.0).floor() / 100.0);
    let summary = format!("{}, {percent} within 100 ms", plural(all, "attempt"));
    let chart_height = classes * ROW_HEIGHT;
    html! {
        figure.plot.heat {
            figcaption {
                span {
                    strong { (format_count(all)) } " attempts, " strong { (percent) } " started within 100 ms"
                }
            }
            div.canvas {
                ul.rows aria-hidden="true" {
                    @for class in (0..classes).rev() { li { (name(class)) } }
                }
                svg viewBox={ "0 0 " (buckets.len()) " " (chart_height) } preserveAspectRatio="none" role="img" aria-label=(summary) {
                    @for (n, bucket) in buckets.iter().enumerate() {
                        @for (class, count) in bucket.late.iter().enumerate().filter(|(_, count)| **count > 0) {
                            rect.{ (colour(class)) } x=(n) y=((classes - 1 - class) * ROW_HEIGHT + 1) width="1" height=(ROW_HEIGHT - 2)
                                fill-opacity={ (format!("{:.2}", shade(*count))) } {
                                (tooltip(bucket.at, &format!("{} {}", plural(*count, "attempt"), name(class))))
                            }
                        }
                    }
                }
            }
            (time_axis(first.at, last.at.plus(step)))
        }
    }
}

fn colour(class: usize) -> &'static str {
    match class {
        0..ON_TIME_CLASSES => "good",
        2 | 3 => "warn",
        _ => "bad",
    }
}
