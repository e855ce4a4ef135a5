//! Builds a schedule definition by applying flags on top of a file or the current definition.
//!
//! A new flag needs a field in [`DefinitionArgs`], a row in `plain_fields` and one in [`CLEARABLE`].

use anyhow::{Result, anyhow};
use clap::Args;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::path::PathBuf;

use super::files::warn_about_placeholders;
use super::next::parse_dst;
use super::target::TargetFlags;
use super::zone::zone_of;
use crate::cli::UsageError;
use crate::cli::flags::clear::Clearing::{Entries, Headers, Remove};
use crate::cli::flags::clear::{Clearable, Clearing};
use crate::cli::flags::retry::RetryFlags;
use crate::cli::flags::time::{TimeFlag, resolve_optional};
use crate::cli::input::parse_pairs;
use crate::cli::json_file::JsonFile;
use crate::cli::json_path;
use crate::cli::output::print_warning;
use crate::cli::unitless::warn_about_file;
use horolog::api::{MergeScope, merge};
use horolog::calendar::DstPolicy;
use horolog::model::Span;

const BODY: Clearing = Remove(&["target.http.body", "target.http.body_base64"]);

pub const CLEARABLE: Clearable = Clearable(&[
    ("description", Remove(&["description"])),
    ("cron", Remove(&["crons"])),
    ("every", Remove(&["every"])),
    ("fixed-delay", Remove(&["fixed_delay"])),
    ("at", Remove(&["at"])),
    ("start", Remove(&["start"])),
    ("end", Remove(&["end"])),
    ("zone", Remove(&["zone"])),
    ("dialect", Remove(&["dialect"])),
    ("dst", Remove(&["dst"])),
    (
        "url",
        Remove(&["target.http", "target.url", "target.headers"]),
    ),
    ("invoke", Remove(&["target.invoke"])),
    (
        "queue",
        Remove(&[
            "target.queue",
            "target.key",
            "target.priority",
            "target.payload",
        ]),
    ),
    ("method", Remove(&["target.http.method"])),
    (
        "header",
        Headers(&["target.http.headers", "target.headers"]),
    ),
    ("body", BODY),
    ("body-json", BODY),
    (
        "timeout",
        Remove(&["target.http.timeout", "target.timeout"]),
    ),
    ("attempts", Remove(&["retry.attempts"])),
    ("backoff", Remove(&["retry.backoff"])),
    ("max-age", Remove(&["retry.max_age"])),
    ("params", Remove(&["params"])),
    ("overlap", Remove(&["overlap"])),
    ("catch-up", Remove(&["catch_up"])),
    ("misfire", Remove(&["misfire"])),
    ("label", Entries("labels")),
    ("except", Remove(&["calendars"])),
    ("then", Remove(&["calendars.then"])),
    ("pause-after-failures", Remove(&["pause_after_failures"])),
    ("max-runs", Remove(&["max_runs", "max_runs_scope"])),
    ("max-runs-scope", Remove(&["max_runs_scope"])),
    ("delete-when-finished", Remove(&["delete_when_finished"])),
]);

/// A schedule definition: a JSON file, or flags for the most common fields.
#[derive(Debug, Args)]
pub struct DefinitionArgs {
    /// JSON file with the definition, or - for standard input. Other flags override its fields.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// What the schedule is for.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Cron expression, such as '0 9 * * MON-FRI'; may be repeated.
    #[arg(long, value_name = "EXPR")]
    cron: Vec<String>,
    /// Fire at this interval, such as 90s. '90s phase 10s' shifts every occurrence by 10 seconds.
    /// '3d local', '2w local' and '6mo local' keep the local time of --start.
    #[arg(long, value_name = "DURATION")]
    every: Option<String>,
    /// Fire at once, and then this long after each run has ended.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    fixed_delay: Option<Span>,
    /// Fire once, at this time. Like --start and --end, it may be a local time in the schedule's zone.
    #[arg(long, value_name = "TIME", value_parser = TimeFlag::parse)]
    at: Option<TimeFlag>,
    /// Fire from this time on. Intervals count from it.
    #[arg(long, value_name = "TIME", value_parser = TimeFlag::parse)]
    start: Option<TimeFlag>,
    /// Fire only before this time.
    #[arg(long, value_name = "TIME", value_parser = TimeFlag::parse)]
    end: Option<TimeFlag>,
    /// Time zone, such as Europe/Berlin. Default: UTC.
    #[arg(long)]
    zone: Option<String>,
    /// Dialect of expressions with six or seven fields: quartz, spring or unix.
    #[arg(long)]
    dialect: Option<String>,
    /// Daylight saving time policy: gap=skip or gap=after for skipped local times, overlap=once,
    /// overlap=last or overlap=twice for repeated ones.
    #[arg(long, value_name = "gap=…,overlap=…", value_parser = parse_dst)]
    dst: Option<DstPolicy>,
    #[command(flatten)]
    target: TargetFlags,
    #[command(flatten)]
    retry: RetryFlags,
    /// Parameters for the handler, a JSON object.
    #[arg(long, value_name = "JSON")]
    params: Option<String>,
    /// Overlap policy, for when the previous run has not finished: allow, skip, queue_one,
    /// queue_all or cancel_running.
    #[arg(long)]
    overlap: Option<String>,
    /// Catch-up policy for missed occurrences: skip, once, or JSON such as '{"all": {"window":
    /// "1h"}}'.
    #[arg(long)]
    catch_up: Option<String>,
    /// How late an occurrence may fire before it counts as missed.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    misfire: Option<Span>,
    /// Label of the schedule and of its runs; may be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Calendar whose days and hours are excluded; may be repeated. Replaces the schedule's whole
    /// list of calendars.
    #[arg(long, value_name = "CALENDAR")]
    except: Vec<String>,
    /// What happens to a run on an excluded day. Default: skip.
    #[arg(long, value_name = "POLICY", value_parser = ["skip", "next_day", "previous_day"])]
    then: Option<String>,
    /// Pause the schedule when this many runs in a row are dead.
    #[arg(long, value_name = "N")]
    pause_after_failures: Option<u32>,
    /// Finish the schedule after this many runs.
    #[arg(long, value_name = "N")]
    max_runs: Option<u64>,
    /// Which runs count towards --max-runs: those of the current version, or of the whole schedule.
    #[arg(long, value_name = "SCOPE", value_parser = ["version", "schedule"])]
    max_runs_scope: Option<String>,
    /// Delete the schedule once it has finished.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    delete_when_finished: Option<bool>,
}

impl DefinitionArgs {
    /// Returns the path and value of each field that a flag replaces, or null if it is not given.
    fn plain_fields(&self) -> Vec<(&'static str, Value)> {
        let list = |items: &[String]| json!(Some(items).filter(|items| !items.is_empty()));
        let json_or_text = |text: &String| serde_json::from_str(text).unwrap_or(json!(text));
        // The server then names the missing `window`.
        let catch_up = self.catch_up.as_ref().map(|text| match text.as_str() {
            "all" => json!({ "all": {} }),
            _ => json_or_text(text),
        });
        vec![
            ("description", json!(self.description)),
            ("crons", list(&self.cron)),
            ("every", json!(self.every)),
            ("fixed_delay", json!(self.fixed_delay)),
            ("zone", json!(self.zone)),
            ("dialect", json!(self.dialect)),
            ("dst", json!(self.dst)),
            ("overlap", json!(self.overlap)),
            ("catch_up", json!(catch_up)),
            ("misfire", json!(self.misfire)),
            ("calendars.except", list(&self.except)),
            ("calendars.then", json!(self.then)),
            ("pause_after_failures", json!(self.pause_after_failures)),
            ("max_runs", json!(self.max_runs)),
            ("max_runs_scope", json!(self.max_runs_scope)),
            ("delete_when_finished", json!(self.delete_when_finished)),
        ]
    }

    /// Applies the flags to a schedule definition. Fields that no flag sets are kept verbatim.
    pub fn apply_to(&self, mut definition: String) -> Result<String> {
        for (path, value) in self.plain_fields() {
            if !value.is_null() {
                definition = json_path::set(&definition, path, &value.to_string())?;
            }
        }
        let zone = zone_of(&definition);
        for (field, time) in [("at", self.at), ("start", self.start), ("end", self.end)] {
            if let Some(time) = resolve_optional(time, &format!("--{field}"), zone.as_deref())? {
                definition = json_path::set(&definition, field, &json!(time).to_string())?;
            }
        }
        for (field, value) in self.retry.fields() {
            definition =
                json_path::set(&definition, &format!("retry.{field}"), &value.to_string())?;
        }
        if let Some(params) = &self.params {
            let invalid = |e| UsageError(format!("--params: {e}"));
            let params: &RawValue = serde_json::from_str(params).map_err(invalid)?;
            definition = json_path::set(&definition, "params", params.get())?;
        }
        if !self.label.is_empty() {
            let patch = json!({ "labels": parse_pairs("--label", '=', &self.label)? });
            let merged = merge(&definition, &patch.to_string(), MergeScope::Any);
            definition = merged.map_err(|problem| anyhow!(problem.detail))?;
        }
        let target = self
            .target
            .apply_to(json_path::get(&definition, "target").unwrap_or("{}"))?;
        if json_path::get(&definition, "params").is_some()
            && json_path::get(&target, "http.body").is_some()
        {
            print_warning(
                "the target has a body, so `params` is not sent; `schedule update` removes one with --clear body or --clear params",
            );
        }
        json_path::set(&definition, "target", &target)
    }

    /// Returns the names of the given flags that say when the schedule fires.
    pub fn timing_flags(&self) -> Vec<&'static str> {
        let flags = [
            ("cron", !self.cron.is_empty()),
            ("every", self.every.is_some()),
            ("at", self.at.is_some()),
            ("fixed-delay", self.fixed_delay.is_some()),
        ];
        flags
            .into_iter()
            .filter_map(|(flag, is_given)| is_given.then_some(flag))
            .collect()
    }

    /// Returns the contents of `--file`, if given, and warns about what may be misread in it.
    pub fn read_file(&self) -> Result<Option<JsonFile>> {
        let file = self
            .file
            .as_deref()
            .map(JsonFile::read_object)
            .transpose()?;
        if let Some(file) = &file {
            warn_about_file(file, file.text.trim());
            warn_about_placeholders(file);
        }
        Ok(file)
    }
}
