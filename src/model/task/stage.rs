//! Task stages and the state transition table.

use bincode::{Decode, Encode};
use std::fmt;

/// The lifecycle stage of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[repr(u8)]
pub enum Stage {
    /// Waiting for its due time.
    Scheduled,
    /// The task is due or almost due, and an attempt has been dispatched to the node that owns its
    /// shard.
    Triggered,
    /// An attempt has been reported as started. Quick attempts skip this stage, because they report
    /// only their result.
    Running,
    /// The receiver responded with 202, and the task awaits its completion.
    Accepted,
    /// An attempt failed, and the task is waiting for the next one.
    Retrying,
    /// Final: delivered, or marked done.
    Done,
    /// Final: failed permanently and dead-lettered.
    Dead,
    /// Final: cancelled before it started.
    Cancelled,
}

impl Stage {
    /// All stages, in lifecycle order.
    pub const ALL: [Stage; 8] = [
        Stage::Scheduled,
        Stage::Triggered,
        Stage::Running,
        Stage::Accepted,
        Stage::Retrying,
        Stage::Done,
        Stage::Dead,
        Stage::Cancelled,
    ];

    /// Returns the name used in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Stage::Scheduled => "scheduled",
            Stage::Triggered => "triggered",
            Stage::Running => "running",
            Stage::Accepted => "accepted",
            Stage::Retrying => "retrying",
            Stage::Done => "done",
            Stage::Dead => "dead",
            Stage::Cancelled => "cancelled",
        }
    }

    /// The inverse of [`Stage::name`].
    pub fn parse(name: &str) -> Option<Stage> {
        Stage::ALL.into_iter().find(|stage| stage.name() == name)
    }

    /// Returns whether the task has finished. No attempt starts unless a user runs it again.
    pub const fn is_final(self) -> bool {
        matches!(self, Stage::Done | Stage::Dead | Stage::Cancelled)
    }

    /// Returns whether the task is waiting for its next attempt to be triggered.
    pub const fn is_waiting(self) -> bool {
        matches!(self, Stage::Scheduled | Stage::Retrying)
    }

    /// Returns whether the task has an attempt that was dispatched and has no result yet.
    pub const fn is_open(self) -> bool {
        matches!(self, Stage::Triggered | Stage::Running)
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A command or event that can change a task's stage. [`Stage::decide`] says what each does in each
/// stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Cancel,
    Change,
    Run,
    Trigger,
    Started,
    Accepted,
    Done,
    Failed,
    /// The attempt is replaced by a new one, for example because its node no longer owns the task's
    /// shard.
    Redispatch,
    /// The attempt or the wait for its completion timed out.
    Deadline,
    /// No attempt started before `expires_at`.
    Expired,
    /// An external caller reported success.
    CompleteOk,
    /// An external caller reported failure.
    CompleteFailed,
}

impl Verb {
    /// All inputs to the transition table, in the order of the table in the documentation.
    pub const ALL: [Verb; 13] = [
        Verb::Cancel,
        Verb::Change,
        Verb::Run,
        Verb::Trigger,
        Verb::Started,
        Verb::Accepted,
        Verb::Done,
        Verb::Failed,
        Verb::Redispatch,
        Verb::Deadline,
        Verb::Expired,
        Verb::CompleteOk,
        Verb::CompleteFailed,
    ];
}

/// What the transition table prescribes for an input (`Verb`) in a given stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The task moves to this stage.
    To(Stage),
    /// The task is already in the requested state. The request succeeds and changes nothing
    /// (idempotent).
    Same,
    /// The task moves to this stage, but only after its owner node has withdrawn the pending
    /// attempt. That is possible only if the attempt has not started.
    Withdraw(Stage),
    /// The task moves to this stage only if the request explicitly asks to run it again.
    Again(Stage),
    /// The task moves to `Retrying` if the retry policy allows another attempt, otherwise to
    /// `Dead`.
    RetryOrDead,
    /// The operation is not allowed in this stage.
    Refuse,
}

impl Stage {
    /// Looks up `verb` in the transition table. `docs/reference/stages.md` is generated from this
    /// function, and a test keeps them in sync.
    pub const fn decide(self, verb: Verb) -> Decision {
        use Decision::{Again, Refuse, RetryOrDead, Same, To, Withdraw};
        use Stage::*;
        match (verb, self) {
            (Verb::Cancel, Scheduled | Retrying) => To(Cancelled),
            (Verb::Cancel, Triggered) => Withdraw(Cancelled),
            (Verb::Cancel, Cancelled) => Same,

            (Verb::Change, Scheduled) => To(Scheduled),
            (Verb::Change, Retrying) => To(Retrying),
            (Verb::Change, Triggered) => Withdraw(Scheduled),

            (Verb::Run, Scheduled | Retrying | Dead | Cancelled) => To(Triggered),
            (Verb::Run, Triggered) => Same,
            (Verb::Run, Done) => Again(Triggered),

            (Verb::Trigger, Scheduled | Retrying) => To(Triggered),

            (Verb::Started, Triggered) => To(Running),
            (Verb::Started, Running) => Same,
            (Verb::Accepted, Triggered | Running) => To(Accepted),
            (Verb::Done, Triggered | Running) => To(Done),
            (Verb::Failed, Triggered | Running) => RetryOrDead,
            (Verb::Redispatch, Triggered | Running) => To(Triggered),
            (Verb::Deadline, Running | Accepted) => RetryOrDead,
            (Verb::Expired, Triggered) => To(Dead),

            (Verb::CompleteOk, Scheduled | Triggered | Running | Accepted | Retrying) => To(Done),
            (Verb::CompleteOk, Done) => Same,
            (Verb::CompleteFailed, Scheduled | Retrying) => To(Dead),
            (Verb::CompleteFailed, Triggered | Running | Accepted) => RetryOrDead,
            (Verb::CompleteFailed, Dead) => Same,

            _ => Refuse,
        }
    }
}

impl Stage {
    /// Returns whether the node that owns the task must be contacted before the command `verb` is
    /// applied in this stage. That node withdraws the pending attempt if it has not started, so
    /// that no delivery starts after the client gets its response. The command succeeds whether or
    /// not the attempt had started.
    pub const fn asks_owner(self, verb: Verb) -> bool {
        matches!(
            (verb, self),
            (Verb::CompleteOk | Verb::CompleteFailed, Stage::Triggered)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_run_leaves_a_final_stage() {
        for stage in Stage::ALL.into_iter().filter(|s| s.is_final()) {
            for verb in Verb::ALL.into_iter().filter(|v| *v != Verb::Run) {
                assert!(
                    matches!(stage.decide(verb), Decision::Same | Decision::Refuse),
                    "{stage} {verb:?}"
                );
            }
        }
    }

    #[test]
    fn stage_names_round_trip() {
        for stage in Stage::ALL {
            assert_eq!(Stage::parse(stage.name()), Some(stage));
        }
        assert_eq!(Stage::parse("asleep"), None);
    }
}
