//! Lease IDs, which a worker presents to extend its lease on a task or to report the outcome, and
//! lookup of the leased tasks.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::api::request::ApiState;
use crate::api::types::problem::Problem;
use crate::model::{Fence, Seq, Stage, Task, Ticket, Time};

/// Identifies a worker's lease on a task. Formatted as `<task sequence number>.<fencing
/// token>.<start time>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseId {
    pub seq: Seq,
    pub fence: Fence,
    pub started: Time,
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}.{}.{}",
            self.seq.0,
            self.fence.number(),
            self.started.0
        )
    }
}

impl FromStr for LeaseId {
    type Err = ();

    fn from_str(text: &str) -> Result<LeaseId, ()> {
        let mut parts = text
            .split('.')
            .map(|part| part.parse::<u64>().map_err(drop));
        let mut next = || parts.next().unwrap_or(Err(()));
        let seq = next()?;
        let fence = next()?;
        let started = next()?;
        match parts.next() {
            None => Ok(LeaseId {
                seq: Seq(seq),
                fence: Fence::from_number(fence),
                started: Time(started),
            }),
            Some(_) => Err(()),
        }
    }
}

/// The reason reported in a response's `lost` field when the lease ID is malformed.
pub const INVALID_LEASE: &str = "this was never a lease";

/// Returns why the lease with this fencing token is lost, or `None` if it is still held.
pub fn loss_reason(task: Option<&Task>, fence: Fence) -> Option<&'static str> {
    let Some(task) = task else {
        return Some("the task is gone");
    };
    match task.stage {
        Stage::Cancelled => Some("cancelled"),
        _ if task.fence != fence => Some("another attempt began"),
        Stage::Running => None,
        Stage::Done => Some("done"),
        _ => Some("this attempt has ended"),
    }
}

impl ApiState {
    /// Looks up the task of each worker lease in this node's copy of the state. If this node has
    /// not yet applied one of the leases, it catches up with the leader first.
    pub(super) async fn leased_tasks(
        &self,
        leases: &[Option<LeaseId>],
    ) -> Result<Vec<Option<Task>>, Problem> {
        let cluster = self.cluster()?;
        let read = || {
            let seqs = leases.iter().flatten().map(|lease| lease.seq);
            cluster.read_records(seqs, |state| {
                let task = |lease: &Option<LeaseId>| match lease {
                    Some(lease) => state.task_by_seq(lease.seq),
                    None => Ok(None),
                };
                leases.iter().map(task).collect::<Result<Vec<_>, _>>()
            })
        };
        let found: Vec<Option<Task>> = read()?;
        let is_behind = |(lease, task): (&Option<LeaseId>, &Option<Task>)| {
            // Check whether this node has applied the event that granted the lease. Comparing
            // fencing tokens is not enough, because an attempt gets its token when it becomes due,
            // before a worker leases it. So check the task's stage too.
            let local = task
                .as_ref()
                .map(|task| (task.fence, task.stage != Stage::Triggered));
            lease.is_some_and(|lease| local < Some((lease.fence, true)))
        };
        if !leases.iter().zip(&found).any(is_behind) {
            return Ok(found);
        }
        self.read_barrier(false).await?;
        Ok(read()?)
    }
}

/// Returns the task's queue, or `None` if its target is not a queue.
pub fn queue_of(task: &Task) -> Option<Arc<str>> {
    Ticket::of(&task.spec).map(|ticket| ticket.queue.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_id_round_trips() {
        let lease = LeaseId {
            seq: Seq(17),
            fence: Fence::from_number(4_294_967_298),
            started: Time(1_766_491_200_000),
        };
        let text = lease.to_string();
        assert_eq!(text, "17.4294967298.1766491200000");
        assert_eq!(text.parse(), Ok(lease));
        for text in ["", "17", "17.1", "17.1.2.3", "a.1.2", "-1.1.2", "17.1.2 "] {
            assert_eq!(text.parse::<LeaseId>(), Err(()), "{text}");
        }
    }
}
