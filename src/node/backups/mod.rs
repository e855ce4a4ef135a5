//! Scheduled backups, made by each node that has a backup directory or bucket configured.
//!
//! The time of the last backup is taken from the backups already stored there, so a restart does
//! not cause an extra one.

mod catalog;
mod partial_file;
mod place;
mod restore_staging;

#[cfg(feature = "s3")]
mod s3;
#[cfg(feature = "s3")]
mod s3_client;

use bytes::Bytes;
use futures::stream;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::model::{Clock, Span, Time};
use crate::raft::Cluster;
use crate::state::BackupEncoder;
use catalog::Catalog;

pub use place::Place;
pub use place::reader;
pub use restore_staging::RestoreStaging;

/// The longest time between two checks whether a backup is due.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The location, interval and retention count of scheduled backups.
#[derive(Clone, Debug)]
pub struct Backups {
    to: Place,
    pub(super) every: Span,
    keep: usize,
    /// Time of the last backup, or 0 if there is none.
    last: Arc<AtomicU64>,
}

impl Backups {
    /// Creates a schedule that writes a backup to the directory or bucket `to` at the interval
    /// `every`, and retains `keep` of them.
    pub fn new(to: Place, every: Span, keep: usize) -> Backups {
        Backups {
            to,
            every,
            keep,
            last: Arc::default(),
        }
    }

    /// Returns the time of the last backup.
    pub(super) fn last(&self) -> Option<Time> {
        let last = self.last.load(Relaxed);
        (last != 0).then_some(Time(last))
    }

    /// Creates backups until `stop` is cancelled.
    pub(super) async fn run(
        self,
        cluster: Cluster,
        clock: Arc<dyn Clock>,
        stop: CancellationToken,
    ) {
        let catalog = Arc::new(Mutex::new(Catalog::new(
            self.to.clone(),
            cluster.id(),
            stop.clone(),
        )));
        loop {
            let created = self.create_if_due(&cluster, &catalog, clock.wall()).await;
            if let Some(error) = created.err().filter(|_| !stop.is_cancelled()) {
                tracing::error!("no backup was made: {}: {error}", self.to);
            }
            #[allow(clippy::disallowed_methods)]
            // Sleep briefly and check again, because the wall clock may jump.
            let pause = tokio::time::sleep(MAX_CHECK_INTERVAL.min(self.every.std()));
            if stop.run_until_cancelled(pause).await.is_none() {
                return;
            }
        }
    }

    async fn create_if_due(
        &self,
        cluster: &Cluster,
        catalog: &Arc<Mutex<Catalog>>,
        now: Time,
    ) -> io::Result<()> {
        let existing = blocking(catalog, move |catalog| catalog.scan(now)).await?;
        let last = existing.last().and_then(|backup| backup.created);
        self.last.store(last.map_or(0, |last| last.0), Relaxed);
        if last.is_some_and(|last| last.plus(self.every) > now) {
            return Ok(());
        }
        let backup = cluster.backup(env!("BUILD_VERSION")).await;
        let backup = backup.map_err(|busy| io::Error::other(busy.to_string()))?;
        let store_bytes = cluster.state().read(|state| state.disk_usage());
        let this = self.clone();
        blocking(catalog, move |catalog| {
            let file = this.to.join(&catalog.name(now));
            catalog.block_on(file.write(stream::iter(backup_chunks(backup)), store_bytes))?;
            this.last.store(now.0, Relaxed);
            // Only backups listed before this one was started are deleted, so two nodes that write
            // at the same time never delete each other's new backup.
            let surplus = (existing.len() + 1).saturating_sub(this.keep);
            for old in existing.iter().take(surplus) {
                catalog.remove(&old.name);
            }
            tracing::info!(%file, "made a backup");
            Ok(())
        })
        .await
    }
}

/// Runs `work` on a thread that may block.
async fn blocking<T: Send + 'static>(
    catalog: &Arc<Mutex<Catalog>>,
    work: impl FnOnce(&mut Catalog) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let catalog = catalog.clone();
    let work = move || work(&mut catalog.lock().unwrap_or_else(PoisonError::into_inner));
    tokio::task::spawn_blocking(work).await?
}

/// Iterates over the bytes of a backup, chunk by chunk.
pub fn backup_chunks(mut backup: BackupEncoder) -> impl Iterator<Item = io::Result<Bytes>> {
    std::iter::from_fn(move || {
        let chunk = backup.next_chunk().map_err(io::Error::other).transpose()?;
        Some(chunk.map(Bytes::from))
    })
}
