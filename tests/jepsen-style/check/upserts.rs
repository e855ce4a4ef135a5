//! Checks what a receiver that deduplicates by `webhook-id` sees of replaced tasks. The invariants are
//! numbered as in docs/internals/testing.md:
//!
//! * I-45: after each submit with `"replace": "always"`, an attempt of its task begins.
//! * I-48: a `webhook-id` stands for one body, and a request takes effect under one `webhook-id`.

use std::collections::BTreeMap;

use super::json_helpers::{number, text};
use super::recorded_run::RecordedRun;
use super::replay::ReplayedLog;
use super::{Findings, Verdict};
use crate::clients::debouncer::{APP, PURGED_ID};

/// Ends the id of the task that follows a success.
const FOLLOW_UP_SUFFIX: &str = ":done";

pub fn check(run: &RecordedRun, replayed: &ReplayedLog) -> Verdict {
    let mut findings = Findings::default();
    let deliveries: Vec<_> = run.sink.iter().filter(|d| d.key.0 == APP).collect();
    for upsert in run.records("upsert") {
        let id = text(&upsert["id"]);
        let sent_us = number(&upsert["sent"]);
        let is_covered = deliveries
            .iter()
            .any(|d| d.key.1 == id && d.t_us >= sent_us);
        findings.check(is_covered, || {
            format!("I-45: {APP}/{id} was replaced at {sent_us} us, and never delivered after that")
        });
    }
    let mut bodies = BTreeMap::new();
    let mut ids = BTreeMap::new();
    for delivery in &deliveries {
        let id = &delivery.key.1;
        let webhook_id = &delivery.webhook_id;
        let body = &delivery.body;
        let first_body = *bodies.entry(webhook_id).or_insert(body);
        findings.check(first_body == body, || {
            format!("I-48: {APP}/{id} sent {first_body} and {body} as {webhook_id}")
        });
        let first_id = *ids.entry((id, body)).or_insert(webhook_id);
        // A purge erases the idempotency keys, so a repeated request then takes effect again.
        let task = (
            APP.to_owned(),
            id.trim_end_matches(FOLLOW_UP_SUFFIX).to_owned(),
        );
        let may_repeat =
            task.1 == PURGED_ID || replayed.model.may_be_purged_by(&task, delivery.t_us);
        findings.check(first_id == webhook_id || may_repeat, || {
            format!("I-48: {APP}/{id} sent {body} as {first_id} and as {webhook_id}")
        });
    }
    findings.note(format!("{} deliveries", deliveries.len()));
    findings.verdict("upserts")
}
