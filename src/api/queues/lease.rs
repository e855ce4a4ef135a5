//! The name of a lease: what a worker has to show to extend or to end it.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::api::base::problem::Problem;
use crate::api::request::Api;
use crate::model::{Fence, Seq, Stage, Task, Ticket, Time};

/// Written as `<task>.<fence>.<when it began>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    pub seq: Seq,
    pub fence: Fence,
    pub started: Time,
}

impl fmt::Display for Lease {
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

impl FromStr for Lease {
    type Err = ();

    fn from_str(text: &str) -> Result<Lease, ()> {
        let mut parts = text
            .split('.')
            .map(|part| part.parse::<u64>().map_err(drop));
        let mut next = || parts.next().unwrap_or(Err(()));
        let (seq, fence, started) = (next()?, next()?, next()?);
        match parts.next() {
            None => Ok(Lease {
                seq: Seq(seq),
                fence: Fence::from_number(fence),
                started: Time(started),
            }),
            Some(_) => Err(()),
        }
    }
}

/// What is said of a text that names no lease.
pub const NO_LEASE: &str = "this was never a lease";

/// Why a worker does not have a task any more; `None`: it has.
pub fn lost(task: Option<&Task>, fence: Fence) -> Option<&'static str> {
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

impl Api {
    /// The tasks that these leases are of, as this node knows them; up to date, if it lacks one.
    pub(super) async fn leased(
        &self,
        leases: &[Option<Lease>],
    ) -> Result<Vec<Option<Task>>, Problem> {
        let cluster = self.cluster()?;
        let read = || {
            cluster.read(|state| {
                let task = |lease: &Option<Lease>| match lease {
                    Some(lease) => state.task_by_seq(lease.seq),
                    None => Ok(None),
                };
                leases.iter().map(task).collect::<Result<Vec<_>, _>>()
            })
        };
        let found: Vec<Option<Task>> = read()?;
        let behind = |(lease, task): (&Option<Lease>, &Option<Task>)| {
            // An attempt is triggered first and leased later, under the same fencing token.
            let known = task
                .as_ref()
                .map(|task| (task.fence, task.stage != Stage::Triggered));
            lease.is_some_and(|lease| known < Some((lease.fence, true)))
        };
        if !leases.iter().zip(&found).any(behind) {
            return Ok(found);
        }
        self.reading(false).await?;
        Ok(read()?)
    }
}

/// The queue of a task.
pub fn queue_of(task: &Task) -> Option<Arc<str>> {
    Ticket::of(&task.spec).map(|ticket| ticket.queue.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_back() {
        let lease = Lease {
            seq: Seq(17),
            fence: Fence::from_number(4_294_967_298),
            started: Time(1_766_491_200_000),
        };
        let text = lease.to_string();
        assert_eq!(text, "17.4294967298.1766491200000");
        assert_eq!(text.parse(), Ok(lease));
        for text in ["", "17", "17.1", "17.1.2.3", "a.1.2", "-1.1.2", "17.1.2 "] {
            assert_eq!(text.parse::<Lease>(), Err(()), "{text}");
        }
    }
}
