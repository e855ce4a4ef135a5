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

mod endpoint;
mod event_outcome;
mod events;
mod feed_event;
mod memo_kind;
mod notifications;
mod primitives;
mod schedules;
mod state_machine_effect;
mod task_spec;
mod tasks;

#[doc(hidden)]
pub use endpoint::{Endpoint, EndpointKeyLimits, EndpointPause, StatusRules};
pub use event_outcome::{Outcome, Refusal, ScheduleBound};
pub(crate) use events::batch::EncodedEvents;
pub use events::batch::{Batch, LogBatch};
pub use events::cluster::MEMOS_HIDDEN;
pub(crate) use events::cluster::TIMING_MEMO;
pub use events::consistency_repair::Repair;
#[doc(hidden)]
pub use events::dead_letters::{PurgeTask, RetryDead};
pub use events::event::*;
pub use events::feature_level::Level;
#[doc(hidden)]
pub use events::flows::{FlowAction, Recall, RetryUncounted, TriggerFlows};
#[cfg(test)]
pub(crate) use events::format_tests;
#[doc(hidden)]
pub use events::notify::Notify;
pub(crate) use events::properties::{Access, Handling, Repeat};
#[doc(hidden)]
pub use events::schedule_options::{CreateSchedule, RunWithInput, StopSchedule};
#[doc(hidden)]
pub use events::snooze::Snooze;
pub(crate) use events::upsert::UpsertEffect;
#[doc(hidden)]
pub use events::upsert::{RequestId, SubmitCondition, SubmitIf, Upsert, UpsertMode};
pub use feed_event::{News, Notice, NoticeKind};
pub(crate) use memo_kind::{MemoKind, MemoUsage};
pub(crate) use notifications::message::{
    AlertState, FailedTask, Message, NOTIFICATION_LABEL, TEST_SUFFIX, shorten,
};
pub(crate) use notifications::rule::NotificationRule;
#[doc(hidden)]
pub use notifications::status::{Alert, RuleId};
pub(crate) use notifications::status::{Failure, RuleStatus, Streak};
pub(crate) use notifications::subject::{Subject, SubjectKind};
pub use primitives::clock::Clock;
pub use primitives::codec::{CodecError, decode, decode_first, encode};
pub(crate) use primitives::codec::{decode_borrowed, encode_into};
pub use primitives::duration::Span;
pub use primitives::ids::{Boot, By, Digest, Epoch, Fence, IdError, Key, NodeId, Seq, Shard};
pub use primitives::input_file_cleanup::{unmarked, utf8, without_comma};
pub(crate) use primitives::json_line::json_line;
pub use primitives::limits;
pub(crate) use primitives::name_kind::{InvalidName, NameKind};
#[doc(hidden)]
pub use primitives::rate::{InvalidRate, Rate};
pub(crate) use primitives::time::InvalidTime;
pub use primitives::time::Time;
pub(crate) use schedules::count_limits::ScheduleLimits;
pub use schedules::definition::{CatchUp, Definition, OverlapPolicy, Version, proof_with};
pub(crate) use schedules::options::{MaxRunsScope, ScheduleOptions};
pub use schedules::run_history::{Fate, Fire};
pub(crate) use schedules::schedule::{
    GROUP_SEPARATOR, join_schedule_id, schedule_of_run, split_schedule_id,
};
pub use schedules::schedule::{Queued, Running, Schedule, SchedulePause, schedule_id};
pub use state_machine_effect::Change;
pub(crate) use state_machine_effect::notification_sender;
pub use task_spec::chains_and_groups::{NEEDS_DELAY, Next, Template, all_that_follow};
pub use task_spec::error_group::Mistake;
pub(crate) use task_spec::error_group::target_group;
pub use task_spec::handler_call_syntax::{Argument, Invoke, InvokeError};
pub use task_spec::http_target::{Body, Http};
pub(crate) use task_spec::http_target::{
    NOTIFICATION_HEADER, RULE_SECRETS_HEADER, SCHEDULE_HEADER, check_header,
};
pub use task_spec::node_placement::{Placement, PlacementError};
pub(crate) use task_spec::normalized_url::NormalizedUrl;
pub use task_spec::queue_target::{Ticket, Work, check_lane, check_queue, is_fetched, queue_hash};
pub use task_spec::redacted_json::{HEADERS_MASKED, MASK, SIGNING_SECRET, is_secret};
pub use task_spec::retry::{Backoff, Retry};
pub(crate) use task_spec::routing_fields::{Destination, RoutingFields, is_notification};
pub use task_spec::spec::{Spec, SpecError, When, check_label};
pub use task_spec::target::{Cause, Handled, RunOf, Target};
pub use task_spec::trace_context::{TRACEPARENT, TRACESTATE, Trace, TraceParent};
pub(crate) use task_spec::url::check as check_url;
pub use tasks::app_pause::Paused;
pub use tasks::consumer_shard_sets::{Fill, ShardSet};
pub use tasks::history::{AttemptEnd, Row, RowKind, Wait};
pub use tasks::stage::{Decision, Stage, Verb};
pub use tasks::task::{Group, Task};
