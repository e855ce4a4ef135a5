//! What an import says about each job.

use anyhow::Result;
use serde::Serialize;
use serde_json::Value;

use super::job::{JobDifference, SourceJob};
use super::soft_delete::DeletedRow;
use crate::cli::output::{cell, print_data, print_line, print_note};
use horolog::calendar::{Plan, time_zone};
use horolog::model::Time;

/// Number of occurrences that a dry run shows per schedule.
const PREVIEW_OCCURRENCES: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ReportedOutcome {
    Created,
    Exists,
    NotImported,
    /// The job is soft-deleted.
    Skipped,
}

/// With `--json`, one line of the output.
#[derive(Serialize)]
pub struct JobReport<'a> {
    job: &'a str,
    pub outcome: ReportedOutcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// The request that creates the schedule.
    schedule: Value,
    next: Vec<String>,
    differences: &'a [JobDifference],
}

impl<'a> JobReport<'a> {
    pub fn new(job: &'a SourceJob) -> JobReport<'a> {
        JobReport {
            job: &job.name,
            outcome: ReportedOutcome::NotImported,
            reason: None,
            schedule: Value::Null,
            next: Vec::new(),
            differences: job
                .schedule
                .as_ref()
                .map_or(&[], |schedule| &schedule.differences),
        }
    }

    pub fn set_outcome(&mut self, outcome: Result<ReportedOutcome, &anyhow::Error>) {
        match outcome {
            Ok(outcome) => self.outcome = outcome,
            Err(reason) => {
                if reason.is::<DeletedRow>() {
                    self.outcome = ReportedOutcome::Skipped;
                }
                self.reason = Some(reason.to_string());
            }
        }
    }

    /// Records the schedule, and its next occurrences in its time zone with their weekdays.
    pub fn describe(&mut self, request: &Value, plan: &Plan, now: Time) {
        let from = serde_json::from_value(request["catch_up_from"].clone())
            .unwrap_or(now)
            .min(now);
        let format = |at: Time| {
            let at = jiff::Timestamp::from_millisecond(at.0 as i64)
                .ok()?
                .to_zoned(time_zone(plan.zone()).ok()?);
            Some(at.strftime("%A %Y-%m-%d %H:%M:%S%:z").to_string())
        };
        self.next = plan
            .since(from)
            .take(PREVIEW_OCCURRENCES)
            .filter_map(format)
            .collect();
        self.schedule = request.clone();
    }

    pub fn print(&self, as_json: bool, is_dry_run: bool) -> Result<()> {
        let print = if is_dry_run { print_line } else { print_note };
        if as_json {
            print_data(&serde_json::to_string(self)?);
        } else if let Some(reason) = &self.reason {
            let outcome = match self.outcome {
                ReportedOutcome::Skipped => "skipped",
                _ => "not imported",
            };
            print(&format!("{outcome}: {}: {reason}", self.job));
        } else if is_dry_run {
            self.print_details();
        } else if self.outcome == ReportedOutcome::Created {
            for difference in self.differences {
                print(&format!(
                    "{}: {}",
                    cell(&self.schedule["id"]),
                    difference.text
                ));
            }
        }
        Ok(())
    }

    fn print_details(&self) {
        let field = |name: &str| cell(&self.schedule[name]);
        let crons = self.schedule["crons"]
            .as_array()
            .map(|crons| crons.iter().map(cell).collect::<Vec<_>>().join("; "));
        let state = match (self.outcome, self.schedule["paused"] == true) {
            (ReportedOutcome::Exists, _) => "  exists",
            (_, true) => "  paused",
            _ => "",
        };
        let target = &self.schedule["target"];
        let delay = self.schedule["fixed_delay"].as_str();
        let when = crons
            .or(delay.map(|delay| format!("{delay} after each run")))
            .unwrap_or_else(|| field("every") + &field("at"));
        print_line(&format!(
            "{}  {when}  {}{state}",
            field("id"),
            cell(&target["invoke"])
        ));
        print_line(&format!("    name: {}", field("description")));
        print_line(&format!("    next: {}", self.next.join(", ")));
        print_line(&format!(
            "    timeout {}, attempts {}, overlap {}, catch-up {}",
            cell(&target["timeout"]),
            cell(&self.schedule["retry"]["attempts"]),
            field("overlap"),
            self.schedule["catch_up"].as_str().unwrap_or("all"),
        ));
        let mut data = self.schedule["params"]
            .as_object()
            .cloned()
            .unwrap_or_default();
        data.remove(super::quartz::CONTEXT_FIELD);
        if !data.is_empty() {
            print_line(&format!("    data: {}", cell(&data)));
        }
        for difference in self.differences {
            print_line(&format!("    changed: {}", difference.text));
        }
    }
}
