//! The flags that say what a schedule's runs call.

use anyhow::{Result, anyhow, ensure};
use clap::Args;
use serde_json::{Value, json};

use crate::cli::UsageError;
use crate::cli::flags::request::RequestFlags;
use crate::cli::json_file::fields;
use crate::cli::json_path;
use horolog::api::{MergeScope, RawObject, merge};
use horolog::model::Span;

#[derive(Debug, Args)]
pub struct TargetFlags {
    /// URL to call. With --invoke, the URL that runs the handler.
    #[arg(long)]
    url: Option<String>,
    /// Handler to run, such as 'bean.method("a", 2L)'. Without --url, it runs in a program that
    /// embeds a node.
    #[arg(long, value_name = "TARGET")]
    invoke: Option<String>,
    /// Queue from which a worker leases each run, instead of calling a URL.
    #[arg(long, conflicts_with = "url")]
    queue: Option<String>,
    #[command(flatten)]
    request: RequestFlags,
    /// Timeout of each attempt.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    timeout: Option<Span>,
}

impl TargetFlags {
    /// Applies the flags to the `current` target.
    ///
    /// Other HTTP headers are kept. However, the server drops secret headers if the host changes.
    pub fn apply_to(&self, current: &str) -> Result<String> {
        let has = |field| json_path::get(current, field).is_some();
        let body = self.request.body()?;
        let names_other = self.invoke.is_some() || self.queue.is_some() || has("invoke");
        let is_http = !names_other && (self.url.is_some() || has("http"));
        let message = "--method, --body and --body-json need a target that is only a URL; pass \
                       --url, and --clear invoke if the schedule has a handler";
        ensure!(
            is_http || (self.request.method.is_none() && body.is_none()),
            UsageError(message.to_owned())
        );
        let mut patch = RawObject::default();
        for (name, value) in [
            ("url", json!(self.url)),
            ("invoke", json!(self.invoke)),
            ("queue", json!(self.queue)),
            ("method", json!(self.request.method)),
            ("headers", self.headers_patch(current)?),
            ("timeout", json!(self.timeout)),
        ] {
            if !value.is_null() {
                patch.put(name, value.to_string());
            }
        }
        if let Some(body) = body {
            patch.put("body", body.get().to_owned());
        }
        let patch = match patch.to_string() {
            patch if patch == "{}" => return Ok(current.to_owned()),
            patch if is_http => format!(r#"{{"http":{patch}}}"#),
            patch => patch,
        };
        // With a task's rules, a JSON body replaces the old one instead of being merged into it.
        merge(current, &patch, MergeScope::TaskTarget).map_err(|problem| anyhow!(problem.detail))
    }

    /// Returns null if no header is given.
    fn headers_patch(&self, current: &str) -> Result<Value> {
        let headers = self.request.headers()?;
        let request = json_path::get(current, "http").unwrap_or(current);
        let mut patch = Value::Null;
        // Header names ignore case, so another spelling of the same name is replaced.
        for old in fields(json_path::get(request, "headers").unwrap_or_default()).into_keys() {
            if headers.keys().any(|name| name.eq_ignore_ascii_case(&old)) {
                patch[old] = Value::Null;
            }
        }
        for (name, value) in headers {
            patch[name] = json!(value);
        }
        Ok(patch)
    }
}
