//! Converts Quartz triggers to schedules.
//!
//! Quartz's tables say when jobs run, but store what they invoke as a serialised Java map. Many
//! applications also keep the invocation and the cron expression as text in their own job table
//! (`--jobs sys_job`).
//!
//! * For a job in that table, the table takes precedence, and Quartz supplies only the time zone.
//! * Any other job is invoked by its class name.

use anyhow::{Result, anyhow, bail};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use super::create_schedules::{ImportedSchedule, label_value, schedule_id};
use super::database::{ConversionResults, ConvertOptions};
use super::legacy_invoke_strings::convert_invoke;
use super::xxl_job::default_zone;
use crate::bridge::sql::SqlRow;

/// Prefix of the Quartz trigger names that an application creates for the rows of its own job table
/// (`--jobs`).
const JOB_TRIGGER_PREFIX: &str = "TASK_CLASS_NAME";
/// For a Quartz trigger that repeats all missed runs, how far back the imported schedule catches up
/// on missed occurrences.
const CATCH_UP_WINDOW: &str = "7d";

/// SQL queries for the Quartz tables.
pub struct QuartzQueries {
    pub triggers: String,
}

/// Builds the queries for tables whose names start with `prefix`.
pub fn queries(prefix: &str) -> QuartzQueries {
    let left_join = |table: &str, name: &str| {
        format!(
            "LEFT JOIN {prefix}{table} {name} ON {name}.sched_name = t.sched_name \
             AND {name}.trigger_name = t.trigger_name AND {name}.trigger_group = t.trigger_group"
        )
    };
    QuartzQueries {
        triggers: format!(
            "SELECT t.sched_name, t.trigger_name, t.trigger_group, t.trigger_state, t.trigger_type, \
             t.start_time, t.end_time, t.next_fire_time, t.misfire_instr, t.calendar_name, \
             j.job_class_name, j.is_nonconcurrent, c.cron_expression, c.time_zone_id, \
             s.repeat_count, s.repeat_interval, s.times_triggered, \
             p.str_prop_1, p.str_prop_2, p.str_prop_3, p.int_prop_1, p.int_prop_2, p.long_prop_1, \
             p.bool_prop_1 \
             FROM {prefix}TRIGGERS t \
             JOIN {prefix}JOB_DETAILS j ON j.sched_name = t.sched_name AND j.job_name = t.job_name \
             AND j.job_group = t.job_group {} {} {} ORDER BY 1, 3, 2",
            left_join("CRON_TRIGGERS", "c"),
            left_join("SIMPLE_TRIGGERS", "s"),
            left_join("SIMPROP_TRIGGERS", "p"),
        ),
    }
}

/// Converts every row of the job table, and every trigger that was not created from such a row.
pub fn convert(
    triggers: &[SqlRow],
    jobs: &[SqlRow],
    options: &ConvertOptions,
) -> ConversionResults {
    let schedulers: BTreeSet<_> = triggers.iter().map(|t| t.get("sched_name")).collect();
    let is_job_trigger =
        |trigger: &&SqlRow| text(trigger, "trigger_name").starts_with(JOB_TRIGGER_PREFIX);
    let standalone = triggers
        .iter()
        .filter(|t| jobs.is_empty() || !is_job_trigger(t));
    let standalone = standalone.map(|trigger| {
        let name = format!(
            "{}.{}",
            text(trigger, "trigger_group"),
            text(trigger, "trigger_name")
        );
        convert_trigger(trigger, schedulers.len() > 1, options)
            .map_err(|reason| (name, reason.to_string()))
    });
    let zones: BTreeMap<&str, &String> = triggers
        .iter()
        .filter_map(|t| Some((text(t, "trigger_name"), t.get("time_zone_id")?)))
        .collect();
    let jobs = jobs.iter().map(|job| {
        let name = format!("job {} ({})", text(job, "job_id"), text(job, "job_name"));
        let trigger_zone = zones.get(&*format!("{JOB_TRIGGER_PREFIX}{}", text(job, "job_id")));
        convert_job(job, trigger_zone.copied(), options)
            .map_err(|reason| (name, reason.to_string()))
    });
    standalone.chain(jobs).collect()
}

fn text<'a>(row: &'a SqlRow, name: &str) -> &'a str {
    row.get(name).map_or("", String::as_str)
}

fn number(row: &SqlRow, name: &str) -> Option<i64> {
    row.get(name)?.parse().ok()
}

/// Parses a boolean column, whose representation differs between databases.
fn is_true(row: &SqlRow, name: &str) -> bool {
    matches!(text(row, name), "t" | "true" | "1" | "Y" | "y")
}

/// Converts a row of the application's job table.
fn convert_job(
    job: &SqlRow,
    trigger_zone: Option<&String>,
    options: &ConvertOptions,
) -> Result<ImportedSchedule> {
    let zone = match trigger_zone {
        Some(trigger_zone) => trigger_zone.clone().into(),
        None => default_zone(options)?,
    };
    let invoke = convert_invoke(text(job, "invoke_target"))?;
    let name = format!("job-{}", text(job, "job_id"));
    let definition = json!({
        "id": schedule_id(text(job, "job_group"), &name),
        "labels": { "name": label_value(text(job, "job_name")) },
        "crons": [text(job, "cron_expression")],
        "zone": zone,
        "overlap": if text(job, "concurrent") == "1" { "queue_one" } else { "allow" },
        "catch_up": match text(job, "misfire_policy") {
            "1" => json!({ "all": { "window": CATCH_UP_WINDOW } }),
            "3" => json!("skip"),
            _ => json!("once"),
        },
        "target": options.runner.target(&invoke),
    });
    Ok(ImportedSchedule {
        definition,
        paused: text(job, "status") == "1",
    })
}

fn convert_trigger(
    trigger: &SqlRow,
    multiple_schedulers: bool,
    options: &ConvertOptions,
) -> Result<ImportedSchedule> {
    let state = text(trigger, "trigger_state");
    if state == "COMPLETE"
        || trigger
            .get("next_fire_time")
            .is_none_or(|at| at == "-1" || at == "0")
    {
        bail!("the trigger is exhausted and will not fire again");
    }
    if let Some(calendar) = trigger.get("calendar_name") {
        let reason = "is a serialised Java object: list its days in the schedule's `exclude`";
        bail!("its calendar {calendar:?} {reason}");
    }
    let name = text(trigger, "trigger_name");
    let name = match multiple_schedulers {
        // Put the scheduler's name before the trigger's, because Quartz schedulers that share
        // tables may have triggers with the same name.
        true => format!("{}:{name}", text(trigger, "sched_name")),
        false => name.to_owned(),
    };
    let call = format!("{}.execute", text(trigger, "job_class_name"));
    let mut definition = json!({
        "id": schedule_id(text(trigger, "trigger_group"), &name),
        "labels": { "name": label_value(text(trigger, "trigger_name")) },
        "overlap": if is_true(trigger, "is_nonconcurrent") { "queue_one" } else { "allow" },
        "catch_up": match number(trigger, "misfire_instr") {
            Some(-1) => json!({ "all": { "window": CATCH_UP_WINDOW } }),
            Some(2) if text(trigger, "trigger_type") != "SIMPLE" => json!("skip"),
            _ => json!("once"),
        },
        "target": options.runner.target(&convert_invoke(&call)?),
    });
    if let Some(end) = number(trigger, "end_time").filter(|end| *end > 0) {
        definition["end"] = end.into();
    }
    let when = match text(trigger, "trigger_type") {
        "CRON" => cron_timing(trigger, options)?,
        "SIMPLE" => simple_timing(trigger)?,
        "CAL_INT" => calendar_interval_timing(trigger)?,
        "DAILY_I" => daily_interval_timing(trigger, options)?,
        other => bail!("trigger type {other} is not supported"),
    };
    for (name, value) in when {
        definition[name] = value;
    }
    Ok(ImportedSchedule {
        definition,
        paused: state.starts_with("PAUSED"),
    })
}

type TimingFields = Vec<(&'static str, Value)>;

fn cron_timing(trigger: &SqlRow, options: &ConvertOptions) -> Result<TimingFields> {
    let zone = match trigger.get("time_zone_id") {
        Some(zone) => zone.clone().into(),
        None => default_zone(options)?,
    };
    let mut when = vec![
        ("crons", json!([text(trigger, "cron_expression")])),
        ("zone", zone),
    ];
    let start = number(trigger, "start_time").filter(|start| *start > options.now.0 as i64);
    when.extend(start.map(|start| ("start", start.into())));
    Ok(when)
}

/// Returns a fixed interval that starts at the trigger's next fire time.
fn interval_timing(trigger: &SqlRow, period: String) -> TimingFields {
    let next = number(trigger, "next_fire_time").unwrap_or_default();
    vec![("every", period.into()), ("start", next.into())]
}

fn simple_timing(trigger: &SqlRow) -> Result<TimingFields> {
    let value = |name| number(trigger, name).unwrap_or_default();
    let (count, interval) = (value("repeat_count"), value("repeat_interval"));
    let remaining = count + 1 - value("times_triggered");
    if count == 0 || remaining == 1 {
        return Ok(vec![("at", value("next_fire_time").into())]);
    }
    let mut when = interval_timing(trigger, format!("{interval}ms"));
    if count > 0 {
        when.push(("max_runs", remaining.into()));
    }
    Ok(when)
}

/// Converts a calendar-interval trigger: every N days, weeks, months and so on.
fn calendar_interval_timing(trigger: &SqlRow) -> Result<TimingFields> {
    let (count, unit) = (
        number(trigger, "int_prop_1").unwrap_or(1),
        text(trigger, "str_prop_1"),
    );
    let elapsed = match unit {
        "SECOND" => Some(format!("{count}s")),
        "MINUTE" => Some(format!("{count}m")),
        "HOUR" => Some(format!("{count}h")),
        // Quartz treats a day as 24 hours unless `bool_prop_1` (preserve the hour of day across
        // DST) is set, so a fixed interval is equivalent.
        "DAY" if !is_true(trigger, "bool_prop_1") => Some(format!("{count}d")),
        "WEEK" if !is_true(trigger, "bool_prop_1") => Some(format!("{}d", count * 7)),
        _ => None,
    };
    if let Some(elapsed) = elapsed {
        return Ok(interval_timing(trigger, elapsed));
    }
    let zone = text(trigger, "str_prop_2");
    let next = number(trigger, "next_fire_time").unwrap_or_default();
    let next = jiff::Timestamp::from_millisecond(next).and_then(|next| next.in_tz(zone));
    let next = next.map_err(|error| anyhow!("invalid next fire time in {zone:?}: {error}"))?;
    let time = format!("{} {} {}", next.second(), next.minute(), next.hour());
    let cron = match (unit, count) {
        ("DAY", 1) => format!("{time} * * ?"),
        // Quartz numbers Sunday as 1.
        ("WEEK", 1) => format!("{time} ? * {}", next.weekday().to_sunday_one_offset()),
        ("MONTH", 1) if next.day() <= 28 => format!("{time} {} * ?", next.day()),
        ("YEAR", 1) if next.day() <= 28 => format!("{time} {} {} ?", next.day(), next.month()),
        _ => {
            bail!(
                "every {count} {unit} at the same hour has no cron equivalent: create a schedule \
                 that approximates it"
            );
        }
    };
    Ok(vec![("crons", json!([cron])), ("zone", zone.into())])
}

/// Converts a daily-interval trigger: every N minutes or hours between two times of day.
fn daily_interval_timing(trigger: &SqlRow, options: &ConvertOptions) -> Result<TimingFields> {
    let count = number(trigger, "int_prop_1").unwrap_or(1);
    let step = match text(trigger, "str_prop_1") {
        "MINUTE" => count,
        "HOUR" => count * 60,
        _ => 0,
    };
    if step <= 0 || number(trigger, "long_prop_1").is_some_and(|repeat_count| repeat_count >= 0) {
        bail!("an interval in seconds or a daily repeat count has no cron equivalent");
    }
    let times = text(trigger, "str_prop_3").split(',');
    let times: Vec<i64> = times.filter_map(|part| part.parse().ok()).collect();
    let [from_h, from_m, second, to_h, to_m, to_s] = times[..] else {
        bail!("cannot parse the trigger's times of day");
    };
    let (from, to) = (
        from_h * 60 + from_m,
        to_h * 60 + to_m - i64::from(to_s < second),
    );
    // Hours that share the same minutes become one cron expression.
    let mut hours: BTreeMap<i64, Vec<String>> = BTreeMap::new();
    for at in (from..=to).step_by(usize::try_from(step).unwrap_or(1)) {
        hours
            .entry(at / 60)
            .or_default()
            .push((at % 60).to_string());
    }
    let mut hours_by_minutes: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (hour, minutes) in hours {
        hours_by_minutes
            .entry(minutes.join(","))
            .or_default()
            .push(hour.to_string());
    }
    let days = match text(trigger, "str_prop_2") {
        "" => "*",
        days => days,
    };
    let cron = |(minutes, hours): (String, Vec<String>)| {
        format!("{second} {minutes} {} ? * {days}", hours.join(","))
    };
    let crons: Vec<String> = hours_by_minutes.into_iter().map(cron).collect();
    Ok(vec![
        ("crons", json!(crons)),
        ("zone", default_zone(options)?),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calendar::{Plan, PlanSpec};
    use crate::cli::import_tasks_and_schedules::create_schedules::JobRunner;
    use crate::model::Time;

    fn row(columns: &[(&str, &str)]) -> SqlRow {
        let column = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        columns.iter().map(column).collect()
    }

    const NEXT: &str = "2027-01-04T08:30:00.000Z";

    fn options(zone: Option<&str>) -> ConvertOptions {
        ConvertOptions {
            zone: zone.map(str::to_owned),
            runner: JobRunner::Handlers,
            now: Time::parse("2027-01-01T00:00:00Z").unwrap(),
        }
    }

    fn trigger(more: &[(&str, &str)]) -> Result<ImportedSchedule> {
        let next = Time::parse(NEXT).unwrap().0.to_string();
        let base = [
            ("sched_name", "main"),
            ("trigger_group", "com.shop"),
            ("trigger_name", "日报"),
            ("trigger_state", "WAITING"),
            ("next_fire_time", &next),
            ("start_time", "1"),
            ("misfire_instr", "0"),
            ("job_class_name", "com.shop.Report"),
            ("is_nonconcurrent", "t"),
        ];
        convert_trigger(
            &row(&[&base[..], more].concat()),
            false,
            &options(Some("Europe/Berlin")),
        )
    }

    /// Returns the first `count` occurrences of the converted schedule.
    fn times(found: &ImportedSchedule, count: usize) -> Vec<String> {
        let mut spec = found.definition.clone();
        let kept = ["crons", "every", "at", "zone", "start", "end", "max_runs"];
        spec.as_object_mut()
            .unwrap()
            .retain(|name, _| kept.contains(&name.as_str()));
        let spec: PlanSpec = serde_json::from_value(spec).unwrap();
        let plan = Plan::parse("a.b", &spec).unwrap();
        let times = plan.after(options(None).now).take(count);
        times.map(|at| at.to_string()).collect()
    }

    #[test]
    fn converted_triggers_keep_their_fire_times() {
        let cron = [
            ("trigger_type", "CRON"),
            ("cron_expression", "0 30 9 ? * 2"),
            ("time_zone_id", "Europe/Berlin"),
        ];
        let found = trigger(&cron).unwrap();
        assert_eq!(
            times(&found, 2),
            [NEXT, "2027-01-11T08:30:00.000Z"],
            "2 is Monday"
        );
        assert_eq!(found.definition["id"], "com~2eshop.~e6~97~a5~e6~8a~a5");
        assert_eq!(found.definition["labels"]["name"], "日报");
        assert_eq!(
            found.definition["target"]["invoke"],
            "com.shop.Report.execute"
        );
        assert_eq!(found.definition["overlap"], "queue_one");

        let simple = [
            ("trigger_type", "SIMPLE"),
            ("repeat_count", "4"),
            ("repeat_interval", "90000"),
            ("times_triggered", "2"),
        ];
        let simple = trigger(&simple).unwrap();
        assert_eq!(times(&simple, 2), [NEXT, "2027-01-04T08:31:30.000Z"]);
        assert_eq!(simple.definition["max_runs"], 3);
        let once = trigger(&[("trigger_type", "SIMPLE"), ("repeat_count", "0")]).unwrap();
        assert_eq!(times(&once, 2), [NEXT]);

        let weekly = [
            ("trigger_type", "CAL_INT"),
            ("int_prop_1", "1"),
            ("str_prop_1", "WEEK"),
            ("str_prop_2", "Europe/Berlin"),
            ("bool_prop_1", "1"),
        ];
        assert_eq!(
            times(&trigger(&weekly).unwrap(), 2),
            [NEXT, "2027-01-11T08:30:00.000Z"]
        );

        let daily = [
            ("trigger_type", "DAILY_I"),
            ("int_prop_1", "45"),
            ("str_prop_1", "MINUTE"),
            ("str_prop_2", "2,3"),
            ("str_prop_3", "9,30,0,11,0,0"),
            ("long_prop_1", "-1"),
        ];
        let daily = trigger(&daily).unwrap();
        let expected = [
            NEXT,
            "2027-01-04T09:15:00.000Z",
            "2027-01-04T10:00:00.000Z",
            "2027-01-05T08:30:00.000Z",
        ];
        assert_eq!(times(&daily, 4), expected);
    }

    #[test]
    fn explains_unsupported_triggers() {
        for (more, reason) in [
            (("trigger_state", "COMPLETE"), "exhausted"),
            (("calendar_name", "holidays"), "holidays"),
            (("trigger_type", "BLOB"), "BLOB"),
        ] {
            let error = trigger(&[more]).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
        let cron = row(&[("cron_expression", "0 0 1 * * ?")]);
        assert!(
            super::cron_timing(&cron, &options(None))
                .unwrap_err()
                .to_string()
                .contains("--zone")
        );
    }

    #[test]
    fn job_table_takes_precedence_over_triggers() {
        let triggers = [row(&[
            ("trigger_name", "TASK_CLASS_NAME7"),
            ("trigger_group", "DEFAULT"),
            ("time_zone_id", "Asia/Shanghai"),
        ])];
        let job = |more: &[(&str, &str)]| {
            let base = [
                ("job_id", "7"),
                ("job_name", "系统默认（无参）"),
                ("job_group", "DEFAULT"),
                ("invoke_target", "demoTask.run('a', 2l)"),
                ("cron_expression", "0/10 * * * * ?"),
                ("misfire_policy", "3"),
                ("concurrent", "1"),
                ("status", "1"),
            ];
            row(&[&base[..], more].concat())
        };
        let jobs = [
            job(&[]),
            job(&[("job_id", "8"), ("invoke_target", "/notice/getMessage")]),
        ];
        let converted = convert(&triggers, &jobs, &options(Some("UTC")));
        let [Ok(found), Err((name, reason))] = &converted[..] else {
            panic!("{converted:?}")
        };
        assert_eq!(
            found.definition,
            json!({
                "id": "DEFAULT.job-7", "labels": { "name": "系统默认（无参）" },
                "crons": ["0/10 * * * * ?"], "zone": "Asia/Shanghai",
                "overlap": "queue_one", "catch_up": "skip",
                "target": { "invoke": "demoTask.run(\"a\", 2L)" },
            })
        );
        assert!(found.paused && name.starts_with("job 8") && reason.contains("/notice/getMessage"));
    }
}
