//! Room on disk: submits are refused before the disk is full, everything else is taken.
//!
//! Each node looks at the file system of its directory once a second, and more often when it comes near
//! the watermark, and tells the others with its heartbeats. The leader takes no submits while its own disk is low, or while the nodes that have
//! room are no majority. Outcomes, cancels and triggers are always taken: they end what is there,
//! and retention makes room again.
//!
//! The files of log and store hardly shrink: what has left them leaves free pages, which are written
//! next. These count as room. They are counted only while the file system alone has too little, for
//! it takes reading the files.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use super::Disk;
use crate::model::NodeId;
use crate::raft::base::cadence::Cadence;
use crate::raft::base::runner::blocking;

/// How often to look.
const EVERY: Duration = Duration::from_secs(1);
/// The same while there is less than so many times the watermark: a burst of submits, or a checkpoint,
/// could write what is left within a second.
const EVERY_NEAR: Duration = Duration::from_millis(100);
const NEAR_TIMES: u64 = 4;
/// Bounds the cost of checks when the watermark is tiny or zero.
const CHECK_BYTES_MIN: u64 = 256 << 10;
/// A watermark in bytes is at most this part of the file system, so that small ones can be used.
const PART_MAX: u64 = 10;
/// Free pages are counted for no more than one part in so many of the time.
const COUNTING_PARTS: u32 = 20;
/// An event takes so many times its bytes in both files together, at most: what was folded since the
/// free pages were counted counts as written to them.
const EVENT_TIMES: u64 = 4;
/// The log gives back what a checkpoint has: it needs only one part in so many of what the store does.
const LOG_TIMES: u64 = 4;
/// The log keeps no more below a checkpoint than one part in so many of the room.
const KEPT_PARTS: u64 = 16;
/// However many free pages there are, one part in so many of the watermark is free on the file system:
/// a file may grow before it takes them.
const FREE_PARTS: u64 = 8;
/// Room comes back for good only with so much more than the watermark, in percent of it.
const MORE_PERCENT: u64 = 10;

/// Below so much free space submits are refused: bytes, or percent of the file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watermark {
    Bytes(u64),
    Percent(u8),
}

impl Default for Watermark {
    fn default() -> Watermark {
        Watermark::Bytes(256 << 20)
    }
}

impl Watermark {
    /// Reads `5%`, `512MiB`, `2GiB`, or a number of bytes; `0` turns it off.
    ///
    /// # Errors
    /// Says how to write it.
    pub fn parse(text: &str) -> Result<Watermark, String> {
        let wrong = || format!("{text:?} is no amount: write 5%, 512MiB, 2GiB or bytes");
        let text = text.trim();
        if let Some(percent) = text.strip_suffix('%') {
            let percent = percent
                .trim()
                .parse()
                .ok()
                .filter(|percent| *percent <= 100);
            return percent.map(Watermark::Percent).ok_or_else(wrong);
        }
        let units = [("KiB", 10), ("MiB", 20), ("GiB", 30), ("TiB", 40)];
        let unit = units
            .iter()
            .find_map(|(unit, bits)| Some((text.strip_suffix(unit)?, *bits)));
        let (number, bits) = unit.unwrap_or((text, 0));
        let number: u64 = number.trim().parse().map_err(|_| wrong())?;
        number
            .checked_mul(1 << bits)
            .map(Watermark::Bytes)
            .ok_or_else(wrong)
    }

    /// In bytes, on a file system of so many.
    fn bytes(self, total: u64) -> u64 {
        match self {
            Watermark::Bytes(bytes) => bytes.min(total / PART_MAX),
            Watermark::Percent(percent) => total / 100 * u64::from(percent),
        }
    }

    /// Whether it is low, given whether it was.
    fn is_low(self, free: u64, total: u64, was: bool) -> bool {
        let mark = self.bytes(total);
        let mark = if was {
            mark + mark / 100 * MORE_PERCENT
        } else {
            mark
        };
        free < mark
    }
}

/// What this node knows of its disk.
#[derive(Default)]
pub(super) struct Room {
    /// On the file system, and of how much.
    free: AtomicU64,
    total: AtomicU64,
    /// That alone is less than the watermark demands.
    scarce: AtomicBool,
    /// Free pages of the store when they were counted last, …
    pages: AtomicU64,
    /// …and of the log, …
    log_pages: AtomicU64,
    /// …and how many bytes of events had been folded then.
    counted_at: AtomicU64,
}

impl Room {
    fn free(&self) -> u64 {
        self.free.load(Ordering::Relaxed)
    }

    /// Whether the file system alone has less free space than the watermark.
    pub(super) fn is_scarce(&self) -> bool {
        self.scarce.load(Ordering::Relaxed)
    }

    /// Free bytes, unless the file system has not reported its size.
    pub(super) fn measured_free(&self) -> Option<u64> {
        (self.total.load(Ordering::Relaxed) > 0).then(|| self.free())
    }

    /// Bytes that the store can write without the file system, after so many bytes of events; 0 while
    /// that has room enough. No more of them than the log has room for.
    fn reusable(&self, folded: u64) -> u64 {
        if !self.is_scarce() {
            return 0;
        }
        let since = folded.saturating_sub(self.counted_at.load(Ordering::Relaxed));
        let pages = self.pages.load(Ordering::Relaxed);
        let pages = pages.saturating_sub(since.saturating_mul(EVENT_TIMES));
        let log = self.free() + self.log_pages.load(Ordering::Relaxed);
        pages.min((log * LOG_TIMES).saturating_sub(self.free()))
    }

    /// How many entries, and bytes of them, stay in the log below a checkpoint: none that can be
    /// spared while the disk is nearly full.
    pub(super) fn kept(&self, cadence: &Cadence) -> (u64, u64) {
        let total = self.total.load(Ordering::Relaxed);
        let bytes = match total {
            0 => cadence.kept_bytes,
            total => cadence.kept_bytes.min(total / KEPT_PARTS),
        };
        match self.is_scarce() {
            true => (0, bytes),
            false => (cadence.kept, bytes),
        }
    }
}

impl Disk {
    /// Bytes free on the file system a moment ago, and whether that is less than it should be.
    pub(crate) fn free(&self) -> (u64, bool) {
        (self.room.free(), self.own.is_low())
    }

    /// Bytes in free pages of this node's own files that new tasks can take, as counted last.
    pub(crate) fn reusable(&self) -> u64 {
        self.room.reusable(self.replica.folded.gathered.bytes())
    }

    /// Looks until told to stop.
    pub(crate) async fn keep_room(self: Arc<Self>) {
        tokio::join!(self.watch(), self.count());
    }

    async fn watch(&self) {
        loop {
            let near = self.look();
            self.proposer.shut(self.refuses_submits());
            #[allow(clippy::disallowed_methods)] // Nothing tells when a file system fills up.
            let rested = tokio::time::sleep(if near { EVERY_NEAR } else { EVERY });
            // A burst of submits can use up the watermark between two timed checks.
            let written = self.replica.folded.gathered.grown_by(self.check_bytes());
            tokio::select! {
                () = rested => {}
                () = written => {}
                () = self.here.stop.cancelled() => return,
            }
        }
    }

    /// Bytes of events after which free space is checked again: they take half the watermark at most.
    fn check_bytes(&self) -> u64 {
        let mark = self
            .watermark
            .bytes(self.room.total.load(Ordering::Relaxed));
        (mark / EVENT_TIMES / 2).max(CHECK_BYTES_MIN)
    }

    /// Counts the free pages while that matters.
    async fn count(&self) {
        let mut rest = EVERY;
        loop {
            #[allow(clippy::disallowed_methods)] // So that most of the time is left to others.
            let rested = tokio::time::sleep(rest);
            if self.here.stop.run_until_cancelled(rested).await.is_none() {
                return;
            }
            rest = EVERY;
            if !self.room.is_scarce() {
                continue;
            }
            let began = tokio::time::Instant::now();
            let folded = self.replica.folded.gathered.bytes();
            let (log, state) = (self.replica.log.clone(), self.replica.state.clone());
            let counted = blocking(&*self.here.runner, "counting free pages", move || {
                let image = state.read(|state| state.image()).ok()??.0;
                // One that cannot be read says so to whoever needs it.
                Some((image.bytes_free().ok()?, log.bytes_free().ok()?))
            });
            if let Ok(counted) = counted.await {
                let (pages, log_pages) = counted.unwrap_or_default();
                self.room.pages.store(pages, Ordering::Relaxed);
                self.room.log_pages.store(log_pages, Ordering::Relaxed);
                self.room.counted_at.store(folded, Ordering::Relaxed);
            }
            rest = rest.max(began.elapsed() * COUNTING_PARTS);
        }
    }

    /// Looks at the file system once, and says whether it could be full soon.
    pub(crate) fn look(&self) -> bool {
        // One that cannot be asked is told by the log soon enough.
        let Ok((free, total)) = space(&self.here.dir) else {
            return false;
        };
        let room = &self.room;
        room.free.store(free, Ordering::Relaxed);
        // What was taken and no checkpoint has yet is as good as written: without it, a small disk was full
        // before the refusals began.
        let unsaved = self.replica.folded.gathered.unsaved();
        let left = free.saturating_sub(unsaved.saturating_mul(EVENT_TIMES));
        let was = room.is_scarce();
        let scarce = self.watermark.is_low(left, total, was);
        room.scarce.store(scarce, Ordering::Relaxed);
        let reusable = self.reusable();
        let (taken, tasks) = self
            .replica
            .state
            .read(|state| (state.bytes_taken(), state.stats(None).iter().sum::<u64>()));
        if taken > 0 {
            // Else the files are not on this disk.
            room.total.store(total, Ordering::Relaxed);
            let gathered = &self.replica.folded.gathered;
            gathered.fit(free + reusable, taken / tasks.max(1));
        }
        let was = self.own.is_low();
        let mark = self.watermark.bytes(total);
        let low = self.watermark.is_low(left + reusable, total, was) || free < mark / FREE_PARTS;
        let near = !low && left < mark.saturating_mul(NEAR_TIMES);
        if low == was {
            return near;
        }
        self.own.set_low(low);
        match low {
            true => tracing::error!(
                dir = %self.here.dir.display(),
                free,
                reusable,
                watermark = mark,
                "the disk is nearly full: no submits are taken until there is room; outcomes and \
                 cancels are"
            ),
            false => tracing::info!(free, reusable, watermark = mark, "the disk has room again"),
        }
        near
    }

    /// Whether submits have to be refused: here there is no room, or in a majority there is not.
    fn refuses_submits(&self) -> bool {
        self.own.is_low() || !(self.replica.voters().is_empty() || self.has_majority())
    }

    /// Whether a majority of the voters has room.
    pub(crate) fn has_majority(&self) -> bool {
        let (voters, low) = (self.replica.voters(), self.low());
        let roomy = voters.iter().filter(|id| !low.contains(id)).count();
        roomy > voters.len() / 2
    }

    /// The members whose disks are nearly full, as this node knows.
    fn low(&self) -> Vec<NodeId> {
        let mut low = self.nodes.registry.low();
        low.retain(|id| *id != self.here.node);
        low.extend(self.own.is_low().then_some(self.here.node));
        low.sort_unstable();
        low
    }

    /// The same for people, with where each of them is reached.
    pub(crate) fn full_disks(&self) -> String {
        let (members, low) = (self.replica.members(), self.low());
        let named = low.iter().filter_map(|id| {
            let member = members.get(id)?;
            Some(format!("node {id} at {}", member.http))
        });
        named.collect::<Vec<_>>().join(", ")
    }
}

/// Bytes free for us, and in all.
fn space(dir: &Path) -> std::io::Result<(u64, u64)> {
    let stat = rustix::fs::statvfs(dir)?;
    let unit = stat.f_frsize;
    Ok((
        stat.f_bavail.saturating_mul(unit),
        stat.f_blocks.saturating_mul(unit),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_read() {
        for (text, mark) in [
            ("5%", Ok(Watermark::Percent(5))),
            ("512MiB", Ok(Watermark::Bytes(512 << 20))),
            (" 2 GiB", Ok(Watermark::Bytes(2 << 30))),
            ("0", Ok(Watermark::Bytes(0))),
            ("101%", Err(())),
            ("-1", Err(())),
            ("5 MB", Err(())),
            ("99999999999TiB", Err(())),
        ] {
            assert_eq!(Watermark::parse(text).map_err(drop), mark, "{text}");
        }
    }

    #[test]
    fn low_below_the_mark_and_well_again_a_little_above_it() {
        let mark = Watermark::Bytes(100 << 20);
        let total = 10 << 30;
        assert!(!mark.is_low(100 << 20, total, false));
        assert!(mark.is_low((100 << 20) - 1, total, false));
        assert!(mark.is_low(105 << 20, total, true), "not yet");
        assert!(!mark.is_low(111 << 20, total, true));
        assert!(
            !mark.is_low(7 << 20, 64 << 20, false),
            "a tenth of a small one"
        );
        assert!(!Watermark::Bytes(0).is_low(0, total, true), "off");
        assert!(Watermark::Percent(50).is_low(4 << 30, total, false));
    }

    #[test]
    fn a_directory_has_space() {
        let dir = tempfile::tempdir().unwrap();
        let (free, total) = space(dir.path()).unwrap();
        assert!(free > 0 && free <= total);
    }
}
