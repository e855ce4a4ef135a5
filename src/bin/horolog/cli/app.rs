//! `horolog app`: pauses and resumes applications and manages their settings and signing keys.

use anyhow::Result;
use clap::Subcommand;
use http::Method;
use serde_json::json;

use super::client::{ApiClient, RemoteCommand, api_path};
use super::output::{cell, print_line, print_rows};
use super::{key, restore_pauses};
use horolog::api::response_types::{AppSettings, AppView, Apps};

#[derive(Debug, Subcommand)]
pub enum AppCommand {
    /// Pauses delivery for an application.
    ///
    /// Its tasks are still accepted, become due and can be cancelled. They are delivered when the
    /// application is resumed.
    Pause {
        /// Application name.
        app: String,
        /// Reason for the pause, shown by `horolog app list`.
        #[arg(long)]
        reason: Option<String>,
    },
    /// Resumes delivery for a paused application.
    Resume {
        /// Application name.
        app: String,
    },
    /// Lists the paused applications.
    List,
    /// Shows or changes an application's settings.
    Settings {
        /// Application name.
        app: String,
        /// Whether a 202 response completes a task that sets no accept timeout.
        #[arg(long, value_name = "BOOL")]
        done_on_202: Option<bool>,
    },
    /// Creates, lists and deletes webhook signing keys.
    #[command(subcommand)]
    Key(key::KeyCommand),
}

/// Runs an `app` subcommand.
pub async fn run(args: RemoteCommand<AppCommand>) -> Result<()> {
    let server = ApiClient::new(&args.remote)?;
    let response = match args.verb {
        AppCommand::Pause { app, reason } => {
            let body = reason.map_or(json!({}), |reason| json!({ "reason": reason }));
            server.post(api_path(["apps", &app, "pause"])).json(&body)
        }
        AppCommand::Resume { app } => {
            server
                .post(api_path(["apps", &app, "resume"]))
                .await?
                .print(print_app)?;
            restore_pauses::warn_of_schedules(&server, &app).await;
            return Ok(());
        }
        AppCommand::Settings { app, done_on_202 } => {
            let path = api_path(["apps", &app, "settings"]);
            let request = match done_on_202 {
                Some(value) => server
                    .request(Method::PUT, path)
                    .json(&json!({ "done_on_202": value })),
                None => server.get(path),
            };
            return request.await?.print(print_settings);
        }
        AppCommand::Key(verb) => return key::run(&server, verb).await,
        AppCommand::List => return server.get("/v1/apps").await?.print(print_apps),
    };
    response.await?.print(print_app)
}

fn print_settings(settings: &AppSettings) {
    print_line(&format!("done_on_202: {}", settings.done_on_202));
}

fn print_apps(list: &Apps) {
    print_rows(
        &list.apps,
        &[
            ("app", |app| cell(&app.app)),
            ("since", |app| cell(&app.since)),
            ("by", |app| cell(&app.by)),
            ("reason", |app| cell(&app.reason)),
        ],
    );
}

fn print_app(app: &AppView) {
    let name = cell(&app.app);
    let since = cell(&app.since);
    let by = cell(&app.by);
    if app.paused {
        print_line(&format!("{name} has been paused since {since} by {by}"))
    } else {
        print_line(&format!("{name} is not paused"))
    }
}
