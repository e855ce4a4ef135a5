//! Audits a schedule's run history by recomputing the occurrences of every version of the schedule
//! and comparing them with what was recorded.
//!
//! There are two checks:
//!
//! * The schedule keeps a count of each version's occurrences and a sum of their hashes. Comparing
//!   these totals also covers old occurrences whose history entries have been deleted.
//! * The history entries that remain are compared one by one.

pub(crate) mod fixed_delay;

use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::plan::parse_plan;
use crate::calendar::Plan;
use crate::model::limits::{OCCURRENCES_ENUMERATED_MAX, OCCURRENCES_LISTED_MAX};
use crate::model::{Cause, Fate, Fire, Schedule, Span, Time, Version, proof_with};
use fixed_delay::check_delays;

/// The audit ignores occurrences more recent than this, because the cluster may not have processed
/// them yet, for example during a leader change.
pub const GRACE: Span = Span::seconds(5);

/// A discrepancy between a schedule's recorded run history and the times at which it should have
/// run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = AuditFinding)]
pub struct AuditFinding {
    #[schema(value_type = String)]
    pub schedule: Arc<str>,
    pub version: u32,
    /// The affected occurrence, if any.
    pub planned: Option<Time>,
    /// The kind of discrepancy:
    ///
    /// * `missing`: an occurrence has no history entry.
    /// * `double`: an occurrence has more than one entry.
    /// * `unexpected`: an entry matches no occurrence.
    /// * `count`: the number of occurrences or the sum of their hashes differs.
    /// * `unreadable`: the schedule's timing cannot be parsed, so nothing runs.
    /// * `behind`: the planner has not reached these occurrences yet.
    pub what: Cow<'static, str>,
    pub detail: Option<String>,
}

/// The audit totals across all schedules.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = Compared)]
pub struct AuditReport {
    pub schedules: u64,
    /// The number of occurrences that the schedules' definitions call for, each of which should
    /// have a recorded outcome.
    pub expected: u64,
    pub outcomes: BTreeMap<Cow<'static, str>, u64>,
    /// The number of occurrences whose run history entries are no longer kept. They were only
    /// verified in aggregate, by comparing their count and the sum of their hashes.
    pub by_count_only: u64,
    /// The schedule versions that could not be fully verified, because they have too many
    /// occurrences to recompute in one request, or move runs to the previous day. Only the run history entries that are still kept
    /// were checked.
    pub unproven: Vec<String>,
    /// The number of discrepancies; 0 means that the run history is verified.
    #[serde(rename = "differences")]
    pub count: u64,
    /// The first discrepancies found.
    pub found: Vec<AuditFinding>,
}

impl AuditReport {
    pub(super) fn record(
        &mut self,
        schedule: &Schedule,
        version: u32,
        planned: Option<Time>,
        what: &'static str,
        detail: Option<String>,
    ) {
        self.count += 1;
        if self.found.len() < OCCURRENCES_LISTED_MAX {
            self.found.push(AuditFinding {
                schedule: schedule.id.clone(),
                version,
                planned,
                what: what.into(),
                detail,
            });
        }
    }
}

/// The result of a run history audit, which recomputes when schedules should have run and compares
/// that with what was recorded.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Audit)]
pub struct AuditView {
    pub from: Time,
    pub to: Time,
    #[serde(flatten)]
    pub audit: AuditReport,
    /// This node's time zone database version.
    pub tz_version: Cow<'static, str>,
    /// The time zone database version that was last recorded in the log.
    pub tz_version_recorded: String,
}

/// Audits one schedule's run history for occurrences from `from` to `to`, and adds the results to
/// `report`.
pub fn audit(schedule: &Schedule, from: Time, to: Time, report: &mut AuditReport) {
    report.schedules += 1;
    // The run history is complete only from this time on. Entries for earlier occurrences may have
    // been deleted.
    let retained_from = Time(schedule.lost.0 + 1);
    for version in &schedule.versions {
        let plan = match parse_plan(&schedule.id, &version.definition) {
            Ok(plan) => plan,
            Err(problem) => {
                report.record(
                    schedule,
                    version.number,
                    None,
                    "unreadable",
                    Some(problem.detail),
                );
                continue;
            }
        };
        if plan.fixed_delay().is_some() {
            check_delays(schedule, version, &plan, (from, to), report);
            continue;
        }
        if !plan.runs_early() {
            check_totals(schedule, version, &plan, report);
        } else if schedule.first > 0 {
            // The totals include early runs, which depend on the calendars of their time.
            (report.unproven).push(format!("{} version {}", schedule.id, version.number));
        }
        check_entries(
            schedule,
            version,
            &plan,
            (from.max(retained_from), to),
            report,
        );
        if from < retained_from {
            let until = version.until.unwrap_or(to).min(to).min(retained_from);
            let first = from.max(version.from);
            let n = &mut report.by_count_only;
            if first < until {
                *n += plan.count_between(Time(first.0 + 1), until).n;
            }
        }
    }
}

/// Recomputes all past occurrences of this schedule version, and compares their count and the sum
/// of their hashes with the totals that the schedule has recorded.
fn check_totals(schedule: &Schedule, version: &Version, plan: &Plan, report: &mut AuditReport) {
    let end = version
        .until
        .map_or(schedule.watermark, |until| until.min(schedule.watermark));
    let mut count = 0u64;
    let mut proof = 0u64;
    let all = plan.after(version.from).without_limit();
    for planned in all.take_while(|planned| *planned <= end) {
        count += 1;
        proof = proof_with(proof, planned);
        if count > OCCURRENCES_ENUMERATED_MAX {
            report
                .unproven
                .push(format!("{} version {}", schedule.id, version.number));
            return;
        }
    }
    if (count, proof) != (version.taken, version.proof) {
        let detail = format!(
            "expected {count} occurrences up to {end}, recorded {}; the count or the times differ",
            version.taken
        );
        report.record(schedule, version.number, None, "count", Some(detail));
    }
}

/// Checks that each occurrence of the schedule in the time range has exactly one run history entry,
/// and that there are no other entries.
fn check_entries(
    schedule: &Schedule,
    version: &Version,
    plan: &Plan,
    (from, to): (Time, Time),
    report: &mut AuditReport,
) {
    let begin = from.max(Time(version.from.0 + 1));
    let end = version.until.map_or(to, |until| until.min(to));
    let mut entries: BTreeMap<Time, u32> = BTreeMap::new();
    let version_entries = schedule
        .fires
        .iter()
        .filter(|f| f.cause == Cause::Planned && f.version == version.number);
    // Ignore occurrences due after this schedule version was replaced. They exist only if a fast
    // clock started them before the replacement.
    let last = version.until.unwrap_or(to).min(to);
    let version_entries = version_entries.filter(|f| f.planned >= from && f.planned <= last);
    let (withdrawn, decided): (Vec<&Fire>, _) =
        version_entries.partition(|f| f.fate == Fate::Cancelled);
    for entry in decided.into_iter().chain(withdrawn) {
        // After a clock correction, an occurrence can be cancelled and then scheduled again, which
        // leaves two run history entries. Ignore the cancelled one.
        if entry.fate == Fate::Cancelled && entries.contains_key(&entry.planned) {
            continue;
        }
        *entries.entry(entry.planned).or_default() += 1;
        *report
            .outcomes
            .entry(entry.fate.names().0.into())
            .or_default() += 1;
    }
    let held = schedule
        .held
        .iter()
        .filter(|(number, _)| *number == version.number);
    for (_, planned) in held.filter(|(_, planned)| *planned >= from && *planned <= to) {
        *entries.entry(*planned).or_default() += 1;
        *report.outcomes.entry("pending".into()).or_default() += 1;
    }
    let all = plan.since(begin).without_limit();
    let all = all.take_while(|planned| *planned <= end);
    let mut behind = 0u64;
    let mut first = None;
    for planned in all.take(OCCURRENCES_ENUMERATED_MAX as usize) {
        report.expected += 1;
        match entries.remove(&planned) {
            Some(1) => {}
            Some(n) => report.record(
                schedule,
                version.number,
                Some(planned),
                "double",
                Some(format!("{n} history entries")),
            ),
            None if planned > schedule.watermark => {
                behind += 1;
                first = first.or(Some(planned));
            }
            None => report.record(schedule, version.number, Some(planned), "missing", None),
        }
    }
    if behind > 0 {
        let detail = format!("{behind} occurrences from this one on have not been processed yet");
        report.record(schedule, version.number, first, "behind", Some(detail));
    }
    for (planned, count) in entries {
        if count == 1 && plan.may_stand_in(planned) {
            report.expected += 1;
        } else {
            report.record(schedule, version.number, Some(planned), "unexpected", None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calendar::PlanSpec;
    use crate::model::{CatchUp, Definition, OverlapPolicy};

    /// Returns a schedule that runs every second, with a correct run history for all occurrences up
    /// to time 100 s.
    fn consistent_schedule() -> Schedule {
        let every = PlanSpec {
            every: Some("1s".to_owned()),
            ..PlanSpec::default()
        };
        let definition = Definition {
            plan: serde_json::to_string(&every).unwrap().into(),
            task: Vec::new().into(),
            invoke: None,
            params: None,
            overlap: OverlapPolicy::Allow,
            queue_max: 1,
            catch_up: CatchUp::Once,
            misfire: Span(0),
            max_runs: None,
        };
        let planned = (1..=100).map(|n| Time(n * 1_000));
        let entry = |planned| Fire {
            planned,
            version: 1,
            cause: Cause::Planned,
            fate: Fate::Fired,
            decided: planned,
            index: 1,
            tag: None,
            seq: None,
            ended: None,
        };
        Schedule {
            id: "a.b".into(),
            created: Time(0),
            born: 1,
            index: 1,
            versions: [Version {
                number: 1,
                digest: definition.digest(),
                definition,
                from: Time(500),
                until: None,
                at: Time(500),
                index: 1,
                by: "token".into(),
                why: "created".into(),
                taken: 100,
                proof: planned.clone().fold(0, proof_with),
                runs: 100,
            }]
            .into(),
            watermark: Time(100_000),
            paused: None,
            pauses: Vec::new(),
            deleted: None,
            totals: [0; 9],
            next: None,
            running: Vec::new(),
            queue: Default::default(),
            catch_until: Time(0),
            held: Default::default(),
            fires: planned.map(entry).collect(),
            first: 0,
            lost: Time(0),
            chain: 0,
        }
    }

    fn findings(schedule: &Schedule, to: u64) -> Vec<(&'static str, Option<Time>)> {
        let mut report = AuditReport::default();
        audit(schedule, Time(0), Time(to), &mut report);
        assert_eq!(report.count as usize, report.found.len());
        let pair = |finding: &AuditFinding| match finding.what {
            Cow::Borrowed(what) => (what, finding.planned),
            Cow::Owned(_) => unreachable!("the audit names its findings with literals"),
        };
        report.found.iter().map(pair).collect()
    }

    #[test]
    fn detects_every_kind_of_discrepancy() {
        assert_eq!(findings(&consistent_schedule(), 100_000), []);
        let mut schedule = consistent_schedule();
        schedule.fires.remove(9);
        assert_eq!(
            findings(&schedule, 100_000),
            [("missing", Some(Time(10_000)))]
        );
        let mut schedule = consistent_schedule();
        let duplicate = schedule.fires[9].clone();
        schedule.fires.push_back(duplicate);
        assert_eq!(
            findings(&schedule, 100_000),
            [("double", Some(Time(10_000)))]
        );
        let mut schedule = consistent_schedule();
        schedule.fires[9].planned = Time(10_500);
        let moved = [
            ("missing", Some(Time(10_000))),
            ("unexpected", Some(Time(10_500))),
        ];
        assert_eq!(findings(&schedule, 100_000), moved);
        let mut schedule = consistent_schedule();
        schedule.versions[0].proof ^= 1;
        assert_eq!(findings(&schedule, 100_000), [("count", None)]);
        // Audit far past the last processed occurrence, as after a long outage. That must produce
        // one finding, not one per unprocessed occurrence.
        assert_eq!(
            findings(&consistent_schedule(), 900_000),
            [("behind", Some(Time(101_000)))],
            "not planned yet"
        );
    }

    #[test]
    fn reports_unparsable_plan() {
        let mut schedule = consistent_schedule();
        schedule.versions[0].definition.plan = r#"{"every":"1s","zone":"Europe/Atlantis"}"#.into();
        assert_eq!(findings(&schedule, 100_000), [("unreadable", None)]);
        let now = Time(100_000);
        assert_eq!(super::super::view::schedule_state(&schedule, now), "active");
        let upcoming = super::super::upcoming::Upcoming::of(&schedule, &Default::default(), now);
        assert!(upcoming.err().unwrap().detail.contains("Europe/Atlantis"));
    }

    #[test]
    fn verifies_evicted_entries_by_count() {
        let mut schedule = consistent_schedule();
        let evicted: Vec<Fire> = schedule.fires.drain(..40).collect();
        schedule.first = 40;
        schedule.lost = evicted[39].planned;
        assert_eq!(findings(&schedule, 100_000), []);
        let mut report = AuditReport::default();
        audit(&schedule, Time(0), Time(100_000), &mut report);
        assert_eq!((report.expected, report.by_count_only), (60, 40));
        schedule.versions[0].taken -= 1;
        assert_eq!(
            findings(&schedule, 100_000),
            [("count", None)],
            "an evicted occurrence was never recorded"
        );
    }
}
