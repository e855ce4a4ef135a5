//! `horolog backup restore`: restores a backup as a new cluster in which everything is paused.

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use serde_json::json;
use std::path::PathBuf;
use tokio::task::spawn_blocking;

use super::{open, print_data, print_line, print_note};
use crate::cli::output::{plural, print_table};
use horolog::api::TOKEN_MEMO_PREFIX;
use horolog::executor::credentials::{Credentials, StoredSecret};
use horolog::executor::signing::{self, MasterKeys};
use horolog::model::{Clock as _, Endpoint, NodeId, Time};
use horolog::node::backups::{Place, RestoreStaging};
use horolog::node::{self, SystemClock};
use horolog::raft::{self, RestoreSummary};
use horolog::state::State;

/// The name that is recorded as having paused the applications and schedules of a restored cluster.
pub const RESTORE_ACTOR: &str = State::RESTORE_ACTOR;

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// A file, s3://BUCKET/NAME, or - for standard input.
    file: Place,
    /// Data directory to create. It must be empty or not exist. To start a node on it, note that
    /// `serve` reads HOROLOG_NODE_DIR instead of HOROLOG_DIR.
    #[arg(long, value_name = "DIR", env = "HOROLOG_DIR")]
    dir: PathBuf,
    /// Id of the node that will use the directory.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    id: NodeId,
}

pub async fn run(args: &RestoreArgs, json: bool) -> Result<()> {
    let context = || format!("cannot restore into {}", args.dir.display());
    let staging = RestoreStaging::begin(&args.dir)?;
    let file = args.file.clone();
    let id = args.id;
    let staged = staging.path();
    let now = SystemClock::default().wall();
    let random = [node::random()?, node::random()?];
    let restore = move || {
        raft::restore(
            &staged,
            id,
            open(&file)?,
            (&RESTORE_ACTOR.into(), now),
            random,
        )
        .map_err(|error| anyhow!(error))
    };
    let restored = spawn_blocking(restore).await?.with_context(context)?;
    staging.commit().with_context(context)?;
    let encrypted = apps_with_encrypted_keys(&restored, now);
    if json {
        print_data(&json_report(&restored, &encrypted).to_string())
    } else {
        print_summary(args, &restored)
    }
    if !encrypted.is_empty() {
        print_note(&format!(
            "warning: the signing keys or endpoint credentials of {} are encrypted. Start the nodes \
             with the old cluster's master key\n(callbacks.master_key), which is not in the backup. \
             Without it, their deliveries are blocked.",
            encrypted.join(", ")
        ));
    }
    if restored
        .memos
        .keys()
        .any(|name| name.starts_with(TOKEN_MEMO_PREFIX))
    {
        print_note(
            "warning: tokens that were revoked after the backup are valid again; review `horolog \
             token list`",
        );
    }
    Ok(())
}

/// Returns the applications with an active signing key or endpoint credentials that cannot be read
/// without a master key.
fn apps_with_encrypted_keys(restored: &RestoreSummary, now: Time) -> Vec<&str> {
    let prefix = signing::memo_of("");
    let no_master_key = MasterKeys::default();
    let apps = restored.memos.iter().filter_map(|(name, text)| {
        let app = name.strip_prefix(&prefix)?;
        let keys = signing::parse_keys(text).ok()?;
        keys.iter()
            .any(|key| key.is_active(now) && key.secret(app, &no_master_key).is_none())
            .then_some(app)
    });
    let with_credentials = restored.memos.iter().filter_map(|(name, text)| {
        let (app, _) = Endpoint::parse_memo_name(name)?;
        let credentials = Credentials::of(&serde_json::from_str(text).ok()?).ok()?;
        let is_encrypted = credentials.secrets().any(StoredSecret::is_encrypted);
        is_encrypted.then_some(app)
    });
    let mut apps: Vec<&str> = apps.chain(with_credentials).collect();
    apps.sort_unstable();
    apps.dedup();
    apps
}

fn json_report(restored: &RestoreSummary, encrypted: &[&str]) -> serde_json::Value {
    let overdue = restored.overdue.iter().map(
        |(app, overdue)| json!({ "app": app, "tasks": overdue.tasks, "oldest": overdue.oldest }),
    );
    let missed = restored.missed.iter();
    let missed = missed.map(|(schedule, times)| json!({ "schedule": schedule, "times": times }));
    let in_flight = restored.in_flight.iter();
    let in_flight = in_flight.map(|(app, tasks)| json!({ "app": app, "tasks": tasks }));
    json!({
        "backup": restored.contents,
        "overdue": overdue.collect::<Vec<_>>(),
        "in_flight": in_flight.collect::<Vec<_>>(),
        "needs_master_key": encrypted,
        "missed": missed.collect::<Vec<_>>(),
    })
}

fn print_summary(args: &RestoreArgs, restored: &RestoreSummary) {
    let dir = args.dir.display();
    let id = args.id;
    let contents = &restored.contents;
    print_line(&format!(
        "restored {} as of {} into {dir}, for node {id} of a new cluster",
        plural(contents.tasks, "task"),
        contents.at
    ));
    if !restored.overdue.is_empty() {
        print_line("\noverdue tasks; the old cluster may have delivered some of them:");
        let rows = restored.overdue.iter().map(|(app, overdue)| {
            vec![
                app.to_string(),
                overdue.tasks.to_string(),
                overdue.oldest.to_string(),
            ]
        });
        print_table(&["app", "tasks", "oldest"], rows);
    }
    if !restored.in_flight.is_empty() {
        print_line("\naccepted or leased; unless completed, these time out after the resume:");
        let in_flight = restored.in_flight.iter();
        let rows = in_flight.map(|(app, tasks)| vec![app.to_string(), tasks.to_string()]);
        print_table(&["app", "tasks"], rows);
    }
    if !restored.missed.is_empty() {
        print_line("\nschedules that would have fired since the backup:");
        let missed = restored.missed.iter();
        let rows = missed.map(|(schedule, times)| vec![schedule.to_string(), times.to_string()]);
        print_table(&["id", "times"], rows);
    }
    print_note(&format!(
        "\nEvery application and schedule is paused. Start the node (horolog serve --id {id} \
         --dir {dir} …), let other\nnodes join it, then choose what to resume: horolog backup \
         resume"
    ));
}
