//! Decides which occurrences of a schedule must run, by its pauses and its overlap and catch-up
//! policies (invariants I-20 to I-24 in docs/internals/testing.md).

use super::ledger::{Finished, Ledger, Sequel, run_key};
use super::timetable::{CATCH_UP_WINDOW, CatchUp, Overlap, Schedule};

pub struct Runs {
    pub schedule: Schedule,
    pub is_paused: bool,
    /// All occurrences so far, whether they ran or not.
    pub occurrences: Vec<u64>,
    /// The occurrences during the current outage.
    missed: Vec<u64>,
    /// The key of the run that started last.
    latest: String,
    /// The occurrence that waits for that run.
    queued: Option<u64>,
}

impl Runs {
    pub fn new(schedule: Schedule) -> Runs {
        Runs {
            schedule,
            is_paused: false,
            occurrences: Vec::new(),
            missed: Vec::new(),
            latest: String::new(),
            queued: None,
        }
    }

    /// Handles the occurrence at `slot`, and returns whether there is one.
    pub fn reach(&mut self, slot: u64, is_cluster_down: bool, ledger: &mut Ledger) -> bool {
        if !self.schedule.recurrence.occurs_at(slot) {
            return false;
        }
        self.occurrences.push(slot);
        if self.is_paused {
            return true;
        }
        if is_cluster_down {
            self.missed.push(slot);
            return true;
        }
        match self.schedule.overlap {
            Overlap::Skip if ledger.owes(&self.latest) => {}
            Overlap::QueueOne if ledger.owes(&self.latest) => {
                self.queued.get_or_insert(slot);
            }
            Overlap::CancelRunning => {
                ledger.cancel(&self.latest);
                self.start(slot, slot, ledger);
            }
            _ => self.start(slot, slot, ledger),
        }
        true
    }

    /// Handles the end of an outage, which must be longer after each occurrence than `misfire`.
    pub fn catch_up(&mut self, now: u64, ledger: &mut Ledger) {
        let missed = std::mem::take(&mut self.missed);
        for &planned in &missed {
            let must_run = match self.schedule.catch_up {
                CatchUp::Skip => false,
                CatchUp::Once => missed.last() == Some(&planned),
                CatchUp::All => planned + CATCH_UP_WINDOW >= now,
            };
            if must_run {
                self.start(planned, now, ledger);
            }
        }
    }

    pub fn observe(&mut self, finished: &Finished, ledger: &mut Ledger) {
        if let Some(planned) = self.queued.take_if(|_| finished.key == self.latest) {
            self.start(planned, finished.at, ledger);
        }
    }

    fn start(&mut self, planned: u64, due: u64, ledger: &mut Ledger) {
        self.latest = run_key(&self.schedule.id, planned);
        ledger.expect(
            self.latest.clone(),
            due,
            self.schedule.delivery,
            Sequel::None,
        );
    }
}
