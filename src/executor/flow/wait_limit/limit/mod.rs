//! The size of a path's limit. Its cuts are on trial until they have shown an effect (`trial.rs`), and it grows
//! again while the latency shows no queue (`growth.rs`).

mod growth;
mod trial;

pub(super) use growth::Restraint;
pub(super) use trial::{Outcome, UNCHANGED_LATENCY_SHARE};

use std::time::Duration;

use bincode::{Decode, Encode};

use self::growth::{GROWTH_PERIOD, Probe};
use self::trial::{BeforeCut, LastStarts, Trial};

#[derive(Debug)]
pub(super) struct Limit {
    pub size: u32,
    /// The concurrency before the first cut. The limit ends when it has grown past that and is not reached.
    pub initial_size: u32,
    /// What the mean latency would be without a queue. It is unknown until a guest or a sample has shown it.
    pub own_latency: Option<Duration>,
    /// Whether it has taken over from the limit for a burst.
    pub is_for_burst: bool,
    pub last_cut: Duration,
    /// It is kept until samples have been compared with it.
    before_first_cut: Option<BeforeCut>,
    trial: Option<Trial>,
    /// The lowest latency of the deliveries that were in flight at the latest cut. The pace can be far below it,
    /// because the results of a cluster's nodes come in turns.
    quickest_at_cut: Option<Duration>,
    /// How many of them have timed out.
    timeouts_at_cut: u32,
    last_starts: LastStarts,
    /// The latest step of growth, or zero if the latest sample has led to none.
    step: f64,
    probe: Option<Probe>,
    /// Whether the latest cut has had no effect, and the latency has not risen since.
    is_recovering: bool,
    next_growth: Duration,
}

/// The part of a limit that all nodes have in common (`lead.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
pub(super) struct SharedLimit {
    pub size: u32,
    initial_size: u32,
    own_latency: Option<Duration>,
    is_for_burst: bool,
    trial: Option<Trial>,
}

impl Limit {
    /// `pace` is the latency that the deliveries in flight can be expected to have.
    pub fn new(size: u32, pace: Duration, now: Duration) -> Limit {
        Limit {
            size,
            initial_size: size,
            own_latency: None,
            is_for_burst: false,
            last_cut: now,
            before_first_cut: Some(BeforeCut::new(size, pace)),
            trial: None,
            quickest_at_cut: None,
            timeouts_at_cut: 0,
            last_starts: LastStarts::default(),
            step: 0.0,
            probe: None,
            is_recovering: false,
            next_growth: now + GROWTH_PERIOD,
        }
    }

    pub fn share(&self) -> SharedLimit {
        SharedLimit {
            size: self.size,
            initial_size: self.initial_size,
            own_latency: self.own_latency,
            is_for_burst: self.is_for_burst,
            trial: self.trial,
        }
    }

    /// Adopts all but the size.
    pub fn adopt(&mut self, shared: SharedLimit) {
        self.initial_size = shared.initial_size;
        self.own_latency = shared.own_latency;
        self.is_for_burst = shared.is_for_burst;
        self.trial = shared.trial;
        self.probe = None;
    }

    pub fn cut_to(&mut self, size: u32, now: Duration) {
        self.last_cut = now;
        self.quickest_at_cut = None;
        self.timeouts_at_cut = 0;
        self.last_starts = LastStarts::default();
        self.size = size;
        self.step = 0.0;
        self.is_recovering = false;
        self.probe = None;
    }
}
