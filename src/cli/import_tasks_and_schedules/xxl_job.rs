//! Converts XXL-JOB jobs to schedules. Reads the timing from the `schedule_conf` column, or from
//! `job_cron` before XXL-JOB 2.3.

use anyhow::{Context as _, Result, anyhow, bail};
use serde_json::{Value, json};

use super::create_schedules::{ImportedSchedule, label_value, schedule_id};
use super::database::{ConversionResults, ConvertOptions};
use crate::bridge::sql::SqlRow;
use crate::model::Argument;

/// Converts every job.
pub fn convert(jobs: &[SqlRow], groups: &[SqlRow], options: &ConvertOptions) -> ConversionResults {
    let converted = jobs.iter().map(|job| {
        let text = |name: &str| job.get(name).map_or("", String::as_str);
        let name = format!("job {} ({})", text("id"), text("job_desc"));
        convert_job(job, groups, options).map_err(|reason| (name, reason.to_string()))
    });
    converted.collect()
}

fn convert_job(
    job: &SqlRow,
    groups: &[SqlRow],
    options: &ConvertOptions,
) -> Result<ImportedSchedule> {
    let text = |name: &str| job.get(name).map_or("", String::as_str);
    let number = |name: &str| text(name).parse::<u64>().unwrap_or(0);
    if !matches!(text("glue_type"), "BEAN" | "") {
        bail!("script jobs ({}) are not supported", text("glue_type"));
    }
    let group = groups
        .iter()
        .find(|group| group.get("id") == job.get("job_group"));
    let group = group.and_then(|group| group.get("app_name"));
    let group = group.map_or("xxl-job", String::as_str);
    let mut definition = json!({
        "id": schedule_id(group, &format!("job-{}", text("id"))),
        "labels": { "name": label_value(text("job_desc")) },
        "overlap": match text("executor_block_strategy") {
            "DISCARD_LATER" => "skip",
            "COVER_EARLY" => "cancel_running",
            _ => "queue_all",
        },
        "catch_up": match text("misfire_strategy") {
            "FIRE_ONCE_NOW" => "once",
            _ => "skip",
        },
        "target": options.runner.target(&invoke_target(job)?),
    });
    let cron = match text("schedule_type") {
        "" => text("job_cron"),
        "CRON" => text("schedule_conf"),
        "FIX_RATE" => {
            let seconds = text("schedule_conf");
            // Count the interval from the job's next trigger time in XXL-JOB, so that a daily job
            // keeps its time of day.
            definition["every"] = format!("{seconds}s").into();
            if number("trigger_next_time") > 0 {
                definition["start"] = number("trigger_next_time").into();
            }
            ""
        }
        "NONE" => bail!("the job has no schedule and is only triggered manually"),
        other => bail!("schedule type {other} is not supported"),
    };
    if !cron.is_empty() {
        definition["crons"] = json!([cron]);
        definition["zone"] = default_zone(options)?;
    }
    if number("executor_timeout") > 0 {
        definition["target"]["timeout"] = format!("{}s", number("executor_timeout")).into();
    }
    let retries = number("executor_fail_retry_count");
    definition["retry"] = json!({ "attempts": retries + 1 });
    Ok(ImportedSchedule {
        definition,
        paused: text("trigger_status") == "0",
    })
}

/// Returns the time zone in which the old scheduler evaluated its cron expressions.
pub fn default_zone(options: &ConvertOptions) -> Result<Value> {
    let reason = "the table has no time zone: pass the zone of the old servers with --zone";
    options.zone.clone().map(Value::from).context(reason)
}

/// Builds the handler call for an XXL-JOB job. Its handler `demoJobHandler` becomes
/// `xxl.demoJobHandler`, and the job's parameter is passed as a string argument.
fn invoke_target(job: &SqlRow) -> Result<String> {
    let handler = job.get("executor_handler").map_or("", String::as_str);
    let param = job.get("executor_param").filter(|param| !param.is_empty());
    let call = match param {
        Some(param) => format!("xxl.{handler}({})", Argument::Text(param.clone())),
        None => format!("xxl.{handler}"),
    };
    match call.parse::<crate::model::Invoke>() {
        Ok(_) => Ok(call),
        Err(error) => Err(anyhow!(
            "handler {handler:?} is not a valid invoke target: {error}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::import_tasks_and_schedules::create_schedules::JobRunner;
    use crate::model::Time;

    fn row(columns: &[(&str, &str)]) -> SqlRow {
        let column = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        columns.iter().map(column).collect()
    }

    fn convert_with(more: &[(&str, &str)]) -> Result<ImportedSchedule> {
        let base = [
            ("id", "7"),
            ("job_group", "2"),
            ("job_desc", "每日报表（东区）"),
            ("glue_type", "BEAN"),
            ("executor_handler", "reportHandler"),
            ("executor_param", "a \"b\""),
            ("executor_block_strategy", "SERIAL_EXECUTION"),
            ("executor_fail_retry_count", "2"),
            ("trigger_status", "1"),
        ];
        let options = ConvertOptions {
            zone: Some("Asia/Shanghai".into()),
            runner: JobRunner::Handlers,
            now: Time(0),
        };
        let groups = [row(&[("id", "2"), ("app_name", "shop-executor")])];
        convert_job(&row(&[&base[..], more].concat()), &groups, &options)
    }

    #[test]
    fn converts_job_to_schedule() {
        let cron = [("schedule_type", "CRON"), ("schedule_conf", "0 0 2 * * ?")];
        let found = convert_with(&cron).unwrap();
        assert_eq!(
            found.definition,
            json!({
                "id": "shop-executor.job-7", "labels": { "name": "每日报表（东区）" },
                "crons": ["0 0 2 * * ?"], "zone": "Asia/Shanghai",
                "overlap": "queue_all", "catch_up": "skip", "retry": { "attempts": 3 },
                "target": { "invoke": "xxl.reportHandler(\"a \\\"b\\\"\")" },
            })
        );
        assert!(
            !found.paused
                && convert_with(&[("job_cron", "0 0 2 * * ?"), ("trigger_status", "0")])
                    .unwrap()
                    .paused
        );
        let daily = [
            ("schedule_type", "FIX_RATE"),
            ("schedule_conf", "86400"),
            ("trigger_next_time", "1798772400000"),
        ];
        let daily = convert_with(&daily).unwrap().definition;
        assert_eq!(
            (&daily["every"], &daily["start"]),
            (&"86400s".into(), &1_798_772_400_000u64.into())
        );
        for bad in [
            ("schedule_type", "NONE"),
            ("glue_type", "GLUE_SHELL"),
            ("executor_handler", ""),
        ] {
            assert!(convert_with(&[bad]).is_err(), "{bad:?}");
        }
    }
}
