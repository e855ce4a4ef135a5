//! Detects that a mirror has lost data, for example because its table was recreated or one Redis
//! server restarted empty.
//!
//! Each audit looks up one page of tasks in the mirror, and successive audits cycle through all
//! tasks. A page is checked only after the sink has sent every event up to the time it was read.

use std::time::Duration;
use tokio::time::Instant;

use super::claim::StopReason;
use super::sink::Sink;
use crate::feed::FeedPosition;
use crate::model::{Key, Task};
use crate::raft::Cluster;
use crate::state::TaskFilter;

/// Time between audits.
pub const AUDIT_INTERVAL: Duration = Duration::from_secs(3);
/// Number of tasks per audit.
const SAMPLE_SIZE: usize = 100;
/// After a rebuild, audits pause for this many times its duration. That bounds the cost of a mirror
/// that keeps losing data, such as a Redis server that evicts keys.
const REST_FACTOR: u32 = 10;

pub struct MirrorAudit {
    filter: TaskFilter,
    cursor: Option<Key>,
    /// The page to check, and the feed position that the sink must reach first.
    sample: Option<(Vec<Task>, FeedPosition)>,
    next_at: Instant,
    has_run: bool,
}

impl MirrorAudit {
    pub fn new(filter: TaskFilter) -> MirrorAudit {
        MirrorAudit {
            filter,
            cursor: None,
            sample: None,
            next_at: Instant::now(),
            has_run: false,
        }
    }

    /// Returns whether the mirror has responded to an audit.
    pub fn has_run(&self) -> bool {
        self.has_run
    }

    pub fn rest_after_copy(&mut self, took: Duration) {
        self.next_at = Instant::now() + AUDIT_INTERVAL.max(took * REST_FACTOR);
    }

    /// Audits the mirror if that is due. `sent` is the position up to which it has been updated.
    pub async fn finds_loss(
        &mut self,
        cluster: &Cluster,
        sink: &mut impl Sink,
        sent: FeedPosition,
    ) -> Result<bool, StopReason> {
        if self.sample.is_none() && Instant::now() >= self.next_at {
            let page = cluster.list(&self.filter, self.cursor.as_ref(), SAMPLE_SIZE)?;
            let index = cluster.state().read(|state| state.applied());
            self.cursor = page.next;
            self.sample = Some((page.tasks, FeedPosition::after_entry(index)));
        }
        let Some((tasks, _)) = self.sample.take_if(|(_, position)| sent >= *position) else {
            return Ok(false);
        };
        self.next_at = Instant::now() + AUDIT_INTERVAL;
        let missing = sink.missing(&tasks).await?;
        self.has_run = true;
        for task in missing {
            // A task that was purged in the meantime is rightly absent.
            if cluster.read(|state| state.task_by_seq(task.seq))?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
