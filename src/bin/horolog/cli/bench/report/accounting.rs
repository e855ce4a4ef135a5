//! Task accounting: a benchmark run is valid only if no submitted task is missing.

use serde::Serialize;

use crate::cli::bench::load::LoadStats;
use crate::cli::bench::receiver::Arrivals;
use crate::cli::output::plural;
use horolog::api::response_types::TaskStats;
use horolog::model::Stage;

/// Task counts of one application, as seen by the load generator, the server and the receiver.
#[derive(Clone, Debug, Default, Serialize)]
pub struct TaskAccounting {
    pub app: String,
    /// Tasks that the server created.
    pub submitted: u64,
    /// Tasks that the server did not create.
    pub refused: u64,
    pub done: u64,
    pub dead: u64,
    pub cancelled: u64,
    /// Tasks that have not finished.
    pub pending: u64,
    /// Distinct tasks that arrived at the receiver.
    pub arrived: u64,
    pub early: u64,
    pub duplicates: u64,
    pub balanced: bool,
    /// Whether the receiver fails on purpose, so that tasks may be dead.
    #[serde(skip)]
    pub expects_failures: bool,
}

impl TaskAccounting {
    pub fn new(app: &str) -> TaskAccounting {
        TaskAccounting {
            app: app.to_owned(),
            ..TaskAccounting::default()
        }
    }

    /// Adds the numbers of tasks that were created and rejected in one run of the load generator.
    pub fn add_load(&mut self, stats: &LoadStats) {
        self.submitted += stats.created;
        self.refused += stats.rejected;
    }

    /// Adds the deliveries that a receiver recorded.
    pub fn add_arrivals(&mut self, arrivals: &Arrivals) {
        self.arrived += arrivals.tasks;
        self.early += arrivals.early;
        self.duplicates += arrivals.duplicates;
    }

    /// Fills in the server's task counts from its `/v1/stats` response, for comparison with the
    /// numbers submitted and received.
    pub fn reconcile(mut self, stats: &TaskStats) -> TaskAccounting {
        for (name, &count) in &stats.tasks {
            match Stage::ALL.into_iter().find(|stage| name == stage.name()) {
                Some(Stage::Done) => self.done = count,
                Some(Stage::Dead) => self.dead = count,
                Some(Stage::Cancelled) => self.cancelled = count,
                _ => self.pending += count,
            }
        }
        self.balanced = self.problems().is_empty();
        self
    }

    /// Returns a message for each discrepancy.
    pub fn problems(&self) -> Vec<String> {
        let found = self.done + self.dead + self.cancelled + self.pending;
        let mut problems = Vec::new();
        let mut report_if = |condition: bool, text: String| {
            if condition {
                problems.push(format!("{}: {text}", self.app));
            }
        };
        let submitted = self.submitted;
        report_if(
            found != submitted,
            format!("{submitted} tasks were submitted, but the server has {found}"),
        );
        report_if(
            self.arrived < self.done,
            format!(
                "{} tasks are done, but only {} have arrived",
                self.done, self.arrived
            ),
        );
        report_if(
            self.early > 0,
            format!("{} arrived early", plural(self.early, "task")),
        );
        report_if(
            self.dead > 0 && !self.expects_failures,
            plural(self.dead, "dead task"),
        );
        report_if(
            self.refused > 0,
            format!("the server rejected {}", plural(self.refused, "task")),
        );
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn accounting(submitted: u64, stats: Value) -> TaskAccounting {
        let open = TaskAccounting {
            app: "a".into(),
            submitted,
            arrived: 7,
            ..TaskAccounting::default()
        };
        let response = json!({ "index": 9, "tasks": stats }).to_string();
        open.reconcile(&serde_json::from_str(&response).unwrap())
    }

    #[test]
    fn every_stage_is_counted() {
        let stats = json!({ "scheduled": 1, "triggered": 2, "running": 3, "accepted": 4,
            "retrying": 5, "done": 6, "dead": 0, "cancelled": 8 });
        let accounting = accounting(29, stats);
        assert!(accounting.balanced, "{:?}", accounting.problems());
        assert_eq!(
            (accounting.pending, accounting.done, accounting.cancelled),
            (15, 6, 8)
        );
    }

    #[test]
    fn reports_missing_tasks() {
        let accounting = accounting(10, json!({ "scheduled": 9 }));
        assert!(!accounting.balanced);
        let text = "a: 10 tasks were submitted, but the server has 9";
        assert_eq!(accounting.problems(), [text]);
    }

    #[test]
    fn reports_early_dead_rejected_and_undelivered_tasks() {
        let mut accounting = accounting(8, json!({ "done": 8 }));
        assert_eq!(
            accounting.problems(),
            ["a: 8 tasks are done, but only 7 have arrived"]
        );
        accounting.early = 1;
        accounting.dead = 1;
        accounting.refused = 1;
        assert_eq!(accounting.problems().len(), 5);
    }

    #[test]
    fn stats_without_stages_do_not_balance() {
        assert!(!accounting(1, json!({})).balanced);
    }
}
