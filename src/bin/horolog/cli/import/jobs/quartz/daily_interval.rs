//! Converts a trigger that fires every N seconds, minutes or hours between two times of day into
//! cron expressions.

use anyhow::{Result, bail};
use jiff::civil::{Date, Time as TimeOfDay};
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::QuartzTrigger;
use super::compared_period::{DAY, compared_period};
use super::run_limit::limit_runs;
use super::zone::{local, zone_name};
use crate::cli::import::jobs::job::{ImportedSchedule, JobOptions, plan_of};
use horolog::bridge::sql::SqlRow;
use horolog::calendar::{Plan, time_zone};
use horolog::model::Time;
use horolog::model::limits::EXPRESSIONS_MAX;

/// The times of day, in seconds.
struct DailyInterval {
    from: i64,
    /// Inclusive.
    to: i64,
    step: usize,
}

pub(super) fn convert(
    trigger: &QuartzTrigger,
    detail: &SqlRow,
    next_fire: Time,
    schedule: &mut ImportedSchedule,
    options: &JobOptions,
) -> Result<()> {
    let interval = DailyInterval::parse(detail)?;
    // Quartz counts weekdays from Sunday as 1, and Quartz.NET from Sunday as 0.
    let days = numbers(detail.text("str_prop_2"))
        .into_iter()
        .map(|day| day + i64::from(trigger.uses_ticks()));
    let mut days: Vec<i64> = days.collect();
    days.sort_unstable();
    let days = if days.is_empty() || days.len() == 7 {
        "*".to_owned()
    } else {
        list(&days)
    };
    let crons: Vec<String> = interval
        .time_fields()
        .iter()
        .map(|times| format!("{times} ? * {days}"))
        .collect();
    if crons.len() > EXPRESSIONS_MAX {
        bail!(
            "every {} s between two times of day needs {} cron expressions, and a schedule can have {EXPRESSIONS_MAX}: choose an interval that divides a minute or an hour",
            interval.step,
            crons.len()
        );
    }
    let zone = zone_name(detail.get("time_zone_id"), options)?;
    (schedule.definition["crons"], schedule.definition["zone"]) = (json!(crons), zone.into());
    // Quartz counts elapsed time from the start of each day's window.
    schedule.definition["dst"] = json!({ "overlap": "twice" });
    let repeat_count = detail.number("long_prop_1").filter(|count| *count >= 0);
    let remaining =
        repeat_count.map(|count| count + 1 - detail.number("int_prop_2").unwrap_or_default());
    let unlimited =
        plan_of(&json!({ "crons": crons, "zone": zone, "dst": schedule.definition["dst"] }))?;
    drop_unused_expressions(&mut schedule.definition);
    let end = schedule.definition.get("end").cloned();
    limit_runs(remaining, next_fire, schedule)?;
    drop_unused_expressions(&mut schedule.definition);
    if end.is_some() && end.as_ref() == schedule.definition.get("end") {
        schedule.differs(
            "times",
            "it stops at its end time; Quartz can fire once more after it".to_owned(),
        );
    }

    let Some((first, last)) = compared_period(&plan_of(&schedule.definition)?, next_fire) else {
        return Ok(());
    };
    let zone = time_zone(zone)?;
    let transitions = zone.following(local(Time(first.0 - DAY.0), &zone).timestamp());
    let transitions =
        transitions.map(|transition| Time(transition.timestamp().as_millisecond() as u64));
    let mut days = transitions
        .take_while(|at| *at <= last.plus(DAY))
        .flat_map(|at| [Time(at.0 - 1), at])
        .map(|at| local(at, &zone).date());
    if let Some(day) = days.find(|day| interval.differs_on(*day, &zone, &unlimited)) {
        schedule.differs("times", format!("on days when the clocks change, such as {day}, it keeps its local times; Quartz counts elapsed time"));
    }
    Ok(())
}

/// Removes the expressions that do not fire before the schedule ends, which would be rejected.
fn drop_unused_expressions(definition: &mut Value) {
    let fires = |cron: &&Value| {
        let mut alone = definition.clone();
        alone["crons"] = json!([cron]);
        plan_of(&alone).is_ok()
    };
    let used: Vec<Value> = definition["crons"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(fires)
        .cloned()
        .collect();
    if !used.is_empty() {
        definition["crons"] = used.into();
    }
}

fn numbers(text: &str) -> Vec<i64> {
    text.split(',')
        .filter_map(|part| part.trim().parse().ok())
        .collect()
}

/// Formats ascending values as a cron field: a range with a step if they form one.
fn list(values: &[i64]) -> String {
    match values {
        [first, second, .., last]
            if values
                .windows(2)
                .all(|pair| pair[1] - pair[0] == second - first) =>
        {
            match second - first {
                1 => format!("{first}-{last}"),
                step => format!("{first}-{last}/{step}"),
            }
        }
        _ => values
            .iter()
            .map(i64::to_string)
            .collect::<Vec<_>>()
            .join(","),
    }
}

/// Collects the values of each key.
fn group<K: Ord>(pairs: impl Iterator<Item = (K, i64)>) -> BTreeMap<K, Vec<i64>> {
    let mut groups: BTreeMap<K, Vec<i64>> = BTreeMap::new();
    pairs.for_each(|(key, value)| groups.entry(key).or_default().push(value));
    groups
}

impl DailyInterval {
    fn parse(detail: &SqlRow) -> Result<DailyInterval> {
        let unit = match detail.text("str_prop_1").to_uppercase().as_str() {
            "SECOND" => 1,
            "MINUTE" => 60,
            "HOUR" => 3_600,
            unit => bail!("the interval unit {unit:?} is not supported"),
        };
        let step =
            usize::try_from(detail.number("int_prop_1").unwrap_or(1) * unit).unwrap_or_default();
        let seconds = |hour: i64, minute: i64, second: i64| (hour * 60 + minute) * 60 + second;
        let (from, to) = match numbers(detail.text("str_prop_3"))[..] {
            [a, b, c, d, e, f] => (seconds(a, b, c), seconds(d, e, f)),
            [a, b, c] => (seconds(a, b, c), seconds(23, 59, 59)),
            _ => bail!("cannot parse the trigger's times of day"),
        };
        if step == 0 || from < 0 || to > seconds(23, 59, 59) {
            bail!("the trigger's interval or times of day are out of range");
        }
        Ok(DailyInterval { from, to, step })
    }

    /// Returns the second, minute and hour fields of expressions that together match these times.
    fn time_fields(&self) -> Vec<String> {
        let seconds = group(
            (self.from..=self.to)
                .step_by(self.step)
                .map(|at| (at / 60, at % 60)),
        );
        let minutes = group(
            seconds
                .iter()
                .map(|(minute, seconds)| ((list(seconds), minute / 60), minute % 60)),
        );
        let hours = group(
            minutes
                .iter()
                .map(|((seconds, hour), minutes)| (format!("{seconds} {}", list(minutes)), *hour)),
        );
        hours
            .iter()
            .map(|(fields, hours)| format!("{fields} {}", list(hours)))
            .collect()
    }

    /// Returns whether Quartz fires at other times on `day` than `plan` does.
    fn differs_on(&self, day: Date, zone: &TimeZone, plan: &Plan) -> bool {
        // Java resolves a skipped or repeated local time to the later candidate.
        let resolve = |second: i64| {
            let time = TimeOfDay::midnight().wrapping_add(jiff::SignedDuration::from_secs(second));
            let at = zone.to_ambiguous_timestamp(day.to_datetime(time)).later();
            at.map_or(0, |at| at.as_millisecond() as u64)
        };
        let is_on_day = |at: &Time| local(*at, zone).date() == day;
        let ours = plan
            .since(Time(resolve(0).saturating_sub(DAY.0)))
            .take_while(|at| local(*at, zone).date() <= day);
        let ours: Vec<Time> = ours.filter(is_on_day).collect();
        let theirs = (resolve(self.from)..=resolve(self.to))
            .step_by(self.step * 1_000)
            .map(Time);
        let is_skipped_weekday = ours.is_empty()
            && plan
                .since(Time(resolve(0)))
                .take_while(|at| at.0 < resolve(0) + 8 * DAY.0)
                .all(|at| local(at, zone).weekday() != day.weekday());
        // Quartz carries a skipped start time over to the next day on which it fires.
        let starts_in_gap =
            i64::from(local(Time(resolve(self.from)), zone).hour()) != self.from / 3_600;
        starts_in_gap || !is_skipped_weekday && !theirs.eq(ours)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_match_exactly_the_times_of_day() {
        for (from, to, step) in [
            (8 * 3_600, 17 * 3_600, 900),
            (0, 86_399, 420),
            (30_015, 40_000, 90),
            (100, 200, 7),
            (3_599, 86_399, 18_000),
            (0, 86_399, 1),
        ] {
            let interval = DailyInterval { from, to, step };
            let crons: Vec<String> = interval
                .time_fields()
                .iter()
                .map(|times| format!("{times} ? * *"))
                .collect();
            let plan = plan_of(&json!({ "crons": crons })).unwrap();
            let fired = plan
                .since(Time(0))
                .take_while(|at| at.0 < DAY.0)
                .map(|at| at.0 as i64 / 1_000);
            assert!(fired.eq((from..=to).step_by(step)), "{crons:?}");
        }
    }
}
