//! `horolog notification`: manages notification rules.

mod flags;

use anyhow::{Result, anyhow, bail};
use clap::Subcommand;
use http::{Method, StatusCode};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::client::{ApiClient, ApiResponse, RemoteCommand, api_path, is_rejected};
use super::flags::clear::clear;
use super::json_file::{JsonFile, child, with_line};
use super::output::{cell, print_fields, print_line, print_note, print_rows};
use super::unitless::warn_about_file;
use flags::NotificationFlags;
use horolog::api::RawObject;
use horolog::api::response_types::{RuleList, RuleView, TaskAttempts, TaskView};

const TEST_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Enough polls to outlast the timeout of the test's attempt.
const TEST_POLLS: usize = 300;

#[derive(Debug, Subcommand)]
pub enum NotificationCommand {
    /// Creates a rule, or updates the given settings and keeps the others. `none` removes a setting.
    Set {
        #[command(flatten)]
        id: RuleName,
        /// Start from the settings in this JSON file, or from the output of `get --json`, instead of
        /// the stored ones. `-` is standard input.
        #[arg(long)]
        file: Option<PathBuf>,
        #[command(flatten)]
        flags: Box<NotificationFlags>,
    },
    /// Shows a rule and the alerts that are firing.
    Get(RuleName),
    /// Lists rules.
    List {
        /// Application name; all by default.
        app: Option<String>,
    },
    /// Sends a test notification and prints the receiver's response.
    Test(RuleName),
    /// Deletes a rule. Its alerts end without a notification.
    Delete(RuleName),
}

#[derive(Debug, clap::Args)]
pub struct RuleName {
    /// Application name, or '*' for a rule that watches all of them.
    app: String,
    /// Rule name.
    name: String,
}

impl RuleName {
    fn path(&self) -> String {
        api_path(["apps", &self.app, "notification-rules", &self.name])
    }
}

/// Runs a `notification` subcommand.
pub async fn run(args: RemoteCommand<NotificationCommand>) -> Result<()> {
    let server = ApiClient::new(&args.remote)?;
    match args.verb {
        NotificationCommand::Set { id, file, flags } => set(&server, &id, file.as_deref(), &flags)
            .await?
            .print(print_rule),
        NotificationCommand::Get(id) => server.get(id.path()).await?.print(print_rule),
        NotificationCommand::List { app } => server
            .get("/v1/notification-rules")
            .query("app", app)
            .await?
            .print(print_list),
        NotificationCommand::Test(id) => send_test(&server, &id).await,
        NotificationCommand::Delete(id) => {
            let response = server.request(Method::DELETE, id.path()).await?;
            response.print(|rule: &RuleView| print_line(&format!("deleted the rule {}", rule.name)))
        }
    }
}

async fn set(
    server: &ApiClient,
    id: &RuleName,
    file: Option<&Path>,
    flags: &NotificationFlags,
) -> Result<ApiResponse> {
    let file = file.map(JsonFile::read_object).transpose()?;
    let (version, stored) = match server.get(id.path()).await {
        Ok(response) => (response.parse::<RuleView>()?.version, response.text),
        Err(error) if is_rejected(&error, StatusCode::NOT_FOUND) => (0, "{}".to_owned()),
        Err(error) => return Err(error),
    };
    let text = file.as_ref().map_or(&stored, |file| &file.text);
    let settings = child(text, "settings").unwrap_or(text.trim());
    if let Some(file) = &file {
        warn_about_file(file, settings);
    }
    let settings = clear(&flags.clear, settings)?;
    let mut settings = RawObject::read(&settings).map_err(|problem| anyhow!(problem.detail))?;
    let mut given = flags.apply(&mut settings)?;
    if flags
        .clear
        .iter()
        .any(|cleared| cleared.flag == "console-url")
    {
        given.push("console_url");
    }
    if settings.get("url").is_none() {
        bail!("the rule {}/{} needs a URL; give --url", id.app, id.name);
    }
    if settings.get("console_url").is_none() && (version == 0 || given.contains(&"console_url")) {
        settings.put("console_url", json!(server.base()).to_string());
    }
    let request = server.request(Method::PUT, id.path()).if_match(version);
    let response = request.raw_json(settings.to_string()).await;
    response.map_err(|error| with_line(error, file.as_ref(), |field| given.contains(&field)))
}

async fn send_test(server: &ApiClient, id: &RuleName) -> Result<()> {
    let task: TaskView = server.post(id.path() + "/test").await?.parse()?;
    let mut polls = tokio::time::interval(TEST_POLL_INTERVAL);
    for _ in 0..TEST_POLLS {
        polls.tick().await;
        let response = server
            .get(api_path(["tasks", &task.app, &task.id, "attempts"]))
            .await?;
        let attempt = response.parse::<TaskAttempts>()?.attempts.pop();
        let Some(attempt) = attempt.filter(|a| a.status.is_some() || a.error.is_some()) else {
            continue;
        };
        let fields = [
            ("task", cell(&task.id)),
            ("status", cell(&attempt.status)),
            ("response", cell(&attempt.answer)),
        ];
        response.print(|_: &TaskAttempts| print_fields("response".len(), &fields))?;
        return attempt
            .error
            .map_or(Ok(()), |error| Err(anyhow!("not delivered: {error}")));
    }
    bail!(
        "not delivered yet; see `horolog task explain {} {}`",
        task.app,
        task.id
    )
}

fn print_list(list: &RuleList) {
    print_rows(
        &list.rules,
        &[
            ("app", |rule| cell(&rule.app)),
            ("name", |rule| cell(&rule.name)),
            ("firing", |rule| cell(&rule.firing.len())),
            ("failures", |rule| cell(&rule.settings.failures)),
            ("no_success_for", |rule| cell(&rule.settings.no_success_for)),
            ("backlog_age", |rule| cell(&rule.settings.backlog_age)),
            ("schedule", |rule| cell(&rule.settings.schedule)),
            ("encrypted", |rule| cell(&rule.encrypted)),
            ("delivery_error", |rule| cell(&rule.delivery_error)),
        ],
    );
}

fn print_rule(rule: &RuleView) {
    let fields = [
        ("rule", format!("{}/{}", rule.app, rule.name)),
        ("firing", cell(&rule.firing.len())),
        ("notifications", cell(&rule.notifications)),
        ("delivery_error", cell(&rule.delivery_error)),
        ("last_success_at", cell(&rule.last_success_at)),
    ];
    print_fields("last_success_at".len(), &fields);
    print_line(&serde_json::to_string_pretty(&rule.settings).unwrap_or_default());
    if !rule.firing.is_empty() {
        print_rows(
            &rule.firing,
            &[
                ("condition", |alert| cell(&alert.condition)),
                ("since", |alert| cell(&alert.since)),
                ("app", |alert| cell(&alert.app)),
                ("schedule", |alert| cell(&alert.schedule)),
                ("target", |alert| cell(&alert.target)),
                ("error", |alert| cell(&alert.error)),
            ],
        );
    }
    if let Some(warning) = &rule.warning {
        print_note(&format!("warning: {warning}"));
    }
}
