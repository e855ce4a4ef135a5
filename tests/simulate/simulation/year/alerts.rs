//! Two notification rules, and the notifications that they must send (invariant I-46 in
//! docs/internals/testing.md).

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::dates::HOUR;
use super::ledger::Finished;
use super::timetable::{CHARGE, STATEMENT};
use crate::webhook_sink::ReceivedDelivery;

/// A daily schedule that is silent for this long has missed a run.
const SILENCE_MAX: u64 = 36 * HOUR;

pub struct Alerts {
    charge: Alert,
    statement: Alert,
    last_statement: u64,
    /// The ids of the notifications so far. One whose response is lost arrives again.
    seen: BTreeSet<String>,
}

/// The changes of an alert, each `true` if it fires.
#[derive(Default)]
struct Alert {
    expected: Vec<bool>,
    notified: Vec<bool>,
}

impl Alert {
    fn set(&mut self, is_firing: bool) {
        if is_firing != (self.expected.last() == Some(&true)) {
            self.expected.push(is_firing);
        }
    }
}

impl Alerts {
    pub fn new(now: u64) -> Alerts {
        Alerts {
            charge: Alert::default(),
            statement: Alert::default(),
            last_statement: now,
            seen: BTreeSet::new(),
        }
    }

    /// Returns the path and the body of each rule.
    pub fn rules() -> [(String, Value); 2] {
        let rules = [
            ("charge", json!({ "schedule": CHARGE, "failures": 1 })),
            (
                "statement",
                json!({ "schedule": STATEMENT, "no_success_for": SILENCE_MAX }),
            ),
        ];
        rules.map(|(name, mut rule)| {
            rule["url"] = json!("http://pager.example/ok");
            rule["console_url"] = json!("http://console.example");
            rule["body"] = json!({ "state": "{{state}}" });
            (format!("/v1/apps/billing/notification-rules/{name}"), rule)
        })
    }

    pub fn reach(&mut self, now: u64) {
        self.statement.set(now > self.last_statement + SILENCE_MAX);
    }

    pub fn observe(&mut self, finished: &Finished) {
        if finished.key.starts_with("billing/charge:") {
            self.charge.set(!finished.is_done);
        } else if finished.key.starts_with("billing/statement:") && finished.is_done {
            self.last_statement = finished.at;
            self.statement.set(false);
        }
    }

    /// Records the delivery if it is a notification, and returns whether it is.
    pub fn receive(&mut self, received: &ReceivedDelivery) -> bool {
        let alert = match received.id.strip_prefix("notification-") {
            Some(rule) if rule.starts_with("charge") => &mut self.charge,
            Some(_) => &mut self.statement,
            None => return false,
        };
        if self.seen.insert(received.id.clone()) {
            alert.notified.push(received.body.contains("firing"));
        }
        true
    }

    pub fn count(&self) -> usize {
        self.seen.len()
    }

    pub fn violations(&self) -> impl Iterator<Item = String> {
        let alerts = [(CHARGE, &self.charge), (STATEMENT, &self.statement)].into_iter();
        let wrong = alerts.filter(|(_, alert)| alert.expected != alert.notified);
        wrong.map(|(id, Alert { expected, notified })| {
            format!("I-46: the alert for {id} was firing {notified:?}, not {expected:?}")
        })
    }
}
