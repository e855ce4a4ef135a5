//! Converts the rows of an application's own job table, as RuoYi, JeecgBoot and renren keep it.
//!
//! The application creates its Quartz triggers from this table. So the table takes precedence, and a
//! trigger supplies the time zone, the next fire time, and what the table has no column for.

use anyhow::{Result, bail};

use super::row_state::Codes;
use super::row_target::{self, RowTarget};
use super::timing::cron_timing;
use super::zone::zone_name;
use super::{QuartzTrigger, set_catch_up};
use crate::cli::import::database::DatabaseArgs;
use crate::cli::import::jobs::columns::{Layout, MappedTable};
use crate::cli::import::jobs::job::{ConvertedJobs, ImportedSchedule, JobOptions, SourceJob};
use crate::cli::import::jobs::soft_delete::{self, DELETED_NAMES};
use crate::cli::import::jobs::tables::JobTables;
use crate::cli::import::jobs::zone_check;
use crate::cli::output::plural;
use horolog::bridge::sql::SqlRow;

const LAYOUT: Layout = Layout {
    fields: &[
        &["job_id", "id"],
        &["job_name", "name", "description"],
        &["job_group"],
        &["remark"],
        &["cron_expression", "cron"],
        &["invoke_target"],
        &["job_class_name"],
        &["bean_name"],
        &["method_name"],
        &["method_params", "params", "parameter"],
        &["status", "is_pause"],
        &["concurrent"],
        &["misfire_policy"],
        &["trigger_name"],
        DELETED_NAMES,
    ],
    required: &[
        &["job_id"],
        &["cron_expression"],
        &[
            "invoke_target",
            "job_class_name",
            "bean_name",
            "method_name",
        ],
    ],
    ignored: &[],
};
/// RuoYi names a row's trigger with this prefix and the row's id.
const RUOYI_PREFIX: &str = "TASK_CLASS_NAME";
/// So does renren with this one.
const RENREN_PREFIX: &str = "TASK_";

/// Returns the id of the row for which RuoYi created a trigger.
pub fn ruoyi_id_of<'a>(trigger: &QuartzTrigger<'a>) -> Option<&'a str> {
    let name = trigger.row.text("trigger_name").trim_start_matches('_');
    Some(name.strip_prefix(RUOYI_PREFIX)?.trim_start_matches('_'))
}

/// Returns the id of the row for which renren created a trigger.
pub fn renren_id_of<'a>(trigger: &QuartzTrigger<'a>) -> Option<&'a str> {
    trigger.row.text("trigger_name").strip_prefix(RENREN_PREFIX)
}

/// Returns whether the application created the trigger for this row.
fn belongs_to(trigger: &QuartzTrigger, row: &SqlRow) -> bool {
    let name = trigger.row.text("trigger_name");
    if let Some(own_name) = row.get("trigger_name") {
        let is_in_group = |group| group == trigger.row.text("trigger_group");
        return name == own_name && row.get("job_group").is_none_or(is_in_group);
    }
    let Some(id) = row.get("job_id") else {
        return false;
    };
    ruoyi_id_of(trigger) == Some(id)
        || match RowTarget::of(row) {
            // Early versions of JeecgBoot name the trigger after the class.
            Some(RowTarget::JobClass(class)) => name == id || name == class,
            Some(RowTarget::Call(_)) => false,
            _ => renren_id_of(trigger) == Some(id),
        }
}

/// Converts every row, and removes its trigger from `triggers`.
pub async fn read(
    tables: &mut JobTables,
    name: &str,
    triggers: &mut Vec<QuartzTrigger<'_>>,
    args: &DatabaseArgs,
    options: &JobOptions,
) -> Result<ConvertedJobs> {
    let mut table = MappedTable::read(tables, name, &LAYOUT, &args.column).await?;
    // Live rows come first, so that a deleted row with the same trigger name cannot take their trigger.
    table.rows.sort_by_key(|row| {
        let id = row.text("job_id").to_owned();
        (soft_delete::is_deleted(row), row.number("job_id"), id)
    });
    soft_delete::check_comment(tables, &table).await?;
    let converter = RowConverter {
        codes: Codes::read(tables, &table, args).await?,
        table: &table,
        has_triggers: !triggers.is_empty(),
        options,
    };
    let jobs = table.rows.iter().map(|row| {
        let own: Vec<QuartzTrigger> = triggers
            .extract_if(.., |trigger| belongs_to(trigger, row))
            .collect();
        let group = row.get("job_group").unwrap_or("DEFAULT");
        let name = row.get("job_name").unwrap_or(row.text("bean_name"));
        SourceJob {
            name: format!("job {} ({name})", row.text("job_id")),
            group: group.to_owned(),
            schedule: converter.convert(row, group, own.first()),
        }
    });
    let jobs: Vec<SourceJob> = jobs.collect();
    let mut notes = vec![format!("{name}: {}", converter.codes.describe())];
    notes.extend(table.unknown_columns_note());
    notes.extend(zone_check::compare_with_triggers(&jobs, options));
    if !triggers.is_empty() {
        notes.push(format!(
            "{name} has no row for {}, such as {:?}; if it does, match them with --column trigger_name=COLUMN, or their jobs run twice",
            plural(triggers.len(), "trigger"),
            triggers[0].row.text("trigger_name")
        ));
    }
    Ok(ConvertedJobs { jobs, notes })
}

struct RowConverter<'a> {
    table: &'a MappedTable,
    codes: Codes,
    /// Whether Quartz keeps its triggers in the database instead of in memory.
    has_triggers: bool,
    options: &'a JobOptions,
}

impl RowConverter<'_> {
    fn convert(
        &self,
        row: &SqlRow,
        group: &str,
        trigger: Option<&QuartzTrigger>,
    ) -> Result<ImportedSchedule> {
        let options = self.options;
        let Some(id) = row.get("job_id") else {
            bail!("the row has no job_id")
        };
        let mut schedule = ImportedSchedule::new(
            options.schedule_id(group, &format!("job-{id}"))?,
            row.get("job_name").unwrap_or(&format!("job-{id}")),
            row.get("remark"),
        );
        soft_delete::check_live(row, self.table, schedule.id())?;
        row_target::convert(row, group, trigger, &mut schedule, options)?;
        let zone = trigger.and_then(|trigger| trigger.detail?.0.get("time_zone_id"));
        cron_timing(
            row.text("cron_expression"),
            zone_name(zone, options)?,
            &mut schedule,
            options.now,
        )?;
        schedule.next_fire = trigger.and_then(|trigger| trigger.time("next_fire_time"));
        schedule.stored_in = trigger.map(QuartzTrigger::stored_in);
        self.set_policies(row, trigger, &mut schedule)?;
        self.codes.set_state(row, trigger, &mut schedule);
        // Unlike the others, JeecgBoot does not recreate missing triggers when it starts.
        let is_job_class = matches!(RowTarget::of(row), Some(RowTarget::JobClass(_)));
        if is_job_class && self.has_triggers && trigger.is_none() && !schedule.paused {
            schedule.hold("state", "it has no trigger, so Quartz does not run it");
        }
        Ok(schedule)
    }

    /// Sets what happens to missed and to overlapping runs.
    fn set_policies(
        &self,
        row: &SqlRow,
        trigger: Option<&QuartzTrigger>,
        schedule: &mut ImportedSchedule,
    ) -> Result<()> {
        match (row.text("misfire_policy"), trigger) {
            (_, Some(trigger)) if self.table.source("misfire_policy").is_none() => {
                set_catch_up(trigger, schedule);
            }
            ("1", _) => schedule.catch_up_all(),
            ("3", _) => schedule.definition["catch_up"] = "skip".into(),
            _ => schedule.definition["catch_up"] = "once".into(),
        }
        if trigger.is_none() && self.table.source("misfire_policy").is_none() {
            schedule.differs("misfire", "no misfire policy is stored, so it runs once after an outage; --column misfire_policy=3 skips instead");
        }
        let forbids_overlap = if self.table.source("concurrent").is_some() {
            self.codes.forbids_overlap(row)
        } else if let Some(trigger) = trigger {
            trigger.forbids_overlap()
        } else {
            schedule.differs("overlap", "nothing says whether its runs may overlap, so they wait for each other; --column concurrent=0 allows it");
            true
        };
        schedule.definition["overlap"] = "allow".into();
        if forbids_overlap {
            schedule.forbid_overlap()?;
        }
        Ok(())
    }
}
