//! Storage faults that outlast a process: a full disk, and missing files.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Machine, MachineState};
use crate::disk::{Disks, LogArchive, Termination};

/// The interval at which the product retries a write to a full disk.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The files that a node loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LostFiles {
    Log,
    Store,
    LogAndStore,
    Feed,
}

impl LostFiles {
    pub const ALL: [LostFiles; 4] = [
        LostFiles::Log,
        LostFiles::Store,
        LostFiles::LogAndStore,
        LostFiles::Feed,
    ];
}

/// A copy of a node's storage, taken before the simulator deleted some of its files. Putting it
/// back is safe only if the node has neither voted nor appended to its log since.
pub struct IntactCopy {
    disks: Disks,
    archive: LogArchive,
}

impl MachineState {
    pub(super) async fn wait_for_space(&self) {
        while self.disk_full.load(Ordering::Relaxed) {
            #[allow(clippy::disallowed_methods)] // This sleep runs in simulated time.
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

impl Machine {
    pub fn set_disk_full(&self, full: bool) {
        self.shared.disk_full.store(full, Ordering::Relaxed);
    }

    /// Replaces the disks of a stopped node.
    pub fn install(&mut self, disks: Disks) {
        self.disks = Some(disks);
    }

    /// Deletes files of a stopped node.
    pub fn lose_files(&mut self, files: LostFiles) {
        if files == LostFiles::Feed {
            // The directory is absent if the node has not started since it last lost the feed.
            let _ = std::fs::remove_dir_all(self.shared.dir().join("feed"));
            return;
        }
        let disks = self.disks.as_mut().expect("the node is stopped");
        self.intact.get_or_insert_with(|| IntactCopy {
            disks: disks.after_crash(Termination::Killed, &mut self.rng),
            archive: self.archive.copy(),
        });
        if files != LostFiles::Store {
            disks.remove_log();
        }
        if files != LostFiles::Log {
            disks.remove_stores();
        }
    }

    /// Whether the node has lost files and has not started since. It may then refuse to start.
    pub fn lacks_files(&self) -> bool {
        self.intact.is_some()
    }

    /// Puts back the files that `lose_files` deleted. Called once the node has refused to start
    /// without them.
    pub fn restore_files(&mut self) {
        if let Some(IntactCopy { disks, archive }) = self.intact.take() {
            self.install(disks);
            self.archive = Arc::new(archive);
        }
    }
}
