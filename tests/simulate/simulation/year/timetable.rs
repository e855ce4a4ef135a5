//! The cluster's schedules. Each is stated twice: as a definition for the API, and as a
//! [`Recurrence`] for the enumeration.

use serde_json::{Value, json};

use super::dates::{BERLIN, DAY, HOUR, LORD_HOWE, MINUTE, NEW_YORK, SANTIAGO, SYDNEY, Zone};
use super::ledger::Delivery;
use super::recurrence::{self, Dst, HOLIDAYS, Recurrence, SLOT};

/// Its runs die, and are retried by an operator.
pub const CHARGE: &str = "billing.charge";
/// Is paused for a few days each month.
pub const STATEMENT: &str = "billing.statement";
/// How far back [`CatchUp::All`] goes.
pub const CATCH_UP_WINDOW: u64 = 2 * DAY;
/// Keeps a run unfinished for two further occurrences, and ends well away from a third.
const SLOW_RETRY: u64 = 13 * HOUR + 7 * MINUTE;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Overlap {
    Allow,
    Skip,
    QueueOne,
    CancelRunning,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CatchUp {
    Skip,
    Once,
    All,
}

pub struct Schedule {
    pub id: String,
    pub recurrence: Recurrence,
    pub overlap: Overlap,
    pub catch_up: CatchUp,
    pub delivery: Delivery,
    /// The fields of the definition that state the recurrence.
    timing: Value,
}

impl Schedule {
    fn new(id: &str, timing: Value, recurrence: Recurrence) -> Schedule {
        Schedule {
            id: id.into(),
            recurrence,
            overlap: Overlap::Allow,
            catch_up: CatchUp::Once,
            delivery: Delivery::to("ok"),
            timing,
        }
    }

    pub fn daily(id: &str, zone: &'static Zone, time: u64, dst: Dst) -> Schedule {
        let cron = format!("{} {} * * *", time % HOUR / MINUTE, time / HOUR);
        let policy = match dst {
            Dst::SkipFirst => json!({}),
            Dst::AfterTwice => json!({ "gap": "after", "overlap": "twice" }),
            Dst::AfterLast => json!({ "gap": "after", "overlap": "last" }),
        };
        let timing = json!({ "crons": [cron], "zone": zone.name, "dst": policy });
        Schedule::new(
            id,
            timing,
            Recurrence::Daily(zone, time, recurrence::any_day, dst),
        )
    }

    /// Returns a schedule that runs at 09:00 in Berlin. `days` are the last three cron fields.
    fn mornings(id: &str, days: &str, is_day: fn(u64) -> bool) -> Schedule {
        let timing = json!({ "crons": [format!("0 0 9 {days}")], "zone": BERLIN.name });
        Schedule::new(
            id,
            timing,
            Recurrence::Daily(&BERLIN, 9 * HOUR, is_day, Dst::SkipFirst),
        )
    }

    fn overlapping(id: &str, overlap: Overlap) -> Schedule {
        Schedule {
            overlap,
            catch_up: CatchUp::Skip,
            delivery: Delivery::to("fail/1").retried(5, SLOW_RETRY),
            ..Schedule::new(id, json!({ "every": "6h" }), Recurrence::Every(6 * HOUR))
        }
    }

    fn on_business_days(mut self, then: &str) -> Schedule {
        self.timing["calendars"] = json!({ "except": ["business"], "then": then });
        self.catching_up(CatchUp::All)
    }

    fn catching_up(self, catch_up: CatchUp) -> Schedule {
        Schedule { catch_up, ..self }
    }

    pub fn has_calendar(&self) -> bool {
        !self.timing["calendars"].is_null()
    }

    pub fn definition(&self) -> Value {
        let mut body = self.timing.clone();
        body["id"] = json!(self.id);
        body["overlap"] = json!(match self.overlap {
            Overlap::Allow => "allow",
            Overlap::Skip => "skip",
            Overlap::QueueOne => "queue_one",
            Overlap::CancelRunning => "cancel_running",
        });
        body["catch_up"] = match self.catch_up {
            CatchUp::Skip => json!("skip"),
            CatchUp::Once => json!("once"),
            CatchUp::All => json!({ "all": { "window": CATCH_UP_WINDOW } }),
        };
        self.delivery.describe("jobs", body)
    }
}

pub fn business_calendar() -> Value {
    let dates = HOLIDAYS.map(|(month, day)| format!("{month:02}-{day:02}"));
    json!({ "weekdays": ["SAT", "SUN"], "dates": dates })
}

/// Returns the schedules that exist throughout.
pub fn standing_schedules() -> Vec<Schedule> {
    let hourly = json!({ "crons": ["0 * * * *"], "zone": NEW_YORK.name });
    let mut all = vec![
        Schedule::new("jobs.hourly", hourly, Recurrence::Hourly(&NEW_YORK))
            .catching_up(CatchUp::All),
        Schedule::new(
            "jobs.interval",
            json!({ "every": "35h" }),
            Recurrence::Every(35 * HOUR),
        ),
        Schedule::mornings("jobs.leap-day", "29 2 ?", recurrence::is_leap_day),
        Schedule::mornings("jobs.month-end", "L * ?", recurrence::is_last_of_month),
        Schedule::mornings("jobs.business", "* * ?", recurrence::is_business_day)
            .on_business_days("skip"),
        Schedule::mornings("jobs.payroll", "L * ?", recurrence::is_last_business_day)
            .on_business_days("previous_day"),
        Schedule::overlapping("jobs.skip", Overlap::Skip),
        Schedule::overlapping("jobs.queue", Overlap::QueueOne),
        Schedule::overlapping("jobs.cancel", Overlap::CancelRunning),
        Schedule::mornings(STATEMENT, "* * ?", recurrence::any_day).catching_up(CatchUp::Skip),
        Schedule {
            delivery: Delivery::to("fail/2").retried(2, 6 * HOUR),
            ..Schedule::mornings(CHARGE, "? * MON", recurrence::is_monday)
        },
    ];
    // Each of these times is skipped or repeated once in the year.
    let nights = [
        ("berlin-0230", &BERLIN, 5 * SLOT),
        ("new-york-0130", &NEW_YORK, 3 * SLOT),
        ("new-york-0230", &NEW_YORK, 5 * SLOT),
        ("sydney-0230", &SYDNEY, 5 * SLOT),
        ("lord-howe-0130", &LORD_HOWE, 3 * SLOT),
        ("lord-howe-0200", &LORD_HOWE, 4 * SLOT),
        ("santiago-0000", &SANTIAGO, 0),
        ("santiago-2300", &SANTIAGO, 23 * HOUR),
    ];
    let policies = [
        ("first", Dst::SkipFirst, CatchUp::Once),
        ("twice", Dst::AfterTwice, CatchUp::All),
        ("last", Dst::AfterLast, CatchUp::Skip),
    ];
    for (name, zone, time) in nights {
        for (policy, dst, catch_up) in policies {
            let id = format!("jobs.{name}-{policy}");
            all.push(Schedule::daily(&id, zone, time, dst).catching_up(catch_up));
        }
    }
    all
}
