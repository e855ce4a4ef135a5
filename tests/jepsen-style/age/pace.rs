//! The durations of an ageing run. They scale with its length, so that a shorter run turns the
//! cluster's data over as many times.

use std::path::{Path, PathBuf};

/// How often finished tasks, tokens and signing keys are replaced in a run.
const TURNOVERS: u64 = 90;
const MIN_PERIOD_MS: u64 = 5_000;
/// The approximate number of faults in a run.
const FAULTS: u64 = 150;
const MIN_REST_MS: u64 = 1_500;
/// In a shorter run, the files of the log and the feed are still filling in the middle third.
const MIN_COMPARED_SECONDS: u64 = 1_800;
/// Log entries between snapshots, for each second of the period.
const SNAPSHOT_ENTRIES_PER_SECOND: u64 = 100;
const MIN_KEPT_ENTRIES: u64 = 4_000;
/// A bridge stops if it falls behind the feed, so the feed must outlast every fault.
const FEED_KEEP_MS: u64 = 90_000;

#[derive(Clone, Copy)]
pub struct Pace {
    /// The retention of done tasks, and the lifetime of a credential.
    pub period_ms: u64,
    /// The time between two faults.
    pub rest_ms: u64,
    /// The first part of a rest, which is not measured.
    pub recovery_ms: u64,
    pub kept_entries: u64,
    pub compares_figures: bool,
}

impl Pace {
    pub fn new(seconds: u64) -> Pace {
        let period_ms = (seconds * 1_000 / TURNOVERS).max(MIN_PERIOD_MS);
        let rest_ms = (seconds * 1_000 / FAULTS).max(MIN_REST_MS);
        Pace {
            period_ms,
            rest_ms,
            recovery_ms: rest_ms / 2,
            kept_entries: snapshot_entries(period_ms).max(MIN_KEPT_ENTRIES),
            compares_figures: seconds >= MIN_COMPARED_SECONDS,
        }
    }

    /// Returns the settings of the node with this data directory.
    pub fn settings(&self, data: &Path) -> Vec<(String, String)> {
        let duration = |ms: u64| format!("{ms}ms");
        let path = |path: PathBuf| path.display().to_string();
        let period_ms = self.period_ms;
        let settings = [
            ("RETENTION_DONE", duration(period_ms)),
            ("RETENTION_DEAD", duration(2 * period_ms)),
            ("HISTORY_RETENTION", duration(2 * period_ms)),
            ("FEED_KEEP", duration(FEED_KEEP_MS)),
            // Most orders are then read from the store when they fall due.
            ("STORE_WINDOW", duration(period_ms / 4)),
            ("STORE_CHECKPOINT_AGE", duration(period_ms / 4)),
            (
                "RAFT_SNAPSHOT_ENTRIES",
                snapshot_entries(period_ms).to_string(),
            ),
            ("RAFT_KEPT_ENTRIES", self.kept_entries.to_string()),
            ("SCRUB_EVERY", duration(period_ms)),
            ("BACKUP_EVERY", duration(period_ms)),
            ("BACKUP_KEEP", "2".into()),
            ("BACKUP_DIR", path(backup_dir(data))),
            // Its shortest retention is a day, so it cannot level off during a run.
            ("ACCESS_LOG_DIR", path(data.with_extension("access"))),
            // Receiver faults are short, so an open circuit breaker must not outlast them.
            ("CALLBACKS_BREAKER_OPEN_MAX", "1s".into()),
        ];
        settings
            .map(|(name, value)| (format!("HOROLOG_{name}"), value))
            .into()
    }
}

fn snapshot_entries(period_ms: u64) -> u64 {
    period_ms * SNAPSHOT_ENTRIES_PER_SECOND / 1_000
}

/// Returns where the node with this data directory writes its periodic backups.
pub fn backup_dir(data: &Path) -> PathBuf {
    data.join("backups")
}
