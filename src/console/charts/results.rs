//! A stacked bar chart of successes and failures over time.

use maud::{Markup, html};

use super::{recorded_buckets, time_axis, tooltip};
use crate::api::response_types::{LatenessBucket, LatenessHistogram};
use crate::console::counts::{format_count, plural};
use crate::console::layout::components::absolute_time;

const HEIGHT: f64 = 100.0;
/// Minimum height of a non-zero bar, so that a few failures among many successes stay visible.
const BAR_HEIGHT_MIN: f64 = 3.0;

/// Returns the tasks that succeeded, the attempts that are retried, and the tasks that died.
fn counts(bucket: &LatenessBucket) -> [u64; 3] {
    [
        bucket.done,
        bucket.failed.saturating_sub(bucket.dead),
        bucket.dead,
    ]
}

fn describe([done, retried, dead]: [u64; 3]) -> String {
    let retried = plural(retried, "failed attempt");
    format!(
        "{} succeeded, {retried} retried, {} dead",
        format_count(done),
        format_count(dead)
    )
}

/// Renders the response of `GET /v1/lateness`.
pub fn render(response: &LatenessHistogram) -> Markup {
    let buckets = recorded_buckets(response);
    let totals =
        std::array::from_fn(|kind| buckets.iter().map(|bucket| counts(bucket)[kind]).sum());
    let (Some(first), Some(last), true) = (buckets.first(), buckets.last(), totals != [0; 3])
    else {
        return html! { p.none.empty { "Nothing has finished since " (absolute_time(response.since)) "." } };
    };
    let highest = buckets
        .iter()
        .map(|bucket| counts(bucket).iter().sum::<u64>())
        .max();
    let scale = (HEIGHT - 2.0 * BAR_HEIGHT_MIN) / highest.unwrap_or(1) as f64;
    let bar = |n: usize, bucket: &LatenessBucket| {
        let mut top = HEIGHT;
        let parts = counts(bucket).into_iter().zip(["good", "warn", "bad"]);
        let parts = parts.filter(|(count, _)| *count > 0).map(|(count, class)| {
            let height = (count as f64 * scale).max(BAR_HEIGHT_MIN);
            top -= height;
            html! { rect.{ (class) } x=(n as f64 + 0.1) y=(format!("{top:.1}")) width="0.8" height=(format!("{height:.1}")) {} }
        });
        Vec::from_iter(parts)
    };
    html! {
        figure.plot {
            figcaption {
                @for (count, (class, name)) in totals.into_iter().zip([("good", "succeeded"), ("warn", "retried"), ("bad", "dead")]) {
                    span { span.key.{ (class) } {} strong { (format_count(count)) } " " (name) }
                }
            }
            div.canvas {
                svg viewBox={ "0 0 " (buckets.len()) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label=(describe(totals)) {
                    @for (n, bucket) in buckets.iter().enumerate() {
                        g {
                            (tooltip(bucket.at, &describe(counts(bucket))))
                            rect.catch x=(n) y="0" width="1" height=(HEIGHT) {}
                            @for part in bar(n, bucket) { (part) }
                        }
                    }
                }
            }
            (time_axis(first.at, last.at.plus(response.step)))
        }
    }
}
