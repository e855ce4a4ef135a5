//! Schedule events: user requests and the occurrences computed by the planner.

use bincode::{Decode, Encode};
use serde::Serialize;
use std::sync::Arc;

use crate::model::primitives::ids::By;
use crate::model::primitives::span::Span;
use crate::model::primitives::time::Time;
use crate::model::schedule::definition::Definition;

/// Creates a schedule, or adds a new version to it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct PutScheduleV1 {
    pub id: Arc<str>,
    /// If true, the schedule must not exist yet. If false, it must exist.
    pub create: bool,
    /// The expected current version, for optimistic concurrency control.
    pub if_version: Option<u32>,
    pub definition: Definition,
    /// A short reason, shown in the version history.
    pub why: Arc<str>,
    pub by: By,
}

/// Pauses or resumes a schedule. Occurrences are skipped while it is paused.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct PauseScheduleV1 {
    pub id: Arc<str>,
    pub paused: bool,
    pub reason: Option<Arc<str>>,
    pub by: By,
}

/// Deletes a schedule. Its run history is retained for a while.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct DeleteScheduleV1 {
    pub id: Arc<str>,
    pub if_version: Option<u32>,
    pub by: By,
}

/// Runs a schedule now, or backfills past occurrences.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct RunScheduleV1 {
    pub id: Arc<str>,
    /// The idempotency key of the request.
    pub tag: Arc<str>,
    /// The occurrences to backfill. If empty, the schedule runs once now.
    pub planned: Vec<Time>,
    /// The interval between backfill runs.
    pub pace: Span,
    pub by: By,
}

/// All occurrences of one schedule within a time range. The leader computes them, because the state
/// machine does no calendar arithmetic.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Stretch {
    pub id: Arc<str>,
    /// The log index at which the schedule was created. Distinguishes it from a deleted schedule
    /// with the same id.
    pub born: u64,
    pub version: u32,
    /// The exclusive start of the range. The range is rejected unless the schedule has been
    /// processed up to exactly this time.
    pub after: Time,
    /// The inclusive end of the range. Afterwards the schedule counts as processed up to this time.
    pub until: Time,
    /// Each occurrence in the range, in order, as (planned time, time at which its task is due).
    pub occurrences: Vec<(Time, Time)>,
    /// The first occurrence after `until`.
    pub next: Option<Time>,
}

/// Carries schedule occurrences that the leader has computed. Applying it runs, queues or skips
/// each one.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct FireV1 {
    /// The time at which the planner computed the occurrences.
    pub now: Time,
    /// The version of the time-zone database that the planner used.
    pub tz: Arc<str>,
    pub stretches: Vec<Stretch>,
}

/// How an occurrence that a calendar excludes is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub enum Instead {
    Nothing,
    /// The occurrence would be postponed to a time at which the schedule runs anyway, so the two
    /// are coalesced into one run.
    Another,
    /// The occurrence is postponed to this time.
    Later(Time),
}

/// An occurrence that a calendar excludes.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Excluded {
    pub planned: Time,
    pub calendar: Arc<str>,
    pub instead: Instead,
}

/// A schedule's occurrences within a time range, together with those of them that the schedule's
/// calendars exclude.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Observed {
    pub stretch: Stretch,
    /// The calendars from which the exclusions were computed, as (name of the memo that stores the
    /// calendar, its version or 0 if missing). The occurrences are rejected if any of these
    /// calendars has changed since.
    pub memos: Vec<(Arc<str>, u64)>,
    /// The excluded occurrences, in order.
    pub excluded: Vec<Excluded>,
}

/// Carries schedule occurrences that the leader has computed, like [`FireV1`], and also says which
/// of them a calendar excludes.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct FireV2 {
    pub now: Time,
    pub tz: Arc<str>,
    pub stretches: Vec<Observed>,
}

impl From<FireV1> for FireV2 {
    fn from(fire: FireV1) -> FireV2 {
        let observed = |stretch| Observed {
            stretch,
            memos: Vec::new(),
            excluded: Vec::new(),
        };
        FireV2 {
            now: fire.now,
            tz: fire.tz,
            stretches: fire.stretches.into_iter().map(observed).collect(),
        }
    }
}

/// A schedule whose occurrences were processed too far into the future because the leader's clock
/// was fast.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Ahead {
    pub id: Arc<str>,
    /// The log index at which the schedule was created. The rewind is skipped if it differs,
    /// because the schedule was then recreated.
    pub born: u64,
    /// The time up to which the schedule had been processed. The rewind is skipped if that has
    /// changed.
    pub after: Time,
    /// The occurrences to undo: those between the corrected current time and the `after` field.
    /// Each element summarises them for one schedule version, as (version number, number of
    /// occurrences, sum of the hashes of their times).
    pub taken: Vec<(u32, u64, u64)>,
}

/// Undoes schedule occurrences that were processed too early by a fast clock, now that the clock
/// has been corrected. They are processed again when their real time comes.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct RewindV1 {
    /// The correct current time.
    pub to: Time,
    pub schedules: Vec<Ahead>,
}
