//! Checks that the random scripts cover every stage, event kind and outcome.

use std::collections::{BTreeMap, BTreeSet};

use super::script::LogBuilder;
use crate::model::*;

/// The task stages, event kinds and outcomes that the randomly generated test inputs have reached
/// so far.
#[derive(Default)]
pub(super) struct Coverage {
    stages: BTreeSet<Stage>,
    kinds: BTreeSet<u16>,
    outcomes: BTreeMap<&'static str, u32>,
    rows: BTreeSet<RowKind>,
    archived: u32,
    successors_started: u32,
    successor_conflicts: u32,
    groups_completed: u32,
}

impl Coverage {
    pub(super) fn add(&mut self, writer: &LogBuilder) {
        self.stages.extend(&writer.checker.stages);
        self.rows.extend(&writer.checker.rows);
        self.archived += writer.checker.archived;
        self.successors_started += writer.checker.successors_started;
        self.successor_conflicts += writer.checker.successor_conflicts;
        self.groups_completed += writer.checker.groups_completed;
        for bytes in &writer.log {
            let batch = LogBatch::decode(bytes).unwrap();
            self.kinds.extend(batch.events.iter().map(LogEvent::kind));
        }
        for (outcome, n) in &writer.checker.outcomes {
            *self.outcomes.entry(outcome).or_default() += n;
        }
    }

    pub(super) fn assert_complete(&self) {
        assert_eq!(self.stages.len(), Stage::ALL.len(), "{:?}", self.stages);
        // Exclude schedule, memo and notification events, which have their own tests.
        let of_tasks = LogEvent::KINDS.iter().map(|(kind, _)| kind);
        for kind in of_tasks.filter(|kind| !matches!(kind, 40..60 | 74 | 75 | 80 | 100)) {
            assert!(
                self.kinds.contains(kind),
                "{kind} is not in {:?}",
                self.kinds
            );
        }
        assert_eq!(self.rows.len(), 16, "{:?}", self.rows);
        let chained = (self.successors_started, self.successor_conflicts);
        assert!(chained.0 > 50 && chained.1 > 10, "{chained:?} chained");
        assert!(
            self.groups_completed > 5,
            "{} groups",
            self.groups_completed
        );
        assert_eq!(self.outcomes.len(), 21, "{:?}", self.outcomes);
        assert!(self.archived > 100, "{} histories", self.archived);
        println!("{:?}, {} past histories", self.outcomes, self.archived);
    }
}
