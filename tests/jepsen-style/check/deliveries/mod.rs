//! Checks the deliveries that the webhook sink recorded, which are the ground truth, against the
//! Raft log. The invariants are numbered as in docs/internals/testing.md:
//!
//! * I-7: no delivery arrives before it is due.
//! * I-18: no delivery arrives after an acknowledged cancel.
//! * I-4, I-17: every delivery belongs to an attempt in the log, and each attempt is delivered at
//!   most once.
//! * I-14: fencing tokens increase.
//! * I-16: the outcome in the log matches the sink's response.
//! * I-8: lateness is bounded in the absence of faults.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Attempt, AttemptEnding};
use super::recorded_run::{Delivery, Op, RecordedRun, TaskKey, TaskVersion};
use super::replay::ReplayedLog;
use super::{Clock, Findings, Verdict, app_pauses};

const NAME: &str = "sink's ledger";
/// How long a fault can have effects after it ends: the slowest election, lease expiry, and
/// draining the backlog.
const FAULT_RECOVERY_US: u64 = 15_000_000;
/// A delivery at most this late counts as on time (invariant I-8 in docs/internals/testing.md).
const ON_TIME_US: u64 = 250_000;
/// No delivery may be later than this, in simulated time, unless an injected fault could have
/// delayed it.
const LATE_MAX_US: u64 = 5_000_000;
/// How early a delivery may arrive, by the test harness's clock, while a node's clock is
/// deliberately wrong. A node whose clock is further off than this detects the skew itself.
const MAX_CLOCK_SKEW_US: u64 = 1_000_000;
/// The test's webhook receiver may record the end of a delivery up to this long after the node has
/// already read the response.
const SINK_RECORD_DELAY_US: u64 = 250_000;
/// If the Raft log continues for this long after a delivery ended, it must record either the
/// attempt's outcome or that the attempt timed out.
const OUTCOME_DEADLINE_MS: u64 = 60_000;

pub fn check(run: &RecordedRun, replayed: &ReplayedLog, clock: Clock) -> Verdict {
    let mut findings = Findings::default();
    let mut by_key: BTreeMap<&TaskKey, Vec<&Delivery>> = BTreeMap::new();
    for delivery in &run.sink {
        by_key.entry(&delivery.key).or_default().push(delivery);
    }
    let mut stale = 0;
    for deliveries in by_key.values() {
        stale += check_fences(run, replayed, deliveries, &mut findings);
    }
    check_cancels(run, &by_key, replayed, &mut findings);
    match replayed.last_index {
        0 => check_without_log(run, &mut findings),
        _ => check_with_log(run, &by_key, replayed, clock, &mut findings),
    }
    findings.note(format!(
        "{} deliveries of {} tasks, {stale} with a stale fencing token",
        run.sink.len(),
        by_key.len()
    ));
    findings.verdict(NAME)
}

/// Checks every delivery against its attempt in the log.
fn check_with_log(
    run: &RecordedRun,
    by_key: &BTreeMap<&TaskKey, Vec<&Delivery>>,
    replayed: &ReplayedLog,
    clock: Clock,
    findings: &mut Findings,
) {
    let mut matched: Vec<(&Delivery, &Attempt)> = Vec::new();
    let mut by_cause: BTreeMap<&str, u64> = BTreeMap::new();
    for delivery in &run.sink {
        let attempt = find_attempt(replayed, delivery);
        findings.check(attempt.is_some(), || {
            format!("I-4: {}: the log has no such attempt", describe(delivery))
        });
        let Some(attempt) = attempt else { continue };
        check_matches_attempt(run, delivery, attempt, findings);
        check_reported_outcome(replayed, delivery, attempt, findings);
        matched.push((delivery, attempt));
        *by_cause.entry(attempt.cause).or_default() += u64::from(attempt.number > 1);
    }
    for deliveries in by_key.values() {
        check_no_overlap(replayed, deliveries, findings);
    }
    check_outcomes_arrived(replayed, by_key, findings);
    check_lateness(run, replayed, &matched, clock, findings);
    findings.note(format!("attempts after the first, by cause: {by_cause:?}"));
}

/// Checks that no delivery arrived before the due time that it carries, unless a client asked to
/// run the task immediately. Used when the Raft log was purged and cannot be compared with.
fn check_without_log(run: &RecordedRun, findings: &mut Findings) {
    findings.undecided(|| "whether the log started each attempt: it was purged".into());
    let run_now: BTreeSet<&TaskKey> = run
        .ops
        .iter()
        .filter(|op| op.f == "run" || op.f == "retry")
        .filter_map(|op| op.key.as_ref())
        .collect();
    let bulk = |op: &&Op| op.f == "bulk" && op.request["action"] == "run";
    let apps: BTreeSet<&str> = run
        .ops
        .iter()
        .filter(bulk)
        .filter_map(|op| op.app.as_deref())
        .collect();
    for delivery in &run.sink {
        let (app, _) = &delivery.key;
        if !run_now.contains(&delivery.key) && !apps.contains(app.as_str()) {
            check_not_early(run, delivery, delivery.due_ms, findings);
        }
    }
}

fn describe(delivery: &Delivery) -> String {
    let (app, id) = &delivery.key;
    format!(
        "delivery of {app}/{id}, attempt {}, fence {}, at {} us",
        delivery.attempt, delivery.fence, delivery.t_us
    )
}

fn find_attempt<'a>(replayed: &'a ReplayedLog, delivery: &Delivery) -> Option<&'a Attempt> {
    replayed
        .model
        .attempts
        .get(&delivery.key)?
        .get(&delivery.fence)
}

/// Returns whether the attempt ended without waiting for its request, which can therefore arrive
/// at any later time: it timed out, or a client or a later run of its schedule ended it.
fn was_abandoned(run: &RecordedRun, replayed: &ReplayedLog, delivery: &Delivery) -> bool {
    use AttemptEnding::{Completed, Failed, Replaced};
    match find_attempt(replayed, delivery) {
        Some(attempt) if attempt.ending == Failed => !attempt.was_answered(),
        Some(attempt) => matches!(attempt.ending, Completed | Replaced),
        // The log was purged, so only the clients' requests are known.
        None => run.ops.iter().any(|op| {
            op.f == "complete"
                && op.key.as_ref() == Some(&delivery.key)
                && op.invoked_us < delivery.t_us
                && !op.definitely_failed()
        }),
    }
}

/// Returns how early a task may appear to start at `at_us` because of a clock fault.
pub fn clock_slack_us(run: &RecordedRun, at_us: u64) -> u64 {
    let mut clocks = run.faults.iter().filter(|f| f.family.contains("clock"));
    let has_clock_fault =
        clocks.any(|f| f.from_us <= at_us && at_us <= f.to_us.saturating_add(FAULT_RECOVERY_US));
    if has_clock_fault {
        MAX_CLOCK_SKEW_US
    } else {
        0
    }
}

fn check_matches_attempt(
    run: &RecordedRun,
    delivery: &Delivery,
    attempt: &Attempt,
    findings: &mut Findings,
) {
    findings.check(
        attempt.number == delivery.attempt && attempt.due == delivery.due_ms,
        || {
            format!(
                "{}: does not match the attempt in the log: {attempt:?}",
                describe(delivery)
            )
        },
    );
    check_not_early(run, delivery, attempt.at, findings);
    findings.check(attempt.ending != AttemptEnding::Withdrawn, || {
        format!("I-18: {}: its attempt was withdrawn", describe(delivery))
    });
}

fn check_not_early(run: &RecordedRun, delivery: &Delivery, at_ms: u64, findings: &mut Findings) {
    let slack = clock_slack_us(run, delivery.t_us);
    let at_us = at_ms * 1_000;
    findings.check(delivery.t_us + slack >= at_us, || {
        format!(
            "I-7: {}: {} us early",
            describe(delivery),
            at_us - delivery.t_us
        )
    });
}

/// Checks that the Raft log records the end of the attempt, and that the HTTP status recorded
/// there, if any, is the one that the test's webhook receiver sent.
fn check_reported_outcome(
    replayed: &ReplayedLog,
    delivery: &Delivery,
    attempt: &Attempt,
    findings: &mut Findings,
) {
    if let (Some((index, status, _)), true) = (attempt.reported, delivery.status != 0) {
        // Status 0 means that the response was lost or timed out.
        findings.check(status == 0 || status == delivery.status, || {
            format!(
                "{}: the sink responded {}, but index {index} says {status}",
                describe(delivery),
                delivery.status
            )
        });
    }
    let age_ms = replayed.last_now.saturating_sub(delivery.end_us / 1_000);
    let open = attempt.ending == AttemptEnding::Open;
    findings.check(!open || age_ms < OUTCOME_DEADLINE_MS, || {
        format!(
            "I-16: {}: ended {age_ms} ms before the last log entry, but has no outcome",
            describe(delivery)
        )
    });
}

/// Checks that each attempt of a task is delivered at most once, and that fencing tokens increase
/// in order of arrival.
///
/// Returns the number of deliveries that arrived after one with a higher token. Those are allowed
/// if their attempt was abandoned. They are also allowed during an injected fault, because a node
/// can stall between checking its shard ownership lease and sending the first byte.
fn check_fences(
    run: &RecordedRun,
    replayed: &ReplayedLog,
    deliveries: &[&Delivery],
    findings: &mut Findings,
) -> u64 {
    let mut seen: BTreeSet<u64> = BTreeSet::new();
    let mut highest: Option<&Delivery> = None;
    let mut stale = 0;
    for delivery in deliveries {
        findings.check(seen.insert(delivery.fence), || {
            format!(
                "I-17: {}: duplicate delivery of the same attempt",
                describe(delivery)
            )
        });
        if let Some(before) = highest.filter(|before| before.fence > delivery.fence) {
            stale += 1;
            let from = before.t_us.saturating_sub(FAULT_RECOVERY_US);
            let is_explained = run.has_fault_between(from, delivery.t_us)
                || was_abandoned(run, replayed, delivery);
            findings.check(is_explained, || {
                format!(
                    "I-14: {}: arrived after fence {} without any fault",
                    describe(delivery),
                    before.fence
                )
            });
        } else {
            highest = Some(delivery);
        }
    }
    stale
}

/// Checks that attempts of a task do not overlap (invariant I-15 in docs/internals/testing.md): if
/// the log records the receiver's response to one attempt, the next attempt must have arrived after
/// that response was sent.
fn check_no_overlap(replayed: &ReplayedLog, deliveries: &[&Delivery], findings: &mut Findings) {
    for pair in deliveries.windows(2) {
        let reported = find_attempt(replayed, pair[0]).and_then(|attempt| attempt.reported);
        let answered = reported.is_some_and(|(index, status, _)| {
            let next = find_attempt(replayed, pair[1]).map_or(0, |attempt| attempt.index);
            status != 0 && index <= next
        });
        findings.check(
            !answered || pair[1].t_us + SINK_RECORD_DELAY_US >= pair[0].end_us,
            || {
                format!(
                    "I-15: {}: while fence {} was still open",
                    describe(pair[1]),
                    pair[0].fence
                )
            },
        );
    }
}

/// Checks that once a cancel is acknowledged, no attempt that started before the cancel reaches the
/// webhook receiver (invariant I-18 in docs/internals/testing.md), unless it had been abandoned.
fn check_cancels(
    run: &RecordedRun,
    by_key: &BTreeMap<&TaskKey, Vec<&Delivery>>,
    replayed: &ReplayedLog,
    findings: &mut Findings,
) {
    let run_now = |key: &TaskKey| {
        let mut ops = run.ops.iter().filter(|op| op.f == "run" || op.f == "bulk");
        ops.any(|op| {
            op.key
                .as_ref()
                .map_or(op.app.as_ref() == Some(&key.0), |own| own == key)
        })
    };
    let has_log = replayed.last_index > 0;
    let cancels = run.ops.iter().filter(|op| op.f == "cancel" && op.is_ok());
    for op in cancels {
        let Some(key) = op.key.as_ref().filter(|key| has_log || !run_now(key)) else {
            continue;
        };
        let index = cancelled_at(op, replayed);
        let after = by_key.get(key).into_iter().flatten().filter(|delivery| {
            // An attempt started by a later "run now" request is legitimate.
            let start_index = find_attempt(replayed, delivery).map_or(0, |attempt| attempt.index);
            let before = start_index < index
                || (start_index == index && !started_after_cancel(replayed, delivery, index));
            delivery.t_us > op.completed_us && before
        });
        let after: Vec<&&Delivery> = after.collect();
        // A delivery that began before the cancel may arrive after it if a fault delays it. Allow
        // that if its attempt had been dispatched again or had timed out, because the receiver can
        // then recognise its fencing token as outdated.
        let lost = |delivery: &Delivery| {
            let ending = find_attempt(replayed, delivery).map(|attempt| attempt.ending);
            (!has_log
                || matches!(
                    ending,
                    Some(AttemptEnding::Redispatched | AttemptEnding::Deadline)
                ))
                && run.has_fault_between(
                    op.invoked_us.saturating_sub(FAULT_RECOVERY_US),
                    delivery.t_us,
                )
        };
        let first = after
            .iter()
            .find(|delivery| !lost(delivery) && !was_abandoned(run, replayed, delivery));
        findings.check(first.is_none(), || {
            let text = first.map(|delivery| describe(delivery)).unwrap_or_default();
            format!(
                "I-18: {}: acknowledged at {} us, and then: {text}",
                op.name(),
                op.completed_us
            )
        });
    }
}

/// Returns whether the log entry at `index` cancels the task and afterwards triggers the attempt
/// that `delivery` belongs to.
fn started_after_cancel(replayed: &ReplayedLog, delivery: &Delivery, index: u64) -> bool {
    let versions = replayed.model.versions.get(&delivery.key);
    let versions: Vec<&TaskVersion> = versions
        .into_iter()
        .flatten()
        .filter(|version| version.index == index)
        .collect();
    let cancelled = versions
        .iter()
        .rposition(|version| version.stage == "cancelled");
    let Some(cancelled) = cancelled else {
        return false;
    };
    versions[cancelled..]
        .iter()
        .any(|version| version.stage == "triggered" && version.attempt == Some(delivery.attempt))
}

fn cancelled_at(op: &Op, replayed: &ReplayedLog) -> u64 {
    let reported = op.response["index"]
        .as_u64()
        .or(op.response["decided"].as_u64());
    reported.unwrap_or(replayed.last_index)
}

/// Checks that every attempt with a response status in the log reached the webhook sink.
fn check_outcomes_arrived(
    replayed: &ReplayedLog,
    by_key: &BTreeMap<&TaskKey, Vec<&Delivery>>,
    findings: &mut Findings,
) {
    for (key, attempts) in &replayed.model.attempts {
        let arrived: BTreeSet<u64> = by_key
            .get(key)
            .into_iter()
            .flatten()
            .map(|delivery| delivery.fence)
            .collect();
        for (fence, attempt) in attempts.iter().filter(|(_, attempt)| !attempt.queued) {
            if let Some((index, status, _)) = attempt.reported.filter(|(_, status, _)| *status != 0)
            {
                findings.check(arrived.contains(fence), || {
                    format!(
                        "I-16: index {index} says that attempt {} of {}/{} got status {status}, \
                         but it never arrived",
                        attempt.number, key.0, key.1
                    )
                });
            }
        }
    }
}

/// Checks and summarises how late deliveries were, counting only attempts that no injected fault
/// could have delayed (invariant I-8 in docs/internals/testing.md).
fn check_lateness(
    run: &RecordedRun,
    replayed: &ReplayedLog,
    matched: &[(&Delivery, &Attempt)],
    clock: Clock,
    findings: &mut Findings,
) {
    let mut late_us: Vec<u64> = Vec::new();
    let mut worst = 0;
    for (delivery, attempt) in matched.iter().filter(|(_, a)| a.cause != "redispatched") {
        // Measure lateness from the due time or from when the attempt was written to the log,
        // whichever is later. Do not count time spent queued behind other attempts for a slow
        // target.
        let from_us = attempt.at.max(attempt.now) * 1_000;
        let queued_ms = attempt.reported.map_or(0, |(_, _, queued)| queued);
        let late = delivery.t_us.saturating_sub(from_us + queued_ms * 1_000);
        worst = worst.max(late);
        // Skip attempts that fell due during a pause, a fault or the recovery from a fault.
        let until = from_us.max(attempt.at * 1_000) + ON_TIME_US;
        let paused = app_pauses::may_have_delayed(replayed, &delivery.key.0, attempt);
        if paused
            || run.has_fault_between(
                (attempt.at * 1_000).saturating_sub(FAULT_RECOVERY_US),
                until,
            )
        {
            continue;
        }
        late_us.push(late);
        findings.check(clock == Clock::Real || late <= LATE_MAX_US, || {
            format!(
                "I-8: {}: {} ms late without any fault",
                describe(delivery),
                late / 1_000
            )
        });
    }
    late_us.sort_unstable();
    let at = |permille: usize| {
        let rank = (late_us.len().max(1) - 1) * permille / 1_000;
        late_us.get(rank).copied().unwrap_or(0) / 1_000
    };
    let on_time = late_us.iter().filter(|late| **late <= ON_TIME_US).count();
    findings.note(format!(
        "lateness outside faults: {on_time} of {} within 250 ms; p50 {} p99 {} p99.9 {} max {} \
         ms; overall max {} ms",
        late_us.len(),
        at(500),
        at(990),
        at(999),
        at(1_000),
        worst / 1_000
    ));
}

#[cfg(test)]
mod tests;
