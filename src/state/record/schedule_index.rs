//! The schedule index, through which schedules are found without reading all of them.
//!
//! Its entries are derived from the schedules, and stored from feature level 13. A key is a section
//! number, a sort key and the schedule's id. Numbers are big-endian, so that bytes sort like them.
//!
//! ```text
//! section   sort key                        value            lists a schedule that
//! Ready     -                               -                needs the planner now
//! Due       time                            runs may overlap needs the planner at that time
//! LastRun   log index, time; both inverted  -                has run
//! Listing   -                               `ScheduleListing`        exists
//! Calendar  name, a zero byte               -                uses the calendar
//! Sample    hash of the id                  -                is neither paused nor deleted
//! Deleted   -                               -                is deleted
//! Failing   -                               -                is failing
//! ```
//!
//! `Failing` is written from feature level 15, whenever a failing schedule changes. It can therefore
//! lack a schedule that has had no occurrence since then.

use bincode::{BorrowDecode, Encode};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::{OverlapPolicy, Schedule, Spec, Time, encode};

/// A key of the index, and its value.
pub(crate) type IndexRow = (Vec<u8>, Vec<u8>);
/// Index entries that were added (`Some`) or removed (`None`).
pub(crate) type IndexChanges = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IndexSection {
    Ready = 1,
    Due = 2,
    LastRun = 3,
    Listing = 4,
    Calendar = 5,
    Sample = 6,
    Deleted = 7,
    Failing = 8,
}

impl IndexSection {
    /// Returns a key, or the prefix of keys, that consists of the section and `parts`.
    pub(crate) fn key(self, parts: &[&[u8]]) -> Vec<u8> {
        let mut key = Vec::with_capacity(1 + parts.iter().map(|part| part.len()).sum::<usize>());
        key.push(self as u8);
        parts.iter().for_each(|part| key.extend_from_slice(part));
        key
    }
}

/// Returns the entry of [`IndexSection::Failing`] for the schedule `id`.
pub(crate) fn failing_row(id: &str) -> IndexRow {
    (IndexSection::Failing.key(&[id.as_bytes()]), Vec::new())
}

/// Returns the schedule id at the end of an index key, or an empty string if the key is invalid.
pub(crate) fn indexed_id(key: &[u8]) -> &str {
    let is = |section: IndexSection| key.first() == Some(&(section as u8));
    let start = if is(IndexSection::Due) || is(IndexSection::Sample) {
        9
    } else if is(IndexSection::LastRun) {
        17
    } else if is(IndexSection::Calendar) {
        key.iter()
            .position(|byte| *byte == 0)
            .map_or(0, |at| at + 1)
    } else {
        1
    };
    let id = key.get(start..).map(str::from_utf8);
    id.and_then(Result::ok).unwrap_or_default()
}

/// Decodes an entry of [`IndexSection::Due`].
pub(crate) fn decode_due((key, value): &IndexRow) -> ScheduleDue {
    let at = key.get(1..9).and_then(|bytes| bytes.try_into().ok());
    ScheduleDue {
        at: Time(at.map_or(0, u64::from_be_bytes)),
        allows_overlap: value.first() == Some(&1),
    }
}

/// The time of a schedule's next occurrence, or of the end of a replaced version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ScheduleDue {
    pub at: Time,
    /// Whether the occurrence is independent of earlier runs, and can be processed early.
    pub allows_overlap: bool,
}

/// What listings can filter by without reading the schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
pub struct ScheduleListing<'a> {
    pub paused: bool,
    pub deleted: bool,
    pub description: &'a str,
    pub labels: Vec<(&'a str, &'a str)>,
}

/// The parts of a schedule that determine its index entries. Two values are compared to find the
/// entries that a change affects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IndexedSchedule {
    pub(crate) ready: bool,
    pub(crate) due: Option<ScheduleDue>,
    last_run: Option<(u64, Time)>,
    definition: Option<IndexedDefinition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct IndexedDefinition {
    plan: Arc<str>,
    task: Arc<[u8]>,
    paused: bool,
    deleted: bool,
}

/// The fields of a stored plan that are indexed.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct PlanFields {
    pub(crate) description: String,
    calendars: Option<CalendarNames>,
}

impl PlanFields {
    pub(crate) fn of(plan: &str) -> PlanFields {
        serde_json::from_str(plan).unwrap_or_default()
    }
}

#[derive(Deserialize)]
struct CalendarNames {
    except: Vec<String>,
}

impl IndexedSchedule {
    pub(crate) fn of(s: &Schedule) -> IndexedSchedule {
        let (is_unplanned, due) = next_due(s);
        let last_run = s.fires.iter().rev().find(|fire| fire.seq.is_some());
        IndexedSchedule {
            ready: is_unplanned || s.has_startable_occurrence() || s.awaits_deletion(),
            due,
            last_run: last_run.map(|fire| (fire.index, fire.planned)),
            definition: s.version().map(|version| IndexedDefinition {
                plan: version.definition.plan.clone(),
                task: version.definition.task.clone(),
                paused: s.paused.is_some(),
                deleted: s.deleted.is_some(),
            }),
        }
    }

    /// Returns the index entries that the schedule `id` must have.
    pub(crate) fn rows(&self, id: &str) -> Vec<IndexRow> {
        self.rows_unlike(&IndexedSchedule::default(), id)
    }

    /// Returns the index entries for the fields that differ from `other`.
    pub(crate) fn rows_unlike(&self, other: &IndexedSchedule, id: &str) -> Vec<IndexRow> {
        let mut rows = Vec::new();
        let id = id.as_bytes();
        if self.ready && !other.ready {
            rows.push((IndexSection::Ready.key(&[id]), Vec::new()));
        }
        if let Some(due) = self.due.filter(|_| self.due != other.due) {
            let key = IndexSection::Due.key(&[&due.at.0.to_be_bytes(), id]);
            rows.push((key, vec![u8::from(due.allows_overlap)]));
        }
        if let Some((index, at)) = self.last_run.filter(|_| self.last_run != other.last_run) {
            let index = (!index).to_be_bytes();
            let at = (!at.0).to_be_bytes();
            rows.push((IndexSection::LastRun.key(&[&index, &at, id]), Vec::new()));
        }
        if let Some(definition) = &self.definition
            && self.definition != other.definition
        {
            definition.add_rows(id, &mut rows);
        }
        rows
    }
}

impl IndexedDefinition {
    fn add_rows(&self, id: &[u8], rows: &mut Vec<IndexRow>) {
        let fields = PlanFields::of(&self.plan);
        let listing = ScheduleListing {
            paused: self.paused,
            deleted: self.deleted,
            description: &fields.description,
            labels: Spec::labels_of(&self.task),
        };
        rows.push((IndexSection::Listing.key(&[id]), encode(&listing)));
        if self.deleted {
            return rows.push((IndexSection::Deleted.key(&[id]), Vec::new()));
        }
        for name in fields.calendars.into_iter().flat_map(|names| names.except) {
            let key = IndexSection::Calendar.key(&[name.as_bytes(), &[0], id]);
            rows.push((key, Vec::new()));
        }
        if !self.paused {
            let hash = xxhash_rust::xxh3::xxh3_64(id).to_be_bytes();
            rows.push((IndexSection::Sample.key(&[&hash, id]), Vec::new()));
        }
    }
}

/// Returns whether the planner has yet to compute the next occurrence, and when it is due if known.
fn next_due(s: &Schedule) -> (bool, Option<ScheduleDue>) {
    let Some((version, _)) = s.due_version() else {
        return (false, None);
    };
    let (is_unplanned, next) = match version.definition.options().fixed_delay {
        None => (s.next.is_none(), s.next),
        Some(_) if !s.is_idle() => (false, None),
        Some(delay) => (false, s.next.max(Some(s.delayed_until(version, delay)))),
    };
    let next = next.filter(|at| *at != Schedule::NEVER);
    let due = next
        .into_iter()
        .chain(version.until)
        .min()
        .map(|at| ScheduleDue {
            at,
            allows_overlap: version.definition.overlap == OverlapPolicy::Allow,
        });
    (is_unplanned, due)
}
