//! The scrub: looks for rot in this node's files, slowly, beside everything else.
//!
//! A pass walks the store (every record, its place in every index, the counts and the state hash),
//! then the log (every entry, that none is missing), and both files block by block, past all
//! caches. What it finds ends this node, with the place and the way out: a copy that is bent must
//! not be served, nor sent to others. They hold the same, and are not touched.

use serde::{Deserialize, Serialize};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

use super::Disk;
use crate::log::{LogFault, LogScrub, Slice};
use crate::model::Span;
use crate::raft::base::own::Scrubbed;
use crate::raft::base::runner::blocking;
use crate::state::{StoreFault, StoreScrub};

/// Read at once, and then paused for.
const SLICE_BYTES: usize = 256 << 10;
/// So much at least: a slower scrub would not come round.
pub const SCRUB_BYTES_PER_SECOND_MIN: u64 = 4 << 10;
/// Pauses shorter than this are saved up: timers are no finer.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// How often files are gone through, and how fast.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ScrubPace {
    /// From the end of a pass to the next one; zero: only when it is asked for.
    pub every: Span,
    pub bytes_per_second: u64,
}

impl Default for ScrubPace {
    /// A store of 10 GiB takes twenty minutes, at a tenth of what a slow disk can read.
    fn default() -> ScrubPace {
        ScrubPace {
            every: Span::days(1),
            bytes_per_second: 8 << 20,
        }
    }
}

/// Where the scrub is.
#[derive(Default)]
pub(super) struct Scrubbing {
    place: Mutex<String>,
    now: Notify,
}

impl Scrubbing {
    fn place(&self) -> String {
        let place = self.place.lock().unwrap_or_else(PoisonError::into_inner);
        place.clone()
    }

    fn at(&self, place: String) {
        *self.place.lock().unwrap_or_else(PoisonError::into_inner) = place;
    }
}

/// What is walked over, one after the other.
enum Walk {
    Store(Box<StoreScrub>),
    Log(LogScrub),
}

impl Walk {
    fn place(&self) -> String {
        match self {
            Walk::Store(scrub) => scrub.place(),
            Walk::Log(scrub) => scrub.place(),
        }
    }

    /// A step, and what is wrong by then. After a finding there are no more steps.
    fn step(&mut self) -> Result<Slice, Vec<String>> {
        match self {
            Walk::Store(scrub) => {
                let slice = scrub.step(SLICE_BYTES);
                let mut findings = scrub.verified().findings.clone();
                findings.extend(slice.as_ref().err().map(|StoreFault(why)| why.clone()));
                match slice {
                    Ok(slice) if findings.is_empty() => Ok(slice),
                    _ => Err(findings),
                }
            }
            Walk::Log(scrub) => scrub.step(SLICE_BYTES).map_err(|e| vec![e.to_string()]),
        }
    }
}

async fn rest(wait: Duration) {
    #[allow(clippy::disallowed_methods)] // The scrub's own slowness; it stops with the node.
    match wait {
        Duration::MAX => std::future::pending().await,
        wait => tokio::time::sleep(wait).await,
    }
}

type Begun = Result<Option<Walk>, String>;

impl Disk {
    /// Pass after pass, until told to stop.
    pub(crate) async fn keep_scrubbing(self: Arc<Self>) {
        let every = self.pace.every.std();
        // The first one at once: what rotted while the node was down is found early.
        let mut hurry = false;
        if every.is_zero() {
            match self.asked(Duration::MAX).await {
                Some(now) => hurry = now,
                None => return,
            }
        }
        loop {
            self.pass(hurry).await;
            let wait = if every.is_zero() {
                Duration::MAX
            } else {
                every
            };
            match self.asked(wait).await {
                Some(now) => hurry = now,
                None => return,
            }
        }
    }

    /// Waits for the next pass: whether it was asked for. `None`: the node stops.
    async fn asked(&self, wait: Duration) -> Option<bool> {
        tokio::select! {
            () = self.here.stop.cancelled() => None,
            () = self.scrub.now.notified() => Some(true),
            () = rest(wait) => Some(false),
        }
    }

    /// One pass over everything. Ends early when the node stops.
    async fn pass(&self, mut hurry: bool) {
        let began = self.here.now();
        self.own.note_scrub(|scrubbed| scrubbed.bytes = 0);
        let (mut pause, mut tasks) = (Duration::ZERO, 0);
        for part in [Disk::store, Disk::log] {
            let mut walk = match part(self) {
                Ok(Some(walk)) => walk,
                Ok(None) => continue,
                Err(why) => return self.found(vec![why]),
            };
            loop {
                self.scrub.at(walk.place());
                let step = move || {
                    let slice = walk.step();
                    (walk, slice)
                };
                let stepped = blocking(&*self.here.runner, "scrubbing", step);
                // It catches panics over damaged pages itself; what else ends it ends the node.
                let Ok((back, slice)) = stepped.await else {
                    return self.found(vec!["the scrub itself failed".to_owned()]);
                };
                walk = back;
                let slice = match slice {
                    Ok(slice) => slice,
                    // A log that is closed under it is no finding.
                    Err(_) if self.here.stop.is_cancelled() => return,
                    Err(findings) => return self.found(findings),
                };
                self.own
                    .note_scrub(|scrubbed| scrubbed.bytes += slice.bytes);
                if let Walk::Store(scrub) = &walk {
                    tasks = scrub.verified().tasks;
                }
                if slice.done {
                    break;
                }
                pause += Duration::from_secs(1).mul_f64(slice.bytes as f64 / self.pace());
                if self.here.stop.is_cancelled() {
                    return;
                }
                // The store cannot reuse pages during its walk, so a slow one could fill the disk.
                let pins_space = matches!(walk, Walk::Store(_)) && self.room.is_scarce();
                if pins_space {
                    pause = Duration::ZERO;
                }
                if !hurry && pause > PAUSE_MIN {
                    match self.asked(std::mem::take(&mut pause)).await {
                        Some(now) => hurry = now,
                        None => return,
                    }
                }
            }
        }
        let took = self.here.now().saturating_sub(began);
        self.own.note_scrub(|scrubbed| {
            (scrubbed.passes, scrubbed.finished) = (scrubbed.passes + 1, self.here.clock.wall());
        });
        let at = self.here.now().as_millis() as u64;
        self.scrubbed_at_ms.store(at, Ordering::Relaxed);
        self.scrub.at(String::new());
        self.damage.none(&self.here.dir);
        tracing::info!(
            bytes = self.own.scrubbed().bytes,
            tasks,
            ?took,
            "the scrub found nothing wrong in log and store"
        );
    }

    fn pace(&self) -> f64 {
        let pace = self.pace.bytes_per_second;
        pace.max(SCRUB_BYTES_PER_SECOND_MIN) as f64
    }

    fn store(&self) -> Begun {
        let begun = self.replica.state.read(|state| state.scrub());
        let begun = begun.map_err(|StoreFault(why)| why)?;
        Ok(begun.map(|scrub| Walk::Store(Box::new(scrub))))
    }

    fn log(&self) -> Begun {
        match self.replica.log.scrub() {
            Ok(scrub) => Ok(Some(Walk::Log(scrub))),
            // Closed, or stopped by a failed write: that was told.
            Err(LogFault::Closed | LogFault::Poisoned { .. }) => Ok(None),
            Err(e) => Err(e.to_string()),
        }
    }

    /// Says each finding, and ends this node.
    fn found(&self, findings: Vec<String>) {
        let part = self.scrub.place();
        let part = part.split(',').next().unwrap_or_default();
        for finding in &findings {
            tracing::error!("the scrub found damage in the {part}: {finding}");
        }
        self.own
            .note_scrub(|scrubbed| scrubbed.findings += findings.len() as u64);
        self.damage.found(&self.here.dir, &findings);
        let first = findings.first().map_or("", String::as_str);
        self.here.fail(format!(
            "its {part} is damaged on disk ({first}). The other nodes hold the same and are not \
             touched. Keep the directory for inspection (`horolog log verify {dir}` tells all), and \
             replace this node: add one under a new id, with an empty directory and --join; if its \
             disk was at fault, on another disk",
            dir = self.here.dir.display()
        ));
    }

    /// Begins a pass at once and without pauses; one under way hurries to its end.
    pub(crate) fn scrub_now(&self) {
        self.scrub.now.notify_one();
    }

    /// What the scrub has done.
    pub(crate) fn scrubbed(&self) -> Scrubbed {
        self.own.scrubbed()
    }

    /// Where the scrub is, in words; empty between two passes.
    pub(crate) fn scrub_place(&self) -> String {
        self.scrub.place()
    }

    /// Since its last pass ended, or since this node started.
    pub(crate) fn scrub_age(&self) -> Duration {
        let at = Duration::from_millis(self.scrubbed_at_ms.load(Ordering::Relaxed));
        self.here.now().saturating_sub(at)
    }

    /// Whether damage was found, in this run or an earlier one, and no pass without any since.
    pub(crate) fn is_damaged(&self) -> bool {
        self.damage.is_known()
    }
}
