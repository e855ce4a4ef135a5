//! Converts Quartz triggers to schedules, which invoke `<job class>.execute` with the job data.
//!
//! Many applications keep what each job calls in a table of their own, and give Quartz one generic
//! job class. For those jobs that table takes precedence (`sys_job.rs`).

mod compared_period;
mod daily_interval;
mod job_data;
mod row_state;
mod row_target;
mod run_limit;
mod sys_job;
mod timing;
mod zone;

use anyhow::{Result, bail};
use std::collections::{BTreeMap, BTreeSet};

use super::invoke::convert_invoke;
use super::job::{ConvertedJobs, ImportedSchedule, JobOptions, SourceJob, StoredTrigger};
use super::tables::{JobTable, JobTables};
use crate::cli::import::database::DatabaseArgs;
use horolog::bridge::sql::SqlRow;
use horolog::model::Time;

pub use job_data::CONTEXT_FIELD;
pub use timing::cron_timing;

const DEFAULT_PRIORITY: i64 = 5;
/// The Unix epoch in .NET ticks, which are 100 ns long and count from the year 1.
const EPOCH_TICKS: i64 = 621_355_968_000_000_000;
const TICKS_PER_MILLISECOND: i64 = 10_000;

pub fn to_ticks(time: Time) -> i64 {
    EPOCH_TICKS + time.0 as i64 * TICKS_PER_MILLISECOND
}

/// A trigger's rows.
pub struct QuartzTrigger<'a> {
    pub row: &'a SqlRow,
    /// Its row in the table for its type, and that table.
    pub detail: Option<(&'a SqlRow, &'a str)>,
    job: Option<&'a SqlRow>,
    table: &'a str,
}

impl QuartzTrigger<'_> {
    /// Returns whether Quartz.NET wrote the trigger.
    fn uses_ticks(&self) -> bool {
        self.row
            .number("start_time")
            .is_some_and(|start| start >= EPOCH_TICKS)
    }

    pub fn time(&self, column: &str) -> Option<Time> {
        let millis = match self.row.number(column)? {
            ticks @ EPOCH_TICKS.. => (ticks - EPOCH_TICKS) / TICKS_PER_MILLISECOND,
            millis => millis,
        };
        (millis > 0).then_some(Time(millis as u64))
    }

    pub fn is_paused(&self) -> bool {
        self.row.text("trigger_state").starts_with("PAUSED")
    }

    fn forbids_overlap(&self) -> bool {
        // Quartz 1 has one flag for this and for saving the job data.
        self.job
            .is_some_and(|job| job.is_true("is_nonconcurrent") || job.is_true("is_stateful"))
    }

    pub fn stored_in(&self) -> StoredTrigger {
        let key = [
            ("SCHED_NAME", "sched_name"),
            ("TRIGGER_GROUP", "trigger_group"),
            ("TRIGGER_NAME", "trigger_name"),
        ];
        let counter = self.detail.and_then(|(detail, table)| {
            let column = if self.row.text("trigger_type") == "SIMPLE" {
                "TIMES_TRIGGERED"
            } else {
                "INT_PROP_2"
            };
            Some((
                table.to_owned(),
                column,
                detail.number(&column.to_lowercase())?,
            ))
        });
        StoredTrigger {
            table: self.table.to_owned(),
            column: "NEXT_FIRE_TIME".to_owned(),
            key: key
                .into_iter()
                .filter_map(|(name, column)| {
                    Some((name.to_owned(), self.row.get(column)?.to_owned()))
                })
                .collect(),
            uses_ticks: self.uses_ticks(),
            when_finished: "TRIGGER_STATE = 'COMPLETE', NEXT_FIRE_TIME = -1".to_owned(),
            counter,
        }
    }
}

/// Returns the scheduler, group and name of a row's `job` or `trigger`.
fn key_of<'a>(row: &'a SqlRow, kind: &str) -> [&'a str; 3] {
    [
        row.text("sched_name"),
        row.text(&format!("{kind}_group")),
        row.text(&format!("{kind}_name")),
    ]
}

#[derive(Default)]
struct QuartzTables {
    triggers: JobTable,
    jobs: JobTable,
    details: Vec<JobTable>,
}

impl QuartzTables {
    async fn read(tables: &mut JobTables, prefix: &str) -> Result<QuartzTables> {
        let triggers = tables.read(&format!("{prefix}TRIGGERS")).await?;
        let jobs = tables.read(&format!("{prefix}JOB_DETAILS")).await?;
        let mut details = Vec::new();
        for (table, types) in [
            ("CRON", &["CRON"][..]),
            ("SIMPLE", &["SIMPLE"]),
            ("SIMPROP", &["CAL_INT", "DAILY_I"]),
        ] {
            if triggers
                .rows
                .iter()
                .any(|row| types.contains(&row.text("trigger_type")))
            {
                details.push(tables.read(&format!("{prefix}{table}_TRIGGERS")).await?);
            }
        }
        Ok(QuartzTables {
            triggers,
            jobs,
            details,
        })
    }

    fn join(&self) -> Vec<QuartzTrigger<'_>> {
        let jobs: BTreeMap<_, _> = self
            .jobs
            .rows
            .iter()
            .map(|row| (key_of(row, "job"), row))
            .collect();
        let details = self.details.iter().flat_map(|table| {
            table
                .rows
                .iter()
                .map(|row| (key_of(row, "trigger"), (row, table.name.as_str())))
        });
        let details: BTreeMap<_, _> = details.collect();
        let triggers = self.triggers.rows.iter().map(|row| QuartzTrigger {
            row,
            detail: details.get(&key_of(row, "trigger")).copied(),
            job: jobs.get(&key_of(row, "job")).copied(),
            table: &self.triggers.name,
        });
        let mut triggers: Vec<QuartzTrigger> = triggers.collect();
        triggers.sort_by_key(|trigger| key_of(trigger.row, "trigger"));
        triggers
    }
}

/// Converts every row of the job table, and every trigger that was not created from such a row.
pub async fn read(
    tables: &mut JobTables,
    args: &DatabaseArgs,
    options: &JobOptions,
) -> Result<ConvertedJobs> {
    if args.jobs.is_none() && !args.column.is_empty() {
        bail!("--column applies to the application's job table: name that table with --jobs");
    }
    let mut converted = ConvertedJobs::default();
    let quartz = match QuartzTables::read(tables, &args.prefix).await {
        Err(error) if args.jobs.is_some() => {
            converted
                .notes
                .push(format!("reading only the job table; {error}"));
            QuartzTables::default()
        }
        read => read?,
    };
    let mut triggers = quartz.join();
    let has_several_schedulers = triggers
        .iter()
        .any(|trigger| trigger.row.get("sched_name") != triggers[0].row.get("sched_name"));
    let mut triggers_per_job = BTreeMap::new();
    for trigger in &triggers {
        *triggers_per_job
            .entry(key_of(trigger.row, "job"))
            .or_insert(0) += 1;
    }
    let untriggered = quartz
        .jobs
        .rows
        .iter()
        .map(|row| key_of(row, "job"))
        .filter(|key| !triggers_per_job.contains_key(key));
    let untriggered: BTreeSet<String> = untriggered
        .map(|[_, group, name]| format!("{group}.{name}"))
        .collect();
    if !untriggered.is_empty() {
        converted.notes.push(format!(
            "these jobs have no trigger and get no schedule: {}",
            Vec::from_iter(untriggered).join(", ")
        ));
    }
    let rows = match &args.jobs {
        Some(table) => sys_job::read(tables, table, &mut triggers, args, options).await?,
        None => ConvertedJobs::default(),
    };
    if args.jobs.is_none()
        && triggers
            .iter()
            .any(|trigger| sys_job::renren_id_of(trigger).is_some())
    {
        converted.notes.push("triggers named TASK_ usually belong to the application's job table, such as sys_job or schedule_job, which says what they call: name it with --jobs".to_owned());
    }
    converted.jobs.extend(triggers.iter().map(|trigger| {
        let [scheduler, group, name] = key_of(trigger.row, "trigger");
        // Schedulers that share tables may have triggers with the same name.
        let id = if has_several_schedulers {
            format!("{scheduler}:{name}")
        } else {
            name.to_owned()
        };
        let is_shared = triggers_per_job[&key_of(trigger.row, "job")] > 1;
        SourceJob {
            name: format!("{group}.{id}"),
            group: group.to_owned(),
            schedule: convert(trigger, &id, is_shared, options),
        }
    }));
    converted.jobs.extend(rows.jobs);
    converted.notes.extend(rows.notes);
    Ok(converted)
}

/// `is_shared` says whether other triggers fire the same job.
fn convert(
    trigger: &QuartzTrigger,
    id: &str,
    is_shared: bool,
    options: &JobOptions,
) -> Result<ImportedSchedule> {
    let row = trigger.row;
    let state = trigger.row.text("trigger_state");
    let Some(next_fire) = trigger
        .time("next_fire_time")
        .filter(|_| state != "COMPLETE")
    else {
        bail!("the trigger is exhausted and will not fire again");
    };
    if let Some(calendar) = row.get("calendar_name") {
        bail!(
            "its calendar {calendar:?} is a serialised Java object: list its days in the schedule's `exclude`"
        );
    }
    if sys_job::ruoyi_id_of(trigger).is_some() {
        bail!(
            "it belongs to a row of the application's job table: name that table with --jobs, and check that the row exists"
        );
    }
    let Some(job) = trigger.job else {
        bail!("its job does not exist")
    };
    let remark = row.get("description").or(job.get("description"));
    let mut schedule = ImportedSchedule::new(
        options.schedule_id(row.text("trigger_group"), id)?,
        row.get("trigger_name").unwrap_or(id),
        remark,
    );
    schedule.next_fire = Some(next_fire);
    schedule.stored_in = Some(trigger.stored_in());
    schedule.paused = trigger.is_paused();
    if state == "ERROR" {
        schedule.hold("state", "Quartz has stopped the trigger after an error");
    }
    // Quartz.NET adds the assembly to the class name, and joins nested classes with `+`.
    let class = job
        .text("job_class_name")
        .split(',')
        .next()
        .unwrap_or_default()
        .replace('+', "$");
    schedule.set_target(&convert_invoke(&format!("{class}.execute"))?, None, options);
    timing::convert(trigger, next_fire, &mut schedule, options)?;
    set_catch_up(trigger, &mut schedule);
    job_data::convert(job, row, &mut schedule);
    schedule.definition["overlap"] = "allow".into();
    if trigger.forbids_overlap() {
        schedule.forbid_overlap()?;
        if is_shared {
            schedule.differs(
                "overlap",
                "its runs no longer wait for those of the job's other triggers",
            );
        }
    }
    if job.is_true("is_update_data") || job.is_true("is_stateful") {
        schedule.differs(
            "data",
            "changes that a run makes to the job data are not saved",
        );
    }
    if job.is_true("requests_recovery") {
        schedule.differs(
            "other",
            "a run whose process crashes is not repeated, unless you raise `retry.attempts`",
        );
    }
    if let Some(priority) = row
        .number("priority")
        .filter(|priority| *priority != DEFAULT_PRIORITY)
    {
        schedule.differs("other", format!("its priority of {priority} is dropped"));
    }
    Ok(schedule)
}

/// Converts the misfire instruction, whose codes depend on the trigger's type.
fn set_catch_up(trigger: &QuartzTrigger, schedule: &mut ImportedSchedule) {
    let repeat_count = trigger
        .detail
        .and_then(|(detail, _)| detail.number("repeat_count"));
    let policy = match (
        repeat_count,
        trigger.row.number("misfire_instr").unwrap_or_default(),
    ) {
        (_, -1) => return schedule.catch_up_all(),
        // A simple trigger's default is to skip if it repeats forever.
        (None, 2) | (Some(_), 4 | 5) | (Some(..0), 0) => "skip",
        (None | Some(0), _) => "once",
        (Some(_), _) => {
            schedule.differs("misfire", "after an outage it keeps its times and its end, while Quartz counts the interval anew");
            "once"
        }
    };
    schedule.definition["catch_up"] = policy.into();
}
