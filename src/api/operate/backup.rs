//! A backup, made while the node runs.

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header;
use axum::response::Response;
use std::sync::Arc;
use std::time::Duration;

use crate::api::base::problem::{Answer, Kind, Problem};
use crate::api::request::Api;
use crate::api::request::read::stalled;
use crate::api::request::write::unasked;
use crate::model::Clock;
use crate::state::Backup;

/// Whoever reads it more slowly is cut off: as long as it is read, the store keeps every page that it
/// would write over.
const READ_WITHIN: Duration = Duration::from_secs(3_600);

/// Everything that was acknowledged by now, as a file for `horolog backup restore`.
///
/// Without its end, which says that it is whole, such a file is of no use.
#[utoipa::path(get, path = "/v1/backup", tag = "cluster", responses(
    (status = 200, description = "The backup", content_type = "application/octet-stream"),
    (status = 503, description = "No leader is known"),
))]
pub async fn backup(State(api): State<Arc<Api>>) -> Answer {
    let cluster = api.cluster().map_err(suggest_offline)?;
    let backup = cluster.backup(env!("BUILD_VERSION")).await;
    let backup = backup.map_err(|busy| match cluster.is_blocked() {
        true => stalled(cluster),
        false => suggest_offline(busy.into()),
    })?;
    let until = api.clock.steady() + READ_WITHIN;
    let next = move |backup: Backup| read(backup, api.clock.clone(), until);
    let body = Body::from_stream(futures::stream::try_unfold(backup, next));
    let answer = Response::builder().header(header::CONTENT_TYPE, "application/octet-stream");
    answer.body(body).map_err(|_| unasked())
}

/// Adds the alternative to errors that a cluster without a majority returns.
fn suggest_offline(mut problem: Problem) -> Problem {
    if matches!(
        problem.kind,
        Kind::NoLeader | Kind::Starting | Kind::NotReady | Kind::Outcome
    ) {
        problem.detail.push_str(
            "; if the cluster has no majority, stop a node and run \
             `horolog backup save --dir DIR FILE` on its data directory",
        );
    }
    problem
}

/// The next bytes. An error cuts the connection off, so that the file has no end.
async fn read(
    mut backup: Backup,
    clock: Arc<dyn Clock>,
    until: Duration,
) -> Result<Option<(Bytes, Backup)>, String> {
    if clock.steady() > until {
        return Err("it is read too slowly".into());
    }
    let piece = move || {
        let piece = backup.piece().map_err(|e| e.to_string())?;
        Ok(piece.map(|bytes| (bytes.into(), backup)))
    };
    let piece = tokio::task::spawn_blocking(piece).await;
    piece.map_err(|e| e.to_string())?
}
