//! The events that the log can contain.
//!
//! [`Event`] is exhaustive and public, so it is frozen at the events of feature level 7. The node
//! itself uses [`LogEvent`], which has the same variants and kind numbers, and all later ones.
//!
//! Each event has a frozen `…V1` struct and an explicit kind number that is independent of the
//! enum's order. To change an event's shape, add a `…V2` with a new number; old versions must stay
//! readable forever. A node stops on an unknown number: a newer version wrote it, and guessing
//! would make replicas diverge.
//!
//! `properties.rs` says how nodes authorise, queue and repeat each event.

pub(crate) mod batch;
pub(crate) mod cluster;
pub(crate) mod dead_letters;
pub(crate) mod flows;
pub(crate) mod level;
pub(crate) mod memo;
pub(crate) mod notify;
pub(crate) mod properties;
pub(crate) mod repair;
pub(crate) mod schedule_options;
mod schedules;
pub(crate) mod snooze;
mod tasks;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod upsert;

use serde::Serialize;

use crate::model::primitives::codec::{self, CodecError};
use dead_letters::{PurgeTask, RetryDead};
use flows::{CrowdedOut, Defer, Demand, Recall, RetryUncounted, TriggerFlows};
use level::Level;
use notify::Notify;
use schedule_options::{CreateSchedule, RunWithInput, StopSchedule};
use snooze::Snooze;
use upsert::{SubmitCondition, SubmitIf, Upsert};

pub use cluster::*;
pub use memo::*;
pub use schedules::*;
pub use tasks::*;

pub use AcceptedV1 as Accepted;
pub use AgainV1 as Again;
pub use AssignV1 as Assign;
pub use CancelV1 as Cancel;
pub use ChangeV1 as ChangeTask;
pub use CompleteV1 as Complete;
pub use DeleteScheduleV1 as DeleteSchedule;
pub use DoneV1 as Done;
pub use FailedV1 as Failed;
pub use FillSetsV1 as FillSets;
pub use FireV1 as FireSchedules;
pub use FireV2 as FireObserved;
pub use KeepMemoV1 as KeepMemo;
pub use LeaseV1 as Lease;
pub use MakeSetV1 as MakeSet;
pub use MendV1 as Mend;
pub use PauseScheduleV1 as PauseSchedule;
pub use PauseV1 as PauseApp;
pub use PopShardV1 as PopShard;
pub use ProgressV1 as Progress;
pub use PutScheduleV1 as PutSchedule;
pub use RaiseV1 as Raise;
pub use ReplaceV1 as Replace;
pub use ResumeV1 as ResumeApp;
pub use RetireV1 as Retire;
pub use RewindV1 as Rewind;
pub use RunScheduleV1 as RunSchedule;
pub use RunV1 as Run;
pub use StartedV1 as Started;
pub use SubmitV1 as Submit;
pub use TriggerV1 as Trigger;

/// Declares an enum of events with their kind numbers and feature levels.
macro_rules! event_enum {
    ($(#[$meta:meta])* $enum:ident { $($number:literal $name:ident($body:ident) $level:ident,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
        #[serde(untagged)]
        pub enum $enum {
            $($name($body),)*
        }

        impl $enum {
            /// The kind number and name of every event.
            pub const KINDS: &'static [(u16, &'static str)] = &[$(($number, stringify!($name)),)*];

            /// Returns the kind number that identifies this event in the log.
            pub const fn kind(&self) -> u16 {
                match self { $($enum::$name(_) => $number,)* }
            }

            /// Returns the event's name, as listed in [`Self::KINDS`].
            pub const fn name(&self) -> &'static str {
                match self { $($enum::$name(_) => stringify!($name),)* }
            }

            /// Returns the lowest feature level at which this event may be written.
            pub const fn level(&self) -> Level {
                match self { $($enum::$name(_) => Level::$level,)* }
            }
        }

        $(impl From<$body> for $enum {
            fn from(body: $body) -> $enum {
                $enum::$name(body)
            }
        })*
    };
}

/// Declares the encoding of each [`LogEvent`].
macro_rules! event_codec {
    ($($number:literal $name:ident($body:ident),)*) => {
        impl LogEvent {
            pub(crate) fn encode_body(&self, out: &mut Vec<u8>) {
                match self { $(LogEvent::$name(body) => codec::encode_into(body, out),)* }
            }

            pub(crate) fn decode_body(kind: u16, bytes: &[u8]) -> Result<LogEvent, CodecError> {
                match kind {
                    $($number => codec::decode::<$body>(bytes).map(LogEvent::$name),)*
                    _ => Err(CodecError::UnknownKind(kind)),
                }
            }
        }
    };
}

/// Declares [`Event`] and [`LogEvent`] together, so that they stay in sync.
macro_rules! events {
    (
        public { $($number:literal $name:ident($body:ident) $level:ident,)* }
        internal { $($i_number:literal $i_name:ident($i_body:ident) $i_level:ident,)* }
    ) => {
        event_enum! {
            /// An input to the state machine, as of feature level 7.
            Event { $($number $name($body) $level,)* }
        }

        event_enum! {
            /// An input to the state machine. Every state change is caused by an event.
            #[doc(hidden)]
            #[non_exhaustive]
            LogEvent {
                $($number $name($body) $level,)*
                $($i_number $i_name($i_body) $i_level,)*
            }
        }

        event_codec! { $($number $name($body),)* $($i_number $i_name($i_body),)* }

        impl From<Event> for LogEvent {
            fn from(event: Event) -> LogEvent {
                match event { $(Event::$name(body) => LogEvent::$name(body),)* }
            }
        }

        impl LogEvent {
            /// Converts the event to the public type, which does not know the later kinds.
            pub(crate) fn into_public(self) -> Result<Event, CodecError> {
                match self {
                    $(LogEvent::$name(body) => Ok(Event::$name(body)),)*
                    later => Err(CodecError::UnknownKind(later.kind())),
                }
            }
        }
    };
}

events! {
    public {
        1 Submit(SubmitV1) TASKS,
        2 Cancel(CancelV1) TASKS,
        3 Change(ChangeV1) TASKS,
        4 Run(RunV1) TASKS,
        5 Complete(CompleteV1) TASKS,
        6 Pause(PauseV1) SCHEDULES,
        7 Resume(ResumeV1) SCHEDULES,
        10 Trigger(TriggerV1) TASKS,
        11 Started(StartedV1) TASKS,
        12 Accepted(AcceptedV1) TASKS,
        13 Done(DoneV1) TASKS,
        14 Failed(FailedV1) TASKS,
        20 Assign(AssignV1) TASKS,
        21 Again(AgainV1) TASKS,
        22 MakeSet(MakeSetV1) SCHEDULES,
        23 FillSets(FillSetsV1) SCHEDULES,
        24 PopShard(PopShardV1) SCHEDULES,
        25 Raise(RaiseV1) TASKS,
        30 Retire(RetireV1) TASKS,
        40 PutSchedule(PutScheduleV1) SCHEDULES,
        41 PauseSchedule(PauseScheduleV1) SCHEDULES,
        42 DeleteSchedule(DeleteScheduleV1) SCHEDULES,
        43 RunSchedule(RunScheduleV1) SCHEDULES,
        44 Fire(FireV1) SCHEDULES,
        45 Mend(MendV1) SCHEDULES,
        46 Rewind(RewindV1) GUARDED,
        47 Replace(ReplaceV1) DEFAULTS,
        50 KeepMemo(KeepMemoV1) MEMOS,
        51 FireObserved(FireV2) CALENDARS,
        60 Lease(LeaseV1) QUEUES,
        61 Progress(ProgressV1) QUEUES,
    }
    internal {
        70 TriggerFlows(TriggerFlows) FLOWS,
        71 Recall(Recall) FLOWS,
        72 RetryUncounted(RetryUncounted) FLOWS,
        73 Upsert(Upsert) FLOWS,
        74 CreateSchedule(CreateSchedule) IMPORTS,
        75 RunWithInput(RunWithInput) IMPORTS,
        76 Snooze(Snooze) SNOOZE,
        80 StopSchedule(StopSchedule) OPERATIONS,
        90 RetryDead(RetryDead) OPERATIONS,
        91 PurgeTask(PurgeTask) OPERATIONS,
        100 Notify(Notify) NOTIFICATIONS,
        110 SubmitIf(SubmitIf) WORK_ITEMS,
        111 Defer(Defer) WORK_ITEMS,
        112 Demand(Demand) WORK_ITEMS,
        120 CrowdedOut(CrowdedOut) ISOLATION,
    }
}

impl LogEvent {
    /// Makes a submit conditional, so that repeating it cannot take effect twice even if its task
    /// has been purged or replaced since the first try. That was sent after the log index
    /// `sent_after`.
    pub(crate) fn into_repeat(self, sent_after: u64) -> LogEvent {
        let (submit, replace, request) = match self {
            LogEvent::Submit(submit) => (submit, None, None),
            LogEvent::Upsert(upsert) => (upsert.submit, Some(upsert.mode), upsert.request),
            other => return other,
        };
        LogEvent::from(SubmitIf {
            submit,
            replace,
            request,
            condition: SubmitCondition::Repeat { sent_after },
        })
    }
}
