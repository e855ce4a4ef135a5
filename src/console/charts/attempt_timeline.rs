//! A timeline of a task's attempts, with one bar per attempt.

use maud::{Markup, html};

use super::super::layout::components::format_duration;
use crate::api::response_types::AttemptView;
use crate::model::{Span, Time};

const WIDTH: f64 = 1_000.0;
/// Minimum width of a bar.
const BAR_WIDTH_MIN: f64 = 8.0;

/// The time range from the start of the first attempt to the end of the last, or to now if it is
/// still running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttemptTimeline {
    from: Time,
    to: Time,
}

impl AttemptTimeline {
    /// Returns `None` if no attempt has started.
    pub fn from_attempts(attempts: &[AttemptView], now: Time) -> Option<AttemptTimeline> {
        let from = attempts
            .iter()
            .filter_map(|attempt| attempt.started)
            .min()?;
        let ends = attempts.iter().map(|attempt| attempt.ended.unwrap_or(now));
        let to = ends.max().unwrap_or(from).max(from.plus(Span(1)));
        Some(AttemptTimeline { from, to })
    }

    fn x(&self, at: Time) -> f64 {
        let total = self.to.since(self.from).0 as f64;
        (at.since(self.from).0 as f64 / total * WIDTH).min(WIDTH)
    }

    /// Renders the bar of one attempt.
    pub fn bar(&self, attempt: &AttemptView, now: Time) -> Markup {
        let Some(started) = attempt.started else {
            return html! {};
        };
        let ended = attempt.ended;
        let width = (self.x(ended.unwrap_or(now)) - self.x(started)).max(BAR_WIDTH_MIN);
        let x = self.x(started).min(WIDTH - width);
        let class = match (ended, attempt.error.is_none()) {
            (None, _) => "busy",
            (_, true) => "good",
            (_, false) => "bad",
        };
        html! {
            svg.attempt viewBox={ "0 0 " (WIDTH) " 12" } preserveAspectRatio="none" aria-hidden="true" {
                rect.track x="0" y="5" width=(WIDTH) height="2" {}
                rect.{ (class) } x=(format!("{x:.1}")) y="0" width=(format!("{width:.1}")) height="12" rx="2" {}
            }
        }
    }
}

/// Formats the duration of a finished attempt.
pub fn attempt_duration(attempt: &AttemptView) -> String {
    match (attempt.started, attempt.ended) {
        (Some(started), Some(ended)) => format_duration(ended.since(started)),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_match_attempts_and_stay_in_bounds() {
        let at = |second: u32| Time::parse(&format!("2030-01-01T00:00:{second:02}.000Z")).unwrap();
        let attempt = |from, to| AttemptView {
            started: Some(at(from)),
            ended: Some(at(to)),
            ..AttemptView::default()
        };
        let attempts = [attempt(0, 10), attempt(20, 20), attempt(40, 40)];
        let now = Time::parse("2030-01-01T00:01:00Z").unwrap();
        let timeline = AttemptTimeline::from_attempts(&attempts, now).unwrap();
        let bar = |n: usize| timeline.bar(&attempts[n], now).into_string();
        assert!(
            bar(0).contains("x=\"0.0\" y=\"0\" width=\"250.0\""),
            "{}",
            bar(0)
        );
        assert!(
            bar(1).contains("x=\"500.0\" y=\"0\" width=\"8.0\""),
            "{}",
            bar(1)
        );
        assert!(bar(2).contains("x=\"992.0\""), "{}", bar(2));
        assert_eq!(AttemptTimeline::from_attempts(&[], now), None);
    }
}
