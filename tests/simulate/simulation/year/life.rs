//! Takes a cluster through the events of a scenario.

use std::collections::BTreeMap;

use horolog::model::Span;
use horolog::raft::{Cadence, ScrubPace, TimingProfile, seed_rng};
use serde_json::Value;

use super::Scenario;
use super::agenda::{Agenda, Event};
use super::alerts::Alerts;
use super::customers::Customers;
use super::dates::{MINUTE, SECOND, Utc};
use super::footprint::Footprint;
use super::ledger::Ledger;
use super::runs::Runs;
use super::skipping::{LINGER, Roles, TICK_US};
use super::timetable;
use super::worker::Backlog;
use crate::machine::Machine;
use crate::seed_plan::{Plan, SETTLED_US};
use crate::simulation::{World, lock, temporary_dir};

/// A run ends early after this many violations, since the later ones tend to follow from them.
const VIOLATIONS_MAX: usize = 10;

/// A cluster, and what is expected of it.
pub struct Life {
    pub(super) world: World,
    pub(super) agenda: Agenda,
    pub(super) ledger: Ledger,
    pub(super) schedules: BTreeMap<String, Runs>,
    pub(super) customers: Customers,
    pub(super) backlog: Backlog,
    alerts: Alerts,
    /// The sizes in the two periods that are compared.
    pub(super) footprints: [Footprint; 2],
    pub(super) last_audit: Value,
    /// The number of deliveries that have been checked.
    pub(super) deliveries: usize,
    /// Whether all nodes are down.
    pub(super) is_down: bool,
    /// No time is skipped before this.
    pub(super) awake_until: u64,
    /// From this ticked time on, the roles must not change.
    pub(super) stable_from: u64,
    pub(super) roles: Option<Roles>,
}

/// Runs a scenario, prints a summary and returns the violations.
pub fn run(scenario: &Scenario) -> Vec<String> {
    seed_rng(scenario.seed);
    let dir = temporary_dir();
    // Heartbeats take most of the time, and this timing has the fewest.
    let plan = Plan::random(scenario.seed, 0).with_timing(TimingProfile::Steady);
    let mut world = World::configured(&plan, dir.path().to_owned(), |context| {
        context.retention = scenario.retention;
        context.scrub = ScrubPace::default();
        context.cadence = Cadence {
            // Skipped time does not count, so this gives a few checkpoints a day.
            age: Span::seconds(20),
            // The log turns over every few days, as the default does under more load.
            kept: 1_000,
            ..Cadence::default()
        };
    });
    world.tick_us = TICK_US;
    let mut life = Life {
        world,
        agenda: Agenda::of(scenario),
        ledger: Ledger::default(),
        schedules: BTreeMap::new(),
        customers: Customers::default(),
        backlog: Backlog::new(),
        alerts: Alerts::new(scenario.period.start),
        footprints: Default::default(),
        last_audit: Value::Null,
        deliveries: 0,
        is_down: false,
        awake_until: 0,
        stable_from: 0,
        roles: None,
    };
    life.set_up(scenario.period.start);
    while let Some((at, event)) = life.agenda.pop() {
        life.pass_until(at);
        life.handle(event, scenario);
        if life.world.violations.len() >= VIOLATIONS_MAX {
            return life.world.violations;
        }
    }
    life.pass_until(scenario.period.end + MINUTE);
    life.finish()
}

impl Life {
    fn set_up(&mut self, start: u64) {
        self.skip(start - self.now());
        self.disturb(SETTLED_US / 1_000 + 4 * SECOND);
        self.pass_until(self.awake_until);
        self.call(
            "PUT",
            "/v1/calendars/business",
            Some(timetable::business_calendar()),
        );
        for schedule in timetable::standing_schedules() {
            self.create_schedule(schedule);
        }
        for (path, rule) in Alerts::rules() {
            self.call("PUT", &path, Some(rule));
        }
        self.create_queue();
    }

    fn handle(&mut self, event: Event, scenario: &Scenario) {
        match event {
            Event::Slot(slot) => {
                self.reach(slot);
                if let Some(period) = scenario.compared_period(slot) {
                    for cluster in self.world.machines.iter().filter_map(Machine::cluster) {
                        self.footprints[period].measure_log(&cluster);
                    }
                }
            }
            Event::Repair => self.end_incident(),
            _ if self.is_down => {}
            Event::Visit(hour) => self.visit(hour),
            Event::Incident(incident) => self.begin_incident(incident),
            Event::Suspension => self.suspend(),
            Event::Audit => self.audit(),
            Event::Measurement(period) => self.measure(period),
        }
    }

    fn reach(&mut self, slot: u64) {
        self.alerts.reach(slot);
        let mut has_occurrence = false;
        for runs in self.schedules.values_mut() {
            has_occurrence |= runs.reach(slot, self.is_down, &mut self.ledger);
        }
        // An occurrence that does not run must be planned on time too.
        if has_occurrence && !self.is_down {
            self.stay_awake_until(slot + LINGER);
        }
    }

    pub(super) fn observe_deliveries(&mut self) {
        while let Some(received) = self.world.context.sink.ended(self.deliveries) {
            self.deliveries += 1;
            self.stay_awake_until(self.now() + LINGER);
            if self.alerts.receive(&received) {
                continue;
            }
            let Some(finished) = self.ledger.receive(&received) else {
                continue;
            };
            self.alerts.observe(&finished);
            for runs in self.schedules.values_mut() {
                runs.observe(&finished, &mut self.ledger);
            }
            if received.app == "billing" && !finished.is_done {
                self.customers.dead_runs.push((received.app, received.id));
            }
        }
        self.ledger.write_off_overdue(self.now());
        self.world.violations.append(&mut self.ledger.violations);
    }

    fn finish(mut self) -> Vec<String> {
        self.audit();
        self.check_run_histories();
        self.check_waiting_tasks();
        self.world.within(5, |world| world.states_are_equal());
        self.world.violations.extend(self.alerts.violations());
        self.print_summary();
        let [earlier, later] = &self.footprints;
        self.world.violations.extend(later.compare(earlier));
        self.world.violations
    }

    fn print_summary(&self) {
        let ticked_seconds = self.ticked() / SECOND;
        let entries = self.world.states()[0].0;
        println!(
            "{ticked_seconds} s in ticks, {entries} log entries, faults {:?}",
            self.world.stats.faults
        );
        println!(
            "{} deliveries, {} repeated after a fault, {} notifications, at most {} ms late",
            self.deliveries,
            self.ledger.repeats,
            self.alerts.count(),
            self.ledger.late_max
        );
        for machine in &self.world.machines {
            println!("node {}: {:?}", machine.id, lock(&machine.shared.steps));
        }
        println!("audit: {}", self.last_audit);
    }

    pub(super) fn report(&mut self, violation: String) {
        self.world
            .violations
            .push(format!("{}: {violation}", Utc(self.now())));
    }

    pub(super) fn running_nodes(&self) -> Vec<u64> {
        let running = self.world.machines.iter().filter(|machine| machine.is_up());
        running.map(|machine| machine.id).collect()
    }

    /// Sends a request that must succeed to a random node, and returns the body of the response.
    pub(super) fn call(&mut self, method: &'static str, path: &str, body: Option<Value>) -> Value {
        let nodes = self.running_nodes();
        let node = nodes[self.world.rng.below(nodes.len() as u64) as usize];
        self.call_node(node, method, path, body)
    }

    pub(super) fn call_node(
        &mut self,
        node: u64,
        method: &'static str,
        path: &str,
        body: Option<Value>,
    ) -> Value {
        let response = self.world.send(node, method, path.into(), body);
        if response.status >= 300 {
            self.report(format!("{method} {path} failed: {}", response.body));
        }
        self.stay_awake_until(self.now() + LINGER);
        response.body
    }
}
