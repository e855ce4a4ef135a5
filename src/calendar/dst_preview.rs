//! Previews how daylight saving time (DST) transitions affect a plan.

use serde::{Deserialize, Serialize};

use super::cron::{Cron, LocalSeconds, to_datetime};
use super::dst::{Gap, OverlapRule};
use super::plan::{Plan, PlanRule};
use super::time_zone::OffsetPeriod;
use crate::model::limits::OCCURRENCES_LISTED_MAX;
use crate::model::{Span, Time};

/// Maximum number of affected local times that a [`Jump`] lists. Further ones are only counted.
const MAX_LISTED_TIMES: usize = 4;

/// The effect of a DST transition on occurrences in the skipped or repeated local times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// The times are skipped when clocks go forward, and the schedule does not fire for them.
    Skipped,
    /// The times are skipped when clocks go forward, and the schedule fires once for all of them,
    /// right after the change.
    MovedToEnd,
    /// The times occur twice when clocks go back, and the schedule fires once.
    FiresOnce,
    /// The times occur twice when clocks go back, and the schedule fires both times.
    FiresTwice,
}

/// A DST transition, or other offset change, that affects a cron expression.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Jump {
    /// The time of the transition.
    pub at: Time,
    /// The JSON path of the affected expression, such as `crons[0]`.
    pub member: String,
    pub effect: Effect,
    /// The inclusive start of the skipped or repeated local times.
    pub wall_from: String,
    /// The exclusive end of the skipped or repeated local times.
    pub wall_to: String,
    /// How many of the skipped or repeated local times the cron expression matches.
    pub count: usize,
    /// The first few of the skipped or repeated local times that the cron expression matches.
    pub times: Vec<String>,
}

/// Returns the DST transitions within `span` after `from` that affect `plan`, at most
/// [`OCCURRENCES_LISTED_MAX`].
///
/// ```
/// use horolog::calendar::{Effect, Plan, PlanSpec, preview};
/// use horolog::model::{Span, Time};
///
/// let plan = Plan::parse("", &PlanSpec::cron("30 2 * * *").in_zone("Europe/Berlin"))?;
/// let jumps = preview(&plan, Time::parse("2027-01-01T00:00:00Z")?, Span::days(365));
/// assert_eq!(jumps[0].times, ["2027-03-28T02:30:00"]);
/// assert_eq!(jumps[0].effect, Effect::Skipped);
/// assert_eq!(jumps[1].effect, Effect::FiresOnce);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn preview(plan: &Plan, from: Time, span: Span) -> Vec<Jump> {
    let mut transitions = Vec::new();
    let until = (from.plus(span).0 / 1_000) as i64;
    let mut second = plan.zone.period_at((from.0 / 1_000) as i64).end;
    while second < until && transitions.len() < OCCURRENCES_LISTED_MAX {
        let period = plan.zone.period_at(second);
        for (member, rule) in &plan.rules {
            if let PlanRule::Cron(cron) = rule {
                transitions.extend(transition_effect(plan, member, cron, &period));
            }
        }
        second = period.end;
    }
    transitions.truncate(OCCURRENCES_LISTED_MAX);
    transitions
}

/// Returns the effect on `cron` of the transition at the start of `period`, if there is any.
fn transition_effect(
    plan: &Plan,
    member: &str,
    cron: &Cron,
    period: &OffsetPeriod,
) -> Option<Jump> {
    let has_fixed_hours = !cron.matches_all_hours();
    let ((from, to), effect) = match (period.gap(), period.overlap()) {
        // When clocks go forward, an expression that matches every hour still fires at its usual
        // interval, so there is nothing to report.
        (Some(_), _) if !has_fixed_hours => return None,
        (Some(gap), _) => match plan.dst.gap {
            Gap::Skip => (gap, Effect::Skipped),
            Gap::After => (gap, Effect::MovedToEnd),
        },
        (_, Some(overlap)) => match plan.dst.overlap {
            OverlapRule::Once if has_fixed_hours => (overlap, Effect::FiresOnce),
            OverlapRule::Last => (overlap, Effect::FiresOnce),
            _ => (overlap, Effect::FiresTwice),
        },
        (None, None) => return None,
    };
    let mut times = Vec::new();
    let mut count = 0;
    let mut next = cron.at_or_after(from, &plan.exclusions);
    while let Some(local) = next.filter(|local| *local < to) {
        count += 1;
        if times.len() < MAX_LISTED_TIMES {
            times.push(format_local(local));
        }
        next = cron.at_or_after(local + 1, &plan.exclusions);
    }
    (count > 0).then(|| Jump {
        at: Time((period.start * 1_000) as u64),
        member: member.to_owned(),
        effect,
        wall_from: format_local(from),
        wall_to: format_local(to),
        count,
        times,
    })
}

fn format_local(local: LocalSeconds) -> String {
    to_datetime(local).map_or_else(String::new, |datetime| datetime.to_string())
}
