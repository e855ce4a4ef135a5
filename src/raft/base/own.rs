//! What this node says of itself, each set by the one part that knows it.

use bincode::{Decode, Encode};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use tokio::sync::watch;

use crate::model::Time;

/// What a node's scrub has done since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Scrubbed {
    /// Passes that ended with nothing found.
    pub passes: u64,
    /// When the last one did; zero: none yet.
    pub finished: Time,
    /// A node that found something ends, so others hardly see one.
    pub findings: u64,
    /// Read in this pass, or in the last one.
    pub bytes: u64,
}

/// Why a node cannot keep up with the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, thiserror::Error)]
pub(crate) enum Stall {
    /// No write is stuck yet, but the next one may be.
    #[error("its disk is full")]
    DiskFull,
    #[error("it cannot write its log, because its disk is full or does not respond")]
    Append,
    #[error("it has not applied the committed log entries")]
    Apply,
}

impl Stall {
    /// Whether waiting for this node's log or state machine is futile.
    fn blocks(self) -> bool {
        self != Stall::DiskFull
    }
}

/// See the module.
#[derive(Default)]
pub(crate) struct Own {
    leaving: AtomicBool,
    drained: AtomicBool,
    clock_off: AtomicBool,
    low: AtomicBool,
    stall: watch::Sender<Option<Stall>>,
    probation: AtomicBool,
    scrubbed: Mutex<Scrubbed>,
}

impl Own {
    /// It is about to stop.
    pub(crate) fn leave(&self) {
        self.leaving.store(true, Ordering::SeqCst);
    }

    /// An operator has it drained, or takes that back; a new start does, too.
    pub(crate) fn drain(&self, drain: bool) {
        self.drained.store(drain, Ordering::SeqCst);
    }

    /// It wants to own nothing: it is about to stop, was drained, or is stalled.
    pub(crate) fn resigns(&self) -> bool {
        self.is_draining() || self.stall().is_some()
    }

    fn is_draining(&self) -> bool {
        self.leaving.load(Ordering::SeqCst) || self.drained.load(Ordering::SeqCst)
    }

    /// Whether the node declines work only as a precaution, and takes it if no healthy node is left.
    /// Replicas hold the same data, so their disks tend to fill up together.
    pub(crate) fn is_standby(&self) -> bool {
        let unable = self.is_draining() || self.is_blocked() || self.is_clock_off();
        !unable && (self.stall().is_some() || self.is_on_probation())
    }

    pub(crate) fn set_stall(&self, stall: Option<Stall>) {
        self.stall.send_replace(stall);
    }

    pub(crate) fn stall(&self) -> Option<Stall> {
        *self.stall.borrow()
    }

    /// Whether the log or the state machine is stuck.
    pub(crate) fn is_blocked(&self) -> bool {
        self.stall().is_some_and(Stall::blocks)
    }

    /// Waits until [`Own::is_blocked`].
    pub(crate) async fn blocked(&self) {
        self.wait_for_stall(|stall| stall.is_some_and(Stall::blocks))
            .await;
    }

    /// Waits until the stall state meets a condition.
    pub(crate) async fn wait_for_stall(&self, condition: fn(&Option<Stall>) -> bool) {
        // Cannot fail: `self` holds the sender.
        let _ = self.stall.subscribe().wait_for(condition).await;
    }

    pub(crate) fn set_probation(&self, probation: bool) {
        self.probation.store(probation, Ordering::SeqCst);
    }

    /// Whether the node has recovered from a stall too recently to ask for shards.
    pub(crate) fn is_on_probation(&self) -> bool {
        self.probation.load(Ordering::SeqCst)
    }

    /// Its clock is off the others', or right again; says whether that is news.
    pub(crate) fn set_clock_off(&self, off: bool) -> bool {
        self.clock_off.swap(off, Ordering::SeqCst) != off
    }

    /// By its clock nothing is decided, and it starts nothing.
    pub(crate) fn is_clock_off(&self) -> bool {
        self.clock_off.load(Ordering::SeqCst)
    }

    /// There is less room on its disk than there should be, or enough again.
    pub(crate) fn set_low(&self, low: bool) {
        self.low.store(low, Ordering::Relaxed);
    }

    pub(crate) fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// Notes something about the scrub.
    pub(crate) fn note_scrub(&self, note: impl FnOnce(&mut Scrubbed)) {
        note(&mut self.scrubbed.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// How far the scrub came.
    pub(crate) fn scrubbed(&self) -> Scrubbed {
        *self.scrubbed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
