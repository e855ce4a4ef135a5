//! The true time of a run, and the clocks that a machine derives from it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use horolog::model::{Clock, Time};
use horolog::node::SystemClock;

use super::{EPOCH_US, MachineState};

/// The true simulated time, independent of any machine's clock skew.
#[derive(Clone, Default)]
pub struct TrueTime(Arc<Counters>);

#[derive(Default)]
struct Counters {
    now_us: AtomicU64,
    /// The part of `now_us` that was skipped.
    skipped_us: AtomicU64,
    /// The part of `skipped_us` that the monotonic clocks have counted.
    revealed_us: AtomicU64,
}

impl TrueTime {
    /// Returns the microseconds since the start of the run.
    pub fn us(&self) -> u64 {
        self.0.now_us.load(Ordering::Relaxed)
    }

    pub fn set(&self, us: u64) {
        self.0.now_us.store(us, Ordering::Relaxed);
    }

    /// Advances the true time and all wall clocks, but no monotonic clock. Each machine must
    /// [skip](super::Machine::skip) the same time.
    pub fn skip(&self, us: u64) {
        self.0.now_us.fetch_add(us, Ordering::Relaxed);
        self.0.skipped_us.fetch_add(us, Ordering::Relaxed);
    }

    /// Advances the monotonic clocks by the time that they have missed. To the nodes, all machines
    /// were suspended for that long.
    pub fn reveal_skipped(&self) {
        let skipped_us = self.skipped_us();
        self.0.revealed_us.store(skipped_us, Ordering::Relaxed);
    }

    pub fn skipped_us(&self) -> u64 {
        self.0.skipped_us.load(Ordering::Relaxed)
    }
}

/// The product's clock, backed by the machine's simulated time and offset. Skipped time is added to
/// its readings, so that its filter for clock jumps sees only the jumps that a fault injects.
pub(super) struct MachineClock {
    system: SystemClock,
    true_time: TrueTime,
}

impl MachineClock {
    pub(super) fn new(shared: &Arc<MachineState>) -> MachineClock {
        let true_time = shared.context.true_time.clone();
        let shared = shared.clone();
        let system = SystemClock::of(move || {
            let time = &shared.context.true_time;
            let ticked_us = time.us() - time.skipped_us();
            let offset_us = shared.offset_us.load(Ordering::Relaxed);
            let wall_us = (EPOCH_US + ticked_us).saturating_add_signed(offset_us);
            (wall_us, Duration::from_micros(ticked_us))
        });
        MachineClock { system, true_time }
    }
}

impl Clock for MachineClock {
    fn wall(&self) -> Time {
        Time(self.wall_us() / 1_000)
    }

    fn wall_us(&self) -> u64 {
        self.system.wall_us() + self.true_time.skipped_us()
    }

    fn raw_us(&self) -> u64 {
        self.system.raw_us() + self.true_time.skipped_us()
    }

    fn steady(&self) -> Duration {
        let revealed_us = self.true_time.0.revealed_us.load(Ordering::Relaxed);
        self.system.steady() + Duration::from_micros(revealed_us)
    }
}
