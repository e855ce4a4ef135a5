//! The conditions by which a list selects tasks.

use std::collections::BTreeSet;

use super::flows::EndpointFilter;
use crate::model::limits::PAGE_EXAMINED_MAX;
use crate::model::{
    Key, Mistake, RoutingFields, Shard, Spec, Stage, Task, Ticket, Time, mask_message,
};
use crate::state::apply::State;
use crate::state::store::StoreResult;

/// Selects the tasks of a list.
#[derive(Clone, Debug, Default)]
pub struct TaskFilter {
    pub app: Option<String>,
    /// If `app` is not set: only tasks of these applications.
    pub among_apps: Option<BTreeSet<String>>,
    pub stage: Option<Stage>,
    pub labels: Vec<(String, String)>,
    /// Inclusive lower bound on the due time.
    pub due_from: Option<Time>,
    /// Exclusive upper bound on the due time.
    pub due_to: Option<Time>,
    /// Only tasks whose next attempt is due before this time and is not known to have started.
    pub next_attempt_to: Option<Time>,
    /// Only tasks in this shard, given as (shard, total number of shards).
    pub shard: Option<(Shard, u16)>,
    /// Only unfinished tasks.
    pub unfinished_only: bool,
    /// Only dead or retrying tasks whose error belongs to this group of similar errors; see
    /// [`Mistake::id`].
    pub error_group: Option<u64>,
    /// Only tasks whose receiver's message has this `message_group`.
    pub message_group: Option<u64>,
    /// Only tasks that have this text, given in lower case, in their id, a label's value, their error
    /// or their receiver's message.
    pub search: Option<String>,
    /// Only the runs of this schedule.
    pub schedule: Option<String>,
    /// Only tasks whose target is this worker queue.
    pub queue: Option<String>,
    /// Only tasks that this endpoint covers. Requires `app`.
    pub endpoint: Option<EndpointFilter>,
    /// Only tasks that have not changed after this log index.
    pub unchanged_since: Option<u64>,
    /// Ends a page after about this many records, if that is below the usual limit.
    pub examined_max: Option<usize>,
}

/// Identifies the receivers' messages that differ only in their ids. `error` is that of the task.
pub(crate) fn message_group(message: Option<&str>, error: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(mask_message(message.unwrap_or_default(), error).as_bytes())
}

impl State {
    /// Returns whether a task matches every condition of `filter` except those on its application.
    pub(crate) fn matches(&self, filter: &TaskFilter, task: &Task) -> StoreResult<bool> {
        if !filter.matches_record(task) {
            return Ok(false);
        }
        let error = task.error.as_deref().unwrap_or_default();
        let has = |text: &str, part: &str| text.to_lowercase().contains(part);
        let missing = filter.search.as_deref().filter(|part| {
            let values = Spec::labels_of(&task.spec)
                .into_iter()
                .map(|(_, value)| value);
            !([&*task.key.id, error].into_iter().chain(values)).any(|text| has(text, part))
        });
        if missing.is_none() && filter.message_group.is_none() {
            return Ok(true);
        }
        let message = self.message_of(task)?;
        let message = message.as_deref();
        Ok(
            missing.is_none_or(|part| message.is_some_and(|message| has(message, part)))
                && (filter.message_group).is_none_or(|id| id == message_group(message, error)),
        )
    }
}

impl TaskFilter {
    pub(super) fn page_budget(&self) -> usize {
        self.examined_max
            .unwrap_or(usize::MAX)
            .clamp(1, PAGE_EXAMINED_MAX)
    }

    /// Decides the conditions that need no history.
    pub(crate) fn matches_record(&self, task: &Task) -> bool {
        let labelled = || {
            let labels = Spec::labels_of(&task.spec);
            let has = |name: &str, value: &str| labels.contains(&(name, value));
            self.labels.iter().all(|(name, value)| has(name, value))
        };
        let has_failed = matches!(task.stage, Stage::Dead | Stage::Retrying);
        self.stage.is_none_or(|stage| stage == task.stage)
            && self.due_from.is_none_or(|from| from <= task.due)
            && self.due_to.is_none_or(|to| task.due < to)
            && self
                .next_attempt_to
                .is_none_or(|to| TaskFilter::awaits_attempt_before(task, to))
            && self
                .shard
                .is_none_or(|(shard, total)| task.shard(total) == shard)
            && !(self.unfinished_only && task.stage.is_final())
            && (self.error_group).is_none_or(|id| has_failed && Mistake::of(task).id() == id)
            && (self.schedule.as_deref()).is_none_or(|id| {
                RoutingFields::of(&task.spec).is_some_and(|fields| fields.schedule == Some(id))
            })
            && (self.queue.as_deref())
                .is_none_or(|queue| Ticket::of(&task.spec).is_some_and(|of| of.queue == queue))
            && (self.endpoint.as_ref()).is_none_or(|endpoint| endpoint.covers(task))
            && self.unchanged_since.is_none_or(|index| task.index <= index)
            && (self.labels.is_empty() || labelled())
    }

    /// Whether the task's next attempt is due before `time` and is not known to have started.
    pub(crate) fn awaits_attempt_before(task: &Task, time: Time) -> bool {
        (task.stage.is_waiting() || task.stage == Stage::Triggered) && task.at < time
    }

    pub(super) fn matches_app(&self, key: &Key) -> bool {
        self.selects_app(&key.app)
    }

    /// Returns whether tasks of `app` can match.
    pub fn selects_app(&self, app: &str) -> bool {
        match &self.app {
            Some(only) => only == app,
            None => (self.among_apps.as_ref()).is_none_or(|apps| apps.contains(app)),
        }
    }

    /// Returns where a list continues after meeting `key`, whose application is not selected.
    pub(super) fn next_app_after(&self, key: &Key) -> Option<Key> {
        let apps = self.among_apps.as_ref().filter(|_| self.app.is_none())?;
        let next = apps.iter().find(|app| app.as_str() > &*key.app)?;
        Some(first_key_of(next))
    }

    /// Returns a key that sorts just before all keys of the selected application.
    pub(super) fn start_key(&self) -> Option<Key> {
        self.app.as_deref().map(first_key_of)
    }
}

fn first_key_of(app: &str) -> Key {
    Key {
        app: app.into(),
        id: "".into(),
    }
}
