//! The arguments of `horolog task update` and `horolog task retry`, which both send a patch.

use anyhow::Result;
use clap::{ArgGroup, Args};
use serde_json::json;
use serde_json::value::RawValue;

use super::TaskNameArgs;
use crate::cli::UsageError;
use crate::cli::client::ApiClient;
use crate::cli::flags::clear::Clearing::{Entries, Headers, Remove, Required};
use crate::cli::flags::clear::{CLEAR_HELP, Clearable, Cleared, Clearing, clearing_patch};
use crate::cli::flags::time::parse_time;
use crate::cli::input::parse_pairs;
use horolog::model::{Span, Time};

const DUE_TIME: Clearing = Required("a task needs a due time, and --delay 0 makes it due now");
const BODY: Clearing = Remove(&["target.http.body", "target.http.body_base64"]);

/// Includes the flags of `task submit` whose fields a patch can change.
const CLEARABLE: Clearable = Clearable(&[
    ("at", DUE_TIME),
    ("delay", DUE_TIME),
    (
        "url",
        Required("a task needs a target, and --set can change its kind"),
    ),
    ("label", Entries("labels")),
    ("params", Remove(&["target.params"])),
    ("key", Remove(&["target.key"])),
    ("priority", Remove(&["target.priority"])),
    ("payload", Remove(&["target.payload"])),
    ("method", Remove(&["target.http.method"])),
    ("header", Headers(&["target.http.headers"])),
    ("body", BODY),
    ("body-json", BODY),
    (
        "timeout",
        Remove(&["target.http.timeout", "target.timeout"]),
    ),
    ("attempts", Remove(&["retry.attempts"])),
    ("backoff", Remove(&["retry.backoff"])),
    ("max-age", Remove(&["retry.max_age"])),
    ("accept-timeout", Remove(&["accept_timeout"])),
    ("expires-at", Remove(&["expires_at"])),
    ("placement", Remove(&["placement"])),
]);

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true)
    .args(["at", "delay", "url", "label", "clear", "set"])))]
pub struct UpdateArgs {
    #[command(flatten)]
    pub name: TaskNameArgs,
    #[command(flatten)]
    pub what: TaskPatchArgs,
}

#[derive(Debug, Args)]
pub struct RetryArgs {
    #[command(flatten)]
    pub name: TaskNameArgs,
    #[command(flatten)]
    pub what: TaskPatchArgs,
    /// For a run of a schedule: use the target and settings that the schedule has now.
    #[arg(long)]
    pub current_definition: bool,
    /// Wait up to this long for the outcome.
    ///
    /// The exit status is 1 if the task is then dead or cancelled.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    pub wait: Option<Span>,
}

/// The fields to update. All others are unchanged.
#[derive(Debug, Args)]
pub struct TaskPatchArgs {
    /// New due time, as RFC 3339 or in epoch milliseconds.
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "delay")]
    at: Option<Time>,
    /// New due time, relative to now: 10s, 1h30m, 1d.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    delay: Option<Span>,
    /// New URL to call.
    #[arg(long)]
    url: Option<String>,
    /// Set this label; may be repeated. Other labels are kept.
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    #[arg(long, value_name = "FLAG,…", value_delimiter = ',', value_parser = CLEARABLE, help = CLEAR_HELP)]
    clear: Vec<Cleared>,
    /// Any task fields, as in PATCH /v1/tasks/APP/ID. null restores a field's default.
    #[arg(long, value_name = "JSON", conflicts_with_all = ["at", "delay", "url", "label", "clear"])]
    set: Option<String>,
}

impl TaskPatchArgs {
    /// Builds the request body. What `--clear` removes depends on the task, so that is read first.
    pub async fn body(&self, server: &ApiClient, name: &TaskNameArgs) -> Result<Vec<u8>> {
        if self.clear.is_empty() {
            return self.patch("{}");
        }
        self.patch(&server.get(name.path()).await?.text)
    }

    fn patch(&self, task: &str) -> Result<Vec<u8>> {
        let TaskPatchArgs { set, url, .. } = self;
        if let Some(set) = set {
            return Ok(parse_set_flag(set)?.get().into());
        }
        let mut body = clearing_patch(&self.clear, task)?;
        if let Some(at) = self.at {
            body["due_at"] = json!(at);
        }
        if let Some(delay) = self.delay {
            body["delay"] = json!(delay);
        }
        if let Some(url) = url {
            body["target"]["http"]["url"] = json!(url);
        }
        for (key, value) in parse_pairs("--label", '=', &self.label)? {
            body["labels"][key] = json!(value);
        }
        Ok(body.to_string().into_bytes())
    }
}

/// Validates `--set` as JSON, keeping its text verbatim.
pub fn parse_set_flag(set: &str) -> Result<Box<RawValue>> {
    Ok(serde_json::from_str(set).map_err(|e| UsageError(format!("--set: {e}")))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        args: UpdateArgs,
    }

    fn body(more: &[&str]) -> String {
        let line = ["x", "shop", "a"].iter().chain(more);
        let body = TestCli::parse_from(line).args.what.patch("{}").unwrap();
        String::from_utf8(body).unwrap()
    }

    #[test]
    fn builds_patch_from_flags() {
        let set = r#"{"target": {"http": {"body": 1.0}}}"#;
        assert_eq!(body(&["--set", set]), set, "as it was written");
        assert_eq!(
            body(&["--delay", "3h", "--label", "a=b", "--url", "http://c/"]),
            r#"{"delay":"3h","labels":{"a":"b"},"target":{"http":{"url":"http://c/"}}}"#
        );
        assert!(TestCli::try_parse_from(["x", "shop", "a"]).is_err());
    }
}
