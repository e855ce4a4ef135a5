//! Decides when to rewrite the store, and runs the rewrite (`state::StoreRewrite`) in the
//! background: to migrate it once the feature level allows a newer format, or to return the space
//! of deleted tasks to the file system.

use std::sync::Arc;
use std::time::Duration;

use super::DiskManager;
use crate::raft::common::runner::blocking;
use crate::raft::consensus::snapshot::store::{SnapshotStore, StagingFile};
use crate::state::{RewriteProgress, State, StoreFault, StoreFormat, StoreRewrite};

/// How often to check whether a rewrite is needed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a running rewrite checks for disk space, or whether reads can switch.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after a rewrite has failed or shrunk the store, and between warnings.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);
/// The pause after a step equals its duration, up to this limit. A longer step has mostly waited for
/// a checkpoint, and an equal pause would miss the gap before the next one.
const STEP_PAUSE_MAX: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The store is shrunk once it takes this many times the space of its live data...
const SHRINK_RATIO: u64 = 3;
/// ...and that would free at least this many bytes.
const SHRINK_BYTES_MIN: u64 = 64 << 20;
/// A migration is expected to need 1/N of the old file's size. Typical tasks need less.
const MIGRATION_SIZE_DIVISOR: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Migrate,
    Shrink,
}

impl Purpose {
    /// Returns why `state` needs a rewrite, if it does, and the expected size of the copy.
    fn of(state: &State) -> Option<(Purpose, u64)> {
        let allocated = state.disk_usage();
        if state.store_format()? < StoreFormat::at_level(state.level()) {
            return Some((Purpose::Migrate, allocated / MIGRATION_SIZE_DIVISOR));
        }
        let live = state.store_live_bytes()?;
        let is_sparse = allocated >= (live * SHRINK_RATIO).max(live + SHRINK_BYTES_MIN);
        is_sparse.then_some((Purpose::Shrink, live))
    }

    fn name(self) -> &'static str {
        match self {
            Purpose::Migrate => "store migration",
            Purpose::Shrink => "store compaction",
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum RewriteError {
    #[error("the disk is too full")]
    NoSpace,
    /// The node is stopping, or a snapshot has replaced the store.
    #[error("it was interrupted")]
    Interrupted,
    #[error(transparent)]
    Store(#[from] StoreFault),
}

async fn sleep(duration: Duration) {
    #[allow(clippy::disallowed_methods)] // Polls the disk, and throttles the rewrite.
    tokio::time::sleep(duration).await;
}

impl DiskManager {
    /// Rewrites the store whenever that is needed, until shutdown.
    pub(crate) async fn run_store_rewriter(self: Arc<Self>, files: SnapshotStore) {
        let mut delay = CHECK_INTERVAL;
        let mut warned_at = None;
        // Doubled whenever the estimate of the copy's size has proved too low.
        let mut margin: u64 = 1;
        let stop = &self.ctx.stop;
        while stop.run_until_cancelled(sleep(delay)).await.is_some() {
            delay = CHECK_INTERVAL;
            let Some((purpose, size)) = self.replica.state.read(Purpose::of) else {
                continue;
            };
            let name = purpose.name();
            let needed = size.saturating_mul(margin);
            if let Some(spare) = self.spare_bytes().filter(|spare| *spare <= needed) {
                let now = self.ctx.now();
                if purpose == Purpose::Migrate
                    && warned_at.is_none_or(|at| now >= at + RETRY_INTERVAL)
                {
                    warned_at = Some(now);
                    tracing::warn!(
                        needed_bytes = needed,
                        spare_bytes = spare,
                        "the {name} is postponed until the disk has more free space beyond twice \
                         `disk.refuse_below`; the old store stays in use"
                    );
                }
                continue;
            }
            // The copy takes its format from the level in the checkpoint, which must be current.
            if purpose == Purpose::Migrate {
                match stop.run_until_cancelled(self.checkpoint()).await {
                    Some(Ok(_)) => {}
                    _ => continue,
                }
            }
            match self.rewrite_store(purpose, &files).await {
                Ok(()) if purpose == Purpose::Migrate => margin = 1,
                Ok(()) => (margin, delay) = (1, RETRY_INTERVAL),
                Err(RewriteError::Interrupted) => tracing::info!("the {name} was interrupted"),
                Err(e) => {
                    tracing::warn!("the {name} failed; the old store stays in use: {e}");
                    match e {
                        RewriteError::NoSpace => margin = margin.saturating_mul(2),
                        _ => delay = RETRY_INTERVAL,
                    }
                }
            }
        }
    }

    async fn rewrite_store(
        &self,
        purpose: Purpose,
        files: &SnapshotStore,
    ) -> Result<(), RewriteError> {
        let state = &self.replica.state;
        let name = purpose.name();
        let (rewrite, before) = state.read(|state| (state.store_rewrite(), state.disk_usage()));
        let started = self.ctx.now();
        tracing::info!(bytes = before, "the {name} has started");
        let files = files.clone();
        let starting = rewrite.clone();
        let begin = move || {
            let (copy, file) = files.create_staging_store()?;
            starting.begin(Box::new(copy));
            Ok::<_, StoreFault>(file)
        };
        let file = self.in_background(begin).await??;
        let copied = tokio::select! {
            biased;
            () = self.ctx.stop.cancelled() => Err(RewriteError::Interrupted),
            () = self.until_out_of_space() => Err(RewriteError::NoSpace),
            copied = self.copy_store(&rewrite, name) => copied,
        };
        let (result, unused) = match copied {
            Ok(()) => (self.install_copy(&rewrite, file).await, None),
            Err(e) => (Err(e), Some(file)),
        };
        // Closing and deleting a large file takes seconds.
        let end = move || {
            rewrite.end();
            drop(unused);
        };
        self.in_background(end).await?;
        result?;
        tracing::info!(
            before,
            after = state.read(State::disk_usage),
            took = ?self.ctx.now().saturating_sub(started),
            "the {name} has finished"
        );
        Ok(())
    }

    async fn copy_store(&self, rewrite: &StoreRewrite, name: &str) -> Result<(), RewriteError> {
        let mut logged_at = self.ctx.now();
        loop {
            let state = self.replica.state.clone();
            let stepping = rewrite.clone();
            let step = move || stepping.step(|| state.read(State::latest_image));
            let started = self.ctx.now();
            match self.in_background(step).await? {
                Ok(RewriteProgress::Running) => {}
                Ok(RewriteProgress::Ready) => return Ok(()),
                Err(_) if rewrite.is_closed() => return Err(RewriteError::Interrupted),
                Err(e) => return Err(e.into()),
            }
            let now = self.ctx.now();
            if now >= logged_at + LOG_INTERVAL {
                logged_at = now;
                tracing::info!(percent = rewrite.percent(), "the {name} is in progress");
            }
            // Leave CPU to requests, and let a waiting checkpoint go first.
            sleep(now.saturating_sub(started).min(STEP_PAUSE_MAX)).await;
        }
    }

    async fn install_copy(
        &self,
        rewrite: &StoreRewrite,
        mut file: StagingFile,
    ) -> Result<(), RewriteError> {
        let installing = rewrite.clone();
        let install = move || installing.install(|| file.replace_store(&mut |_| {}));
        match self.in_background(install).await? {
            Ok(true) => {}
            Ok(false) => return Err(RewriteError::Interrupted),
            Err(e) => {
                self.ctx.fail(format!("cannot replace its store: {e}"));
                return Err(RewriteError::Interrupted);
            }
        }
        loop {
            self.replica.state.write(State::switch_store);
            if !rewrite.awaits_switch() {
                return Ok(());
            }
            if rewrite.is_closed() || self.ctx.stop.is_cancelled() {
                return Err(RewriteError::Interrupted);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn until_out_of_space(&self) {
        while self.spare_bytes() != Some(0) {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn in_background<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RewriteError> {
        let done = blocking(&*self.ctx.runner, "rewriting the store", work).await;
        done.map_err(|_| RewriteError::Interrupted)
    }
}
