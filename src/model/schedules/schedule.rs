//! A schedule, with what waits and what runs.

use bincode::{Decode, Encode};
use std::collections::VecDeque;
use std::sync::Arc;

use super::definition::Version;
use super::ledger::Fire;
use crate::model::base::codec::encode;
use crate::model::base::ids::{By, IdError, Key, Seq};
use crate::model::base::limits::{
    FIRES_KEPT, FIRES_KEPT_LEAST, FIRES_KEPT_MOST, SCHEDULE_GROUP_DEFAULT, SCHEDULE_NAME_BYTES_MAX,
};
use crate::model::base::time::Time;
use crate::model::content::target::Cause;

/// A run that is not over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Running {
    pub seq: Seq,
    /// Its line in the ledger.
    pub line: u64,
}

/// An occurrence that waits for the run before it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Queued {
    /// Its line in the ledger.
    pub line: u64,
    pub version: u32,
    pub planned: Time,
    pub cause: Cause,
    pub tag: Option<Arc<str>>,
}

/// A pause.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct SchedulePause {
    pub since: Time,
    pub reason: Option<Arc<str>>,
    pub by: By,
}

/// A schedule.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Schedule {
    /// `group.name`
    pub id: Arc<str>,
    pub created: Time,
    /// The log index at which it came to be: tells it from one that had its id before.
    pub born: u64,
    /// The log index of the last change of what it is to do.
    pub index: u64,
    /// The last one is the one that counts; never empty.
    pub versions: VecDeque<Version>,
    /// Every occurrence up to here was taken up.
    pub watermark: Time,
    pub paused: Option<SchedulePause>,
    /// Pauses that are over, and that the watermark has not passed.
    pub pauses: Vec<(Time, Time)>,
    pub deleted: Option<(Time, By)>,
    /// Occurrences of the plan by [`Fate`](crate::model::Fate).
    pub totals: [u64; 9],
    /// The first occurrence behind the watermark, as of the last fire: what an upgrade of the
    /// time-zone data may move.
    pub next: Option<Time>,
    pub running: Vec<Running>,
    pub queue: VecDeque<Queued>,
    /// Occurrences up to here are caught up with.
    pub catch_until: Time,
    /// Those of them that may run once all of them are known: version and instant.
    pub held: VecDeque<(u32, Time)>,
    /// The ledger; the oldest lines have given way.
    pub fires: VecDeque<Fire>,
    /// The number of its first line.
    pub first: u64,
    /// No line about an occurrence later than this has given way.
    pub lost: Time,
    /// A running hash of all that was ever written to it.
    pub chain: u64,
}

impl Schedule {
    /// The version that counts for what is asked for now.
    pub fn version(&self) -> Option<&Version> {
        self.versions.back()
    }

    pub fn version_of(&self, number: u32) -> Option<&Version> {
        self.versions.iter().find(|v| v.number == number)
    }

    /// The version whose occurrences are to be taken up next, and after which instant they lie;
    /// `None`: nothing will come.
    pub fn due_version(&self) -> Option<(&Version, Time)> {
        let mut spans = self
            .versions
            .iter()
            .map(|v| (v, v.from.max(self.watermark)));
        spans.find(|(v, after)| v.until.is_none_or(|until| until > *after))
    }

    /// Whether the schedule was paused at an instant.
    pub fn is_paused_at(&self, at: Time) -> bool {
        let open = self.paused.as_ref().is_some_and(|pause| at > pause.since);
        open || self
            .pauses
            .iter()
            .any(|(since, until)| at > *since && at <= *until)
    }

    /// The task that an occurrence becomes.
    pub fn key(&self, version: u32, planned: Time, cause: Cause, tag: Option<&str>) -> Key {
        let (group, name) = split_schedule_id(&self.id);
        let id = match (cause, tag) {
            (Cause::Manual, Some(tag)) => format!("{name}:run:{tag}"),
            (Cause::Backfill, Some(tag)) => format!("{name}:{tag}:{}", planned.0),
            _ => format!("{name}:{version}:{}", planned.0),
        };
        Key {
            app: group.into(),
            id: id.into(),
        }
    }

    /// The same by its line.
    pub fn key_of(&self, fire: &Fire) -> Key {
        self.key(fire.version, fire.planned, fire.cause, fire.tag.as_deref())
    }

    /// The line with a number, unless it has given way.
    pub fn line(&self, number: u64) -> Option<&Fire> {
        self.fires
            .get(usize::try_from(number.checked_sub(self.first)?).ok()?)
    }

    /// Writes a line, and returns its number. Of so many schedules each keeps its part of what all
    /// may keep.
    pub fn write(&mut self, fire: Fire, schedules: usize) -> u64 {
        self.note(&fire);
        let number = self.first + self.fires.len() as u64;
        self.fires.push_back(fire);
        let kept = FIRES_KEPT / schedules.max(1);
        while self.fires.len() > kept.clamp(FIRES_KEPT_LEAST, FIRES_KEPT_MOST) {
            if let Some(gone) = self.fires.pop_front().filter(|f| f.cause == Cause::Planned) {
                self.lost = self.lost.max(gone.planned);
            }
            self.first += 1;
        }
        number
    }

    /// Changes a line, if it is still there.
    pub fn rewrite(&mut self, number: u64, change: impl FnOnce(&mut Fire)) {
        let at = number
            .checked_sub(self.first)
            .and_then(|at| usize::try_from(at).ok());
        if let Some(fire) = at.and_then(|at| self.fires.get_mut(at)) {
            change(fire);
            let fire = fire.clone();
            self.note(&fire);
        }
    }

    fn note(&mut self, fire: &Fire) {
        self.chain = xxhash_rust::xxh3::xxh3_64_with_seed(&encode(fire), self.chain);
    }

    /// Bytes of its definitions, about.
    pub fn bytes(&self) -> usize {
        self.versions.iter().map(|v| v.definition.bytes()).sum()
    }

    /// Without the ledger, and with nothing but the version that counts: what an answer carries.
    pub fn head(&self) -> Schedule {
        Schedule {
            id: self.id.clone(),
            created: self.created,
            born: self.born,
            index: self.index,
            versions: self.versions.back().cloned().into_iter().collect(),
            watermark: self.watermark,
            paused: self.paused.clone(),
            pauses: Vec::new(),
            deleted: self.deleted.clone(),
            totals: self.totals,
            next: self.next,
            running: self.running.clone(),
            queue: self.queue.clone(),
            catch_until: self.catch_until,
            held: self.held.clone(),
            fires: VecDeque::new(),
            first: self.first + self.fires.len() as u64,
            lost: self.lost,
            chain: self.chain,
        }
    }
}

/// Ends a group that contains dots: `com.acme@nightly`. No stored id has it below feature level 8.
pub(crate) const GROUP_SEPARATOR: char = '@';

/// Splits a schedule id into its group, which is the application of its runs, and its name.
pub(crate) fn split_schedule_id(id: &str) -> (&str, &str) {
    id.split_once(GROUP_SEPARATOR)
        .or_else(|| id.split_once('.'))
        .unwrap_or((SCHEDULE_GROUP_DEFAULT, id))
}

/// Checks `group.name`, `group@name`, or `name` in the default group. Returns the canonical id, which has
/// `@` only if the group contains a dot.
///
/// # Errors
/// A part is empty, too long, or has characters that an id may not have.
pub fn schedule_id(text: &str) -> Result<Arc<str>, IdError> {
    let (group, name) = split_schedule_id(text);
    // What tasks are called by must be a key.
    Key::new(group, name)?;
    if name.len() > SCHEDULE_NAME_BYTES_MAX {
        return Err(IdError::Long {
            field: "id",
            len: name.len(),
            max: SCHEDULE_NAME_BYTES_MAX,
        });
    }
    let separator = if group.contains('.') {
        GROUP_SEPARATOR
    } else {
        '.'
    };
    Ok(format!("{group}{separator}{name}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_have_a_group() {
        assert_eq!(&*schedule_id("shop.report").unwrap(), "shop.report");
        assert_eq!(&*schedule_id("report").unwrap(), "DEFAULT.report");
        assert_eq!(&*schedule_id("a.b.c").unwrap(), "a.b.c");
        for bad in ["", ".a", "a.", "a/b", "a.b c"] {
            assert!(schedule_id(bad).is_err(), "{bad}");
        }
        assert!(schedule_id(&format!("a.{}", "x".repeat(91))).is_err());
        // The longest one makes tasks whose ids are no longer than an id may be.
        let longest = schedule_id(&format!("{}.{}", "g".repeat(64), "x".repeat(90))).unwrap();
        let (group, name) = longest.split_once('.').unwrap();
        let id = format!("{name}:{}:{}", u32::MAX, Time::MAX.0);
        assert!(Key::new(group, &id).is_ok(), "{}", id.len());
        let tag = "0".repeat(crate::model::limits::SCHEDULE_TAG_BYTES_MAX);
        assert!(Key::new(group, &format!("{name}:{tag}:{}", Time::MAX.0)).is_ok());
    }
}
