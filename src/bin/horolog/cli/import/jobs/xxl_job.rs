//! Converts XXL-JOB jobs to schedules. Reads the timing from the `schedule_conf` column, or from
//! `job_cron` before XXL-JOB 2.3.

use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};

use super::columns::{Layout, MappedTable, code_of};
use super::job::{
    ConvertedJobs, ImportedSchedule, JobOptions, JobRunner, SourceJob, StoredTrigger,
};
use super::quartz::cron_timing;
use super::soft_delete::{self, DELETED_NAMES, is_deleted};
use super::tables::JobTables;
use crate::cli::import::database::ColumnMapping;
use horolog::bridge::sql::SqlRow;
use horolog::model::limits::TEMPLATES_MAX;
use horolog::model::{Argument, Invoke, Span, Time};

const LAYOUT: Layout = Layout {
    fields: &[
        &["id"],
        &["job_group"],
        &["job_desc", "name"],
        &["alarm_email"],
        &["schedule_type"],
        &["schedule_conf"],
        &["job_cron"],
        &["misfire_strategy"],
        &["executor_route_strategy"],
        &["executor_handler"],
        &["executor_param"],
        &["executor_block_strategy"],
        &["executor_timeout"],
        &["executor_fail_retry_count"],
        &["glue_type"],
        &["child_jobid"],
        &["trigger_status"],
        &["trigger_next_time"],
        DELETED_NAMES,
    ],
    required: &[
        &["id"],
        &["executor_handler"],
        &["schedule_type", "job_cron"],
    ],
    ignored: &[
        "author",
        "glue_source",
        "glue_remark",
        "glue_updatetime",
        "trigger_last_time",
    ],
};
/// The bean under which handlers are invoked.
const BEAN: &str = "xxl";
/// XXL-JOB looks for failed runs at this interval.
const RETRY_DELAY: Span = Span::seconds(10);
/// The only occurrence of a job that is started by hand, because a schedule needs one.
const FAR_FUTURE: &str = "2099-01-01T00:00:00Z";

pub async fn read(
    tables: &mut JobTables,
    mappings: &[ColumnMapping],
    options: &JobOptions,
) -> Result<ConvertedJobs> {
    let mut table = MappedTable::read(tables, "xxl_job_info", &LAYOUT, mappings).await?;
    soft_delete::check_comment(tables, &table).await?;
    table.rows.sort_by_key(|row| row.number("id"));
    let executors = tables.read("xxl_job_group").await?.rows;
    let jobs = table.rows.iter().map(|row| {
        let executor = executors
            .iter()
            .find(|executor| executor.get("id") == row.get("job_group"));
        let group = executor
            .and_then(|executor| executor.get("app_name").or(executor.get("appname")))
            .unwrap_or("xxl-job");
        SourceJob {
            name: format!("job {} ({})", row.text("id"), row.text("job_desc")),
            group: group.to_owned(),
            schedule: convert(row, group, &table, options),
        }
    });
    let mut notes = vec!["XXL-JOB handlers need a small change to run here (docs/guides/migrating.md). Routing strategies are dropped, and a run counts as missed after 1m instead of 5s".to_owned()];
    notes.extend(table.unknown_columns_note());
    if let JobRunner::Url(_) = options.runner {
        notes.push("warning: --call cannot drive an XXL-JOB executor. It would respond with 200 and run nothing, so every run would look successful".to_owned());
    }
    Ok(ConvertedJobs {
        jobs: jobs.collect(),
        notes,
    })
}

fn is_sharded(row: &SqlRow) -> bool {
    row.text("executor_route_strategy") == "SHARDING_BROADCAST"
}

fn timeout_of(row: &SqlRow) -> Option<Span> {
    let seconds = u32::try_from(row.number("executor_timeout")?).ok()?;
    (seconds > 0).then(|| Span::seconds(seconds.into()))
}

fn retry_of(row: &SqlRow) -> Value {
    match row.number("executor_fail_retry_count") {
        Some(retries @ 1..) => {
            json!({ "attempts": retries + 1, "backoff": { "fixed": RETRY_DELAY } })
        }
        _ => json!({ "attempts": 1 }),
    }
}

fn convert(
    row: &SqlRow,
    group: &str,
    table: &MappedTable,
    options: &JobOptions,
) -> Result<ImportedSchedule> {
    let id = format!("job-{}", row.text("id"));
    let name = row.get("job_desc").unwrap_or(&id);
    let mut schedule = ImportedSchedule::new(options.schedule_id(group, &id)?, name, None);
    soft_delete::check_live(row, table, schedule.id())?;
    let invoke = invoke_target(row)?;
    schedule.set_target(&invoke, timeout_of(row), options);
    let method = invoke.parse::<Invoke>()?.method().to_owned();
    if method != row.text("executor_handler") {
        schedule.differs(
            "target",
            format!(
                "its handler {:?} is invoked as {BEAN}.{method}",
                row.text("executor_handler")
            ),
        );
    }
    schedule.paused = code_of(row, "trigger_status") == "0";
    let peers = table
        .rows
        .iter()
        .filter(|other| other.get("job_group") == row.get("job_group") && !is_deleted(other));
    let mut handlers = peers.map(|other| other.text("executor_handler").trim());
    if let Some(other) = handlers
        .find(|other| *other != row.text("executor_handler").trim() && method_name(other) == method)
    {
        schedule.hold("target", &format!("the handler {other:?} is also invoked as {BEAN}.{method}, so one needs another name"));
    }
    schedule.next_fire = row
        .number("trigger_next_time")
        .filter(|next| *next > 0)
        .map(|next| Time(next as u64));
    let column = |field: &str| table.source(field).unwrap_or(field).to_owned();
    schedule.stored_in = Some(StoredTrigger {
        table: table.name.clone(),
        column: column("trigger_next_time"),
        key: vec![(column("id"), row.text("id").to_owned())],
        uses_ticks: false,
        when_finished: format!(
            "{} = 0, {} = 0",
            column("trigger_status"),
            column("trigger_next_time")
        ),
        counter: None,
    });
    let definition = &mut schedule.definition;
    definition["retry"] = retry_of(row);
    definition["overlap"] = match row.text("executor_block_strategy") {
        "DISCARD_LATER" => "skip",
        "COVER_EARLY" => "cancel_running",
        _ => "queue_all",
    }
    .into();
    definition["catch_up"] = if row.text("misfire_strategy") == "FIRE_ONCE_NOW" {
        "once"
    } else {
        "skip"
    }
    .into();
    match row.text("schedule_type") {
        "" => cron_timing(
            row.text("job_cron"),
            options.default_zone()?,
            &mut schedule,
            options.now,
        )?,
        "CRON" => cron_timing(
            row.text("schedule_conf"),
            options.default_zone()?,
            &mut schedule,
            options.now,
        )?,
        kind @ ("FIX_RATE" | "FIX_DELAY") => {
            let field = if kind == "FIX_RATE" {
                "every"
            } else {
                "fixed_delay"
            };
            definition[field] = format!("{}s", row.text("schedule_conf").trim()).into();
            // Counting from the next trigger time keeps a daily job's time of day.
            definition["start"] = json!(schedule.next_fire.unwrap_or(options.now));
        }
        "NONE" => {
            definition["at"] = FAR_FUTURE.into();
            schedule.paused = true;
            schedule.next_fire = None;
            schedule.differs(
                "times",
                "it has no schedule, so it stays paused; start it with `horolog schedule run`",
            );
        }
        other => bail!("schedule type {other} is not supported"),
    }
    if is_sharded(row) {
        schedule.hold(
            "target",
            "it ran on every executor, and now runs once, so its handler must process all shards",
        );
    }
    if let Some(addresses) = row.get("alarm_email") {
        schedule.differs(
            "other",
            format!("failures are no longer mailed to {addresses}"),
        );
    }
    chain_children(row, table, &mut schedule, options)?;
    Ok(schedule)
}

/// Makes the jobs that follow a successful run its follow-up tasks.
fn chain_children(
    row: &SqlRow,
    table: &MappedTable,
    schedule: &mut ImportedSchedule,
    options: &JobOptions,
) -> Result<()> {
    let mut chain = Vec::new();
    let mut parents = vec![row];
    let mut branches = false;
    while let Some(parent) = parents.pop() {
        let ids: Vec<&str> = parent
            .text("child_jobid")
            .split(',')
            .map(str::trim)
            .filter(|id| !id.is_empty())
            .collect();
        branches |= ids.len() > 1;
        for id in ids {
            let Some(child) = table.rows.iter().find(|row| row.text("id") == id) else {
                schedule.differs("target", format!("its child job {id} does not exist"));
                continue;
            };
            if is_deleted(child) {
                schedule.differs(
                    "target",
                    format!("its child job {id} is deleted, and does not run"),
                );
                continue;
            }
            if chain.len() == TEMPLATES_MAX {
                bail!("its child jobs form a cycle, or are more than {TEMPLATES_MAX}");
            }
            if is_sharded(child) {
                schedule.hold(
                    "target",
                    &format!("its child job {id} ran on every executor, and now runs once"),
                );
            }
            chain.push(child);
            parents.push(child);
        }
    }
    let mut next = None;
    for child in chain.iter().rev() {
        let target = follow_up_target(child, options)
            .with_context(|| format!("its child job {} cannot be imported", child.text("id")))?;
        next = Some(json!({ "target": target, "retry": retry_of(child), "on_success": next }));
    }
    if let Some(next) = next {
        schedule.definition["on_success"] = next;
        let ids: Vec<&str> = chain.iter().map(|child| child.text("id")).collect();
        let order = if branches {
            ", one after the other and only until one fails"
        } else {
            ""
        };
        schedule.differs("target", format!("its child jobs ({}) run as follow-up tasks{order}, regardless of their own block strategy", ids.join(", ")));
    }
    Ok(())
}

fn follow_up_target(row: &SqlRow, options: &JobOptions) -> Result<Value> {
    let invoke = invoke_target(row)?;
    let (timeout, _) = options.timeout_for(timeout_of(row));
    let JobRunner::Url(url) = &options.runner else {
        return Ok(options.runner.target(&invoke, timeout));
    };
    // Only a schedule's own target can combine `invoke` with `url`.
    let arguments = Vec::from_iter(
        row.get("executor_param")
            .map(|text| json!({ "type": "text", "value": text })),
    );
    let body = json!({ "arguments": arguments, "bean": BEAN, "method": invoke.parse::<Invoke>()?.method(), "params": {} });
    Ok(json!({ "http": { "url": url, "body": body, "timeout": timeout } }))
}

/// Builds the call of a job's handler: `order-close` becomes `xxl.order_close`, and the job's
/// parameter is passed as a string.
fn invoke_target(row: &SqlRow) -> Result<String> {
    if !matches!(row.text("glue_type"), "BEAN" | "") {
        bail!("script jobs ({}) are not supported", row.text("glue_type"));
    }
    let handler = row.get("executor_handler").context("it names no handler")?;
    let method = method_name(handler);
    Ok(match row.get("executor_param") {
        Some(param) => format!("{BEAN}.{method}({})", Argument::Text(param.to_owned())),
        None => format!("{BEAN}.{method}"),
    })
}

fn method_name(handler: &str) -> String {
    let method = handler
        .trim()
        .replace(|c: char| !c.is_alphanumeric() && c != '$', "_");
    if method.starts_with(char::is_numeric) {
        format!("_{method}")
    } else {
        method
    }
}
