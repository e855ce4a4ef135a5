//! `horolog shards`: manages named shard sets, which partition tasks among consumers.

use anyhow::Result;
use clap::Subcommand;
use http::Method;
use serde_json::json;

use super::client::{ApiClient, RemoteCommand, api_path};
use super::output::{cell, print_line, print_rows};
use horolog::api::response_types::{PoppedView, ShardSetList, ShardSetView};
use horolog::model::Span;

#[derive(Debug, Subcommand)]
pub enum ShardsCommand {
    /// Lists the shard sets.
    List,
    /// Creates a shard set, or resizes it. A new size takes effect when `horolog shards fill` next
    /// starts handing out its shards (partitions of the tasks) to consumers.
    #[command(alias = "make")]
    Create {
        /// Name of the set.
        name: String,
        /// Number of shards (partitions of the tasks).
        total: u16,
    },
    /// Deletes a set. Its tasks are not affected.
    #[command(alias = "remove")]
    Delete {
        /// Name of the set.
        name: String,
    },
    /// Starts a new round in which each shard (a partition of the upcoming tasks) is handed to one
    /// consumer. `horolog shards pop` hands out the next shard.
    Fill {
        /// Name of the set.
        name: String,
        /// Include tasks that are due within this duration. Default: 2m.
        #[arg(long, value_name = "DURATION")]
        window: Option<String>,
    },
    /// Takes the next shard (a partition of the tasks) and returns its tasks. Each shard is handed
    /// out once, until `horolog shards fill` makes all of them available again.
    Pop {
        /// Name of the set.
        name: String,
        /// Take this shard (a partition of the tasks), even if it was taken before.
        #[arg(long, value_name = "N")]
        shard: Option<u16>,
        /// Maximum number of tasks to return.
        #[arg(long, value_name = "N")]
        limit: Option<u32>,
        /// Continue from the `next` cursor of the previous response.
        #[arg(long, requires = "shard")]
        cursor: Option<String>,
    },
    /// Shows which shard (a partition of the tasks) of a set a task belongs to.
    #[command(alias = "hit")]
    Locate {
        /// Name of the set.
        name: String,
        /// Application of the task.
        app: String,
        /// Id of the task.
        id: String,
    },
}

/// Extra request timeout for `horolog shards fill`, which starts a new round of handing task
/// partitions to consumers.
const FILL_TIMEOUT: Span = Span::seconds(30);

/// Runs a `shards` subcommand.
pub async fn run(args: RemoteCommand<ShardsCommand>) -> Result<()> {
    let server = ApiClient::new(&args.remote)?;
    let set_path = |name: &str| api_path(["shards", name]);
    match args.verb {
        ShardsCommand::List => {
            let response = server.get("/v1/shards").await?;
            response.print(|list: &ShardSetList| print_sets(&list.sets))
        }
        ShardsCommand::Create { name, total } => {
            let request = server.request(Method::PUT, set_path(&name));
            let response = request.json(&json!({ "total": total })).await?;
            response.print(|set| print_sets(std::slice::from_ref(set)))
        }
        ShardsCommand::Delete { name } => {
            let response = server.request(Method::DELETE, set_path(&name)).await?;
            response.print(|set: &ShardSetView| print_line(&format!("deleted {}", cell(&set.name))))
        }
        ShardsCommand::Fill { name, window } => {
            let body = window.map_or(json!({}), |window| json!({ "window": window }));
            let request = server.post(api_path(["shards", &name, "fill"])).json(&body);
            let response = request.extend_timeout(FILL_TIMEOUT).await?;
            response.print(|set| print_sets(std::slice::from_ref(set)))
        }
        ShardsCommand::Pop {
            name,
            shard,
            limit,
            cursor,
        } => {
            let request = server
                .post(api_path(["shards", &name, "pop"]))
                .query("shard", shard)
                .query("limit", limit)
                .query("cursor", cursor);
            request.await?.print(print_popped)
        }
        ShardsCommand::Locate { name, app, id } => {
            let request = server.get(set_path(&name));
            let response = request
                .query("app", Some(app))
                .query("id", Some(id))
                .await?;
            response.print(|set: &ShardSetView| print_shard(set.shard, set.total))
        }
    }
}

fn print_shard(shard: Option<u16>, total: u16) {
    print_line(&format!("shard {} of {total}", cell(&shard)));
}

fn print_sets(sets: &[ShardSetView]) {
    print_rows(
        sets,
        &[
            ("name", |set| cell(&set.name)),
            ("shards", |set| cell(&set.total)),
            ("popped", |set| {
                cell(&set.fill.as_ref().map(|fill| fill.next))
            }),
            ("total", |set| {
                cell(&set.fill.as_ref().map(|fill| fill.total))
            }),
            ("due until", |set| {
                cell(&set.fill.as_ref().map(|fill| fill.until))
            }),
        ],
    );
}

fn print_popped(popped: &PoppedView) {
    match popped.shard {
        None => print_line("all shards of the last fill have been taken"),
        shard => print_shard(shard, popped.total),
    }
    print_rows(
        &popped.tasks,
        &[
            ("app", |task| cell(&task.app)),
            ("id", |task| cell(&task.id)),
            ("stage", |task| cell(&task.stage)),
            ("due_at", |task| cell(&task.due_at)),
        ],
    );
    if let Some(next) = &popped.next {
        let shard = cell(&popped.shard);
        print_line(&format!("next page: --shard {shard} --cursor {next}"));
    }
}
