//! `backup restore`: a new cluster, in which nothing runs yet.

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use serde_json::json;
use std::path::PathBuf;
use tokio::task::spawn_blocking;

use super::{data, line, open, say};
use crate::api::TOKEN_MEMO_PREFIX;
use crate::cli::output::table;
use crate::executor::signing::{self, Seal};
use crate::model::{Clock as _, NodeId, Time};
use crate::node::backups::{Place, Staging};
use crate::node::{self, SystemClock};
use crate::raft::{self, Restored};
use crate::state::State;

/// Who pauses what a restored cluster has.
pub const BY: &str = State::RESTORE_ACTOR;

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// A file, s3://BUCKET/NAME, or - for standard input.
    file: Place,
    /// Data directory to make: one that is not there yet, or is empty.
    #[arg(long, value_name = "DIR", env = "HOROLOG_DIR")]
    dir: PathBuf,
    /// Id of the node that will start there.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    id: NodeId,
}

pub async fn run(args: &RestoreArgs, json: bool) -> Result<()> {
    let context = || format!("cannot restore into {}", args.dir.display());
    let staging = Staging::begin(&args.dir)?;
    let (file, id, staged) = (args.file.clone(), args.id, staging.path());
    let now = SystemClock::default().wall();
    let random = [node::random()?, node::random()?];
    let restore = move || {
        raft::restore(&staged, id, open(&file)?, (&BY.into(), now), random)
            .map_err(|error| anyhow!(error))
    };
    let restored = spawn_blocking(restore).await?.with_context(context)?;
    staging.commit().with_context(context)?;
    let encrypted = apps_with_encrypted_keys(&restored, now);
    match json {
        true => data(&report(&restored, &encrypted).to_string()),
        false => tell(args, &restored),
    }
    if !encrypted.is_empty() {
        say(&format!(
            "warning: the signing keys of {} are encrypted. Start the nodes with the old cluster's \
             master key\n(callbacks.master_key), which is not in the backup. Their calls wait without it.",
            encrypted.join(", ")
        ));
    }
    if restored
        .memos
        .keys()
        .any(|name| name.starts_with(TOKEN_MEMO_PREFIX))
    {
        say(
            "warning: tokens that were removed after the backup are valid again; review `horolog token list`",
        );
    }
    Ok(())
}

/// The applications with an active signing key that cannot be read without a master key.
fn apps_with_encrypted_keys(restored: &Restored, now: Time) -> Vec<&str> {
    let (prefix, no_master_key) = (signing::memo_of(""), Seal::default());
    let apps = restored.memos.iter().filter_map(|(name, text)| {
        let app = name.strip_prefix(&prefix)?;
        let keys = signing::read(text).ok()?;
        keys.iter()
            .any(|key| key.signs(now) && key.secret(app, &no_master_key).is_none())
            .then_some(app)
    });
    apps.collect()
}

fn report(restored: &Restored, encrypted: &[&str]) -> serde_json::Value {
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

fn tell(args: &RestoreArgs, restored: &Restored) {
    let (dir, id, contents) = (args.dir.display(), args.id, &restored.contents);
    line(&format!(
        "{dir} has the {} tasks of {}, for node {id} of a new cluster",
        contents.tasks, contents.at
    ));
    if !restored.overdue.is_empty() {
        line("\ndue since then; the old cluster may have called some of them:");
        let rows = restored.overdue.iter().map(|(app, overdue)| {
            vec![
                app.to_string(),
                overdue.tasks.to_string(),
                overdue.oldest.to_string(),
            ]
        });
        table(&["app", "tasks", "oldest"], rows);
    }
    if !restored.in_flight.is_empty() {
        line("\naccepted or leased; unless completed, these time out after the resume:");
        let in_flight = restored.in_flight.iter();
        let rows = in_flight.map(|(app, tasks)| vec![app.to_string(), tasks.to_string()]);
        table(&["app", "tasks"], rows);
    }
    if !restored.missed.is_empty() {
        line("\nschedules that would have fired since then:");
        let missed = restored.missed.iter();
        let rows = missed.map(|(schedule, times)| vec![schedule.to_string(), times.to_string()]);
        table(&["id", "times"], rows);
    }
    say(&format!(
        "\nEvery application and schedule is paused. Start the node (horolog serve --id {id} --dir {dir} …), \
         let others\njoin it, and say what may run: horolog backup resume"
    ));
}
