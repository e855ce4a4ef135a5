//! The JSON representation of a task in responses.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::problem::{Kind, Problem};
use super::retry::{BackoffDto, RetryDto};
use super::submission::TemplateDto;
use super::target::{HttpDto, TargetDto};
use crate::api::types::lenient::lenient;
use crate::model::limits::JITTER_DEFAULT_MILLI;
use crate::model::{
    Backoff, Body, Group, Http, Next, NodeId, Placement, Retry, Span, Spec, Target, Task, Template,
    Time, is_secret,
};
use crate::state::Successor;

/// The placeholder for secret values in responses.
pub use crate::model::MASK;

/// The current state of a task, with defaults filled in.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Task)]
pub struct TaskView {
    #[schema(value_type = String)]
    pub app: Arc<str>,
    #[schema(value_type = String)]
    pub id: Arc<str>,
    /// The task's status: `scheduled`, `triggered` (queued for dispatch), `running`, `accepted`
    /// (awaiting completion), `retrying`, `done`, `dead` or `cancelled`.
    pub stage: Cow<'static, str>,
    pub due_at: Time,
    /// The number of attempts started so far.
    pub attempt: u32,
    pub created_at: Time,
    pub finished_at: Option<Time>,
    #[schema(value_type = Option<String>)]
    pub outcome: Option<Arc<str>>,
    #[schema(value_type = Option<String>)]
    pub error: Option<Arc<str>>,
    pub shard: u16,
    /// The node responsible for the latest attempt.
    pub owner: Option<NodeId>,
    /// Log index of the last change.
    pub index: u64,
    pub labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "lenient")]
    pub target: TargetDto,
    #[serde(deserialize_with = "lenient")]
    pub retry: RetryDto,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accept_timeout: Option<Span>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// The rule that selects which node executes the task; null means the default in the nodes'
    /// settings.
    #[serde(default, deserialize_with = "lenient")]
    pub placement: Option<Placement>,
    /// The follow-up task submitted when this task is done.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "lenient")]
    pub on_success: Option<Box<TemplateDto>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "lenient")]
    pub on_failure: Option<Box<TemplateDto>>,
    /// The ID of the task group that this task is a member of. The group waits for its members to
    /// finish.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub part_of: Option<String>,
    /// For a group, the progress of its members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<GroupView>,
    /// The submit that replaces this task when its attempt ends. Included only when the task is read by
    /// its ID, and in the response to a submit with `"replace": "always"`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<Box<SuccessorView>>,
    /// The first KiB of what a done task returned: its worker's or handler's result, or its
    /// webhook's response. Included only when the task is read by its ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub result: Option<Arc<str>>,
    /// What about the task is unlikely to work as intended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<Cow<'static, str>>,
}

/// The newest submit with `"replace": "always"` that arrived while the task was running.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = PendingSuccessor)]
pub struct SuccessorView {
    /// It runs at this time, or when the current attempt has ended if that is later.
    pub due_at: Time,
    /// The time of the first submit that it stands for, from which `max_delay` counts.
    pub pending_since: Time,
    pub labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "lenient")]
    pub target: TargetDto,
}

impl SuccessorView {
    pub fn new(successor: &Successor) -> Result<SuccessorView, Problem> {
        let fault = |_| Problem::new(Kind::Fault, "cannot decode the stored successor");
        let spec = Spec::decode(&successor.submit.spec).map_err(fault)?;
        Ok(SuccessorView {
            due_at: successor.due(),
            pending_since: successor.pending_since,
            labels: spec.labels,
            target: target_dto(spec.target)?,
        })
    }
}

/// The number of members that a group waits for, and how many have finished in each stage.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Group)]
pub struct GroupView {
    pub tasks: u32,
    pub done: u32,
    pub dead: u32,
    pub cancelled: u32,
}

impl From<Group> for GroupView {
    fn from(group: Group) -> GroupView {
        GroupView {
            tasks: group.tasks,
            done: group.done,
            dead: group.dead,
            cancelled: group.cancelled,
        }
    }
}

/// One page of tasks.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct TaskPage {
    pub tasks: Vec<TaskView>,
    /// Pass as `cursor` to get the next page; null on the last page.
    pub next: Option<String>,
    /// By `app/id`: the receiver's message for each task whose `error` came with one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub messages: BTreeMap<String, String>,
    /// With `search`: the number of stored tasks that this page has looked at.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub examined: Option<usize>,
}

impl TaskPage {
    pub fn message(&self, task: &TaskView) -> Option<&str> {
        let message = self.messages.get(&format!("{}/{}", task.app, task.id));
        message.map(String::as_str)
    }
}

fn warning(task: &Task, spec: &Spec) -> Option<&'static str> {
    if [&task.key.app, &task.key.id]
        .iter()
        .any(|part| matches!(&***part, "." | ".."))
    {
        Some("most HTTP clients drop `.` and `..` from a path, so they cannot address this task")
    } else if spec.placement.is_some() && matches!(spec.target, Target::Queue(_)) {
        Some("`placement` has no effect on a queue task, which one worker receives")
    } else {
        None
    }
}

impl TaskView {
    /// Builds the view. Fails only if the task's stored spec cannot be decoded, which is an
    /// internal error on this node.
    pub fn new(task: &Task, shards: u16) -> Result<TaskView, Problem> {
        let spec = decode_spec(task)?;
        let retry = retry_dto(&spec.retry());
        let part_of = spec.next.part_of.clone();
        let warning = warning(task, &spec).map(Cow::Borrowed);
        let (on_success, on_failure) = follow_up_dtos(spec.next)?;
        Ok(TaskView {
            app: task.key.app.clone(),
            id: task.key.id.clone(),
            stage: task.stage.name().into(),
            due_at: task.due,
            attempt: task.fence.attempt,
            created_at: task.created,
            finished_at: task.finished,
            outcome: task.outcome.clone(),
            error: task.error.clone(),
            shard: task.shard(shards).0,
            owner: (task.owner != 0).then_some(task.owner),
            index: task.index,
            labels: spec.labels,
            target: target_dto(spec.target)?,
            retry,
            accept_timeout: spec.accept_timeout,
            expires_at: spec.expires_at,
            placement: spec.placement,
            on_success,
            on_failure,
            part_of,
            group: task.group.map(GroupView::from),
            successor: None,
            result: None,
            warning,
        })
    }
}

type FollowUpDtos = (Option<Box<TemplateDto>>, Option<Box<TemplateDto>>);

/// Converts the follow-up tasks into their request form, with secret headers masked.
pub fn follow_up_dtos(next: Next) -> Result<FollowUpDtos, Problem> {
    let convert =
        |follow_up: Option<Template>| follow_up.map(|t| template_dto(t).map(Box::new)).transpose();
    Ok((convert(next.on_success)?, convert(next.on_failure)?))
}

fn template_dto(template: Template) -> Result<TemplateDto, Problem> {
    let fault = |_| Problem::new(Kind::Fault, "cannot decode the stored follow-up task");
    let spec = Spec::decode(&template.spec).map_err(fault)?;
    let part_of = spec.next.part_of.clone();
    let waits_for = spec.next.waits_for;
    let (on_success, on_failure) = follow_up_dtos(spec.next)?;
    Ok(TemplateDto {
        app: template.app,
        id: template.id,
        delay: Some(template.delay),
        target: target_dto(spec.target)?,
        retry: spec.retry.as_ref().map(retry_dto),
        accept_timeout: spec.accept_timeout,
        labels: spec.labels,
        placement: spec.placement,
        on_success,
        on_failure,
        part_of,
        waits_for,
    })
}

/// Decodes the task's stored spec.
pub fn decode_spec(task: &Task) -> Result<Spec, Problem> {
    Spec::decode(&task.spec).map_err(|error| {
        tracing::error!(task = %task.key, %error, "cannot decode the stored task spec");
        Problem::new(Kind::Fault, "cannot decode the stored task")
    })
}

pub fn target_dto(target: Target) -> Result<TargetDto, Problem> {
    let timeout = Some(target.timeout());
    Ok(match target {
        Target::Http(target) => TargetDto {
            http: Some(http_dto(target)?),
            ..TargetDto::default()
        },
        Target::Handler(handled) => TargetDto {
            invoke: Some(handled.invoke),
            params: handled.params.map(raw_json).transpose()?,
            timeout,
            ..TargetDto::default()
        },
        Target::Queue(work) => {
            let payload = work.payload.map(raw_json).transpose()?;
            let (params, payload) = match work.invoke {
                Some(_) => (payload, None),
                None => (None, payload),
            };
            TargetDto {
                queue: Some(work.queue),
                key: work.key,
                priority: Some(work.priority),
                invoke: work.invoke,
                params,
                payload,
                timeout,
                ..TargetDto::default()
            }
        }
    })
}

/// Wraps stored JSON text so that it is serialised verbatim.
pub fn raw_json(text: String) -> Result<Box<RawValue>, Problem> {
    let fault = |_| Problem::new(Kind::Fault, "cannot parse the stored JSON");
    RawValue::from_string(text).map_err(fault)
}

pub fn http_dto(http: Http) -> Result<HttpDto, Problem> {
    let method = Some(http.method().to_owned());
    let timeout = http
        .timeout
        .unwrap_or(crate::model::limits::TIMEOUT_DEFAULT);
    let mut body_base64 = None;
    let url = http.called_url().into_owned();
    let body = match http.body {
        Body::Empty => None,
        Body::Bytes(bytes) => {
            body_base64 = Some(STANDARD.encode(bytes));
            None
        }
        Body::Text(text) => Some(serde_json::value::to_raw_value(&text)),
        Body::Json(text) => Some(RawValue::from_string(text)),
    };
    let body = body
        .transpose()
        .map_err(|_| Problem::new(Kind::Fault, "cannot parse the stored request body"))?;
    Ok(HttpDto {
        method,
        url,
        headers: mask_secrets(http.headers),
        body,
        body_base64,
        timeout: Some(timeout),
    })
}

pub fn mask_secrets(mut headers: BTreeMap<String, String>) -> BTreeMap<String, String> {
    for (name, value) in &mut headers {
        if is_secret(name) {
            *value = MASK.to_owned();
        }
    }
    headers
}

pub fn retry_dto(retry: &Retry) -> RetryDto {
    let backoff = match retry.backoff.as_ref().unwrap_or(&Backoff::DEFAULT) {
        Backoff::Fixed(span) => BackoffDto::Fixed(*span),
        Backoff::List(spans) => BackoffDto::List(spans.clone()),
        &Backoff::Linear { first, step, max } => BackoffDto::Linear { first, step, max },
        &Backoff::Exponential {
            first,
            factor_milli,
            max,
        } => BackoffDto::Exponential {
            first,
            factor: f64::from(factor_milli) / 1_000.0,
            max,
        },
    };
    RetryDto {
        attempts: Some(retry.attempts()),
        backoff: Some(backoff),
        jitter: Some(f64::from(retry.jitter_milli.unwrap_or(JITTER_DEFAULT_MILLI)) / 1_000.0),
        max_age: retry.max_age,
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::model::{Fence, Key, Seq, Stage};

    /// Builds the task that submitting `json` would create.
    pub fn task(json: &str) -> Task {
        let submission: crate::api::types::submission::Submission =
            serde_json::from_str(json).unwrap();
        let key = Key::new(&submission.app, submission.id.as_deref().unwrap_or("t")).unwrap();
        let (when, spec) = submission.split().unwrap();
        let spec = spec.encode();
        Task {
            seq: Seq(3),
            digest: Spec::digest(&spec, when),
            key,
            spec,
            stage: Stage::Scheduled,
            due: when.resolve(Time(1_000)),
            at: when.resolve(Time(1_000)),
            fence: Fence::default(),
            tries: 0,
            owner: 0,
            created: Time(1_000),
            finished: None,
            submitted: 1,
            index: 7,
            version: 1,
            outcome: None,
            error: None,
            ended: false,
            group: None,
        }
    }

    #[test]
    fn serialises_documented_fields() {
        let task = task(
            r#"{"app":"shop","id":"order-17","due_at":"1970-01-01T00:00:05Z","labels":{"order":"17"},
            "target":{"http":{"url":"http://a/","headers":{"Authorization":"s3cret","X":"y"},
            "body":{"n": 1.0}}}}"#,
        );
        let text = serde_json::to_string(&TaskView::new(&task, 64).unwrap()).unwrap();
        assert!(text.contains(r#""body":{"n": 1.0}"#), "{text}");
        assert!(!text.contains("s3cret"));
        let json: serde_json::Value = serde_json::from_str(&text).unwrap();
        let fields: Vec<_> = json
            .as_object()
            .unwrap()
            .keys()
            .map(String::as_str)
            .collect();
        let mut contract = [
            "app",
            "id",
            "stage",
            "due_at",
            "attempt",
            "created_at",
            "finished_at",
            "outcome",
            "error",
            "shard",
            "owner",
            "index",
            "labels",
            "target",
            "retry",
            "placement",
        ];
        contract.sort_unstable();
        assert_eq!(fields, contract);
        assert_eq!(json["due_at"], "1970-01-01T00:00:05.000Z");
        assert_eq!(json["shard"], 17);
        assert!(json["owner"].is_null());
        assert_eq!(json["target"]["http"]["method"], "POST");
        assert_eq!(json["target"]["http"]["headers"]["Authorization"], "***");
        assert_eq!(json["target"]["http"]["timeout"], "10s");
        assert_eq!(json["retry"]["attempts"], 3);
        assert_eq!(json["retry"]["jitter"], 0.1);
        assert_eq!(json["retry"]["backoff"]["exponential"]["max"], "10m");
    }

    #[test]
    fn binary_and_text_bodies_round_trip() {
        for (sent, field) in [
            (r#""body_base64":"AP8=""#, "body_base64"),
            (r#""body":"x\"y""#, "body"),
        ] {
            let json = format!(r#"{{"app":"a","target":{{"http":{{"url":"http://a",{sent}}}}}}}"#);
            let view = serde_json::to_value(TaskView::new(&task(&json), 64).unwrap()).unwrap();
            let expected: serde_json::Value = serde_json::from_str(&format!("{{{sent}}}")).unwrap();
            assert_eq!(view["target"]["http"][field], expected[field]);
        }
    }
}
