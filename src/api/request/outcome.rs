//! Converts the result of a Raft proposal into an outcome or an API error.

use crate::api::types::problem::Problem;
use crate::model::Outcome;
use crate::raft::{Busy, CommittedEvent};

/// Returns the log index and outcome of a Raft proposal. If the proposal failed or the state
/// machine rejected it, returns an API error.
pub fn into_outcome(result: Result<CommittedEvent, Busy>) -> Result<(u64, Outcome), Problem> {
    let CommittedEvent { index, outcome } = result?;
    match outcome {
        Outcome::Refused(refusal) => Err(Problem::from_refusal(&refusal, index)),
        outcome => Ok((index, outcome)),
    }
}
