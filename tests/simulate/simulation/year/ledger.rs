//! The deliveries that the cluster owes. Every delivery must be owed, and must be neither early nor
//! late (invariants I-7, I-8, I-16 and I-19 in docs/internals/testing.md).

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::dates::{MINUTE, SECOND, Utc};
use crate::machine::{EPOCH_US, MAX_CLOCK_LAG_US};
use crate::webhook_sink::ReceivedDelivery;

/// How late a delivery may be, away from faults.
const LATE_MAX: u64 = SECOND;
/// A delay counts from a node's clock, so it can end this much sooner by the true time.
pub const CLOCK_LAG: u64 = MAX_CLOCK_LAG_US / 1_000;

/// How a task is delivered and retried.
#[derive(Clone, Copy)]
pub struct Delivery {
    /// Selects the receiver's response; see `webhook_sink.rs`.
    script: &'static str,
    attempts: u32,
    backoff: u64,
}

impl Delivery {
    pub fn to(script: &'static str) -> Delivery {
        Delivery {
            script,
            attempts: 5,
            backoff: 7 * MINUTE,
        }
    }

    pub fn retried(self, attempts: u32, backoff: u64) -> Delivery {
        Delivery {
            attempts,
            backoff,
            ..self
        }
    }

    /// Adds the target and the retry policy to a task or schedule.
    pub fn describe(self, host: &str, mut body: Value) -> Value {
        let url = format!("http://{host}.example/{}", self.script);
        body["target"] = json!({ "http": { "url": url } });
        body["retry"] =
            json!({ "attempts": self.attempts, "backoff": { "fixed": self.backoff }, "jitter": 0 });
        body
    }
}

/// What the end of a task sets off.
#[derive(Clone)]
pub enum Sequel {
    None,
    /// The follow-up for either outcome, after this delay.
    FollowUp(u64),
    /// The task is a member of the group with this key.
    Group(String),
}

struct Debt {
    due: u64,
    /// With the attempts that are left.
    delivery: Delivery,
    sequel: Sequel,
}

/// A task that has become done or dead.
pub struct Finished {
    pub key: String,
    pub is_done: bool,
    pub at: u64,
}

#[derive(Default)]
pub struct Ledger {
    /// By [`key_of`] the task.
    debts: BTreeMap<String, Debt>,
    by_due: BTreeSet<(u64, String)>,
    /// The number of members that each group still waits for.
    groups: BTreeMap<String, u32>,
    /// Until this time, a fault excuses late and repeated deliveries.
    excused_until: u64,
    /// The tasks that were delivered during the latest fault.
    repeatable: BTreeSet<String>,
    pub repeats: u64,
    /// The greatest lateness away from faults.
    pub late_max: u64,
    pub violations: Vec<String>,
}

/// Returns `app/id`, without the version if the id is that of a schedule's run.
pub fn key_of(app: &str, id: &str) -> String {
    match id.split(':').collect::<Vec<_>>()[..] {
        [name, _version, planned] => format!("{app}/{name}:{planned}"),
        _ => format!("{app}/{id}"),
    }
}

/// Returns the key of a schedule's run.
pub fn run_key(schedule: &str, planned: u64) -> String {
    format!("{}:{planned}", schedule.replacen('.', "/", 1))
}

impl Ledger {
    /// Records that the task must be delivered at `due`, instead of any earlier entry.
    pub fn expect(&mut self, key: String, due: u64, delivery: Delivery, sequel: Sequel) {
        self.remove(&key);
        self.insert(
            key,
            Debt {
                due,
                delivery,
                sequel,
            },
        );
    }

    pub fn expect_members(&mut self, group: String, members: u32) {
        self.groups.insert(group, members);
    }

    pub fn cancel(&mut self, key: &str) {
        self.remove(key);
    }

    pub fn owes(&self, key: &str) -> bool {
        self.debts.contains_key(key)
    }

    pub fn owed(&self) -> impl Iterator<Item = &String> {
        self.debts.keys()
    }

    pub fn next_due(&self) -> Option<u64> {
        self.by_due.first().map(|(due, _)| *due)
    }

    pub fn excuse_until(&mut self, until: u64) {
        self.excused_until = self.excused_until.max(until);
    }

    /// Checks a delivery, and records what must follow from its response.
    pub fn receive(&mut self, received: &ReceivedDelivery) -> Option<Finished> {
        let key = key_of(&received.app, &received.id);
        let at = (EPOCH_US + received.t_us) / 1_000;
        let end = (EPOCH_US + received.end_us?) / 1_000 - CLOCK_LAG;
        let is_excused = at < self.excused_until;
        if !is_excused {
            self.repeatable.clear();
        }
        let may_repeat = is_excused && !self.repeatable.insert(key.clone());
        let Some(mut debt) = self.remove(&key) else {
            if may_repeat {
                self.repeats += 1;
            } else {
                self.violations
                    .push(format!("{}: {key} was delivered, but not owed", Utc(at)));
            }
            return None;
        };
        if at < debt.due && may_repeat {
            // The node was lost before it had reported the earlier attempt, which so does not count.
            self.repeats += 1;
            debt.delivery.attempts += 1;
        } else if at < debt.due || at > self.deadline(debt.due) {
            let due = Utc(debt.due);
            self.violations.push(format!(
                "{}: {key} was delivered, but due at {due}",
                Utc(at)
            ));
        } else if !is_excused {
            self.late_max = self.late_max.max(at - debt.due);
        }
        let status = if received.is_response_lost {
            0
        } else {
            received.status
        };
        debt.delivery.attempts -= 1;
        if !matches!(status, 200 | 410) && debt.delivery.attempts > 0 {
            debt.due = end + debt.delivery.backoff;
            self.insert(key, debt);
            return None;
        }
        let finished = Finished {
            key,
            is_done: status == 200,
            at: end,
        };
        self.set_off(debt.sequel, &finished);
        Some(finished)
    }

    /// Reports and forgets the deliveries that should have arrived by `now`.
    pub fn write_off_overdue(&mut self, now: u64) {
        while let Some((due, key)) = self
            .by_due
            .first()
            .filter(|(due, _)| now > self.deadline(*due))
        {
            self.violations
                .push(format!("{}: {key} was due, but not delivered", Utc(*due)));
            self.remove(&key.clone());
        }
    }

    fn deadline(&self, due: u64) -> u64 {
        (due + LATE_MAX).max(self.excused_until)
    }

    fn set_off(&mut self, sequel: Sequel, finished: &Finished) {
        self.groups.remove(&finished.key);
        match sequel {
            Sequel::None => {}
            Sequel::FollowUp(delay) => {
                let outcome = if finished.is_done { "done" } else { "dead" };
                let key = format!("{}:{outcome}", finished.key);
                self.expect(key, finished.at + delay, Delivery::to("ok"), Sequel::None);
            }
            Sequel::Group(group) => {
                let Some(members) = self.groups.get_mut(&group) else {
                    return;
                };
                *members -= 1;
                if *members == 0
                    && let Some(debt) = self.remove(&group)
                {
                    let due = debt.due.min(finished.at);
                    self.insert(group, Debt { due, ..debt });
                }
            }
        }
    }

    fn insert(&mut self, key: String, debt: Debt) {
        self.by_due.insert((debt.due, key.clone()));
        self.debts.insert(key, debt);
    }

    fn remove(&mut self, key: &str) -> Option<Debt> {
        let (key, debt) = self.debts.remove_entry(key)?;
        self.by_due.remove(&(debt.due, key));
        Some(debt)
    }
}
