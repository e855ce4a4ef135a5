//! Converts when a Quartz trigger fires, and names where the times will differ.

use anyhow::{Context as _, Result, bail};
use jiff::Zoned;
use jiff::tz::AmbiguousOffset;
use serde_json::json;

use super::compared_period::{COMPARED_OCCURRENCES, compared_period};
use super::run_limit::limit_runs;
use super::zone::{local, zone_name};
use super::{QuartzTrigger, daily_interval};
use crate::cli::import::jobs::job::{ImportedSchedule, JobOptions, plan_of};
use horolog::bridge::sql::SqlRow;
use horolog::calendar::{DstPolicy, Gap, OverlapRule, time_zone};
use horolog::model::Time;

pub(super) fn convert(
    trigger: &QuartzTrigger,
    next_fire: Time,
    schedule: &mut ImportedSchedule,
    options: &JobOptions,
) -> Result<()> {
    let kind = trigger.row.text("trigger_type");
    let Some((detail, _)) = trigger.detail else {
        bail!("trigger type {kind} is not supported")
    };
    if let Some(end) = trigger.time("end_time") {
        // These types also fire at their end time.
        schedule.definition["end"] =
            json!(Time(end.0 + u64::from(kind == "CRON" || kind == "DAILY_I")));
    }
    if trigger.time("start_time") > Some(options.now) {
        schedule.definition["start"] = json!(next_fire);
    }
    match kind {
        "CRON" => cron_timing(
            detail.text("cron_expression"),
            zone_name(detail.get("time_zone_id"), options)?,
            schedule,
            options.now,
        ),
        "SIMPLE" => {
            let number = |name| detail.number(name).unwrap_or_default();
            let remaining = (number("repeat_count") >= 0)
                .then(|| number("repeat_count") + 1 - number("times_triggered"));
            if remaining.is_some_and(|remaining| remaining <= 1) {
                schedule.definition["at"] = json!(next_fire);
                return Ok(());
            }
            interval_timing(
                &format!("{}ms", number("repeat_interval")),
                next_fire,
                schedule,
            );
            limit_runs(remaining, next_fire, schedule)
        }
        "CAL_INT" => calendar_interval_timing(trigger, detail, next_fire, schedule, options),
        "DAILY_I" => daily_interval::convert(trigger, detail, next_fire, schedule, options),
        _ => bail!("trigger type {kind} is not supported"),
    }
}

/// Sets a Quartz cron expression, with Quartz's handling of repeated local times.
pub fn cron_timing(
    expression: &str,
    zone: &str,
    schedule: &mut ImportedSchedule,
    now: Time,
) -> Result<()> {
    let effective = without_ignored_text(expression);
    if let Some(effective) = &effective {
        schedule.differs("other", format!("its expression becomes `{effective}`, because Quartz ignores the rest after a month's or weekday's name"));
    }
    let expression = effective.as_deref().unwrap_or(expression);
    let definition = &mut schedule.definition;
    (definition["crons"], definition["zone"]) = (json!([expression]), zone.into());
    definition["dst"] = json!({ "overlap": "last" });
    let plan = plan_of(definition)?;
    let zone = time_zone(zone)?;
    let days = || {
        plan.since(now)
            .take(COMPARED_OCCURRENCES)
            .map(|at| local(at, &zone).date())
    };
    let is_nearest_weekday = expression
        .split_whitespace()
        .nth(3)
        .is_some_and(|day| day.ends_with(['W', 'w']));
    if is_nearest_weekday && days().zip(days().skip(1)).any(|(day, next)| day == next) {
        schedule.differs("times", "when `W` moves it to a later day, it fires at all its times; Quartz fires only at the first".to_owned());
    }
    Ok(())
}

/// Quartz reads three letters of a name, and of a second name after `-`. It ignores what follows,
/// such as a step, except for `#` and `L` after a weekday. Returns `None` if there is nothing to
/// remove.
fn without_ignored_text(expression: &str) -> Option<String> {
    let month = 4;
    let weekday = 5;
    let effective = |field: usize, term: &str| {
        let is_name = term
            .get(..3)
            .is_some_and(|name| name.bytes().all(|byte| byte.is_ascii_alphabetic()));
        let end = match term.as_bytes().get(3) {
            _ if !is_name || field != month && field != weekday => term.len(),
            Some(b'-') => 7,
            Some(b'#') if field == weekday => term.len(),
            Some(b'L' | b'l') if field == weekday => 4,
            _ => 3,
        };
        term.get(..end).unwrap_or(term).to_owned()
    };
    let fields: Vec<&str> = expression.split_whitespace().collect();
    let kept = fields.iter().enumerate().map(|(field, text)| {
        text.split(',')
            .map(|term| effective(field, term))
            .collect::<Vec<_>>()
            .join(",")
    });
    let kept: Vec<String> = kept.collect();
    (kept != fields).then(|| kept.join(" "))
}

fn interval_timing(every: &str, first: Time, schedule: &mut ImportedSchedule) {
    (schedule.definition["every"], schedule.definition["start"]) = (every.into(), json!(first));
}

/// Converts a trigger that fires every N days, weeks, months and so on.
fn calendar_interval_timing(
    trigger: &QuartzTrigger,
    detail: &SqlRow,
    next_fire: Time,
    schedule: &mut ImportedSchedule,
    options: &JobOptions,
) -> Result<()> {
    let count = detail.number("int_prop_1").unwrap_or(1);
    let start = trigger.time("start_time").context("it has no start time")?;
    // Quartz counts days from the start time. Its months lose days for good, so only the next fire
    // time tells the day of the month.
    let (every, first) = match detail.text("str_prop_1").to_uppercase().as_str() {
        "MILLISECOND" => (format!("{count}ms"), next_fire),
        "SECOND" => (format!("{count}s"), next_fire),
        "MINUTE" => (format!("{count}m"), next_fire),
        "HOUR" => (format!("{count}h"), next_fire),
        "DAY" => (format!("{count}d local"), start),
        "WEEK" => (format!("{count}w local"), start),
        "MONTH" => (format!("{count}mo local"), next_fire),
        "YEAR" => (format!("{}mo local", count * 12), next_fire),
        unit => bail!("the interval unit {unit:?} is not supported"),
    };
    interval_timing(&every, first, schedule);
    if !every.ends_with("local") {
        return Ok(());
    }
    let zone = zone_name(
        detail.get("time_zone_id").or(detail.get("str_prop_2")),
        options,
    )?;
    let skips_missing_hour = detail.is_true("bool_prop_1") && detail.is_true("bool_prop_2");
    schedule.definition["zone"] = zone.into();
    schedule.definition["dst"] =
        json!({ "gap": if skips_missing_hour { "skip" } else { "after" } });

    let zone = time_zone(zone)?;
    let plan = plan_of(&schedule.definition)?;
    let plan = plan.with_dst(DstPolicy {
        gap: Gap::After,
        overlap: OverlapRule::Once,
    });
    let anchor = local(first, &zone);
    let last = compared_period(&plan, next_fire).map_or(next_fire, |(_, last)| last);
    let times: Vec<Zoned> = plan
        .since(next_fire)
        .take_while(|at| *at <= last)
        .map(|at| local(at, &zone))
        .collect();
    let is_unusual = |at: &&Zoned| {
        let planned = zone.to_ambiguous_timestamp(at.date().to_datetime(anchor.time()));
        !matches!(planned.offset(), AmbiguousOffset::Unambiguous { .. })
    };
    if let Some(at) = times.iter().find(is_unusual) {
        schedule.differs("times", format!("clocks skip or repeat {} on {}; Quartz may fire an hour earlier or later then, and on later days", anchor.time(), at.date()));
    }
    if let Some(at) = times
        .iter()
        .find(|at| every.contains("mo") && at.day() < anchor.day())
    {
        schedule.differs(
            "times",
            format!(
                "after {} it returns to day {} of the month; Quartz stays on the earlier day",
                at.date(),
                anchor.day()
            ),
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_quartz_ignores_is_removed() {
        for (written, effective) in [
            ("* MON/2", Some("* MON")),
            ("* mon-fri/2,SUN", Some("* mon-fri,SUN")),
            ("JAN/3,JUNE MONDAY-FRIDAY", Some("JAN,JUN MON")),
            ("JAN-DEC/3 FRI#2 2027/2", Some("JAN-DEC FRI#2 2027/2")),
            ("1/3  FRIL", None),
            ("* 2/2", None),
        ] {
            let found = without_ignored_text(&format!("0 0 0 ? {written}"));
            assert_eq!(found, effective.map(|fields| format!("0 0 0 ? {fields}")));
        }
    }
}
