//! The JSON representation of queues and leased tasks in responses.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json as value};
use std::borrow::Cow;
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::types::lenient::{OpenEnum, lenient};
use crate::api::types::schemas::AnyJson;
use crate::api::types::task_view::GroupView;
use crate::model::{Argument, Invoke, RunOf, Span, Time};
use crate::queue::QueueSettings;

/// A task leased to a worker.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LeasedTask {
    pub lease: String,
    #[schema(value_type = String)]
    pub app: Arc<str>,
    #[schema(value_type = String)]
    pub id: Arc<str>,
    pub queue: String,
    pub key: Option<String>,
    pub priority: u8,
    pub attempt: u32,
    /// The fencing token, which increases with every attempt of the task.
    pub fence: String,
    pub due_at: Time,
    #[schema(value_type = Option<AnyJson>)]
    pub payload: Option<Box<RawValue>>,
    /// The handler to call, with the typed arguments of the call. If present, `payload` holds
    /// additional parameters for the handler.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invoke: Option<InvokeView>,
    /// The last progress reported by the previous attempt.
    #[schema(value_type = Option<AnyJson>)]
    pub progress: Option<Box<RawValue>>,
    /// When the lease expires unless it is extended.
    pub until: Time,
    /// The maximum total duration of the attempt.
    pub timeout: Span,
    /// If a schedule created this task: the schedule and the occurrence that it was created for.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub run_of: Option<RunOfView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<GroupView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traceparent: Option<String>,
}

/// The schedule, and the occurrence of that schedule, for which a task was created.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RunOfView {
    pub schedule: String,
    pub version: u32,
    pub planned: Time,
    pub cause: Cow<'static, str>,
}

impl From<RunOf> for RunOfView {
    fn from(value: RunOf) -> RunOfView {
        RunOfView {
            schedule: value.schedule,
            version: value.version,
            planned: value.planned,
            cause: value.cause.name().into(),
        }
    }
}

/// A parsed handler call, such as `demoTask.run("a", 2L)`.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Invocation)]
pub struct InvokeView {
    #[schema(example = "demoTask.run")]
    pub name: String,
    /// The arguments, each like `{"type": "long", "value": "2"}`. The type is text, bool, int, long
    /// or double. A long is encoded as a string, because JavaScript numbers cannot represent it.
    #[schema(value_type = Vec<Object>)]
    pub arguments: Vec<Value>,
}

impl InvokeView {
    pub(super) fn parse(invoke: &str) -> Option<InvokeView> {
        let invoke: Invoke = invoke.parse().ok()?;
        let argument = |argument: &Argument| match argument {
            Argument::Text(text) => value!({ "type": "text", "value": text }),
            Argument::Bool(flag) => value!({ "type": "bool", "value": flag }),
            Argument::Int(n) => value!({ "type": "int", "value": n }),
            Argument::Long(n) => value!({ "type": "long", "value": n.to_string() }),
            Argument::Double(n) => value!({ "type": "double", "value": n }),
        };
        Some(InvokeView {
            name: invoke.name().to_owned(),
            arguments: invoke.arguments().iter().map(argument).collect(),
        })
    }
}

/// What blocks ready tasks from being leased.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = HeldBy)]
pub enum BlockedBy {
    Pause,
    Concurrency,
    Rate,
    /// Every fairness key (such as a tenant) that has ready tasks is paused or at its limit.
    Keys,
    /// No worker is polling the queue.
    Worker,
}

/// The current state of a queue.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Queue)]
pub struct QueueView {
    pub queue: String,
    /// The number of due tasks that no worker holds, including those whose key is blocked.
    pub ready: usize,
    /// The number of tasks that workers currently hold.
    pub leased: usize,
    /// When the oldest ready task became ready.
    pub oldest_at: Option<Time>,
    /// The number of fairness keys (such as tenants) with tasks that are on offer or leased. Blocked
    /// keys and those that wait in line do not count.
    pub keys: usize,
    /// The number of workers waiting in a long poll.
    pub waiting_workers: u32,
    #[schema(value_type = Option<BlockedBy>)]
    pub held_by: Option<OpenEnum<BlockedBy>>,
    #[serde(deserialize_with = "lenient")]
    pub settings: QueueSettings,
    /// How long a lease lasts before its first extension.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_lease: Option<Span>,
}

impl QueueView {
    /// Returns whether `settings.lease` only shows the default. Writing it back would lengthen the
    /// first lease.
    pub fn has_default_lease(&self) -> bool {
        (self.first_lease).is_some_and(|first| first < self.settings.lease())
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Queues {
    pub queues: Vec<QueueView>,
    /// Present if more queues may follow. Pass it as `after` to get them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}
