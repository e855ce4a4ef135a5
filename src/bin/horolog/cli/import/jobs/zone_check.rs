//! Checks time zones against the next fire times that the old scheduler has stored.
//!
//! A stored time that is not an occurrence means a wrong zone, or an expression that was edited
//! behind the scheduler's back. `--zone` is taken to be wrong if another offset explains more times.

use jiff::Timestamp;
use serde_json::json;

use super::job::{ImportedSchedule, JobOptions, SourceJob, plan_of};
use horolog::calendar::{Plan, time_zone};
use horolog::model::Time;

/// The offsets from UTC that zones have, in minutes.
const OFFSETS: std::ops::RangeInclusive<i64> = -12 * 60..=14 * 60;
const OFFSET_STEP_MINUTES: usize = 15;

/// A cron schedule's stored next fire time.
struct StoredTime {
    at: Time,
    /// The schedule's expressions in UTC, so that a time plus an offset can be tested against them.
    plan_in_utc: Plan,
    /// The offset of the schedule's zone at that time, in minutes.
    own_offset: i64,
    is_occurrence: bool,
}

impl StoredTime {
    fn of(schedule: &ImportedSchedule) -> Option<StoredTime> {
        let at = schedule.next_fire?;
        let definition = &schedule.definition;
        let crons = definition.get("crons")?;
        let zone = definition["zone"].as_str()?;
        let plan = plan_of(&json!({ "crons": crons, "zone": zone, "dst": definition["dst"] }));
        Some(StoredTime {
            at,
            plan_in_utc: plan_of(&json!({ "crons": crons, "zone": "UTC" })).ok()?,
            own_offset: offset_at(zone, at)?,
            is_occurrence: plan.ok()?.since(at).next() == Some(at),
        })
    }

    fn fits(&self, offset: i64) -> bool {
        let local = Time(self.at.0.saturating_add_signed(offset * 60_000));
        self.plan_in_utc.since(local).next() == Some(local)
    }
}

/// Adds a difference to each schedule whose stored time is not one of its occurrences. Returns the
/// evidence against `zone`, the value of `--zone`, if it is wrong.
pub fn check(jobs: &mut [SourceJob], zone: Option<&str>) -> Option<String> {
    let mut in_zone = Vec::new();
    for schedule in jobs.iter_mut().filter_map(|job| job.schedule.as_mut().ok()) {
        let Some(stored) = StoredTime::of(schedule) else {
            continue;
        };
        let own_zone = schedule.definition["zone"].as_str()?.to_owned();
        if !stored.is_occurrence {
            let remedy = match best_offset(std::slice::from_ref(&stored)) {
                Some((offset, _)) => format!("it would be in {}", offset_name(offset)),
                None => "no other zone fits either".to_owned(),
            };
            let at = stored.at;
            schedule.differs(
                "times",
                format!(
                    "its stored next fire time, {at}, is not an occurrence in {own_zone}; {remedy}"
                ),
            );
        }
        if zone == Some(&own_zone) {
            in_zone.push(stored);
        }
    }
    let fitting = in_zone.iter().filter(|stored| stored.is_occurrence).count();
    if fitting == in_zone.len() {
        return None;
    }
    let (offset, better) = best_offset(&in_zone).filter(|(_, count)| *count > fitting)?;
    Some(format!(
        "--zone {} fits {fitting} of the {} stored next fire times, but {} fits {better}: pass the old servers' zone, which probably has that offset",
        zone?,
        in_zone.len(),
        offset_name(offset)
    ))
}

/// Returns a warning if jobs without a trigger get `--zone`, although all triggers of their table
/// are in zones with other offsets.
pub fn compare_with_triggers(jobs: &[SourceJob], options: &JobOptions) -> Option<String> {
    let zone = options.zone.as_deref()?;
    let schedules = jobs.iter().filter_map(|job| job.schedule.as_ref().ok());
    let (triggered, others): (Vec<_>, Vec<_>) =
        schedules.partition(|schedule| schedule.stored_in.is_some());
    let stored: Vec<&str> = triggered
        .iter()
        .filter_map(|schedule| schedule.definition["zone"].as_str())
        .collect();
    let differs = |other: &&str| offset_at(other, options.now) != offset_at(zone, options.now);
    let example = stored.first()?;
    (!others.is_empty() && stored.iter().all(differs)).then(|| {
        format!("warning: jobs without a trigger get --zone {zone}, but the triggers of the others are in {example}")
    })
}

/// Returns a zone's offset from UTC in minutes.
fn offset_at(zone: &str, at: Time) -> Option<i64> {
    let at = Timestamp::from_millisecond(at.0 as i64).ok()?;
    Some(i64::from(
        time_zone(zone).ok()?.to_offset(at).seconds() / 60,
    ))
}

/// Returns the offset that fits most times, and their number. Of equally good offsets, the nearest
/// to the schedules' own wins.
fn best_offset(times: &[StoredTime]) -> Option<(i64, usize)> {
    let own = times.first()?.own_offset;
    OFFSETS
        .step_by(OFFSET_STEP_MINUTES)
        .map(|offset| (offset, times.iter().filter(|at| at.fits(offset)).count()))
        .filter(|(_, count)| *count > 0)
        .max_by_key(|(offset, count)| (*count, -(offset - own).abs()))
}

/// Names an offset as `--zone` accepts it.
fn offset_name(minutes: i64) -> String {
    if minutes == 0 {
        return "UTC".to_owned();
    }
    let sign = if minutes < 0 { '-' } else { '+' };
    format!(
        "GMT{sign}{:02}:{:02}",
        minutes.abs() / 60,
        minutes.abs() % 60
    )
}
