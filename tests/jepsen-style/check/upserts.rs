//! Checks that no submit with `"replace": "always"` is lost (invariant I-45 in docs/testing.md):
//! after each one, an attempt of its task begins.

use super::json_helpers::{number, text};
use super::load_recorded_run::RecordedRun;
use super::{Findings, Verdict};
use crate::clients::debouncer::APP;

pub fn check(run: &RecordedRun) -> Verdict {
    let mut findings = Findings::default();
    let deliveries: Vec<_> = run.sink.iter().filter(|d| d.key.0 == APP).collect();
    for upsert in run.records("upsert") {
        let (id, sent_us) = (text(&upsert["id"]), number(&upsert["sent"]));
        let is_covered = deliveries
            .iter()
            .any(|d| d.key.1 == id && d.t_us >= sent_us);
        findings.check(is_covered, || {
            format!("I-45: {APP}/{id} was replaced at {sent_us} us, and never delivered after that")
        });
    }
    findings.note(format!("{} deliveries", deliveries.len()));
    findings.verdict("upserts")
}
