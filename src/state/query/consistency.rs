//! Checks that related parts of the state agree: schedules and their runs, run histories and run
//! queues, and waiting tasks and the trigger time.
//!
//! The state machine maintains these invariants and property tests cover them, so this check is a
//! defence against bugs. It is read-only and runs in batches, between which entries are applied.
//! Repairs are proposed through the log and take effect only if the inconsistency still exists.
//! Divergence between replicas is detected by the state hash, and disk corruption by the scrub.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::model::{Fate, Repair, Schedule, Seq, Task, Time};
use crate::state::apply::State;
use crate::state::record::schedule_hash::is_intact;
use crate::state::store::StoreFault;
use crate::state::table::merge::complete_until;

/// An inconsistency in the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inconsistency {
    /// A description for operators.
    pub description: String,
    /// The automatic repair, or `None` if an operator must investigate.
    pub repair: Option<Repair>,
}

/// The result of one batch of the consistency check.
#[derive(Debug, Default)]
pub struct ConsistencyBatch<T> {
    /// Number of schedules or tasks examined.
    pub examined: u64,
    pub findings: Vec<Inconsistency>,
    /// The cursor for the next batch, or `None` after the last.
    pub next: Option<T>,
}

impl Inconsistency {
    fn new(description: String, repair: Repair) -> Inconsistency {
        Inconsistency {
            description,
            repair: Some(repair),
        }
    }
}

impl State {
    /// Checks that schedules agree with the tasks of their runs. Examines about `max` schedules,
    /// starting after the id `after`. `also` is a further check of each.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn check_schedules(
        &self,
        after: Option<&str>,
        max: usize,
        also: impl Fn(&Schedule) -> Option<Inconsistency>,
    ) -> Result<ConsistencyBatch<Arc<str>>, StoreFault> {
        let page = self.table.schedules_after(after, max)?;
        let mut checked = ConsistencyBatch {
            examined: page.items.len() as u64,
            findings: Vec::new(),
            next: page.next,
        };
        for schedule in &page.items {
            self.check_schedule(schedule, &mut checked.findings)?;
            checked.findings.extend(also(schedule));
        }
        Ok(checked)
    }

    fn check_schedule(
        &self,
        s: &Schedule,
        findings: &mut Vec<Inconsistency>,
    ) -> Result<(), StoreFault> {
        let id = &s.id;
        if !is_intact(s) {
            findings.push(Inconsistency {
                description: format!("schedule {id}: a definition does not match its hash"),
                repair: None,
            });
        }
        for run in &s.running {
            let repair = Repair::Run {
                schedule: id.clone(),
                seq: run.seq,
            };
            let description = match self.task_by_seq(run.seq)? {
                None => format!("run {} no longer exists as a task", run.seq.0),
                Some(task) if task.stage.is_final() => {
                    format!(
                        "run {} is {} but is still listed as running",
                        task.key, task.stage
                    )
                }
                Some(_) => continue,
            };
            findings.push(Inconsistency::new(
                format!("schedule {id}: {description}"),
                repair,
            ));
        }
        for (n, fire) in (s.first..).zip(&s.fires) {
            let in_queue = s.queue.iter().any(|queued| queued.line == n);
            if fire.fate == Fate::Queued && !in_queue {
                let repair = Repair::Line {
                    schedule: id.clone(),
                    line: n,
                };
                let description = format!(
                    "schedule {id}: the occurrence at {} is recorded as queued but is not in the \
                     queue",
                    fire.planned
                );
                findings.push(Inconsistency::new(description, repair));
            }
        }
        Ok(())
    }

    /// Finds tasks in the store that are still waiting although they should already have been
    /// triggered. A task that was only just submitted can be a false positive.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn check_stored(
        &self,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> Result<ConsistencyBatch<(Time, Seq)>, StoreFault> {
        if self.has_flows() {
            return Ok(ConsistencyBatch::default());
        }
        let positions = self
            .table
            .store
            .waiting_after(after, self.core.triggered_until, max)?;
        let mut checked = ConsistencyBatch {
            examined: positions.len() as u64,
            next: (positions.len() == max)
                .then(|| positions.last().copied())
                .flatten(),
            ..ConsistencyBatch::default()
        };
        for (_, seq) in positions {
            let task = self.task_by_seq(seq)?;
            checked
                .findings
                .extend(task.and_then(|task| self.check_missed_trigger(&task)));
        }
        Ok(checked)
    }

    /// Finds in-memory tasks that are still waiting although they should already have been
    /// triggered, starting after the sequence number `after`.
    pub fn check_in_memory(&self, after: Option<Seq>, max: usize) -> ConsistencyBatch<Seq> {
        let from = after.map_or(Seq(0), |seq| Seq(seq.0.saturating_add(1)));
        let mut checked = ConsistencyBatch::default();
        let layers = self.table.layers();
        let batches = layers.map(|layer| layer.deltas.range(from..).map(|(seq, _)| *seq).take(max));
        let batches: Vec<Vec<Seq>> = batches.map(Iterator::collect).collect();
        let end = complete_until(&batches, max).copied();
        let seqs: BTreeSet<Seq> = batches.into_iter().flatten().collect();
        let is_covered = |seq: &Seq| end.is_none_or(|end| *seq <= end);
        for seq in seqs.into_iter().take_while(is_covered) {
            checked.examined += 1;
            if let Some(task) = self.table.task(seq) {
                checked.findings.extend(self.check_missed_trigger(task));
            }
        }
        checked.next = end;
        checked
    }

    fn check_missed_trigger(&self, task: &Task) -> Option<Inconsistency> {
        self.missed_trigger(task).then(|| {
            let description = format!(
                "task {} is still {} although its due time {} has already been triggered",
                task.key, task.stage, task.at
            );
            Inconsistency::new(description, Repair::Wake { seq: task.seq })
        })
    }
}
