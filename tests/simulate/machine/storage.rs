//! Storage faults that outlast a process: a full disk, and missing files.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Machine, Shared};
use crate::disk::{Book, Disks, End};

/// The interval at which the product retries a write to a full disk.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The files that a node loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    Log,
    Store,
    LogAndStore,
    Feed,
}

impl Files {
    pub const ALL: [Files; 4] = [Files::Log, Files::Store, Files::LogAndStore, Files::Feed];
}

/// A copy from before the loss. It may be put back only while the node has not voted or appended.
pub struct Intact {
    disks: Disks,
    book: Book,
}

impl Shared {
    pub(super) async fn wait_for_space(&self) {
        while self.disk_full.load(Ordering::Relaxed) {
            #[allow(clippy::disallowed_methods)] // Simulated time.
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
    pub fn lose(&mut self, files: Files) {
        if files == Files::Feed {
            // It is absent if the node has not started since it last lost it.
            let _ = std::fs::remove_dir_all(self.shared.dir().join("feed"));
            return;
        }
        let disks = self.disks.as_mut().expect("the node is stopped");
        self.intact.get_or_insert_with(|| Intact {
            disks: disks.after(End::Killed, &mut self.dice),
            book: self.book.copy(),
        });
        if files != Files::Store {
            disks.remove_log();
        }
        if files != Files::Log {
            disks.remove_stores();
        }
    }

    /// Whether the node has lost files and has not started since. It may then refuse to start.
    pub fn lacks_files(&self) -> bool {
        self.intact.is_some()
    }

    /// Undoes the loss after the node has refused to start.
    pub fn put_files_back(&mut self) {
        if let Some(Intact { disks, book }) = self.intact.take() {
            self.install(disks);
            self.book = Arc::new(book);
        }
    }
}
