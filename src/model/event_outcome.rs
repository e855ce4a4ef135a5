//! Results that the state machine returns for events, including rejections.

use bincode::{Decode, Encode};

use crate::model::primitives::ids::{Fence, NodeId, Seq};
use crate::model::primitives::limits::{MEMO_BYTES_MAX, MEMOS_MAX};
use crate::model::schedules::schedule::Schedule;
use crate::model::tasks::app_pause::Paused;
use crate::model::tasks::consumer_partitions::ShardSet;
use crate::model::tasks::stage::Stage;
use crate::model::tasks::task::Task;

/// The result of applying one event.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    /// A client's task event took effect, now or earlier. Holds the resulting task.
    Task {
        /// Whether this event created the task.
        new: bool,
        task: Box<Task>,
    },
    /// A completion arrived before its task was submitted, and was stored for that submit.
    Marked,
    /// An internal event was applied.
    Folded,
    /// `count` tasks were triggered, purged or redispatched.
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
    /// The shard set (task partitions for consumers) after the event, and the partition that the
    /// event handed out, if any.
    Set {
        set: Box<ShardSet>,
        popped: Option<u16>,
    },
    /// The application's pause after the event, or `None` if it is not paused.
    App(Option<Box<Paused>>),
    /// A client's schedule event took effect, now or earlier.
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
    /// Tells the proposer to ask the owner to withdraw the attempt. Never returned to clients.
    #[error("the attempt is held by node {owner}")]
    Withdraw {
        seq: Seq,
        fence: Fence,
        owner: NodeId,
    },
    /// The attempt that the owner was asked to withdraw is no longer the task's current attempt.
    /// Returned to clients only after the retry deadline.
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
    /// Like [`Refusal::Content`], but the existing task has finished.
    #[error(
        "the task with this id is {stage} and has different content; submit with \"replace\": \
         \"final\" (CLI: --replace) to replace it, or use another id"
    )]
    Ended { stage: Stage },
    /// Compare-and-swap failed: the metadata entry was written after the caller read it.
    #[error("the resource was modified since it was read; read it again")]
    MemoChanged,
    #[error(
        "metadata limit reached: at most {} entries of {} bytes each; delete unused entries",
        MEMOS_MAX,
        MEMO_BYTES_MAX
    )]
    MemosFull,
}

/// The schedule limit that was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ScheduleBound {
    Schedules,
    /// Total size of all definitions, including earlier versions.
    Bytes,
    /// Number of occurrences queued behind a run in progress.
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
