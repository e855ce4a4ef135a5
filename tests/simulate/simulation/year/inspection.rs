//! The checks that question the cluster: its own audit, its run histories and its waiting tasks.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::dates::Utc;
use super::ledger::key_of;
use super::life::Life;
use crate::schedule_workload;

/// The entries that all run histories share (docs/reference/limits.md).
const HISTORIES_MAX: usize = 500_000;
/// How much a history's share varies as schedules come and go.
const SHARE_TOLERANCE: usize = 10;

impl Life {
    /// Runs `horolog audit` and `horolog cluster check` on every node, and compares the replicas.
    pub(super) fn audit(&mut self) {
        for node in self.running_nodes() {
            let audit = self.call_node(node, "GET", "/v1/audit", None);
            if audit["differences"] != 0 || audit["expected"] == 0 {
                self.report(format!(
                    "I-25: the audit of node {node} is not clean: {audit}"
                ));
            }
            self.last_audit = audit;
            let check = self.call_node(node, "POST", "/v1/cluster/check", None);
            if check["findings"] != json!([]) {
                self.report(format!("node {node} is inconsistent: {check}"));
            }
        }
        self.world.compare_state_hashes();
        let violations = &self.world.violations;
        println!(
            "{}: audited; violations so far: {violations:?}",
            Utc(self.now())
        );
    }

    pub(super) fn measure(&mut self, period: usize) {
        for node in self.running_nodes() {
            self.call_node(node, "POST", "/v1/lifecycle/checkpoint", None);
            self.footprints[period].measure(&self.world.machines[node as usize - 1]);
        }
    }

    /// Checks that the run histories list the enumerated occurrences, including those that did not
    /// run. The enumeration omits the days that a calendar excludes, so it cannot check those.
    pub(super) fn check_run_histories(&mut self) {
        let all = self
            .schedules
            .values()
            .filter(|runs| !runs.schedule.has_calendar());
        let all =
            Vec::from_iter(all.map(|runs| (runs.schedule.id.clone(), runs.occurrences.clone())));
        let schedules = self.last_audit["schedules"].as_u64().unwrap_or(1);
        let share = HISTORIES_MAX / schedules as usize;
        for (id, occurrences) in all {
            let listed = self.run_history(&id);
            let is_full =
                occurrences.len() > share && listed.len().abs_diff(share) <= SHARE_TOLERANCE;
            let kept = if is_full { listed.len() } else { share };
            let expected = &occurrences[occurrences.len().saturating_sub(kept)..];
            if listed != expected {
                let first = listed
                    .iter()
                    .zip(expected)
                    .find(|(one, other)| one != other);
                self.report(format!(
                    "I-21: {id} lists {} occurrences for {}; the first that differ are {first:?}",
                    listed.len(),
                    expected.len()
                ));
            }
        }
    }

    /// Returns the planned times in a run history, oldest first.
    fn run_history(&mut self, id: &str) -> Vec<u64> {
        let entries = self.fetch_all("fires", |next| schedule_workload::fires_path(id, next));
        let times = entries
            .iter()
            .filter_map(|entry| entry["planned"].as_str()?.parse().ok());
        let mut times = Vec::from_iter(times.map(|time: Timestamp| time.as_millisecond() as u64));
        times.sort_unstable();
        times
    }

    /// Checks that the tasks that are not due yet still wait. Reminders have no task so far.
    pub(super) fn check_waiting_tasks(&mut self) {
        let mut waiting = Vec::new();
        for stage in ["scheduled", "retrying"] {
            let tasks = self.fetch_all("tasks", |next| {
                let cursor = next
                    .and_then(Value::as_str)
                    .map(|next| format!("&cursor={next}"));
                format!(
                    "/v1/tasks?stage={stage}&limit=1000{}",
                    cursor.unwrap_or_default()
                )
            });
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            waiting.extend(
                tasks
                    .iter()
                    .map(|task| key_of(&text(&task["app"]), &text(&task["id"]))),
            );
        }
        let owed = self
            .ledger
            .owed()
            .filter(|key| !key.starts_with("users/reminder"));
        let lost = Vec::from_iter(owed.filter(|key| !waiting.contains(key)));
        if !lost.is_empty() {
            self.report(format!("I-16: these tasks are not waiting: {lost:?}"));
        }
    }

    /// Returns the items in `field` of all pages. `path` is given the previous page's `next`.
    fn fetch_all(&mut self, field: &str, path: impl Fn(Option<&Value>) -> String) -> Vec<Value> {
        let mut items = Vec::new();
        let mut next = None;
        loop {
            let page = self.call("GET", &path(next.as_ref()), None);
            items.extend(page[field].as_array().into_iter().flatten().cloned());
            if page["next"].is_null() {
                return items;
            }
            next = Some(page["next"].clone());
        }
    }
}
