//! The events of a scenario, in the order of their times.

use std::collections::BTreeMap;

use super::Scenario;
use super::customers::VISITS;
use super::dates::{DAY, Date, HOUR, MINUTE};
use super::incidents::Incident;
use super::recurrence::SLOT;
use super::skipping::WAKE_LEAD;

/// A visit begins when the deliveries of its full hour have ended.
const VISIT_DELAY: u64 = 500;
/// The time of day of the events that need an idle cluster.
const IDLE_TIME: u64 = 12 * HOUR + 20 * MINUTE;

#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// This half hour is about to begin.
    Slot(u64),
    /// The visit of this full hour.
    Visit(u64),
    Incident(Incident),
    Repair,
    Suspension,
    /// Of the first or the second of the compared periods.
    Measurement(usize),
    Audit,
}

#[derive(Default)]
pub struct Agenda {
    /// By time, and then in the order of addition.
    events: BTreeMap<(u64, u64), Event>,
    added: u64,
}

impl Agenda {
    pub fn of(scenario: &Scenario) -> Agenda {
        let mut agenda = Agenda::default();
        let period = &scenario.period;
        for slot in (period.start + SLOT..=period.end).step_by(SLOT as usize) {
            agenda.add(slot - WAKE_LEAD, Event::Slot(slot));
        }
        for day in period.clone().step_by(DAY as usize) {
            for hour in VISITS.map(|time| day + time) {
                agenda.add(hour + VISIT_DELAY, Event::Visit(hour));
            }
            if let Some(period) = scenario.compared_period(day) {
                agenda.add(day + IDLE_TIME, Event::Measurement(period));
            }
            if Date::of(day).day == 20 {
                agenda.add(day + IDLE_TIME, Event::Audit);
            }
            if Date::of(day).day == 28 {
                agenda.add(day + IDLE_TIME + MINUTE, Event::Suspension);
            }
        }
        for (at, incident) in &scenario.incidents {
            agenda.add(*at, Event::Incident(*incident));
        }
        agenda
    }

    pub fn add(&mut self, at: u64, event: Event) {
        self.added += 1;
        self.events.insert((at, self.added), event);
    }

    pub fn pop(&mut self) -> Option<(u64, Event)> {
        self.events.pop_first().map(|((at, _), event)| (at, event))
    }
}
