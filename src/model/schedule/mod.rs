//! Schedules as stored by the state machine: versioned definitions and the run history.
//!
//! The state machine does no calendar arithmetic. The planner computes occurrence times and puts
//! them in events; the state machine only orders the occurrences and decides their outcomes.

pub(crate) mod definition;
pub(crate) mod fire;
mod health;
pub(crate) mod limits;
pub(crate) mod options;
mod progress;

use bincode::{Decode, Encode};
use std::collections::VecDeque;
use std::sync::Arc;

use super::spec::run_of::Cause;
use crate::model::primitives::codec::encode;
use crate::model::primitives::ids::{By, IdError, Key, Seq};
use crate::model::primitives::limits::{
    FIRES_KEPT, FIRES_KEPT_LEAST, FIRES_KEPT_MOST, SCHEDULE_GROUP_DEFAULT, SCHEDULE_NAME_BYTES_MAX,
};
use crate::model::primitives::time::Time;
use definition::Version;
use fire::Fire;

/// An unfinished run of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Running {
    pub seq: Seq,
    /// The number of the run's entry in the run history.
    pub line: u64,
}

/// An occurrence that is waiting for the previous run to finish.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Queued {
    /// The number of the occurrence's entry in the run history.
    pub line: u64,
    pub version: u32,
    pub planned: Time,
    pub cause: Cause,
    pub tag: Option<Arc<str>>,
}

/// The current pause of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct SchedulePause {
    pub since: Time,
    pub reason: Option<Arc<str>>,
    pub by: By,
}

/// The replicated state of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Schedule {
    /// The schedule id, `group.name`.
    pub id: Arc<str>,
    pub created: Time,
    /// The log index at which the schedule was created. Distinguishes it from a deleted schedule
    /// with the same id.
    pub born: u64,
    /// The log index of the last change to the definition.
    pub index: u64,
    /// The retained versions, oldest first. Never empty; the last one is current.
    pub versions: VecDeque<Version>,
    /// All occurrences up to this time have been processed.
    pub watermark: Time,
    pub paused: Option<SchedulePause>,
    /// The (start, end) times of past pauses. Each is kept until all occurrences up to its end have
    /// been processed, so that those within it are still skipped.
    pub pauses: Vec<(Time, Time)>,
    pub deleted: Option<(Time, By)>,
    /// How many of the schedule's regular (not manual) occurrences had each outcome, indexed by
    /// [`Fate`](crate::model::Fate).
    pub totals: [u64; 9],
    /// The first unprocessed occurrence, as last computed by the planner. An update of the
    /// time-zone database may move it.
    pub next: Option<Time>,
    pub running: Vec<Running>,
    pub queue: VecDeque<Queued>,
    /// The time at which the schedule was last found to have missed an occurrence. All occurrences
    /// due up to then count as missed, and the catch-up policy decides which of them run.
    pub catch_until: Time,
    /// Missed occurrences that may still be run, as (schedule version, planned time). They wait
    /// here until all missed occurrences are known, because only then can the catch-up policy
    /// choose among them.
    pub held: VecDeque<(u32, Time)>,
    /// The run history. The oldest entries are evicted.
    pub fires: VecDeque<Fire>,
    /// Run history entries are numbered consecutively. This is the number of the oldest one still
    /// kept, `fires[0]`.
    pub first: u64,
    /// The planned time of the latest occurrence that was evicted from the run history. The history
    /// is complete for all later occurrences.
    pub lost: Time,
    /// A running hash of every write to the run history.
    pub chain: u64,
}

impl Schedule {
    /// Returns the current version.
    pub fn version(&self) -> Option<&Version> {
        self.versions.back()
    }

    pub fn version_of(&self, number: u32) -> Option<&Version> {
        self.versions.iter().find(|v| v.number == number)
    }

    /// Returns the oldest version of the schedule that may still have unprocessed occurrences, and
    /// the time after which to look for them. Returns `None` if the schedule will have no more
    /// occurrences.
    pub fn due_version(&self) -> Option<(&Version, Time)> {
        let mut spans = self
            .versions
            .iter()
            .map(|v| (v, v.from.max(self.watermark)));
        spans.find(|(v, after)| v.until.is_none_or(|until| until > *after))
    }

    /// Returns whether the schedule was paused at `at`.
    pub fn is_paused_at(&self, at: Time) -> bool {
        let in_current_pause = self.paused.as_ref().is_some_and(|pause| at > pause.since);
        in_current_pause
            || self
                .pauses
                .iter()
                .any(|(since, until)| at > *since && at <= *until)
    }

    /// Returns the key of the task for an occurrence.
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

    /// Returns the key of the task for a run history entry.
    pub fn key_of(&self, fire: &Fire) -> Key {
        self.key(fire.version, fire.planned, fire.cause, fire.tag.as_deref())
    }

    /// Returns the run history entry with this number, unless it has been evicted.
    pub fn line(&self, number: u64) -> Option<&Fire> {
        self.fires
            .get(usize::try_from(number.checked_sub(self.first)?).ok()?)
    }

    /// Appends an entry to the run history and returns its number. Evicts the oldest entries beyond
    /// this schedule's share of the cluster-wide limit, where `schedules` is the number of
    /// schedules that share it.
    pub fn write(&mut self, fire: Fire, schedules: usize) -> u64 {
        self.update_chain_hash(&fire);
        let number = self.first + self.fires.len() as u64;
        if self.fires.len() <= FIRES_KEPT_LEAST {
            // With many schedules, each is read from disk for one entry. Doubling would waste
            // memory.
            self.fires.reserve_exact(1);
        }
        self.fires.push_back(fire);
        let share = FIRES_KEPT / schedules.max(1);
        while self.fires.len() > share.clamp(FIRES_KEPT_LEAST, FIRES_KEPT_MOST) {
            if let Some(evicted) = self.fires.pop_front().filter(|f| f.cause == Cause::Planned) {
                self.lost = self.lost.max(evicted.planned);
            }
            self.first += 1;
        }
        number
    }

    /// Updates a run history entry, unless it has been evicted.
    pub fn rewrite(&mut self, number: u64, change: impl FnOnce(&mut Fire)) {
        let at = number
            .checked_sub(self.first)
            .and_then(|at| usize::try_from(at).ok());
        if let Some(fire) = at.and_then(|at| self.fires.get_mut(at)) {
            change(fire);
            let fire = fire.clone();
            self.update_chain_hash(&fire);
        }
    }

    fn update_chain_hash(&mut self, fire: &Fire) {
        self.chain = xxhash_rust::xxh3::xxh3_64_with_seed(&encode(fire), self.chain);
    }

    /// Returns the approximate size of all retained definitions, in bytes.
    pub fn bytes(&self) -> usize {
        self.versions.iter().map(|v| v.definition.bytes()).sum()
    }

    /// Returns a copy for responses, with only the current version and no run history.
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

/// Separates the group from the name in a schedule id whose group contains dots, as in
/// `com.acme@nightly`. Other ids use `group.name`. Stored ids contain this character only from
/// cluster feature level 8.
pub(crate) const GROUP_SEPARATOR: char = '@';

/// Splits a schedule id such as `group.name` into its group and its name. The group is also the
/// application in which the schedule's tasks are created.
pub fn split_schedule_id(id: &str) -> (&str, &str) {
    id.split_once(GROUP_SEPARATOR)
        .or_else(|| id.split_once('.'))
        .unwrap_or((SCHEDULE_GROUP_DEFAULT, id))
}

/// Validates a schedule id written as `group.name`, `group@name`, or just `name` for the default
/// group. Returns its canonical form, which uses `@` only if the group contains a dot.
///
/// # Errors
/// A part is empty, too long, or has characters that an id may not have.
pub fn schedule_id(text: &str) -> Result<Arc<str>, IdError> {
    let (group, name) = split_schedule_id(text);
    // The group and name form the keys of the schedule's tasks, so they must be a valid key.
    Key::new(group, name)?;
    if name.len() > SCHEDULE_NAME_BYTES_MAX {
        return Err(IdError::Long {
            field: "id",
            len: name.len(),
            max: SCHEDULE_NAME_BYTES_MAX,
        });
    }
    Ok(join_schedule_id(group, name).into())
}

pub(crate) fn join_schedule_id(group: &str, name: &str) -> String {
    let separator = if group.contains('.') {
        GROUP_SEPARATOR
    } else {
        '.'
    };
    format!("{group}{separator}{name}")
}

/// Inverts [`Schedule::key`]: returns the id of the only schedule that can have created the task
/// `key`, if the key has the form of a run's.
pub(crate) fn schedule_of_run(key: &Key) -> Option<String> {
    let mut parts = key.id.rsplitn(3, ':');
    let last = parts.next()?;
    let middle = parts.next()?;
    let name = parts.next()?;
    let is_run = middle == "run" || last.bytes().all(|byte| byte.is_ascii_digit());
    is_run.then(|| join_schedule_id(&key.app, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_keys_name_their_schedule() {
        for (app, id, schedule) in [
            ("shop", "report:3:1700", Some("shop.report")),
            ("shop", "a.b:c:run:00ff", Some("shop.a.b:c")),
            ("com.acme", "nightly:00ff:1700", Some("com.acme@nightly")),
            ("shop", "order:17:timeout", None),
            ("shop", "order:17", None),
        ] {
            let key = Key::new(app, id).unwrap();
            assert_eq!(schedule_of_run(&key).as_deref(), schedule);
        }
    }

    #[test]
    fn validates_schedule_ids_and_adds_default_group() {
        assert_eq!(&*schedule_id("shop.report").unwrap(), "shop.report");
        assert_eq!(&*schedule_id("report").unwrap(), "DEFAULT.report");
        assert_eq!(&*schedule_id("a.b.c").unwrap(), "a.b.c");
        for bad in ["", ".a", "a.", "a/b", "a.b c"] {
            assert!(schedule_id(bad).is_err(), "{bad}");
        }
        assert!(schedule_id(&format!("a.{}", "x".repeat(91))).is_err());
        // Task ids derived from the longest schedule id must still be valid.
        let longest = schedule_id(&format!("{}.{}", "g".repeat(64), "x".repeat(90))).unwrap();
        let (group, name) = longest.split_once('.').unwrap();
        let id = format!("{name}:{}:{}", u32::MAX, Time::MAX.0);
        assert!(Key::new(group, &id).is_ok(), "{}", id.len());
        let tag = "0".repeat(crate::model::limits::SCHEDULE_TAG_BYTES_MAX);
        assert!(Key::new(group, &format!("{name}:{tag}:{}", Time::MAX.0)).is_ok());
    }
}
