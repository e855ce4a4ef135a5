//! Checks by the receiver's own count that an endpoint's rate and concurrency hold across the
//! cluster (invariant I-43 in docs/internals/testing.md), with the bounds that
//! docs/guides/endpoints.md states.

use std::collections::BTreeSet;

use super::json_helpers::{number, text};
use super::recorded_run::{Delivery, RecordedRun};
use super::replay::ReplayedLog;
use super::{Clock, Findings, Verdict};
use crate::clients::endpoint_operator::APP;

const NAME: &str = "endpoint limits";
/// In real time, the receiver may record an arrival or an end up to this much too late.
const RECORD_DELAY_US: u64 = 250_000;

pub fn check(run: &RecordedRun, replayed: &ReplayedLog, clock: Clock) -> Verdict {
    let mut findings = Findings::default();
    let slack_us = match clock {
        Clock::Real => RECORD_DELAY_US,
        Clock::Simulated => 0,
    };
    for endpoint in run.records("endpoint") {
        let name = text(&endpoint["name"]);
        let settings = &endpoint["settings"];
        let is_own = |d: &&Delivery| d.key.0 == APP && d.key.1.starts_with(name);
        let mut deliveries: Vec<&Delivery> = run.sink.iter().filter(is_own).collect();
        deliveries.sort_by_key(|delivery| delivery.t_us);
        findings.checked += 1;
        findings.note(format!("{name}: {} deliveries", deliveries.len()));
        let rate = text(&settings["rate"]).strip_suffix("/s");
        if let Some(rate) = rate.and_then(|rate| rate.parse().ok()) {
            check_rate(run, &deliveries, rate, 1_000_000 - slack_us, &mut findings);
        }
        if !settings["concurrency"].is_null() {
            let limit = number(&settings["concurrency"]) as usize;
            check_concurrency(replayed, &deliveries, limit, slack_us, &mut findings);
        }
    }
    findings.verdict(NAME)
}

/// At most `rate` requests arrive per period, and one more for each change of the endpoint's node.
fn check_rate(
    run: &RecordedRun,
    deliveries: &[&Delivery],
    rate: usize,
    period_us: u64,
    findings: &mut Findings,
) {
    for (n, first) in deliveries.iter().enumerate() {
        let later = deliveries[n..].iter();
        let period: Vec<_> = later
            .take_while(|d| d.t_us < first.t_us + period_us)
            .collect();
        let epochs: BTreeSet<u64> = period.iter().map(|delivery| delivery.fence >> 32).collect();
        // A process that was suspended sends its started requests late, and so closer to the next.
        let was_delayed = run.has_fault_between(first.t_us - period_us, first.t_us);
        let allowed = rate + (epochs.len() - 1) + 2 * usize::from(was_delayed);
        findings.check(period.len() <= allowed, || {
            format!(
                "I-43: {} requests within a second of {} us, at a rate of {rate}",
                period.len(),
                first.t_us
            )
        });
    }
}

/// At most `limit` requests are in flight. Those whose node never reported a response may have been
/// left behind by a failure, and can bring that to twice the limit.
fn check_concurrency(
    replayed: &ReplayedLog,
    deliveries: &[&Delivery],
    limit: usize,
    slack_us: u64,
    findings: &mut Findings,
) {
    let was_awaited = |delivery: &Delivery| {
        let attempt = replayed.model.attempt(&delivery.key, delivery.fence);
        attempt.is_some_and(|attempt| attempt.was_answered())
    };
    for (n, last) in deliveries.iter().enumerate() {
        let started = deliveries[..=n].iter();
        let open: Vec<_> = started
            .filter(|d| d.end_us > last.t_us + slack_us)
            .collect();
        let awaited = open.iter().filter(|delivery| was_awaited(delivery)).count();
        findings.check(awaited <= limit && open.len() <= 2 * limit, || {
            let ids: Vec<&str> = open.iter().map(|delivery| &*delivery.key.1).collect();
            format!(
                "I-43: {ids:?} are in flight at {} us, with a limit of {limit}",
                last.t_us
            )
        });
    }
}
