//! The `Event` enum: everything that the log can contain.
//!
//! Each event has a frozen `…V1` struct and an explicit kind number that is independent of the
//! enum's order. To change an event's shape, add a `…V2` with a new number; old versions must stay
//! readable forever. A node stops on an unknown number: a newer version wrote it, and guessing
//! would make replicas diverge.

use serde::Serialize;

use crate::model::primitives::codec::{self, CodecError};

pub use super::cluster::*;
pub use super::schedules::*;
pub use super::tasks::*;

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

/// Declares `Event` and its kind numbers together, so that they stay in sync.
macro_rules! events {
    ($($number:literal $name:ident($body:ident),)*) => {
        /// An input to the state machine. Every state change is caused by an event.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
        #[serde(untagged)]
        pub enum Event {
            $($name($body),)*
        }

        impl Event {
            /// The kind number and name of every event.
            pub const KINDS: &'static [(u16, &'static str)] = &[$(($number, stringify!($name)),)*];

            /// Returns the kind number that identifies this event in the log.
            pub const fn kind(&self) -> u16 {
                match self { $(Event::$name(_) => $number,)* }
            }

            /// Returns the event's name, as listed in [`Event::KINDS`].
            pub const fn name(&self) -> &'static str {
                match self { $(Event::$name(_) => stringify!($name),)* }
            }

            pub(super) fn encode_body(&self, out: &mut Vec<u8>) {
                match self { $(Event::$name(body) => codec::encode_into(body, out),)* }
            }

            pub(super) fn decode_body(kind: u16, bytes: &[u8]) -> Result<Event, CodecError> {
                match kind {
                    $($number => codec::decode::<$body>(bytes).map(Event::$name),)*
                    _ => Err(CodecError::UnknownKind(kind)),
                }
            }
        }

        $(impl From<$body> for Event {
            fn from(body: $body) -> Event { Event::$name(body) }
        })*
    };
}

events! {
    1 Submit(SubmitV1),
    2 Cancel(CancelV1),
    3 Change(ChangeV1),
    4 Run(RunV1),
    5 Complete(CompleteV1),
    6 Pause(PauseV1),
    7 Resume(ResumeV1),
    10 Trigger(TriggerV1),
    11 Started(StartedV1),
    12 Accepted(AcceptedV1),
    13 Done(DoneV1),
    14 Failed(FailedV1),
    20 Assign(AssignV1),
    21 Again(AgainV1),
    22 MakeSet(MakeSetV1),
    23 FillSets(FillSetsV1),
    24 PopShard(PopShardV1),
    25 Raise(RaiseV1),
    30 Retire(RetireV1),
    40 PutSchedule(PutScheduleV1),
    41 PauseSchedule(PauseScheduleV1),
    42 DeleteSchedule(DeleteScheduleV1),
    43 RunSchedule(RunScheduleV1),
    44 Fire(FireV1),
    45 Mend(MendV1),
    46 Rewind(RewindV1),
    47 Replace(ReplaceV1),
    50 KeepMemo(KeepMemoV1),
    51 FireObserved(FireV2),
    60 Lease(LeaseV1),
    61 Progress(ProgressV1),
}
