//! The archive: the history of purged tasks, which has its own retention period.
//!
//! 1. A purge buffers the task's summary and recent history in memory.
//! 2. The next checkpoint stores them as one entry, with the complete history.
//! 3. `Retire { history_up_to }` advances the expiry cutoff, which hides older entries immediately.
//! 4. Later checkpoints remove the expired entries.
//!
//! A purged task's id can be reused, and the archive is not part of the state hash. Reads are still
//! deterministic: the replicated cutoff hides expired entries, whether or not a node has removed
//! them yet. Each entry carries the rolling hash of its history and, on disk, a checksum.

use bincode::{Decode, Encode};

use crate::model::{Http, Row, Seq, Spec, Stage, Target, Task, Time};
use crate::state::record::task::{TaskRecord, history_matches};

/// A checkpoint deletes at most this many expired archive entries, or twice as many as it adds if
/// that is more. Deletion thus keeps up with growth without making any checkpoint slow. Small in
/// tests, so that expired entries are left behind.
const REMOVAL_BATCH: usize = if cfg!(test) { 3 } else { 1 << 16 };

/// What the archive keeps of a purged task, besides its history events.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ArchivedTask {
    /// The task without most of its spec: a dead-lettered task keeps only its retry policy, and any
    /// other task has an empty spec.
    pub task: Task,
    /// Number of history events ever written for the task, including evicted ones.
    rows: u32,
    /// A rolling hash of all history events ever written for the task.
    history_hash: u64,
}

/// An archived task and its history, oldest event first, as written to the store.
pub type ArchiveEntry = (ArchivedTask, Vec<Row>);

/// The size of the stored archive, including expired entries that have not been removed yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct ArchiveSize {
    pub tasks: u64,
    /// Size of the entries including checksums, but excluding the store's index overhead.
    pub bytes: u64,
}

impl ArchivedTask {
    pub(crate) fn of(record: TaskRecord) -> ArchivedTask {
        let TaskRecord {
            mut task,
            rows,
            history_hash,
            ..
        } = record;
        task.spec = retry_policy_spec(&task).map_or_else(|| [].into(), |spec| spec.encode());
        ArchivedTask {
            task,
            rows,
            history_hash,
        }
    }

    /// Returns the archive's sort key: finish time and sequence number.
    pub(crate) fn position(&self) -> (Time, Seq) {
        (self.task.at, self.task.seq)
    }

    /// Returns whether the history `rows` matches the recorded length and rolling hash.
    pub(crate) fn is_intact(&self, rows: &[Row]) -> bool {
        history_matches(self.rows, self.history_hash, rows)
    }
}

/// For a dead-lettered task, returns a spec that contains only its retry policy, which shows why it
/// was not retried again.
fn retry_policy_spec(task: &Task) -> Option<Spec> {
    let dead = || Spec::decode(&task.spec).ok();
    let mut spec = (task.stage == Stage::Dead).then(dead)??;
    spec.target = Target::Http(Http::default());
    spec.labels.clear();
    spec.next = Default::default();
    Some(spec)
}

/// Returns a task without its target, follow-up tasks, result and error. The labels remain, because
/// consumers of the change feed filter by them.
pub(crate) fn without_content(task: &Task) -> Task {
    let labels_only = |spec: Spec| Spec {
        target: Target::Http(Http::default()),
        next: Default::default(),
        ..spec
    };
    let spec = Spec::decode(&task.spec).map(labels_only);
    Task {
        spec: spec.map_or_else(|_| [].into(), |spec| spec.encode()),
        outcome: None,
        error: None,
        ..task.clone()
    }
}

/// Returns how many expired entries a checkpoint may delete from the archive of purged tasks, given
/// that it adds `added` new ones.
pub(crate) fn removal_limit(added: usize) -> usize {
    REMOVAL_BATCH.max(added.saturating_mul(2))
}
