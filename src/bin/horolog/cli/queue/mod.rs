//! `horolog queue`: shows queues and workers, sets limits, and pauses and resumes queues.

mod flags;

use anyhow::Result;
use clap::Subcommand;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::client::{ApiClient, RemoteCommand, api_path};
use super::flags::time::parse_time;
use super::output::{cell, print_data, print_line, print_rows};
use flags::QueueFlags;
use horolog::api::response_types::{QueueView, Workers};
use horolog::model::{Time, json_line};

#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// Lists the queues with their ready and leased tasks, and what blocks further leases.
    List,
    /// Lists the workers that have polled for tasks recently.
    Workers,
    /// Shows a queue with its limits.
    #[command(alias = "show")]
    Get {
        /// Queue name.
        queue: String,
    },
    /// Updates the given limits of a queue and keeps the others. `none` removes a limit.
    #[command(alias = "set")]
    Update {
        /// Queue name.
        queue: String,
        #[command(flatten)]
        flags: Box<QueueFlags>,
    },
    /// Stops leasing tasks to workers. Existing leases are not affected.
    Pause {
        /// Queue name.
        queue: String,
        /// Pause only the tasks with this fairness key.
        #[arg(long)]
        key: Option<String>,
        /// Resume automatically at this time.
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        until: Option<Time>,
        /// Reason for the pause.
        #[arg(long)]
        reason: Option<String>,
    },
    /// Resumes leasing tasks to workers.
    Resume {
        /// Queue name.
        queue: String,
        /// Resume only the tasks with this fairness key.
        #[arg(long)]
        key: Option<String>,
    },
}

/// A queue with its settings as plain JSON, so that an update preserves settings which this CLI
/// version does not know.
#[derive(Deserialize)]
struct EditableQueue {
    settings: Value,
}

/// One page of the queue list, or all pages joined.
#[derive(Deserialize, Serialize)]
struct QueueList<T> {
    queues: Vec<T>,
    #[serde(skip_serializing)]
    next: Option<String>,
}

/// Runs a `queue` subcommand.
pub async fn run(args: RemoteCommand<QueueCommand>) -> Result<()> {
    let server = ApiClient::new(&args.remote)?;
    let action_path = |queue: &str, verb: &str| api_path(["queues", queue, verb]);
    let response = match args.verb {
        QueueCommand::List => return list(&server).await,
        QueueCommand::Workers => return server.get("/v1/workers").await?.print(print_workers),
        QueueCommand::Get { queue } => server.get(api_path(["queues", &queue])).await?,
        QueueCommand::Update { queue, flags } => {
            let queue_path = api_path(["queues", &queue]);
            let current = server.get(queue_path.clone()).await?;
            let EditableQueue { mut settings } = current.parse()?;
            if current.parse::<QueueView>()?.has_default_lease() {
                settings.as_object_mut().map(|all| all.remove("lease"));
            }
            flags.apply(&mut settings)?;
            for pause in ["paused", "paused_keys"] {
                settings.as_object_mut().map(|fields| fields.remove(pause));
            }
            server
                .request(http::Method::PUT, queue_path)
                .json(&settings)
                .await?
        }
        QueueCommand::Pause {
            queue,
            key,
            until,
            reason,
        } => {
            let body = json!({ "key": key, "until": until, "reason": reason });
            server
                .post(action_path(&queue, "pause"))
                .json(&body)
                .await?
        }
        QueueCommand::Resume { queue, key } => {
            server
                .post(action_path(&queue, "resume"))
                .json(&json!({ "key": key }))
                .await?
        }
    };
    response.print(print_queue)
}

/// Prints all queues. With `--json`, they form one document and keep the server's JSON.
async fn list(server: &ApiClient) -> Result<()> {
    if server.as_json {
        let list = fetch_all::<Box<RawValue>>(server).await?;
        print_data(&json_line(&serde_json::to_string(&list)?));
    } else {
        print_queues(&fetch_all(server).await?.queues);
    }
    Ok(())
}

async fn fetch_all<T: DeserializeOwned>(server: &ApiClient) -> Result<QueueList<T>> {
    let mut list: QueueList<T> = server.get("/v1/queues").await?.parse()?;
    while let Some(after) = list.next.take() {
        let request = server.get("/v1/queues").query("after", Some(after));
        let page: QueueList<T> = request.await?.parse()?;
        list.queues.extend(page.queues);
        list.next = page.next;
    }
    Ok(list)
}

fn print_queue(queue: &QueueView) {
    let name = cell(&queue.queue);
    let ready = queue.ready;
    let leased = queue.leased;
    print_line(&format!("{name}: {ready} ready, {leased} leased"));
    print_line(&format!("{:#}", json!(queue.settings)));
}

fn print_queues(queues: &[QueueView]) {
    print_rows(
        queues,
        &[
            ("queue", |queue| cell(&queue.queue)),
            ("ready", |queue| cell(&queue.ready)),
            ("leased", |queue| cell(&queue.leased)),
            ("oldest_at", |queue| cell(&queue.oldest_at)),
            ("waiting_workers", |queue| cell(&queue.waiting_workers)),
            ("blocked_by", |queue| cell(&queue.held_by)),
        ],
    );
}

fn print_workers(list: &Workers) {
    print_rows(
        &list.workers,
        &[
            ("worker", |worker| cell(&worker.worker)),
            ("queues", |worker| cell(&worker.queues)),
            ("leased", |worker| cell(&worker.leased)),
            ("seen_at", |worker| cell(&worker.seen_at)),
        ],
    );
}
