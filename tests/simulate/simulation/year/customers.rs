//! What applications and operators do on each *visit*, twice a day. The load is the same all year,
//! but ids, labels, hosts, applications and schedules are ever new, so that whatever the cluster
//! fails to forget adds up.

use std::collections::VecDeque;

use serde_json::{Value, json};

use super::dates::{BERLIN, DAY, Date, HOUR, MINUTE, SECOND};
use super::ledger::{CLOCK_LAG, Delivery, Sequel, key_of, run_key};
use super::life::Life;
use super::recurrence::Dst;
use super::runs::Runs;
use super::timetable::{CHARGE, STATEMENT, Schedule};

/// The times of day of the visits, in UTC.
pub const VISITS: [u64; 2] = [10 * HOUR, 18 * HOUR];
/// One is used per visit, because each makes the cluster wake up once more.
const SHORT_DELAYS: [u64; 5] = [50, 3 * SECOND, 45 * SECOND, 4 * MINUTE, 20 * MINUTE];
/// With its retention, the longest ends before the state is first measured.
const LONG_DELAYS: [u64; 5] = [3 * HOUR, 26 * HOUR, 9 * DAY, 33 * DAY, 120 * DAY];
/// The first visit also submits these. The last is still waiting when the year ends.
const RARE_DELAYS: [u64; 3] = [250 * DAY, 366 * DAY, 1_000 * DAY];
const ORDERS_PER_VISIT: u64 = 8;
/// Enough to reach the limit on deleted schedules before the state is first measured.
const REMINDERS_PER_VISIT: u64 = 3;
/// The number of trial schedules that exist at a time.
const TRIALS: usize = 6;
/// The days of the month on which [`STATEMENT`] is paused.
const PAUSED_DAYS: [u64; 3] = [14, 15, 16];

#[derive(Default)]
pub struct Customers {
    pub visits: u64,
    /// The time of the current visit, a full hour.
    hour: u64,
    /// The ids of the timeouts that the next visit cancels.
    paid_orders: Vec<String>,
    trials: VecDeque<String>,
    /// The applications and ids of the dead runs that the next visit retries.
    pub dead_runs: Vec<(String, String)>,
}

impl Life {
    pub(super) fn visit(&mut self, hour: u64) {
        self.customers.hour = hour;
        self.customers.visits += 1;
        self.place_orders();
        self.submit_workflows();
        self.change_schedules();
        self.retry_dead_runs();
        self.work_on_queues();
        self.debounce();
        self.submit_delayed();
    }

    /// Returns a name that no other visit uses.
    pub(super) fn fresh(&self, prefix: &str) -> String {
        format!("{prefix}-{}", 10_000 + self.customers.visits)
    }

    /// Submits a task with a `delay` or `due_at`, and enters it in the ledger.
    fn submit(&mut self, task: Value, delivery: Delivery, sequel: Sequel) {
        let app = task["app"].as_str().expect("an application").to_owned();
        let key = key_of(&app, task["id"].as_str().expect("an id"));
        let delayed = task["delay"]
            .as_u64()
            .map(|delay| self.now() + delay - CLOCK_LAG);
        let due = delayed.or(task["due_at"].as_u64()).expect("a due time");
        self.ledger.expect(key, due, delivery, sequel);
        self.call("POST", "/v1/tasks", Some(delivery.describe(&app, task)));
    }

    /// Returns a task that is due this long after the visit's full hour.
    fn task(&self, app: &str, name: &str, after: u64) -> Value {
        let id = self.fresh(name);
        json!({ "app": app, "id": id, "due_at": self.customers.hour + after, "labels": { "ref": id } })
    }

    /// Of the timeouts, one fires. The others are cancelled, at once or on the next visit.
    fn place_orders(&mut self) {
        for id in std::mem::take(&mut self.customers.paid_orders) {
            self.cancel_order(&id);
        }
        for n in 0..ORDERS_PER_VISIT {
            let name = format!("order-{n}");
            self.submit(
                self.task("shop", &name, DAY),
                Delivery::to("ok"),
                Sequel::None,
            );
            let id = self.fresh(&name);
            match n {
                0 => {}
                1 | 2 => self.cancel_order(&id),
                _ => self.customers.paid_orders.push(id),
            }
        }
    }

    fn cancel_order(&mut self, id: &str) {
        let key = key_of("shop", id);
        // After an outage, the timeout has fired.
        if self.ledger.owes(&key) {
            self.ledger.cancel(&key);
            self.call("DELETE", &format!("/v1/tasks/{key}"), None);
        }
    }

    fn submit_delayed(&mut self) {
        let tenant = self.fresh("tenant");
        let visits = self.customers.visits;
        let rare = RARE_DELAYS.iter().filter(|_| visits == 1);
        for (n, delay) in LONG_DELAYS.iter().chain(rare).enumerate() {
            let task = self.task(&tenant, &format!("delayed-{n}"), *delay);
            self.submit(task, Delivery::to("ok"), Sequel::None);
        }
        let delay = SHORT_DELAYS[visits as usize % SHORT_DELAYS.len()];
        let task = json!({ "app": tenant, "id": "soon", "delay": delay });
        self.submit(task, Delivery::to("ok"), Sequel::None);
    }

    /// Submits a chain that succeeds, one that dies, a task that is retried for days, and a group.
    fn submit_workflows(&mut self) {
        let ok = Delivery::to("ok");
        for (name, script) in [("pack", "ok"), ("refund", "gone")] {
            let mut task = self.task("shop", name, HOUR);
            task["on_success"] = ok.describe("shop", json!({ "delay": 2 * DAY }));
            task["on_failure"] = task["on_success"].clone();
            self.submit(task, Delivery::to(script), Sequel::FollowUp(2 * DAY));
        }
        let stubborn = Delivery::to("fail/3").retried(6, 2 * DAY);
        self.submit(
            self.task("partner", "sync", 2 * HOUR),
            stubborn,
            Sequel::None,
        );

        let group = self.fresh("shipment");
        let key = key_of("shop", &group);
        let mut task = self.task("shop", "shipment", 20 * DAY);
        // Every other group waits in vain for a third member.
        let members = 2 + self.customers.visits as u32 % 2;
        task["waits_for"] = json!(members);
        self.ledger.expect_members(key.clone(), members);
        self.submit(task, ok, Sequel::None);
        for (name, after) in [("parcel-a", HOUR), ("parcel-b", 3 * DAY)] {
            let mut task = self.task("shop", name, after);
            task["part_of"] = json!(group);
            self.submit(task, ok, Sequel::Group(key.clone()));
        }
    }

    /// Replaces one task in a burst, and another on every visit. The second runs only overnight, and
    /// its id is never purged.
    fn debounce(&mut self) {
        let burst = json!({ "app": "search", "id": self.fresh("index"), "delay": SECOND });
        let digest =
            json!({ "app": "search", "id": "digest", "due_at": self.customers.hour + 12 * HOUR });
        for mut task in [digest, burst.clone(), burst.clone(), burst] {
            task["replace"] = json!("always");
            self.submit(task, Delivery::to("ok"), Sequel::None);
        }
    }

    fn change_schedules(&mut self) {
        for n in 1..=REMINDERS_PER_VISIT {
            let id = self.fresh(&format!("users.reminder-{n}"));
            let at = self.customers.hour + n * DAY;
            let delivery = Delivery::to("ok");
            let body = json!({ "id": id, "at": at, "delete_when_finished": true });
            self.call(
                "POST",
                "/v1/schedules",
                Some(delivery.describe("users", body)),
            );
            self.ledger
                .expect(run_key(&id, at), at, delivery, Sequel::None);
        }

        let id = self.fresh("users.trial");
        self.create_schedule(Schedule::daily(&id, &BERLIN, 8 * HOUR, Dst::SkipFirst));
        self.customers.trials.push_back(id);
        if self.customers.trials.len() > TRIALS
            && let Some(id) = self.customers.trials.pop_front()
        {
            self.call("DELETE", &format!("/v1/schedules/{id}"), None);
            self.schedules.remove(&id);
        }

        let must_pause = PAUSED_DAYS.contains(&Date::of(self.customers.hour).day);
        let statement = self
            .schedules
            .get_mut(STATEMENT)
            .expect("a standing schedule");
        if std::mem::replace(&mut statement.is_paused, must_pause) != must_pause {
            let action = if must_pause { "pause" } else { "resume" };
            self.call(
                "POST",
                &format!("/v1/schedules/{STATEMENT}/{action}"),
                Some(json!({})),
            );
        }
    }

    pub(super) fn create_schedule(&mut self, schedule: Schedule) {
        self.call("POST", "/v1/schedules", Some(schedule.definition()));
        self.schedules
            .insert(schedule.id.clone(), Runs::new(schedule));
    }

    fn retry_dead_runs(&mut self) {
        for (app, id) in std::mem::take(&mut self.customers.dead_runs) {
            let delivery = self.schedules[CHARGE].schedule.delivery;
            self.ledger
                .expect(key_of(&app, &id), self.now(), delivery, Sequel::None);
            self.call(
                "POST",
                &format!("/v1/tasks/{app}/{id}/retry"),
                Some(json!({})),
            );
        }
    }
}
