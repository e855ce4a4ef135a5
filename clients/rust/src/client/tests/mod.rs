//! Timing and failures that a real server cannot produce on demand.

mod failover;
mod sharing;

use crate::{Submission, Target};

fn submission(id: impl ToString) -> Submission {
    Submission::new("a", Target::for_queue("q")).id(id.to_string())
}
