//! Results that the state machine returns for events, including rejections.

use bincode::{Decode, Encode};

use crate::model::primitives::ids::{Fence, NodeId, Seq};
use crate::model::primitives::limits::{MEMO_BYTES_MAX, MEMOS_MAX};
use crate::model::schedule::Schedule;
use crate::model::task::Task;
use crate::model::task::pause::Paused;
use crate::model::task::shard_set::ShardSet;
use crate::model::task::stage::Stage;

/// The result of applying one event.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    /// A client's command on a task succeeded, or repeated one that had already succeeded. Holds
    /// the resulting task.
    Task {
        /// Whether this event created the task.
        new: bool,
        task: Box<Task>,
    },
    /// The task that a client reported as complete does not exist yet. The report was stored, and
    /// takes effect when the task is submitted.
    Marked,
    /// The event was applied and has no result to return, as with an attempt's report or a memo
    /// write.
    Folded,
    /// The event affected `count` items: tasks, schedules, shard sets or repairs, by kind of event.
    Counted {
        count: u32,
        /// Whether the batch limit was reached, so that repeating the event would process more
        /// tasks.
        more: bool,
    },
    /// The attempt's result arrived too late: the attempt was superseded or has already ended.
    Stale { held: Fence },
    /// The event was rejected and changed nothing.
    Refused(Refusal),
    /// The result of an event on a shard set (a partitioning of tasks for external consumers): the
    /// set afterwards and, if the event gave a consumer a partition, that partition.
    Set {
        set: Box<ShardSet>,
        popped: Option<u16>,
    },
    /// The result of pausing or resuming an application: the details of its pause, or `None` if it
    /// is now not paused.
    App(Option<Box<Paused>>),
    /// A client's command on a schedule succeeded, or repeated one that had already succeeded.
    Schedule {
        /// Whether this event created the schedule, added a version or started a run.
        new: bool,
        /// The schedule after the event. For a run request, includes the run history entries that
        /// the event wrote.
        schedule: Box<Schedule>,
    },
}

/// The reason why the state machine rejected an event. The decision is deterministic, so all
/// replicas agree.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, thiserror::Error)]
pub enum Refusal {
    #[error("task not found")]
    Unknown,
    #[error(
        "a task with this id already exists with different content; update it while it is \
         waiting, or use another id"
    )]
    Content,
    #[error("this operation is not allowed while the task is {stage}")]
    Stage { stage: Stage },
    #[error("the task is done; to run it again, set \"again\": true (CLI: --again)")]
    AlreadyDone,
    #[error("the task was modified since it was read; read it again")]
    Changed,
    #[error("stale fencing token: the task's current token is {held}")]
    StaleFence { held: u64 },
    /// The task has a pending attempt. The node that proposed the event must first ask the task's
    /// owner node to withdraw that attempt, and then propose the event again. Never returned to
    /// clients.
    #[error("the attempt is held by node {owner}")]
    Withdraw {
        seq: Seq,
        fence: Fence,
        owner: NodeId,
    },
    /// The attempt that the task's owner node was withdrawing is no longer the task's current one.
    /// The request is retried internally, and the client sees this error only if the retry deadline
    /// passes.
    #[error("the task changed while the request was being processed; retry the request")]
    Moved,
    #[error("no task {group} waits for others: submit it first, and its parts before it runs")]
    NoGroup { group: String },
    #[error("shard set not found; create it first")]
    NoSet,
    #[error("the shard set has never been filled; fill it first")]
    NotFilled,
    #[error("shard set limit reached or shard count not allowed; delete an unused shard set")]
    TooManySets,
    #[error(
        "the shard set `default` determines task placement and is fixed at {held} shards for the \
         lifetime of the cluster; create another set to get a different view of the same tasks"
    )]
    DefaultSet { held: u16 },
    #[error("too many applications are paused; resume some first")]
    TooManyPaused,
    #[error("schedule not found")]
    NoSchedule,
    #[error(
        "a schedule with this id already exists with a different definition; update it, or use \
         another id"
    )]
    ScheduleExists,
    #[error("the schedule was modified since it was read: its version is {version}; read it again")]
    ScheduleChanged { version: u32 },
    #[error("a run of this schedule is still in progress and its overlap policy is skip")]
    ScheduleRuns,
    #[error("limit of {most} {what} reached; delete schedules or make them smaller")]
    SchedulesFull { most: u64, what: ScheduleBound },
    #[error("the planner is still processing earlier changes to this schedule; try again shortly")]
    ScheduleBusy,
    /// A task with this key already exists with different content, as in [`Refusal::Content`], and
    /// that task has finished.
    #[error(
        "the task with this id is {stage} and has different content; submit with \"replace\": \
         \"final\" (CLI: --replace) to replace it, or use another id"
    )]
    Ended { stage: Stage },
    /// Compare-and-swap failed: the memo was written after the caller read it.
    #[error("the resource was modified since it was read; read it again")]
    MemoChanged,
    #[error(
        "metadata limit reached: at most {} entries of {} bytes each; delete unused entries",
        MEMOS_MAX,
        MEMO_BYTES_MAX
    )]
    MemosFull,
}

/// Identifies which of the limits on schedules a rejected request would have exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ScheduleBound {
    Schedules,
    /// The limit on the total size of all schedule definitions, including their earlier versions.
    Bytes,
    /// The limit on a schedule's occurrences that are queued until its current run finishes.
    Waiting,
}

impl std::fmt::Display for ScheduleBound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            ScheduleBound::Schedules => "schedules",
            ScheduleBound::Bytes => "bytes of definitions (including earlier versions)",
            ScheduleBound::Waiting => "queued occurrences",
        })
    }
}
