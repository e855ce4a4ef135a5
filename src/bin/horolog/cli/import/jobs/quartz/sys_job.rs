//! Converts the rows of an application's own job table, as RuoYi and its derivatives keep it.
//!
//! The application recreates its Quartz triggers from this table at every start. So the table takes
//! precedence, and a trigger supplies only the time zone and the next fire time.

use anyhow::{Result, bail};

use super::QuartzTrigger;
use super::timing::cron_timing;
use super::zone::zone_name;
use crate::cli::import::database::DatabaseArgs;
use crate::cli::import::jobs::invoke::convert_invoke;
use crate::cli::import::jobs::job::{ConvertedJobs, ImportedSchedule, JobOptions, SourceJob};
use crate::cli::import::jobs::tables::{JobTable, JobTables};
use horolog::bridge::sql::SqlRow;
use horolog::model::Argument;

/// The name of a row's trigger is this prefix and its `job_id`.
const TRIGGER_PREFIX: &str = "TASK_CLASS_NAME";
/// In the stock table, this code means both "paused" and "no overlap".
const DEFAULT_CODE: &str = "1";
/// Words with which a column's comment describes the code that switches something off.
const OFF_WORDS: [&str; 12] = [
    "暂停",
    "停",
    "禁",
    "关",
    "否",
    "不允许",
    "paus",
    "stop",
    "disab",
    "inactiv",
    "forbid",
    "disallow",
];

/// The values that mean "off" in the columns `status` and `concurrent`.
struct Codes {
    paused: String,
    no_overlap: String,
}

/// Returns the `job_id` of the row for which the application created a trigger.
pub fn job_id_of<'a>(trigger: &QuartzTrigger<'a>) -> Option<&'a str> {
    let name = trigger.row.text("trigger_name").trim_start_matches('_');
    Some(name.strip_prefix(TRIGGER_PREFIX)?.trim_start_matches('_'))
}

/// Converts every row, and removes its trigger from `triggers`.
pub async fn read(
    tables: &mut JobTables,
    name: &str,
    triggers: &mut Vec<QuartzTrigger<'_>>,
    args: &DatabaseArgs,
    options: &JobOptions,
) -> Result<ConvertedJobs> {
    let mut table = tables.read(name).await?;
    table.rows.sort_by_key(|row| row.number("job_id"));
    let codes = Codes {
        paused: off_code(
            tables,
            &table,
            "status",
            ("--paused-code", &args.paused_code),
        )
        .await?,
        no_overlap: off_code(
            tables,
            &table,
            "concurrent",
            ("--no-overlap-code", &args.no_overlap_code),
        )
        .await?,
    };
    let jobs = table.rows.iter().map(|row| {
        let own: Vec<QuartzTrigger> = triggers
            .extract_if(.., |trigger| job_id_of(trigger) == row.get("job_id"))
            .collect();
        let group = row.get("job_group").unwrap_or("DEFAULT");
        SourceJob {
            name: format!("job {} ({})", row.text("job_id"), row.text("job_name")),
            group: group.to_owned(),
            schedule: convert(row, group, own.first(), &codes, options),
        }
    });
    let note = format!(
        "{name}: status {} is read as paused, and concurrent {} as no overlap; see --paused-code and --no-overlap-code",
        codes.paused, codes.no_overlap
    );
    Ok(ConvertedJobs {
        jobs: jobs.collect(),
        notes: vec![note],
    })
}

/// Returns the code from the flag, or else the default unless the column's comment contradicts it.
async fn off_code(
    tables: &mut JobTables,
    table: &JobTable,
    column: &str,
    (flag, given): (&str, &Option<String>),
) -> Result<String> {
    if let Some(code) = given {
        return Ok(code.clone());
    }
    let comment = tables
        .column_comment(table, column)
        .await
        .unwrap_or_default();
    match off_code_in(&comment) {
        Some(code) if code != DEFAULT_CODE => bail!(
            "the comment on {}.{column} is {comment:?}, unlike in the stock table: if it is right, pass {flag} {code}, and otherwise {flag} {DEFAULT_CODE}",
            table.name
        ),
        _ => Ok(DEFAULT_CODE.to_owned()),
    }
}

/// Finds the digit that a comment such as `状态（0正常 1暂停）` describes as switched off.
fn off_code_in(comment: &str) -> Option<&str> {
    let digits = comment.matches(|c: char| c.is_ascii_digit());
    let meanings = comment
        .split(|c: char| c.is_ascii_digit())
        .skip(1)
        .map(str::to_lowercase);
    let mut codes = digits.zip(meanings);
    codes
        .find(|(_, meaning)| OFF_WORDS.iter().any(|word| meaning.contains(word)))
        .map(|(digit, _)| digit)
}

fn convert(
    row: &SqlRow,
    group: &str,
    trigger: Option<&QuartzTrigger>,
    codes: &Codes,
    options: &JobOptions,
) -> Result<ImportedSchedule> {
    let Some(id) = row.get("job_id") else {
        bail!("the row has no job_id")
    };
    let mut schedule = ImportedSchedule::new(
        group,
        &format!("job-{id}"),
        row.text("job_name"),
        row.get("remark"),
    );
    schedule.set_target(&invoke_target(row)?, None, options);
    let zone = trigger.and_then(|trigger| trigger.detail?.0.get("time_zone_id"));
    cron_timing(
        row.text("cron_expression"),
        zone_name(zone, options)?,
        &mut schedule,
        options.now,
    )?;
    schedule.next_fire = trigger.and_then(|trigger| trigger.time("next_fire_time"));
    schedule.stored_in = trigger.map(QuartzTrigger::stored_in);
    match row.text("misfire_policy") {
        "1" => schedule.catch_up_all(),
        "3" => schedule.definition["catch_up"] = "skip".into(),
        _ => schedule.definition["catch_up"] = "once".into(),
    }
    schedule.definition["overlap"] = "allow".into();
    // Versions without this column never run a job concurrently.
    if !row.0.contains_key("concurrent") || row.text("concurrent") == codes.no_overlap {
        schedule.forbid_overlap()?;
    }
    let status = row.text("status");
    schedule.paused = status == codes.paused;
    if !schedule.paused && !["0", "1"].contains(&status) {
        schedule.hold("state", &format!("its status {status:?} is unknown"));
    } else if trigger.is_some_and(|trigger| trigger.is_paused() != schedule.paused) {
        schedule.hold("state", &format!("its status {status} contradicts the state of its Quartz trigger, so check --paused-code"));
    }
    Ok(schedule)
}

fn invoke_target(row: &SqlRow) -> Result<String> {
    let (None, Some(method)) = (row.get("invoke_target"), row.get("method_name")) else {
        return convert_invoke(row.text("invoke_target"));
    };
    // Early versions use the job's name as the bean's, and pass at most one string.
    let call = convert_invoke(&format!(
        "{}.{method}",
        row.get("bean_name").unwrap_or(row.text("job_name"))
    ))?;
    Ok(match row.get("method_params").or(row.get("params")) {
        Some(argument) => format!("{call}({})", Argument::Text(argument.to_owned())),
        None => call,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_codes_from_comments() {
        for (comment, expected) in [
            ("状态（0正常 1暂停）", Some("1")),
            ("是否并发执行（0允许 1禁止）", Some("1")),
            ("状态 0:停止 1:运行", Some("0")),
            ("0 = Disabled, 1 = enabled", Some("0")),
            ("status", None),
        ] {
            assert_eq!(off_code_in(comment), expected, "{comment}");
        }
    }
}
