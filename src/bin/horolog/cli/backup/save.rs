//! `horolog backup save`: backs up a running node, or a stopped node's data directory.

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use futures::channel::mpsc::{self, Sender};
use futures::{SinkExt as _, Stream, StreamExt as _, join, stream};
use serde_json::json;
use std::io::{self, Write as _};
use std::path::Path;
use std::pin::pin;
use tokio::task::spawn_blocking;

use super::{check, is_stdio, print_contents, save_offline, scratch_dir, scratch_hint};
use crate::cli::client::{ApiClient, BodyStream};
use crate::cli::cluster::JOB_TIMEOUT;
use crate::cli::output::print_data;
use horolog::node::backups::{Place, backup_chunks, reader};
use horolog::state::{BackupHeader, BackupReader};

pub async fn from_server(server: &ApiClient, file: &Place) -> Result<()> {
    let body = server
        .get("/v1/backup")
        .extend_timeout(JOB_TIMEOUT)
        .stream()
        .await?;
    let store_bytes = body.header("horolog-store-bytes");
    let store_bytes = store_bytes.and_then(|text| text.parse().ok()).unwrap_or(0);
    let chunks = stream::try_unfold(body, |mut body: BodyStream| async move {
        let chunk = tokio::time::timeout(JOB_TIMEOUT.std(), body.next()).await;
        let chunk = chunk.context("the server stopped sending the backup")??;
        anyhow::Ok(chunk.map(|chunk| (chunk, body)))
    });
    let contents = write(chunks, file, store_bytes).await?;
    if is_stdio(file) {
        Ok(())
    } else {
        print_contents(&contents, server.as_json)
    }
}

pub async fn from_directory(dir: &Path, file: &Place, salvage: bool, json: bool) -> Result<()> {
    if !is_stdio(file) && file.path().is_some_and(|path| is_inside(path, dir)) {
        bail!("{file} is inside the data directory; save the backup elsewhere");
    }
    let scratch = scratch_dir("save")?;
    let source = dir.to_owned();
    let copy = scratch.path().to_owned();
    let (backup, coverage) = spawn_blocking(move || save_offline::open(&source, &copy, salvage))
        .await?
        .with_context(|| format!("cannot back up {} ({})", dir.display(), scratch_hint()))?;
    let chunks = backup_chunks(backup).map(|chunk| chunk.map_err(anyhow::Error::from));
    let store = std::fs::metadata(scratch.path().join("state/state.redb"));
    let store_bytes = store.map_or(0, |store| store.len());
    let contents = write(stream::iter(chunks), file, store_bytes).await?;
    match (is_stdio(file), json) {
        (true, _) => {}
        (false, true) => {
            let mut report = json!(contents);
            report["source"] = json!(coverage);
            print_data(&report.to_string());
        }
        (false, false) => print_contents(&contents, false)?,
    }
    save_offline::print_coverage(&coverage, salvage);
    Ok(())
}

/// Whether `file`, which need not exist, lies below `dir`.
fn is_inside(file: &Path, dir: &Path) -> bool {
    let (Ok(file), Ok(dir)) = (std::path::absolute(file), dir.canonicalize()) else {
        return false;
    };
    let existing = file
        .ancestors()
        .skip(1)
        .find_map(|up| up.canonicalize().ok());
    existing.is_some_and(|parent| parent.starts_with(dir))
}

/// Writes a backup and verifies it on the way. `file` is replaced only if the backup is intact.
async fn write(
    chunks: impl Stream<Item = Result<Bytes>>,
    file: &Place,
    store_bytes: u64,
) -> Result<BackupHeader> {
    let (sender, mut received) = mpsc::channel::<io::Result<Bytes>>(1);
    let written = async move {
        if !is_stdio(file) {
            return file
                .write(received, store_bytes)
                .await
                .with_context(|| file.to_string());
        }
        while let Some(chunk) = received.next().await {
            // Write on another thread, so that a full pipe does not block signal handling.
            let print = move || {
                io::stdout()
                    .write_all(&chunk?)
                    .and_then(|()| io::stdout().flush())
            };
            spawn_blocking(print).await?.context("standard output")?;
        }
        Ok(())
    };
    let (contents, written) = join!(forward_verified(chunks, sender), written);
    let contents = contents?;
    written?;
    contents.context("the backup was not read completely")
}

/// Forwards a backup to `writer` while verifying it, and sends an error at the end if it is not
/// intact. Returns `None` if the writer has failed.
async fn forward_verified(
    chunks: impl Stream<Item = Result<Bytes>>,
    mut writer: Sender<io::Result<Bytes>>,
) -> Result<Option<BackupHeader>> {
    let mut chunks = pin!(chunks);
    let (mut verifier, received) = mpsc::channel(1);
    let verified = spawn_blocking(|| check(BackupReader::open(Box::new(reader(received)) as _)?));
    let forward = async {
        while let Some(chunk) = chunks.next().await.transpose()? {
            // Ignore a send error: the verifier stops reading at its first error, which is
            // collected below.
            let _ = verifier.send(Ok(chunk.clone())).await;
            if writer.send(Ok(chunk)).await.is_err() {
                return Ok(None);
            }
        }
        drop(verifier);
        verified.await?.map(Some)
    };
    let result = forward.await;
    if let Err(error) = &result {
        let _ = writer.send(Err(io::Error::other(error.to_string()))).await;
    }
    result
}
