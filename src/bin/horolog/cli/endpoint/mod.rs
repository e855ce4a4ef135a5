//! `horolog endpoint`: manages the delivery policies for URL prefixes.

mod flags;

use anyhow::{Result, bail};
use clap::Subcommand;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use super::client::{ApiClient, ApiResponse, RemoteCommand, RequestRejected, api_path};
use super::output::{cell, plural, print_fields, print_line, print_note, print_rows};
use flags::EndpointFlags;
use horolog::api::response_types::{EndpointPage, EndpointView};

#[derive(Debug, Subcommand)]
pub enum EndpointCommand {
    /// Creates an endpoint, or updates the given settings and keeps the others.
    ///
    /// Secrets are read from files or environment variables, so that they do not appear in the
    /// process list or the shell's history. Give all of them again when --url or --oauth2-token-url
    /// changes.
    Set {
        #[command(flatten)]
        id: EndpointId,
        #[command(flatten)]
        flags: Box<EndpointFlags>,
    },
    /// Shows an endpoint with its settings and backlog.
    #[command(visible_alias = "show")]
    Get(EndpointId),
    /// Lists the endpoints of an application.
    List {
        /// Application name.
        app: String,
    },
    /// Deletes an endpoint. Its tasks are then delivered without its limits, pause and credentials.
    Delete {
        #[command(flatten)]
        id: EndpointId,
        /// Delete it even if it has a backlog.
        #[arg(long)]
        yes: bool,
    },
    /// Stops deliveries to an endpoint. Its tasks wait without using attempts.
    Pause {
        #[command(flatten)]
        id: EndpointId,
        /// Reason for the pause.
        #[arg(long)]
        reason: Option<String>,
    },
    /// Resumes deliveries to an endpoint.
    Resume(EndpointId),
}

#[derive(Debug, clap::Args)]
pub struct EndpointId {
    /// Application name.
    app: String,
    /// Endpoint name.
    name: String,
}

impl EndpointId {
    fn path(&self) -> String {
        api_path(["apps", &self.app, "endpoints", &self.name])
    }
}

/// An endpoint with its settings as plain JSON, so that an update preserves settings which this CLI
/// version does not know.
#[derive(Default, Deserialize)]
struct EditableEndpoint {
    version: u64,
    settings: Value,
}

/// Runs an `endpoint` subcommand.
pub async fn run(args: RemoteCommand<EndpointCommand>) -> Result<()> {
    let server = ApiClient::new(&args.remote)?;
    let response = match args.verb {
        EndpointCommand::Set { id, flags } => set(&server, &id, &flags).await?,
        EndpointCommand::Get(id) => server.get(id.path()).await?,
        EndpointCommand::List { app } => return list(&server, &app, args.remote.json).await,
        EndpointCommand::Delete { id, yes } => {
            let EndpointView { backlog, .. } = server.get(id.path()).await?.parse()?;
            if backlog > 0 && !yes {
                bail!(
                    "{} would be delivered at once, without the endpoint's limits, pause and \
                     credentials; pass --yes to delete it anyway",
                    plural(backlog, "due task")
                );
            }
            let response = server.request(Method::DELETE, id.path()).await?;
            return response.print(|deleted: &EndpointView| {
                print_line(&format!("deleted the endpoint {}", cell(&deleted.name)));
            });
        }
        EndpointCommand::Pause { id, reason } => {
            let request = server.post(id.path() + "/pause");
            request.json(&json!({ "reason": reason })).await?
        }
        EndpointCommand::Resume(id) => server.post(id.path() + "/resume").await?,
    };
    let endpoint: EndpointView = response.print_and_parse(print_endpoint)?;
    if let Some(warning) = endpoint.warning {
        print_note(&format!("warning: {warning}"));
    }
    Ok(())
}

async fn set(server: &ApiClient, id: &EndpointId, flags: &EndpointFlags) -> Result<ApiResponse> {
    let is_missing = |error: &anyhow::Error| {
        let rejected = error.downcast_ref::<RequestRejected>();
        rejected.is_some_and(|rejected| rejected.status == StatusCode::NOT_FOUND)
    };
    let mut endpoint = match server.get(id.path()).await {
        Err(error) if is_missing(&error) => EditableEndpoint::default(),
        response => response?.parse()?,
    };
    flags.apply(&mut endpoint.settings)?;
    if endpoint.settings["url"].is_null() {
        bail!(
            "{} has no endpoint {:?}; give --url to create it",
            id.app,
            id.name
        );
    }
    let request = server.request(Method::PUT, id.path());
    request
        .if_match(endpoint.version)
        .json(&endpoint.settings)
        .await
}

/// Reads all pages. With `--json`, prints one line per page.
async fn list(server: &ApiClient, app: &str, as_json: bool) -> Result<()> {
    let mut endpoints = Vec::new();
    let mut cursor = None;
    loop {
        let request = server.get(api_path(["apps", app, "endpoints"]));
        let response = request.query("cursor", cursor).await?;
        let page: EndpointPage = response.print_and_parse(|_| {})?;
        endpoints.extend(page.endpoints);
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    if !as_json {
        print_rows(
            &endpoints,
            &[
                ("name", |endpoint| cell(&endpoint.name)),
                ("url", |endpoint| cell(&endpoint.settings.url)),
                ("backlog", |endpoint| cell(&endpoint.backlog)),
                ("paused", |endpoint| cell(&endpoint.paused.is_some())),
                ("rate", |endpoint| cell(&endpoint.settings.rate)),
                ("concurrency", |endpoint| {
                    cell(&endpoint.settings.concurrency)
                }),
                ("drain_rate", |endpoint| cell(&endpoint.drain_rate)),
                ("oldest_at", |endpoint| cell(&endpoint.oldest_at)),
                ("encrypted", |endpoint| cell(&endpoint.encrypted)),
            ],
        );
    }
    Ok(())
}

fn print_endpoint(endpoint: &EndpointView) {
    let pause = endpoint.paused.as_ref();
    let paused = pause.map(|pause| format!("since {} by {}", pause.since, pause.by));
    let fields = [
        (
            "endpoint",
            cell(&format!("{}/{}", endpoint.app, endpoint.name)),
        ),
        ("paused", cell(&paused)),
        ("reason", cell(&pause.map(|pause| &pause.reason))),
        ("backlog", cell(&endpoint.backlog)),
        ("oldest_at", cell(&endpoint.oldest_at)),
        ("drain_rate", format!("{:.1}/s", endpoint.drain_rate)),
        (
            "reindexing",
            cell(&Some(endpoint.reindexing).filter(|n| *n > 0)),
        ),
        ("encrypted", cell(&endpoint.encrypted)),
        ("error", cell(&endpoint.credentials_error)),
    ];
    let width = fields.iter().map(|(name, _)| name.len()).max();
    print_fields(width.unwrap_or(0), &fields);
    print_line(&format!("{:#}", json!(endpoint.settings)));
}
