//! Server-rendered SVG and HTML charts. They need no JavaScript and include text alternatives.
//!
//! A chart is stretched to the available width, so all its text is placed outside the SVG.

pub mod forecast;
pub mod lateness_heat_map;
pub mod results;
pub mod run_calendar;

use maud::{Markup, html};

use super::layout::format_utc;
use crate::api::response_types::{LatenessBucket, LatenessHistogram};
use crate::model::{Span, Time};

/// Number of labels on the time axis.
const AXIS_LABELS: usize = 5;

/// Minimum number of time buckets drawn.
const BUCKETS_MIN: usize = 30;

/// Drops the buckets from before the node started: they have no data and could fill most of a chart.
fn recorded_buckets(response: &LatenessHistogram) -> &[LatenessBucket] {
    let buckets = &response.stretches;
    let since = response.since.unwrap_or_default();
    let first_known = (buckets.partition_point(|bucket| bucket.at < since)).saturating_sub(1);
    &buckets[first_known.min(buckets.len().saturating_sub(BUCKETS_MIN))..]
}

/// Renders a time axis with evenly spaced labels.
fn time_axis(from: Time, to: Time) -> Markup {
    let step = to.since(from).0 / (AXIS_LABELS as u64 - 1);
    let labels = (0..AXIS_LABELS as u64).map(|n| from.plus(Span(step * n)));
    html! {
        div.axis aria-hidden="true" {
            @for at in labels { time datetime=(at) data-form="minute" { (format_utc(at).get(11..16).unwrap_or_default()) } }
        }
    }
}

/// Renders a tooltip. JavaScript converts its time to the visitor's time zone.
fn tooltip(at: Time, label: &str) -> Markup {
    html! { title data-at=(at) data-says=(label) { (format_utc(at)) " UTC: " (label) } }
}
