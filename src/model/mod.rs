//! The vocabulary: ids, instants, tasks, events, outcomes, changes and refusals.
//!
//! Plain data and pure functions; nothing here knows of tokio, disks, networks or clocks.
//! Time flows one way through these types:
//!
//! ```text
//! request ─► Event ─► log ─► State::apply ─► Outcome (for the caller)
//!                                       ├──► Change  (for the rim: dispatch, waiters)
//!                                       └──► News    (for those who follow the change feed)
//! ```
//!
//! An [`Event`] is what somebody asked for or what happened outside; the fold decides what it
//! means and says so in an [`Outcome`]. A [`Change`] tells the node that owns a task what to do.

mod base;
mod change;
mod content;
mod events;
mod news;
mod outcome;
mod schedules;
mod tasks;

pub use base::clock::Clock;
pub use base::codec::{CodecError, decode, decode_first, encode};
pub use base::ids::{Boot, By, Digest, Epoch, Fence, IdError, Key, NodeId, Seq, Shard};
pub use base::limits;
pub use base::span::Span;
pub use base::text::{unmarked, utf8, without_comma};
pub use base::time::Time;
pub use change::Change;
pub use content::http::{Body, Http};
pub use content::invoke::{Argument, Invoke, InvokeError};
pub use content::mistake::Mistake;
pub use content::next::{NEEDS_DELAY, Next, Template, all_that_follow};
pub use content::placement::{Placement, PlacementError};
pub use content::retry::{Backoff, Retry};
pub use content::shown::{HEADERS_MASKED, MASK, SIGNING_SECRET, is_secret};
pub use content::spec::{Spec, SpecError, When, check_label};
pub use content::target::{Cause, Handled, RunOf, Target};
pub use content::trace::{TRACEPARENT, TRACESTATE, Trace, TraceParent};
pub use content::work::{Ticket, Work, check_lane, check_queue, is_fetched, queue_hash};
pub use events::batch::Batch;
pub use events::cluster::MEMOS_HIDDEN;
pub use events::event::*;
#[cfg(test)]
pub(crate) use events::format;
pub use events::level::Level;
pub use events::mend::Repair;
pub use news::{News, Notice, NoticeKind};
pub use outcome::{Outcome, Refusal, ScheduleBound};
pub use schedules::definition::{CatchUp, Definition, OverlapPolicy, Version, proof_with};
pub use schedules::ledger::{Fate, Fire};
pub(crate) use schedules::schedule::{GROUP_SEPARATOR, split_schedule_id};
pub use schedules::schedule::{Queued, Running, Schedule, SchedulePause, schedule_id};
pub use tasks::app::Paused;
pub use tasks::history::{AttemptEnd, Row, RowKind, Wait};
pub use tasks::sets::{Fill, ShardSet};
pub use tasks::stage::{Decision, Stage, Verb};
pub use tasks::task::{Group, Task};
