//! The result of a consistency check.

use std::time::Duration;

use crate::model::NodeId;

/// A check stops after this many findings and leaves the rest to the next one.
pub const FINDINGS_MAX: usize = 1_000;

/// The result of a consistency check.
#[derive(Clone, Debug, Default)]
pub struct CheckReport {
    /// The node whose state was checked, as of the applied index `index`.
    pub node: NodeId,
    pub index: u64,
    pub schedules: u64,
    pub tasks: u64,
    pub findings: Vec<CheckFinding>,
    /// The check stopped early at [`FINDINGS_MAX`] findings.
    pub more: bool,
    pub took: Duration,
}

/// One inconsistency found by a check.
#[derive(Clone, Debug)]
pub struct CheckFinding {
    /// A human-readable description.
    pub description: String,
    /// Whether a repair was committed.
    pub repaired: bool,
}
