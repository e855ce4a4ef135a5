//! The domain model: ids, timestamps, tasks, events, outcomes and effects.
//!
//! This module holds plain data and pure functions. It does not depend on tokio, disks, networks or
//! clocks. Data flows one way through its types:
//!
//! ```text
//! request ─► Event ─► log ─► State::apply ─► Outcome (result for the caller)
//!                                       ├──► Change  (effect for the executor and waiters)
//!                                       └──► News    (change-feed event)
//! ```
//!
//! An [`Event`] records a client request or an external result. The state machine applies the event
//! and returns an [`Outcome`]. A [`Change`] tells the node that owns a task what to do.

mod base;
mod content;
mod effect;
mod events;
mod feed_event;
mod outcome;
mod schedules;
mod tasks;

pub use base::clock::Clock;
pub use base::codec::{CodecError, decode, decode_first, encode};
pub use base::duration::Span;
pub use base::ids::{Boot, By, Digest, Epoch, Fence, IdError, Key, NodeId, Seq, Shard};
pub use base::limits;
pub use base::text_encoding::{unmarked, utf8, without_comma};
pub use base::time::Time;
pub use content::chaining::{NEEDS_DELAY, Next, Template, all_that_follow};
pub use content::error_group::Mistake;
pub use content::http::{Body, Http};
pub use content::invoke::{Argument, Invoke, InvokeError};
pub use content::placement::{Placement, PlacementError};
pub use content::queue_target::{Ticket, Work, check_lane, check_queue, is_fetched, queue_hash};
pub use content::redacted_json::{HEADERS_MASKED, MASK, SIGNING_SECRET, is_secret};
pub use content::retry::{Backoff, Retry};
pub use content::spec::{Spec, SpecError, When, check_label};
pub use content::target::{Cause, Handled, RunOf, Target};
pub use content::trace_context::{TRACEPARENT, TRACESTATE, Trace, TraceParent};
pub use effect::Change;
pub use events::batch::Batch;
pub use events::cluster::MEMOS_HIDDEN;
pub use events::event::*;
pub use events::feature_level::Level;
#[cfg(test)]
pub(crate) use events::format_tests;
pub use events::repair::Repair;
pub use feed_event::{News, Notice, NoticeKind};
pub use outcome::{Outcome, Refusal, ScheduleBound};
pub use schedules::definition::{CatchUp, Definition, OverlapPolicy, Version, proof_with};
pub use schedules::run_history::{Fate, Fire};
pub(crate) use schedules::schedule::{GROUP_SEPARATOR, split_schedule_id};
pub use schedules::schedule::{Queued, Running, Schedule, SchedulePause, schedule_id};
pub use tasks::app_pause::Paused;
pub use tasks::history::{AttemptEnd, Row, RowKind, Wait};
pub use tasks::shard_set::{Fill, ShardSet};
pub use tasks::stage::{Decision, Stage, Verb};
pub use tasks::task::{Group, Task};
