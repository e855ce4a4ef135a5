//! `horolog task submit`: submits a task described by flags or by a JSON file.

use anyhow::{Context, Result};
use clap::{ArgGroup, Args};
use http::HeaderValue;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::cli::client::{ApiClient, ApiResponse};
use crate::cli::flags::request::RequestFlags;
use crate::cli::flags::retry::RetryFlags;
use crate::cli::flags::time::parse_time;
use crate::cli::input::parse_pairs;
use crate::cli::json_file::{JsonFile, with_line};
use crate::cli::read_back;
use crate::cli::unitless::warn_about_file;
use horolog::model::{Placement, Span, Time};

/// The flags that conflict with `--file`.
const FIELD_FLAGS: [&str; 27] = [
    "app",
    "id",
    "at",
    "delay",
    "url",
    "invoke",
    "params",
    "queue",
    "key",
    "priority",
    "payload",
    "method",
    "header",
    "body",
    "body_json",
    "timeout",
    "attempts",
    "backoff",
    "max_age",
    "accept_timeout",
    "expires_at",
    "label",
    "placement",
    "replace",
    "replace_always",
    "max_delay",
    "idempotency_key",
];

// clap waives `requires` if the required flag conflicts with one that is present, so each flag also
// names the targets that it conflicts with.
#[derive(Debug, Args)]
#[command(group(
    ArgGroup::new("target").args(["url", "queue", "invoke", "file"]).required(true).multiple(true)
))]
#[command(group(ArgGroup::new("replace_policy").args(["replace", "replace_always"])))]
pub struct SubmitArgs {
    /// Application that the task belongs to.
    #[arg(long, required_unless_present = "file")]
    app: Option<String>,
    /// Id of the task, unique within the application. Default: a new UUID.
    #[arg(long)]
    id: Option<String>,
    /// Due time, as RFC 3339 or in epoch milliseconds. Default: now.
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "delay")]
    at: Option<Time>,
    /// Due time, relative to now: 250ms, 10s, 1h30m, 1d.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    delay: Option<Span>,
    /// URL to call.
    #[arg(long)]
    url: Option<String>,
    /// Handler to run instead of calling a URL, in a program that embeds a node: 'bean.method("a",
    /// 2L)'.
    #[arg(long, value_name = "TARGET", conflicts_with_all = ["url", "header"])]
    invoke: Option<String>,
    /// Parameters for the handler, a JSON object.
    #[arg(long, value_name = "JSON", requires = "invoke", conflicts_with_all = ["url", "payload"])]
    params: Option<String>,
    /// Queue from which a worker leases the task, instead of calling a URL.
    #[arg(long, conflicts_with = "url")]
    queue: Option<String>,
    /// Fairness key, such as a customer id. Keys are served round-robin and can have their own
    /// limits.
    #[arg(long, requires = "queue", conflicts_with = "url")]
    key: Option<String>,
    /// Priority from 0 to 9; higher runs first. Default: 5.
    #[arg(long, value_name = "N", requires = "queue", conflicts_with = "url")]
    priority: Option<u8>,
    /// JSON payload for the worker.
    #[arg(
        long,
        value_name = "JSON",
        requires = "queue",
        conflicts_with_all = ["url", "invoke"]
    )]
    payload: Option<String>,
    #[command(flatten)]
    request: RequestFlags,
    /// Timeout of each attempt.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    timeout: Option<Span>,
    #[command(flatten)]
    retry: RetryFlags,
    /// If the receiver responds with 202, how long to wait for the outcome to be reported with
    /// `horolog task done`. With 0s, a 202 completes the task.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    accept_timeout: Option<Span>,
    /// Mark the task as dead if no attempt has started by this time.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    expires_at: Option<Time>,
    /// Label to find the task by; may be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Which node delivers the task: owner, round_robin, random, hash, leader, broadcast or
    /// label:NAME=VALUE.
    #[arg(long)]
    placement: Option<Placement>,
    /// Replace an existing task with this id, if that task has finished.
    #[arg(long, requires = "id")]
    replace: bool,
    /// Replace any task with this id. If that task is running, run this one after it.
    #[arg(long, requires = "id")]
    replace_always: bool,
    /// With --replace-always, the longest time for which repeated submits can postpone the task.
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = Span::parse,
        requires = "replace_always",
        conflicts_with = "replace"
    )]
    max_delay: Option<Span>,
    /// With --replace or --replace-always, a unique value that makes it safe to repeat the command.
    #[arg(long, value_name = "KEY", requires = "replace_policy")]
    idempotency_key: Option<HeaderValue>,
    /// JSON file with the whole task, or - for standard input.
    #[arg(long, value_name = "FILE", conflicts_with_all = FIELD_FLAGS)]
    file: Option<PathBuf>,
}

#[derive(Serialize)]
struct SubmitBody<'a> {
    app: &'a Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: &'a Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    due_at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay: Option<Span>,
    target: TargetBody<'a>,
    #[serde(skip_serializing_if = "Map::is_empty")]
    retry: Map<String, Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    accept_timeout: Option<Span>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<Time>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    placement: &'a Option<Placement>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replace: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_delay: Option<Span>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum TargetBody<'a> {
    Http {
        http: HttpTargetBody<'a>,
    },
    Handler {
        invoke: &'a String,
        #[serde(skip_serializing_if = "Option::is_none")]
        params: Option<Box<RawValue>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        timeout: Option<Span>,
    },
    Queue(Box<QueueTargetBody<'a>>),
}

#[derive(Serialize)]
struct QueueTargetBody<'a> {
    queue: &'a String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: &'a Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    priority: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    invoke: &'a Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    params: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<Span>,
}

#[derive(Serialize)]
struct HttpTargetBody<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    method: &'a Option<String>,
    url: &'a Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<Span>,
}

impl SubmitArgs {
    /// Submits the task.
    pub async fn submit(&self, server: &ApiClient) -> Result<ApiResponse> {
        let request = server.post("/v1/tasks");
        let request = request.idempotency_key(self.idempotency_key.clone());
        let Some(path) = &self.file else {
            return request.raw_json(self.json()?).await;
        };
        let file = JsonFile::read(path)?;
        let syntax = serde_json::from_str::<&RawValue>(&file.text);
        syntax.with_context(|| format!("{} is not JSON", file.name))?;
        warn_about_file(&file, file.text.trim());
        let Some(task) = read_back::task(&file.text)? else {
            return request.raw_json(file.text).keep_error_positions(true).await;
        };
        read_back::check_masked_headers(&task, None)?;
        let response = request.raw_json(task).await;
        response.map_err(|error| with_line(error, Some(&file), |_| false))
    }

    /// Builds the request body from the flags.
    fn json(&self) -> Result<Vec<u8>> {
        let json = |text: &String| serde_json::from_str(text);
        let parse_flag = |flag: &'static str, text: &Option<String>| {
            text.as_ref().map(json).transpose().context(flag)
        };
        let task = SubmitBody {
            app: &self.app,
            id: &self.id,
            due_at: self.at,
            delay: self.delay,
            target: match (&self.queue, &self.invoke) {
                (Some(queue), invoke) => TargetBody::Queue(Box::new(QueueTargetBody {
                    queue,
                    key: &self.key,
                    priority: self.priority,
                    payload: parse_flag("--payload", &self.payload)?,
                    invoke,
                    params: parse_flag("--params", &self.params)?,
                    timeout: self.timeout,
                })),
                (None, Some(invoke)) => TargetBody::Handler {
                    invoke,
                    params: parse_flag("--params", &self.params)?,
                    timeout: self.timeout,
                },
                (None, None) => TargetBody::Http {
                    http: HttpTargetBody {
                        method: &self.request.method,
                        url: &self.url,
                        headers: self.request.headers()?,
                        body: self.request.body()?,
                        timeout: self.timeout,
                    },
                },
            },
            retry: self.retry.fields(),
            accept_timeout: self.accept_timeout,
            expires_at: self.expires_at,
            labels: parse_pairs("--label", '=', &self.label)?,
            placement: &self.placement,
            replace: self
                .replace
                .then_some("final")
                .or(self.replace_always.then_some("always")),
            max_delay: self.max_delay,
        };
        Ok(serde_json::to_vec(&task)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        args: SubmitArgs,
    }

    #[test]
    fn builds_task_from_flags() {
        let line = [
            "x",
            "--app",
            "shop",
            "--at",
            "1893456000000",
            "--url",
            "http://a/",
            "--header",
            "x-a: b:c",
            "--body-json",
            "{\"n\": 1.0}",
            "--attempts",
            "5",
            "--label",
            "order=17",
        ];
        let json = TestCli::parse_from(line).args.json().unwrap();
        assert_eq!(
            String::from_utf8(json).unwrap(),
            r#"{"app":"shop","due_at":"2030-01-01T00:00:00.000Z","target":{"http":{"url":"http://a/","headers":{"x-a":"b:c"},"#.to_owned()
                + r#""body":{"n": 1.0}}},"retry":{"attempts":5},"labels":{"order":"17"}}"#
        );
    }

    #[test]
    fn builds_handler_target() {
        let line = ["x", "--app", "shop", "--invoke", "demo.run(1)"];
        let more = ["--params", "{\"n\": 1.0}", "--timeout", "3s"];
        let args = TestCli::parse_from(line.into_iter().chain(more)).args;
        assert_eq!(
            String::from_utf8(args.json().unwrap()).unwrap(),
            r#"{"app":"shop","target":{"invoke":"demo.run(1)","params":{"n": 1.0},"timeout":"3s"}}"#
        );
        let both = line.into_iter().chain(["--url", "http://a/"]);
        assert!(TestCli::try_parse_from(both).is_err());
    }

    fn parse(flags: &str) -> Result<TestCli, clap::Error> {
        TestCli::try_parse_from(format!("x --app a {flags}").split_whitespace())
    }

    #[test]
    fn rejects_flags_of_another_target() {
        for flags in [
            "--queue q --method PUT",
            "--queue q --header a:b",
            "--queue q --body b",
            "--queue q --body-json 1",
            "--queue q --params {}",
            "--queue q --payload 1 --params {}",
            "--url u --payload 1",
            "--url u --key k",
            "--url u --priority 1",
            "--url u --params {}",
            "--invoke i --key k",
            "--invoke i --header a:b",
        ] {
            assert_eq!(parse(flags).unwrap_err().exit_code(), 2, "{flags}");
        }
        parse("--queue q --key k --priority 1 --payload 1").unwrap();
        parse("--queue q --key k --invoke i --params {}").unwrap();
    }

    #[test]
    fn replace_options_need_their_policy() {
        for flags in [
            "--replace-always",
            "--id i --replace --replace-always",
            "--id i --max-delay 1m",
            "--id i --replace --max-delay 1m",
            "--id i --idempotency-key k",
        ] {
            let error = parse(&format!("--url u {flags}")).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{flags}");
        }
        parse("--url u --id i --replace --idempotency-key k").unwrap();
    }

    #[test]
    fn missing_target_error_names_all_targets() {
        let error = parse("").unwrap_err().to_string();
        for flag in ["--url", "--queue", "--invoke"] {
            assert!(error.contains(flag), "{error}");
        }
    }

    #[test]
    fn file_conflicts_with_all_other_flags() {
        use clap::CommandFactory as _;
        let command = TestCli::command();
        let flags = command.get_arguments().map(|arg| arg.get_id().as_str());
        let others: Vec<_> = flags.filter(|id| *id != "file").collect();
        assert_eq!(others, FIELD_FLAGS);
        assert!(TestCli::try_parse_from(["x", "--file", "f", "--label", "a=b"]).is_err());
    }

    #[test]
    fn epoch_seconds_are_a_usage_error() {
        let line = [
            "x",
            "--app",
            "a",
            "--url",
            "http://a/",
            "--at",
            "1893456000",
        ];
        let error = TestCli::try_parse_from(line).unwrap_err();
        assert_eq!(error.exit_code(), 2);
        assert!(error.to_string().contains("looks like seconds"), "{error}");
    }

    #[test]
    fn invalid_pair_error_names_the_flag() {
        let args = TestCli::parse_from(["x", "--app", "a", "--url", "u", "--label", "k"]).args;
        assert!(args.json().unwrap_err().to_string().contains("--label"));
    }
}
