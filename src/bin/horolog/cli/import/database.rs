//! The flags for importing from a database.

use clap::{ArgGroup, Args};

use crate::cli::flags::time::TimeFlag;
use crate::cli::output::print_note;
use horolog::model::{IdError, Key, Span};

/// Options for importing from a database.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("database").conflicts_with("file"))]
#[command(next_help_heading = "Database import (requires a build with the sql feature)")]
#[cfg_attr(not(feature = "sql"), allow(dead_code))] // reason: only a database import reads them
pub struct DatabaseArgs {
    /// Import one task per query result row from this database: `postgres://`, `mysql://` or
    /// `sqlite:`.
    ///
    /// Name the columns after the fields of POST /v1/tasks. Objects are JSON, and `url` is short
    /// for the target. Use ORDER BY so that --state can resume.
    #[arg(long, value_name = "URL", group = "database", requires = "query")]
    pub sql: Option<String>,
    /// Query for --sql.
    #[arg(long, value_name = "SELECT", requires = "sql")]
    pub query: Option<String>,
    /// Import Quartz triggers from this database as schedules.
    #[arg(long, value_name = "URL", groups = ["database", "scheduler"])]
    pub quartz: Option<String>,
    /// With --quartz: the table that defines what each job invokes. Quartz's own tables are then
    /// optional.
    ///
    /// RuoYi's `sys_job`, JeecgBoot's `sys_quartz_job` and renren's `schedule_job` are recognised.
    /// For others, see --column.
    #[arg(long, value_name = "TABLE", requires = "quartz")]
    pub jobs: Option<String>,
    /// Prefix of the Quartz table names.
    #[arg(
        long,
        value_name = "PREFIX",
        default_value = "QRTZ_",
        requires = "quartz"
    )]
    pub prefix: String,
    /// Import XXL-JOB jobs from this database as schedules.
    #[arg(long, value_name = "URL", groups = ["database", "scheduler"])]
    pub xxl_job: Option<String>,
    /// Application that gets the schedules, whose ids are then `APP.group.name`. Default: each
    /// job's group, with the id `group.name`.
    ///
    /// It keeps apart databases whose jobs have the same names. Pass it again to repeat the import
    /// and with --rollback-sql. The jobs still see their own names and groups, but a bridge with
    /// `format = "cron"` finds them as `APP.name`.
    #[arg(long, value_name = "APP", value_parser = parse_app, requires = "scheduler", conflicts_with_all = ["file", "sql"])]
    pub app: Option<String>,
    /// With --jobs or --xxl-job: read a field from this column or SQL expression; may be repeated.
    ///
    /// For example: --column job_id=task_no --column "status=NOT enabled" --column deleted=NULL
    ///
    /// With --jobs, the fields are job_id, job_name, job_group, remark, cron_expression, status,
    /// concurrent, misfire_policy (1 repeats all missed runs, 2 one, 3 none), trigger_name (of the
    /// row's Quartz trigger), deleted, and what the job calls: invoke_target, such as
    /// `bean.method(1)`; or bean_name and method_name (default: run), which gets method_params as a
    /// string; or job_class_name, a Quartz job that gets them as the job data `parameter`.
    ///
    /// With --xxl-job, they are the stock columns of xxl_job_info, and deleted.
    ///
    /// A row is skipped unless deleted is null, 0, false, N or a placeholder date. By default it is
    /// a column with a usual name, such as is_deleted, del_flag or deleted_at.
    #[arg(long, value_name = "FIELD=SQL", value_parser = ColumnMapping::parse, requires = "scheduler", conflicts_with_all = ["file", "sql"])]
    pub column: Vec<ColumnMapping>,
    /// Time zone for schedules and SQL timestamps that have none. Use the zone of the old servers.
    #[arg(long, value_name = "ZONE")]
    pub zone: Option<String>,
    /// URL to call to run the jobs. Without it, jobs run as handlers in programs that embed a node.
    #[arg(long = "call", value_name = "URL", conflicts_with = "queue")]
    pub call: Option<String>,
    /// Queue whose workers run the jobs.
    #[arg(long, value_name = "QUEUE", conflicts_with = "sql")]
    pub queue: Option<String>,
    /// Only show what would be imported, what would change in meaning, and what cannot be imported.
    #[arg(long, requires = "database")]
    pub dry_run: bool,
    /// Only import the jobs of this group, or of this XXL-JOB executor; may be repeated.
    #[arg(long, value_name = "GROUP", requires = "scheduler")]
    pub group: Vec<String>,
    /// Create all schedules in the paused state.
    #[arg(long, requires = "scheduler")]
    pub paused: bool,
    /// Timeout for jobs that have none. Default: the maximum, 15m, or 7d with --queue.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse, requires = "scheduler")]
    pub timeout: Option<Span>,
    /// The old scheduler is stopped: also run the occurrences that have become due since.
    ///
    /// Without TIME, each job continues at the next fire time that is stored for it, and nothing is
    /// imported if those times show that --zone is wrong.
    #[arg(long, value_name = "TIME", value_parser = TimeFlag::parse, requires = "scheduler", conflicts_with = "paused")]
    pub take_over: Option<Option<TimeFlag>>,
    /// Import nothing; print the SQL that makes the old scheduler continue where the imported
    /// schedules were paused.
    #[arg(long, requires = "scheduler", conflicts_with_all = ["dry_run", "paused", "take_over", "timeout"])]
    pub rollback_sql: bool,
    /// With --jobs: the values of `status` that mean paused, separated by commas. Default: 1,-1.
    #[arg(
        long,
        value_name = "CODE",
        requires = "jobs",
        allow_negative_numbers = true
    )]
    pub paused_code: Option<String>,
    /// With --jobs: the value of `concurrent` that forbids overlapping runs. Default: 1.
    #[arg(long, value_name = "CODE", requires = "jobs")]
    pub no_overlap_code: Option<String>,
}

/// A value of `--column`.
#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "sql"), allow(dead_code))] // reason: only a database import reads them
pub struct ColumnMapping {
    pub field: String,
    /// A column's name or an SQL expression.
    pub source: String,
}

impl ColumnMapping {
    fn parse(text: &str) -> Result<ColumnMapping, &'static str> {
        match text.split_once('=') {
            Some((field, source)) if !source.trim().is_empty() => Ok(ColumnMapping {
                field: field.trim().to_lowercase(),
                source: source.trim().to_owned(),
            }),
            _ => Err("expected a field, `=`, and a column or SQL expression"),
        }
    }
}

fn parse_app(text: &str) -> Result<String, IdError> {
    Key::new(text, "id").map(|_| text.to_owned())
}

impl DatabaseArgs {
    /// Warns of flags that have no effect on this kind of import, but have always been accepted.
    pub fn warn_of_unused(&self, reads_file: bool, has_task_files: bool) {
        let imports_jobs = !reads_file && self.sql.is_none();
        for (flags, is_unused) in [
            ("--zone", reads_file && self.zone.is_some()),
            (
                "--call and --queue",
                !imports_jobs && (self.call.is_some() || self.queue.is_some()),
            ),
            (
                "--state and --rejects",
                (imports_jobs || self.dry_run) && has_task_files,
            ),
        ] {
            if is_unused {
                print_note(&format!("warning: this import ignores {flags}"));
            }
        }
    }
}
