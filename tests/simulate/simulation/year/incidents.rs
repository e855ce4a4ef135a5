//! The faults of the year. Most strike just before a DST change or a rare occurrence, when its runs
//! have been dispatched but have not started.

use super::agenda::Event;
use super::dates::{BERLIN, DAY, HOUR, LORD_HOWE, MINUTE, NEW_YORK, SECOND, midnight};
use super::life::Life;
use crate::disk::Termination;
use crate::faults::Fault;
use crate::links_of;

/// After a fault begins or ends, the cluster must have caught up within this time (invariant I-32 in
/// docs/internals/testing.md).
const RECOVERY: u64 = 15 * SECOND;
/// The length of a fault that ends within [`RECOVERY`].
const BRIEF: u64 = 4 * SECOND;

#[derive(Clone, Copy, Debug)]
pub enum Incident {
    LeaderKilled,
    LeaderLosesPower,
    LeaderIsolated,
    LeaderRestarts,
    /// A follower is down for this long, and then needs a snapshot.
    FollowerDown(u64),
    /// All nodes are without power for this long.
    Outage(u64),
}

/// Returns the incidents of the year. None falls between April and September, so that the processes
/// grow old.
pub fn of_year() -> Vec<(u64, Incident)> {
    let just_before = |at: u64| at - 100;
    let between_slots = |at: u64| at + 10 * MINUTE;
    vec![
        (just_before(midnight(2027, 12, 8)), Incident::LeaderRestarts),
        (
            just_before(midnight(2028, 1, 1)),
            Incident::LeaderLosesPower,
        ),
        (
            between_slots(midnight(2028, 1, 18)),
            Incident::FollowerDown(9 * DAY),
        ),
        (
            just_before(midnight(2028, 2, 29) + 8 * HOUR),
            Incident::LeaderKilled,
        ),
        (just_before(NEW_YORK.changes[0]), Incident::LeaderIsolated),
        (
            between_slots(BERLIN.changes[0] - 2 * DAY),
            Incident::Outage(3 * DAY + 12 * HOUR),
        ),
        (
            just_before(LORD_HOWE.changes[0]),
            Incident::LeaderLosesPower,
        ),
        (just_before(LORD_HOWE.changes[1]), Incident::LeaderKilled),
        (
            between_slots(midnight(2028, 10, 3)),
            Incident::FollowerDown(6 * DAY),
        ),
        // Ends within the hour that is repeated.
        (
            between_slots(BERLIN.changes[1] - HOUR),
            Incident::Outage(HOUR),
        ),
        (just_before(NEW_YORK.changes[1]), Incident::LeaderIsolated),
    ]
}

impl Life {
    pub(super) fn begin_incident(&mut self, incident: Incident) {
        let leader = (1..=3).find_map(|node| self.world.leader_seen_by(node));
        let leader = leader.expect("a leader between incidents");
        let terminate = Fault::Terminate;
        let (fault, duration) = match incident {
            Incident::LeaderKilled => (terminate(Termination::Killed, vec![leader]), BRIEF),
            Incident::LeaderLosesPower => (terminate(Termination::PowerLost, vec![leader]), BRIEF),
            Incident::LeaderIsolated => (Fault::Partition(links_of(leader), "isolated"), BRIEF),
            Incident::LeaderRestarts => (Fault::GracefulStop(leader), BRIEF),
            Incident::FollowerDown(duration) => (
                terminate(Termination::Killed, vec![leader % 3 + 1]),
                duration,
            ),
            Incident::Outage(duration) => {
                self.is_down = true;
                self.ledger.excuse_until(self.now() + duration + RECOVERY);
                (terminate(Termination::PowerLost, vec![1, 2, 3]), duration)
            }
        };
        self.world.begin_fault(fault, duration * 1_000);
        self.disturb(RECOVERY);
        if duration > BRIEF {
            self.agenda.add(self.now() + duration, Event::Repair);
        }
    }

    /// Handles the end of an incident that is not brief. The nodes start on their own.
    pub(super) fn end_incident(&mut self) {
        let now = self.now();
        self.is_down = false;
        for runs in self.schedules.values_mut() {
            runs.catch_up(now, &mut self.ledger);
        }
        self.disturb(RECOVERY);
    }
}
