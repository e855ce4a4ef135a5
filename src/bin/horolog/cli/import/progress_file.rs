//! The `--state` file, which records an import's progress so that the next run can resume.
//!
//! The file stores the sum of the hashes of all accepted lines, which identifies the input.
//! Rejected lines may be corrected and new lines appended, but a different input file is rejected.

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};

use super::task_reader::{NumberedTask, TaskReader};

/// Maximum number of rejected input lines whose numbers are saved for retrying. If more are
/// rejected, the next run resumes from the first rejected line that was not saved.
const REJECTED_MAX: usize = 10_000;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct ImportProgress {
    /// Path of the imported file.
    file: String,
    /// Every line up to this number has been accepted or rejected.
    lines: u64,
    /// Line numbers of the rejected lines among the first `lines`. A resumed import sends them
    /// again.
    refused: BTreeSet<u64>,
    /// Sum of the hashes of the accepted lines, used to detect that the input file has changed.
    /// `None` if the progress was saved by an earlier release, which stored only a line number.
    taken: Option<u64>,
}

/// An import's progress, persisted if a path is given.
#[derive(Debug, Default)]
pub struct ProgressFile {
    path: Option<PathBuf>,
    progress: ImportProgress,
    full: bool,
}

impl ProgressFile {
    /// Loads the progress of the previous run.
    pub fn read(path: Option<PathBuf>) -> Result<ProgressFile> {
        let name = || {
            path.as_ref()
                .map_or(String::new(), |path| path.display().to_string())
        };
        let text = match path.as_ref().map(fs::read_to_string) {
            None => None,
            Some(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => None,
            Some(text) => Some(text.with_context(name)?),
        };
        let progress = match text.as_deref().map(|text| (text.trim().parse(), text)) {
            None => ImportProgress {
                taken: Some(0),
                ..ImportProgress::default()
            },
            Some((Ok(lines), _)) => ImportProgress {
                lines,
                ..ImportProgress::default()
            },
            Some((Err(_), text)) => serde_json::from_str(text)
                .with_context(|| format!("{} was not written by an import", name()))?,
        };
        Ok(ProgressFile {
            path,
            progress,
            full: false,
        })
    }

    /// Reads past the lines that an earlier run processed. Returns the tasks read that still need
    /// sending (those rejected earlier, and the first new one), and the number of lines skipped as
    /// already accepted.
    ///
    /// # Errors
    /// Fails if the recorded progress belongs to a different input file.
    pub fn resume(
        &mut self,
        file: &Path,
        lines: &mut TaskReader,
    ) -> Result<(VecDeque<NumberedTask>, u64)> {
        let mut to_send = VecDeque::new();
        let mut skipped = 0;
        let mut hash_sum = 0;
        while let Some(task) = lines.next()? {
            let is_new = task.0 > self.progress.lines;
            if is_new || self.progress.refused.contains(&task.0) {
                to_send.push_back(task);
            } else {
                hash_sum = hash(&task).wrapping_add(hash_sum);
                skipped += 1;
            }
            if is_new {
                break;
            }
        }
        if *self.progress.taken.get_or_insert(hash_sum) != hash_sum {
            let recorded_file = &self.progress.file;
            let file = file.display();
            bail!(
                "--state records the progress of {recorded_file}, but {file} has different \
                 lines: choose another file for --state, or delete it to start over (submitted \
                 tasks are kept)"
            );
        }
        self.progress.file = file.display().to_string();
        Ok((to_send, skipped))
    }

    /// Records whether a line was accepted or rejected.
    pub fn record(&mut self, task: &NumberedTask, accepted: bool) {
        let is_new = task.0 > self.progress.lines;
        let has_capacity = self.progress.refused.len() < REJECTED_MAX;
        self.full |= is_new && !accepted && !has_capacity;
        if is_new && self.full {
            return;
        }
        if accepted {
            self.progress.refused.remove(&task.0);
            let sum = self.progress.taken.unwrap_or_default();
            self.progress.taken = Some(hash(task).wrapping_add(sum));
        } else {
            self.progress.refused.insert(task.0);
        }
        self.progress.lines = self.progress.lines.max(task.0);
    }

    /// Replaces the file atomically, so that a crash leaves either the old or the new progress.
    pub fn write(&self) -> Result<()> {
        let Some(path) = &self.path else {
            return Ok(());
        };
        let mut temp_path = path.as_os_str().to_owned();
        temp_path.push(".part");
        fs::write(&temp_path, serde_json::to_string(&self.progress)? + "\n")
            .and_then(|()| fs::rename(&temp_path, path))
            .with_context(|| path.display().to_string())
    }
}

fn hash((number, text): &NumberedTask) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(text, *number)
}
