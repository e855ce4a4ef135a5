//! Builds a schedule definition by applying flags on top of a file or the current definition.

use anyhow::{Result, anyhow};
use clap::Args;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::path::PathBuf;

use super::next::parse_dst;
use crate::cli::UsageError;
use crate::cli::input::parse_pairs;
use crate::cli::json_file::{JsonFile, child, fields, with_line};
use horolog::api::{MergeScope, RawObject, merge};
use horolog::calendar::DstPolicy;
use horolog::model::{Span, Time};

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
    /// Fire once, at this time.
    #[arg(long, value_name = "TIME", value_parser = Time::parse)]
    at: Option<Time>,
    /// Fire from this time on. Intervals count from it.
    #[arg(long, value_name = "TIME", value_parser = Time::parse)]
    start: Option<Time>,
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
    /// URL to call. With --invoke, the URL that runs the handler.
    #[arg(long)]
    url: Option<String>,
    /// Handler to run, such as 'bean.method("a", 2L)'. Without --url, it runs in a program that
    /// embeds a node.
    #[arg(long, value_name = "TARGET")]
    invoke: Option<String>,
    /// Queue from which a worker leases each run, instead of calling a URL.
    #[arg(long, conflicts_with_all = ["url", "header"])]
    queue: Option<String>,
    /// HTTP header to send; may be repeated. Other headers are kept.
    #[arg(long, value_name = "NAME:VALUE")]
    header: Vec<String>,
    /// Timeout of each attempt.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    timeout: Option<Span>,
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
    /// Applies the flags to a schedule definition. Fields that no flag sets are kept
    /// verbatim.
    pub fn apply_to<'a>(&self, mut definition: RawObject<'a>) -> Result<RawObject<'a>> {
        let mut set = |name: &str, value: Option<Value>| {
            if let Some(value) = value {
                definition.put(name, value.to_string());
            }
        };
        let crons = (!self.cron.is_empty()).then(|| json!(self.cron));
        set("crons", crons);
        set(
            "description",
            self.description.as_ref().map(|text| json!(text)),
        );
        set("start", self.start.map(|start| json!(start)));
        set("every", self.every.as_ref().map(|text| json!(text)));
        set("at", self.at.map(|at| json!(at)));
        set("zone", self.zone.as_ref().map(|text| json!(text)));
        set("dialect", self.dialect.as_ref().map(|text| json!(text)));
        set("overlap", self.overlap.as_ref().map(|text| json!(text)));
        let catch_up = self.catch_up.as_ref();
        let catch_up = catch_up.map(|text| serde_json::from_str(text).unwrap_or(json!(text)));
        set("catch_up", catch_up);
        set("dst", self.dst.map(|dst| json!(dst)));
        set("fixed_delay", self.fixed_delay.map(|span| json!(span)));
        set(
            "max_runs_scope",
            self.max_runs_scope.as_ref().map(|text| json!(text)),
        );
        set(
            "delete_when_finished",
            self.delete_when_finished.map(Value::from),
        );
        set("misfire", self.misfire.map(|span| json!(span)));
        set("max_runs", self.max_runs.map(|n| json!(n)));
        if let Some(params) = &self.params {
            let invalid = |e| UsageError(format!("--params: {e}"));
            let params: &RawValue = serde_json::from_str(params).map_err(invalid)?;
            definition.put("params", params.get().to_owned());
        }
        let labels = parse_pairs("--label", '=', &self.label)?.into_iter();
        let labels = labels.map(|(key, value)| (key.to_owned(), json!(value)));
        let labels = Value::Object(labels.collect());
        let target = self.target_patch(definition.get("target").unwrap_or_default())?;
        let calendars = (!self.except.is_empty()).then(|| json!({ "except": self.except }));
        let calendars = calendars.map(|calendars| ("calendars", calendars, MergeScope::Any));
        let merged = [
            ("labels", labels, MergeScope::Any),
            ("target", target, MergeScope::Target),
        ];
        for (name, patch, part) in merged.into_iter().chain(calendars) {
            let current = definition.get(name).unwrap_or("{}");
            let current =
                merge(current, &patch.to_string(), part).map_err(|e| anyhow!(e.detail))?;
            definition.put(name, current);
        }
        Ok(definition)
    }

    /// Returns the JSON merge patch that applies the flags to the schedule's `current` target.
    ///
    /// The patch keeps other HTTP headers. However, the server drops secret headers if the host
    /// changes.
    fn target_patch(&self, current: &str) -> Result<Value> {
        let has = |field| child(current, field).is_some_and(|value| value != "null");
        let headers = parse_pairs("--header", ':', &self.header)?;
        let mut request = json!({});
        if !headers.is_empty() {
            // Header names ignore case, so another spelling of the same name is replaced.
            let stored = child(child(current, "http").unwrap_or(current), "headers");
            for old in fields(stored.unwrap_or_default()).into_keys() {
                if headers.keys().any(|name| name.eq_ignore_ascii_case(&old)) {
                    request["headers"][old] = Value::Null;
                }
            }
            for (name, value) in headers {
                request["headers"][name] = json!(value);
            }
        }
        if let Some(url) = &self.url {
            request["url"] = json!(url);
        }
        if let Some(timeout) = self.timeout {
            request["timeout"] = json!(timeout);
        }
        let names_other = self.invoke.is_some() || self.queue.is_some() || has("invoke");
        let is_http = !names_other && (self.url.is_some() || has("http"));
        if is_http && request != json!({}) {
            return Ok(json!({ "http": request }));
        }
        for (name, value) in [("invoke", &self.invoke), ("queue", &self.queue)] {
            if let Some(value) = value {
                request[name] = json!(value);
            }
        }
        Ok(request)
    }

    /// Returns the contents of `--file`, if given.
    pub fn read_file(&self) -> Result<Option<JsonFile>> {
        self.file.as_deref().map(JsonFile::read_object).transpose()
    }

    /// Adds the line of `file` to the server's rejection, unless a flag set the rejected field.
    pub fn with_line(&self, error: anyhow::Error, file: Option<&JsonFile>) -> anyhow::Error {
        let flags = self.apply_to(RawObject::default()).unwrap_or_default();
        with_line(error, file, |field| {
            flags.get(field).is_some_and(|value| value != "{}")
        })
    }
}
