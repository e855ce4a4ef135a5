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

mod change;
mod event;
mod news;
mod notification;
mod outcome;
mod primitives;
pub(crate) mod resource;
mod schedule;
mod spec;
mod task;

pub use change::Change;
pub(crate) use change::notification_sender;
pub(crate) use event::batch::EncodedEvents;
pub use event::batch::{Batch, LogBatch};
#[doc(hidden)]
pub use event::dead_letters::{PurgeTask, RetryDead};
#[doc(hidden)]
pub use event::flows::{
    CrowdedOut, Defer, Demand, FlowAction, Recall, RetryUncounted, TriggerFlows,
};
pub use event::level::Level;
pub use event::memo::MEMOS_HIDDEN;
pub(crate) use event::memo::TIMING_MEMO;
#[doc(hidden)]
pub use event::notify::Notify;
pub(crate) use event::properties::{Access, Handling, Repeat};
pub use event::repair::Repair;
#[doc(hidden)]
pub use event::schedule_options::{CreateSchedule, RunWithInput, StopSchedule};
#[doc(hidden)]
pub use event::snooze::Snooze;
#[cfg(test)]
pub(crate) use event::tests as format_tests;
pub(crate) use event::upsert::UpsertEffect;
#[doc(hidden)]
pub use event::upsert::{RequestId, SubmitCondition, SubmitIf, Upsert, UpsertMode};
pub use event::*;
pub use news::{News, Notice, NoticeKind};
#[doc(hidden)]
pub use notification::alert::Alert;
pub(crate) use notification::message::{
    AlertState, FailedTask, NOTIFICATION_LABEL, NotificationMessage, TEST_SUFFIX, shorten,
};
pub(crate) use notification::rule::NotificationRule;
pub use notification::rule_id::RuleId;
pub(crate) use notification::status::{Failure, RuleStatus};
pub(crate) use notification::streak::Streak;
pub(crate) use notification::subject::{Subject, SubjectKind};
pub use outcome::{Outcome, Refusal, ScheduleBound};
pub use primitives::clock::Clock;
pub use primitives::codec::{CodecError, decode, decode_first, encode};
pub(crate) use primitives::codec::{decode_borrowed, decode_large, encode_into};
pub use primitives::ids::{Boot, By, Digest, Epoch, Fence, IdError, Key, NodeId, Seq, Shard};
#[doc(hidden)]
pub use primitives::json_line::json_line;
pub use primitives::limits;
pub(crate) use primitives::name_kind::{InvalidName, NameKind};
#[doc(hidden)]
pub use primitives::rate::{InvalidRate, Rate};
pub use primitives::span::Span;
pub use primitives::text_input::{unmarked, utf8, without_comma};
#[doc(hidden)]
pub use primitives::time::InvalidTime;
pub use primitives::time::Time;
#[doc(hidden)]
pub use resource::endpoint::{Endpoint, EndpointKeyLimits, EndpointPause, StatusRules};
pub(crate) use resource::memo::{MemoKind, MemoUsage};
pub use schedule::definition::{CatchUp, Definition, OverlapPolicy, Version, proof_with};
pub use schedule::fire::{Fate, Fire};
pub(crate) use schedule::limits::ScheduleLimits;
pub(crate) use schedule::options::{MaxRunsScope, ScheduleOptions};
#[doc(hidden)]
pub use schedule::split_schedule_id;
pub(crate) use schedule::{GROUP_SEPARATOR, join_schedule_id, schedule_of_run};
pub use schedule::{Queued, Running, Schedule, SchedulePause, schedule_id};
pub use spec::http::{Body, Http};
pub(crate) use spec::http::{NOTIFICATION_HEADER, RULE_SECRETS_HEADER, check_header};
pub use spec::invoke::{Argument, Invoke, InvokeError};
pub use spec::mistake::Mistake;
pub(crate) use spec::mistake::{mask_message, target_group};
pub(crate) use spec::next::related_tasks;
pub use spec::next::{NEEDS_DELAY, Next, Template, all_that_follow};
pub(crate) use spec::normalized_url::{NormalizedUrl, looks_like_id};
pub use spec::placement::{Placement, PlacementError};
pub use spec::redaction::{HEADERS_MASKED, MASK, SIGNING_SECRET, is_secret};
pub use spec::retry::{Backoff, Retry};
pub(crate) use spec::routing::{RoutingDestination, RoutingFields, is_notification};
pub use spec::run_of::{Cause, RunOf};
pub use spec::target::{Handled, Target};
pub use spec::trace::{TRACEPARENT, TRACESTATE, Trace, TraceParent};
pub(crate) use spec::url::check as check_url;
pub use spec::work::{Ticket, Work, check_lane, check_queue, is_fetched, queue_hash};
pub use spec::{Spec, SpecError, When, check_label};
pub use task::history::{AttemptEnd, Row, RowKind, Wait};
pub use task::pause::Paused;
pub use task::shard_set::{Fill, ShardSet};
pub use task::stage::{Decision, Stage, Verb};
pub use task::{Group, Task};
