//! The arguments of `horolog task update` and `horolog task retry`, which both send a patch.

use anyhow::Result;
use clap::{ArgGroup, Args};
use serde_json::json;
use serde_json::value::RawValue;

use super::TaskNameArgs;
use crate::cli::UsageError;
use crate::cli::input::parse_pairs;
use horolog::model::{Span, Time};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true)
    .args(["at", "delay", "url", "label", "set"])))]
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
    #[arg(long, value_name = "TIME", value_parser = Time::parse, conflicts_with = "delay")]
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
    /// Any task fields, as in PATCH /v1/tasks/APP/ID. null restores a field's default.
    #[arg(long, value_name = "JSON", conflicts_with_all = ["at", "delay", "url", "label"])]
    set: Option<String>,
}

impl TaskPatchArgs {
    /// Builds the request body.
    pub fn body(&self) -> Result<Vec<u8>> {
        let TaskPatchArgs { set, url, .. } = self;
        if let Some(set) = set {
            return Ok(parse_set_flag(set)?.get().into());
        }
        let mut body = json!({});
        if let Some(at) = self.at {
            body["due_at"] = json!(at);
        }
        if let Some(delay) = self.delay {
            body["delay"] = json!(delay);
        }
        if let Some(url) = url {
            body["target"] = json!({ "http": { "url": url } });
        }
        let labels = parse_pairs("--label", '=', &self.label)?;
        if !labels.is_empty() {
            body["labels"] = json!(labels);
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
        let body = TestCli::parse_from(line).args.what.body().unwrap();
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
