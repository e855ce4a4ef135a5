//! A year in the life of a cluster, to find the faults that appear only with age.
//!
//! The year has a leap day and both DST changes of five zones. Schedules run (`timetable.rs`), clients
//! visit twice a day (`customers.rs`, `worker.rs`), and nodes fail (`incidents.rs`).
//!
//! | check | files |
//! |---|---|
//! | occurrences match an independent enumeration | `dates.rs`, `recurrence.rs`, `runs.rs` |
//! | no delivery is early, late, lost or unexplained | `ledger.rs`, `alerts.rs` |
//! | the product's audit is clean each month, and the replicas are equal | `inspection.rs` |
//! | apart from run histories, no table grows by over a tenth after mid-year | `footprint.rs` |
//!
//! The checkers of the fault harness are not used, because they know no time zones, no `on_failure`,
//! and only the notification rule of their own clients.
//!
//! # Skipping idle time
//!
//! A year has a hundred million heartbeats, so `skipping.rs` ticks only around the times at which the
//! scenario expects something. It never asks the cluster for those. In between, it advances all wall
//! clocks at once, without the monotonic clocks and the timers, and past the filter for clock jumps.
//! Leases therefore stay valid, and the run fails if a skip costs an election or moves a shard. Once a
//! month the monotonic clocks catch up, which the nodes take for a suspension, so that they age too.
//!
//! The method has these limits:
//!
//! * Periodic work, such as purges and checkpoints, happens far less often than in a real year. What
//!   leaks with each heartbeat, or outside the store and the log, goes unnoticed.
//! * Work that the cluster would wrongly do in skipped time shows only at the next tick. A delivery
//!   that is early is still seen to be, but not by how much.
//! * The load is a few hundred tasks a day, so no limit on size is reached but those of run histories
//!   and deleted schedules.

mod agenda;
mod alerts;
mod customers;
mod dates;
mod footprint;
mod incidents;
mod inspection;
mod ledger;
mod life;
mod recurrence;
mod runs;
mod skipping;
mod timetable;
mod worker;

use std::ops::Range;

use horolog::model::Span;
use horolog::raft::Retention;

use crate::machine::uniform_retention;
use crate::options::Options;
use dates::{DAY, HOUR, MINUTE, NEW_YORK, midnight};
use incidents::Incident;

struct Scenario {
    seed: u64,
    /// Whole days in UTC.
    period: Range<u64>,
    incidents: Vec<(u64, Incident)>,
    retention: Retention,
    /// The state may be hardly larger on the days of the second range than on those of the first.
    compared: [Range<u64>; 2],
}

impl Scenario {
    fn compared_period(&self, at: u64) -> Option<usize> {
        self.compared.iter().position(|days| days.contains(&at))
    }
}

/// The defaults in docs/reference/settings.md.
fn default_retention() -> Retention {
    Retention {
        dead: Span::days(30),
        history: Span::days(7),
        ..uniform_retention(Span::days(7))
    }
}

fn assert_passes(scenario: &Scenario) {
    let violations = life::run(scenario);
    assert!(
        violations.is_empty(),
        "seed {}:\n{}",
        scenario.seed,
        violations.join("\n")
    );
}

/// Two weeks, most of which an outage takes. They are too short for the state to level off.
#[test]
fn lives_through_leap_day_outage_and_dst_change() {
    let incidents = vec![
        (
            midnight(2028, 2, 29) + 8 * HOUR - 100,
            Incident::LeaderKilled,
        ),
        (
            midnight(2028, 3, 1) + 10 * MINUTE,
            Incident::Outage(10 * DAY + 20 * HOUR),
        ),
        (NEW_YORK.changes[0] - 100, Incident::LeaderIsolated),
    ];
    assert_passes(&Scenario {
        seed: 1,
        period: midnight(2028, 2, 28)..midnight(2028, 3, 13),
        incidents,
        retention: default_retention(),
        compared: Default::default(),
    });
}

#[test]
#[ignore = "takes minutes; see `just year`"]
fn a_year_ends_with_clean_audit_and_bounded_state() {
    let start = midnight(2027, 11, 8);
    let four_weeks_from = |day: u64| start + day * DAY..start + (day + 28) * DAY;
    assert_passes(&Scenario {
        seed: Options::from_env().from,
        period: start..start + 371 * DAY,
        incidents: incidents::of_year(),
        retention: default_retention(),
        compared: [four_weeks_from(182), four_weeks_from(343)],
    });
}
