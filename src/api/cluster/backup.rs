//! `GET /v1/backup`: streams an online backup.

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header;
use axum::response::Response;
use std::sync::Arc;
use std::time::Duration;

use crate::api::request::ApiState;
use crate::api::request::propose::unexpected_outcome;
use crate::api::request::read::stalled;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::model::Clock;
use crate::state::{BackupEncoder, SnapshotError};

/// Time limit for downloading a backup. Downloads are limited because, while one runs, the database
/// must retain every page that it would otherwise overwrite.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(3_600);
/// A backup needs a checkpoint, which a stalled node may be unable to write. The request fails if the
/// node is stalled at a multiple of this interval.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum DownloadError {
    #[error("the backup download timed out")]
    TimedOut,
    #[error(transparent)]
    Encode(#[from] SnapshotError),
    #[error(transparent)]
    Join(#[from] tokio::task::JoinError),
}

/// Downloads a backup of all acknowledged writes, for use with `horolog backup restore`.
///
/// The file ends with a trailer that marks it as complete. A truncated file cannot be restored.
/// The `Horolog-Store-Bytes` header has the size of the store, as an estimate of the file's size.
#[utoipa::path(get, path = "/v1/backup", tag = "cluster", responses(
    (status = 200, description = "The backup", content_type = "application/octet-stream"),
    (status = 503, description = "No leader is available, or this node is stalled"),
))]
pub async fn backup(State(api): State<Arc<ApiState>>) -> ApiResult {
    let cluster = api.cluster().map_err(suggest_offline)?;
    let is_stalled = || cluster.is_blocked() || cluster.stall_of(cluster.node()).is_some();
    let mut prepared = std::pin::pin!(cluster.backup(env!("BUILD_VERSION")));
    // Each step of the preparation has its own deadline, which ends this loop.
    let backup = loop {
        match tokio::time::timeout(STALL_CHECK_INTERVAL, &mut prepared).await {
            Ok(Ok(backup)) => break backup,
            _ if is_stalled() => return Err(suggest_offline(stalled(cluster))),
            Ok(Err(busy)) => return Err(suggest_offline(busy.into())),
            Err(_) => {}
        }
    };
    let store_bytes = cluster.state().read(|state| state.disk_usage());
    let clock = api.clock.clone();
    let deadline = api.clock.steady() + DOWNLOAD_TIMEOUT;
    let next = move |backup: BackupEncoder| next_chunk(backup, clock.clone(), deadline);
    let body = Body::from_stream(futures::stream::try_unfold(backup, next));
    let response = Response::builder().header(header::CONTENT_TYPE, "application/octet-stream");
    let response = response.header("horolog-store-bytes", store_bytes);
    response.body(body).map_err(|_| unexpected_outcome())
}

/// If the error suggests that the cluster has no majority, appends advice to back up a stopped node
/// with `horolog backup save --dir`.
fn suggest_offline(mut problem: Problem) -> Problem {
    if matches!(
        problem.kind,
        Kind::NoLeader | Kind::Starting | Kind::NotReady | Kind::Outcome
    ) {
        problem.detail.push_str(
            "; if the cluster has no majority that can write, stop a node and run \
             `horolog backup save --dir DIR FILE` on its data directory",
        );
    }
    problem
}

/// Reads the next chunk of the backup. An error aborts the connection, so the download lacks the
/// trailer that marks a backup as complete.
async fn next_chunk(
    mut backup: BackupEncoder,
    clock: Arc<dyn Clock>,
    deadline: Duration,
) -> Result<Option<(Bytes, BackupEncoder)>, DownloadError> {
    if clock.steady() > deadline {
        return Err(DownloadError::TimedOut);
    }
    let chunk = move || {
        let chunk = backup.next_chunk()?;
        Ok(chunk.map(|bytes| (bytes.into(), backup)))
    };
    tokio::task::spawn_blocking(chunk).await?
}
