//! A marker file that records, across restarts, that the scrub (the background integrity scan)
//! found corruption.
//!
//! The process exits as soon as the scrub finds corruption, and the next process may run for days
//! before its scrub reaches the same position.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

/// The marker's file name. Only its existence matters; the content is for operators.
const MARKER_FILE: &str = "damage.txt";

/// Whether the background integrity scan has found corruption in this node's files and has not
/// completed a clean pass since.
#[derive(Default)]
pub(crate) struct CorruptionMarker(AtomicBool);

impl CorruptionMarker {
    /// Reads the marker left by an earlier process, if any.
    pub(crate) fn load(dir: &Path) -> CorruptionMarker {
        let content = fs::read_to_string(dir.join(MARKER_FILE));
        if let Ok(findings) = &content {
            tracing::error!(
                "the scrub found corruption before this node restarted and will check again: {}",
                findings.trim_end()
            );
        }
        CorruptionMarker(AtomicBool::new(content.is_ok()))
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, dir: &Path, findings: &[String]) {
        self.0.store(true, Ordering::Relaxed);
        // If the disk rejects the write, the findings are still in the process log.
        if let Err(error) = fs::write(dir.join(MARKER_FILE), findings.join("\n") + "\n") {
            tracing::warn!("cannot write {MARKER_FILE}: {error}");
        }
    }

    pub(crate) fn clear(&self, dir: &Path) {
        if self.0.swap(false, Ordering::Relaxed)
            && let Err(error) = fs::remove_file(dir.join(MARKER_FILE))
        {
            tracing::warn!("cannot remove {MARKER_FILE}: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marker_persists_until_cleared() {
        let dir = tempfile::tempdir().unwrap();
        let first = CorruptionMarker::load(dir.path());
        assert!(!first.is_set());
        first.set(dir.path(), &["task 77".into()]);
        let next = CorruptionMarker::load(dir.path());
        assert!(next.is_set());
        next.clear(dir.path());
        assert!(!next.is_set() && !CorruptionMarker::load(dir.path()).is_set());
    }
}
