//! Checks that tasks are delivered while one node's disk stays full (invariant I-42 in
//! docs/internals/testing.md).
//!
//! The check uses probe tasks, which nothing else delays: their receiver is healthy, no client
//! pauses or cancels them, and they fall due while the full disk is the only fault.

use super::json_helpers::timestamp_ms;
use super::recorded_run::{Op, RecordedRun};
use super::{Clock, Findings, Verdict};

const NAME: &str = "full disk";
/// The fault's name in `faults.ndjson`.
pub const FAULT: &str = "full-disk";
/// The application that owns the probe tasks, which are submitted only to measure delivery delay
/// while a disk is full.
pub const APP: &str = "probe";
/// How late a task may be delivered while one node's disk is full, in microseconds of simulated
/// time.
pub const LATE_MAX_US: u64 = 10_000_000;

pub(super) fn probes(run: &RecordedRun) -> impl Iterator<Item = &Op> {
    let submits = run.ops.iter().filter(|op| op.f == "submit" && op.is_ok());
    submits.filter(|op| op.app.as_deref() == Some(APP))
}

pub(super) fn check(run: &RecordedRun, clock: Clock) -> Verdict {
    let mut findings = Findings::default();
    let mut worst_us = 0;
    for probe in probes(run) {
        let due_us = timestamp_ms(&probe.request["due_at"]).unwrap_or(0) * 1_000;
        let mut faults = run.faults.iter().filter(|fault| fault.family == FAULT);
        let Some(fault) = faults.find(|f| (f.from_us..f.to_us).contains(&due_us)) else {
            continue;
        };
        let first = run.sink.iter().find(|d| Some(&d.key) == probe.key.as_ref());
        let Some(delivery) = first.filter(|delivery| delivery.t_us < fault.to_us) else {
            findings.violation(format!(
                "I-42: {}: not delivered while the disk was full",
                probe.name()
            ));
            continue;
        };
        let late_us = delivery.t_us.saturating_sub(due_us);
        worst_us = worst_us.max(late_us);
        findings.check(clock == Clock::Real || late_us <= LATE_MAX_US, || {
            format!("I-42: {}: {} ms late", probe.name(), late_us / 1_000)
        });
    }
    findings.note(format!(
        "{} probes delivered, at most {} ms late",
        findings.checked,
        worst_us / 1_000
    ));
    findings.verdict(NAME)
}

#[cfg(test)]
mod tests {
    use super::super::sample_run_builder::{RunBuilder, fence, ms};
    use super::*;
    use serde_json::json;

    fn delivered_at(t: u64, real_time: bool) -> RunBuilder {
        let mut b = RunBuilder::default();
        b.real_time = real_time;
        b.fault(FAULT, 1_000, 20_000);
        b.op(
            "submit",
            "p",
            json!({ "due_at": ms(2_000) }),
            0,
            "ok",
            json!({}),
        );
        b.deliver("p", 1, fence(1, 1), 2_000, t, 200);
        for line in b.history.iter_mut().chain(&mut b.sink) {
            line["app"] = json!(APP);
        }
        b
    }

    #[test]
    fn probes_must_arrive_during_the_fault() {
        delivered_at(19_000, true).passes(NAME);
        delivered_at(20_001, true).fails(NAME, "not delivered while");
    }

    #[test]
    fn lateness_is_bounded_in_simulated_time() {
        delivered_at(12_000, false).passes(NAME);
        delivered_at(12_001, false).fails(NAME, "10001 ms late");
    }
}
