//! `horolog app`: pauses and resumes applications and manages their signing keys.

use anyhow::Result;
use clap::Subcommand;
use serde_json::json;

use super::client::{ApiClient, RemoteCommand, api_path};
use super::output::{cell, print_line, print_rows};
use super::{key, restore_pauses};
use horolog::api::response_types::{AppView, Apps};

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
        AppCommand::Key(verb) => return key::run(&server, verb).await,
        AppCommand::List => return server.get("/v1/apps").await?.print(print_apps),
    };
    response.await?.print(print_app)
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
