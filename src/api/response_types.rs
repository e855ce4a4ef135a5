//! The response types of the API. The server serializes them, and the CLI and the console
//! deserialize them, so a renamed field fails to compile.
//!
//! A client may be older or newer than its server, so every type follows these rules:
//!
//! * A field that is skipped when empty, or that an older server does not send, is an `Option` or
//!   has `#[serde(default)]`. The latter makes it optional in the OpenAPI document, unless it also
//!   has `#[schema(required = true)]`.
//! * Unknown fields are ignored. Request types reject them, so a response reads an embedded request
//!   type with `deserialize_with = "lenient"`, which leaves out whatever this version cannot read.
//!   A client that modifies a resource and sends it back must therefore edit the raw JSON.
//! * An enumeration is a string or an [`OpenEnum`], so that unknown values remain readable.
//! * User-supplied JSON is a `RawValue`, because `serde_json::Value` cannot represent all of it.
//!   `RawValue` cannot be read below `#[serde(flatten)]` or `#[serde(untagged)]`; such types use
//!   `deserialize_fields!`. Parse responses from their text, not from a `Value`.

pub use super::app_settings::AppSettings;
pub use super::apps::{AppView, Apps};
pub use super::bridges::{BridgePause, BridgeStatus, Bridges, NamedBridge};
pub use super::cluster::check::{CheckView, FindingView};
pub use super::cluster::health::Readiness;
pub use super::cluster::maintenance::MaintenanceRunView;
pub use super::cluster::status::{
    ClusterDto, NodeDto, ScrubDto, ShardProgressDto, ShardsDto, StateHash,
};
pub use super::cluster::store_size::StoreSizeDto;
pub use super::endpoints::credentials::{
    ClientCertificateSettings, CredentialSettings, OAuth2Settings,
};
pub use super::endpoints::settings::{EndpointKeySettings, EndpointSettings, StatusSettings};
pub use super::endpoints::view::{EndpointPage, EndpointPauseView, EndpointView};
pub use super::feed::event::{FeedData, FeedEvent, FeedNoticeData, FeedTaskState};
pub use super::notifications::settings::RuleSettings;
pub use super::notifications::view::{AlertView, RuleList, RuleView};
pub use super::queues::extend::{ExtendedLease, ExtendedLeases};
pub use super::queues::fetch::FetchResponse;
pub use super::queues::settle::{SettleResponse, SettleResult};
pub use super::queues::view::{BlockedBy, QueueView, Queues};
pub use super::queues::view::{InvokeView, LeasedTask, RunOfView};
pub use super::queues::workers::{WorkerDeregistration, WorkerView, Workers};
pub use super::request::auth::permissions::Role;
pub use super::schedules::audit::AuditView;
pub use super::schedules::audit::{AuditFinding, AuditReport};
pub use super::schedules::bulk::ScheduleBulkProgress;
pub use super::schedules::calendars::change::CalendarChange;
pub use super::schedules::calendars::dto::{
    CalendarDto, CalendarList, CalendarVersionView, CalendarVersions, CalendarView, FreezeDto,
};
pub use super::schedules::calendars::edit::NamesLeftOut;
pub use super::schedules::dry_run::{DryRunDifference, ScheduleDryRun};
pub use super::schedules::forecast::{ForecastBucket, ForecastView, NextRunView};
pub use super::schedules::health::{RunKey, ScheduleHealth};
pub use super::schedules::history::{
    RunDetails, RunHistoryEntry, RunHistoryPage, ScheduleRun, ScheduleRuns,
};
pub use super::schedules::limits::{ScheduleHeadroom, ScheduleLimitsView};
pub use super::schedules::list::{ListedSchedule, SchedulePage};
pub use super::schedules::manual_runs::{BackfillPreview, CreatedRuns};
pub use super::schedules::occurrences::{
    ExcludedOccurrence, JumpView, NextOccurrence, NextOccurrences, OccurrencePeaks,
};
pub use super::schedules::request::CatchUpDto;
pub use super::schedules::view::{
    DefinitionView, DeletedView, FieldChange, PauseView, ScheduleTargetView, ScheduleView,
    VersionList, VersionView,
};
pub use super::sessions::Session;
pub use super::shard_sets::{FillView, PoppedView, ShardSetList, ShardSetView};
pub use super::signing_keys::{CreatedKey, KeyState, KeyView, Keys};
pub use super::targets::{TargetStatusDto, Targets};
pub use super::tasks::batch::{BatchLine, BatchResult};
pub use super::tasks::bulk::{BulkExample, BulkProgress};
pub use super::tasks::error_groups::{ErrorGroupList, ErrorGroupView};
pub use super::tasks::explain::incidents::IncidentView;
pub use super::tasks::explain::time_window::{TaskAtTime, WindowExplanation};
pub use super::tasks::history::{
    AttemptView, Explanation, ExplanationStep, PurgeInfo, PurgedTaskView, TaskAttempts, TaskEvents,
    TaskHistoryEvent,
};
pub use super::tasks::lateness::{LatenessBucket, LatenessHistogram, OverdueGroup, OverdueTasks};
pub use super::tasks::stats::{AppStats, TaskStats};
pub use super::tokens::{CallerView, CreatedToken, TokenView, Tokens};
pub use super::types::lenient::{OpenEnum, RawFields};
pub use super::types::problem::ProblemView;
pub use super::types::retry::{BackoffDto, RetryDto};
pub use super::types::submission::TemplateDto;
pub use super::types::target::{HttpDto, TargetDto};
pub use super::types::task_view::{GroupView, SuccessorView, TaskPage, TaskView};
pub use crate::executor::credentials::ClientAuth;
pub use crate::queue::{PerKeyLimits, QueuePause, QueueSettings};
