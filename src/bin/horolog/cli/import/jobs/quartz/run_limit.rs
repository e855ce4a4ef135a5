//! Converts the repeat count of a Quartz trigger.

use anyhow::Result;
use serde_json::json;

use crate::cli::import::jobs::job::{ImportedSchedule, plan_of};
use horolog::model::Time;

/// Ends the schedule after `remaining` occurrences from `next_fire` on. An end time stays right
/// while the old scheduler still runs some of them, which `max_runs` would not.
pub(super) fn limit_runs(
    remaining: Option<i64>,
    next_fire: Time,
    schedule: &mut ImportedSchedule,
) -> Result<()> {
    let Some(remaining) = remaining else {
        return Ok(());
    };
    let remaining = usize::try_from(remaining).unwrap_or_default().max(1);
    if remaining as u64 > horolog::model::limits::OCCURRENCES_ENUMERATED_MAX {
        schedule.definition["max_runs"] = remaining.into();
    } else if let Some(last) = plan_of(&schedule.definition)?
        .since(next_fire)
        .nth(remaining - 1)
    {
        schedule.definition["end"] = json!(Time(last.0 + 1));
    }
    Ok(())
}
