//! The JSON form of a change feed event: a CloudEvent (version 1.0.2).

use serde::{Deserialize, Deserializer, Serialize, de};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::tasks::history::{TaskHistoryEvent, event_view};
use crate::api::types::lenient::FieldReader;
use crate::api::types::task_view::TaskView;
use crate::feed::FeedPosition;
use crate::model::{News, Spec, Task, Time};
use crate::raft::Cluster;

/// Returns the cluster ID in hex. A cluster restored from a backup has a new ID.
pub fn cluster_id(cluster: &Cluster) -> String {
    format!("{:032x}", cluster.id())
}

/// A change feed event, or a bookmark that only reports the feed position, in CloudEvents format.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct FeedEvent {
    #[schema(example = "1.0")]
    pub specversion: Cow<'static, str>,
    /// The cluster ID and feed position, separated by `/`. Bookmarks and resets add their kind.
    pub id: String,
    pub source: String,
    /// The event type, such as `horolog.task.done.v1`, where `done` is the event kind.
    #[schema(example = "horolog.task.done.v1")]
    pub r#type: String,
    /// The task's `app/id`, or the schedule's ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    #[schema(value_type = String)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// The feed position. It is the same on every node and sorts lexicographically.
    pub sequence: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<FeedData>,
}

/// The payload of a change feed event. For a task, it holds what happened and the task's state
/// afterwards.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct FeedData {
    #[serde(flatten)]
    pub event: Option<TaskHistoryEvent>,
    #[serde(flatten)]
    pub state: Option<FeedTaskState>,
    #[serde(flatten)]
    pub notice: Option<FeedNoticeData>,
    /// The full task, if requested with `payload=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskView>,
    /// The oldest change feed position that can still be read. Only set in a reset event, which
    /// tells the client that the events at its requested position are no longer retained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest: Option<String>,
}

impl<'de> Deserialize<'de> for FeedData {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<FeedData, D::Error> {
        let mut fields = FieldReader::deserialize(from)?;
        let task = fields.field("task").map_err(de::Error::custom)?;
        let oldest = fields.field("oldest").map_err(de::Error::custom)?;
        let state: Option<FeedTaskState> = fields.flatten("state").ok();
        // Only try `FeedNoticeData` (a schedule or application change) if this is not a task event. Its
        // only required field is `by`, so a task event could otherwise be mistaken for one.
        let notice = fields.flatten("notice").ok().filter(|_| state.is_none());
        Ok(FeedData {
            event: fields.flatten("event").ok(),
            state,
            notice,
            task,
            oldest,
        })
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = TaskState)]
pub struct FeedTaskState {
    #[schema(value_type = String)]
    pub app: Arc<str>,
    #[schema(value_type = String)]
    pub id: Arc<str>,
    pub stage: Cow<'static, str>,
    pub due_at: Time,
    pub created_at: Time,
    pub finished_at: Option<Time>,
    #[schema(value_type = Option<String>)]
    pub outcome: Option<Arc<str>>,
    pub labels: BTreeMap<String, String>,
}

/// The payload of a feed event about a change to a schedule or an application.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = NoticeData)]
pub struct FeedNoticeData {
    /// The schedule's version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    #[schema(value_type = Option<String>)]
    pub reason: Option<Arc<str>>,
    #[schema(value_type = String)]
    pub by: Arc<str>,
}

impl FeedEvent {
    fn without_data(cluster: &str, position: FeedPosition, kind: &str) -> FeedEvent {
        FeedEvent {
            specversion: "1.0".into(),
            id: format!("{cluster}/{position}"),
            source: format!("/horolog/{cluster}"),
            r#type: format!("horolog.{kind}.v1"),
            subject: None,
            time: None,
            sequence: position.to_string(),
            data: None,
        }
    }

    /// Creates an event about the feed itself. A change may have the same position, so the id
    /// includes the kind.
    fn marker(cluster: &str, position: FeedPosition, kind: &str) -> FeedEvent {
        FeedEvent {
            id: format!("{cluster}/{position}/{kind}"),
            ..FeedEvent::without_data(cluster, position, &format!("feed.{kind}"))
        }
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// Creates a bookmark event, which tells the client that it has received every matching event
    /// up to `position`.
    pub fn bookmark(cluster: &str, position: FeedPosition) -> FeedEvent {
        FeedEvent::marker(cluster, position, "bookmark")
    }

    /// Creates a reset event, which tells the client that the events at its requested position are
    /// no longer retained, and that the stream continues from position `now`.
    pub fn reset(cluster: &str, now: FeedPosition, oldest: FeedPosition) -> FeedEvent {
        let data = FeedData {
            oldest: Some(oldest.to_string()),
            ..FeedData::default()
        };
        FeedEvent {
            data: Some(data),
            ..FeedEvent::marker(cluster, now, "reset")
        }
    }

    /// Converts an internal change feed event into its JSON form. If `shards` is set to the
    /// cluster's shard count, the full task is included too.
    pub fn new(
        cluster: &str,
        position: FeedPosition,
        news: &News,
        shards: Option<u16>,
    ) -> FeedEvent {
        let (kind, subject, data) = match news {
            News::Task(change) => {
                let (task, row) = &**change;
                let data = FeedData {
                    event: Some(event_view(row)),
                    ..task_data(task, shards)
                };
                (format!("task.{}", news.kind()), task.key.to_string(), data)
            }
            News::Retired(change) => {
                let data = task_data(&change.0, shards);
                (
                    format!("task.{}", news.kind()),
                    change.0.key.to_string(),
                    data,
                )
            }
            News::Notice(notice) => {
                let data = FeedNoticeData {
                    version: notice.version,
                    reason: notice.reason.clone(),
                    by: notice.by.clone(),
                };
                let data = FeedData {
                    notice: Some(data),
                    ..FeedData::default()
                };
                (news.kind().to_owned(), notice.name.to_string(), data)
            }
        };
        FeedEvent {
            subject: Some(subject),
            time: Some(news.at()),
            data: Some(data),
            ..FeedEvent::without_data(cluster, position, &kind)
        }
    }
}

/// Reduces an event's id to `CLUSTER/POSITION`, from which a node of any release can resume.
pub(super) fn without_kind(id: &str) -> &str {
    let stripped = id
        .strip_suffix("/bookmark")
        .or_else(|| id.strip_suffix("/reset"));
    stripped.unwrap_or(id)
}

fn task_data(task: &Task, shards: Option<u16>) -> FeedData {
    let labels = Spec::labels_of(&task.spec).into_iter();
    let state = FeedTaskState {
        app: task.key.app.clone(),
        id: task.key.id.clone(),
        stage: task.stage.name().into(),
        due_at: task.due,
        created_at: task.created,
        finished_at: task.finished,
        outcome: task.outcome.clone(),
        labels: labels
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
    };
    FeedData {
        state: Some(state),
        // Omit the task if its stored definition cannot be decoded. `TaskView::new` logs the error.
        task: shards.and_then(|shards| TaskView::new(task, shards).ok()),
        ..FeedData::default()
    }
}
