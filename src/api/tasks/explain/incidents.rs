//! Summarises failures and delays across all tasks in a time window, grouped by target and cause.

use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use utoipa::ToSchema;

use super::phrases::{DelayCause, ExecutorKind, describe_result, shard_move_reason};
use crate::api::tasks::explain::attempt_lateness;
use crate::api::types::lenient::unbounded_span;
use crate::api::types::wording::{display_principal, display_text};
use crate::executor::UNSENT_CAUSE;
use crate::executor::target_of;
use crate::model::limits::LATE_AFTER;
use crate::model::{NodeId, Row, RowKind, Snooze, Span, Spec, Stage, Time};
use crate::queue::RELEASE_CAUSE;
use crate::raft::{ClusterEvent, REMOTE_ATTEMPT_CAUSE};
use crate::scheduler::WATCHDOG_CAUSE;
use crate::state::TaskHistory;

/// Maximum number of groups reported, largest first.
const MAX_REPORTED_GROUPS: usize = 20;
/// Maximum number of distinct failure groups tracked. A limit is needed because every delivery may
/// fail with a different error text.
const GROUPS_MAX: usize = 1_000;
/// Number of example tasks per incident group.
const MAX_EXAMPLES: usize = 3;

/// What went wrong with an attempt.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Incident {
    Failed(Arc<str>),
    Late(DelayCause),
    Redispatched(Arc<str>),
    /// Due, but not started yet.
    Waiting,
}

#[derive(Debug, Default)]
struct IncidentGroup {
    attempts: usize,
    /// The number of failures whose task was changed afterwards. Only its current target is stored.
    before_change: usize,
    first: Time,
    last: Time,
    /// The longest delay among the late attempts.
    worst: Span,
    /// The number of affected tasks by current state: `[done, dead or cancelled, unfinished]`.
    tasks: [usize; 3],
    examples: Vec<String>,
}

/// An incident: attempts with the same target that had the same problem.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = TroubleView)]
pub struct IncidentView {
    /// The kind of problem: `failed`, `late`, `moved` (redispatched) or `waits` (due but not
    /// started).
    pub trouble: Cow<'static, str>,
    /// The attempts' target: `scheme://host:port` or `handler:bean.method`. For purged tasks, whose
    /// target is no longer known, it names their application instead.
    pub target: String,
    pub cause: String,
    pub attempts: usize,
    pub first: Time,
    pub last: Time,
    /// The maximum delay among these attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    #[serde(default, deserialize_with = "unbounded_span")]
    pub worst: Option<Span>,
    /// The `app/id` of some affected tasks.
    pub examples: Vec<String>,
}

/// Accumulates the incidents in a time window.
#[derive(Debug)]
pub struct IncidentCollector {
    from: Time,
    to: Time,
    groups: BTreeMap<(String, Incident), IncidentGroup>,
    /// The number of attempts that ended in the window.
    ended: usize,
    /// The number of attempts that ended in the window without any problem.
    healthy: usize,
}

impl IncidentCollector {
    pub fn new(from: Time, to: Time) -> IncidentCollector {
        IncidentCollector {
            from,
            to,
            groups: BTreeMap::new(),
            ended: 0,
            healthy: 0,
        }
    }

    /// Adds the incidents from one task's history.
    pub fn add(&mut self, history: &TaskHistory) {
        let TaskHistory { task, rows, .. } = history;
        let spec = Spec::decode(&task.spec).ok().filter(|_| !history.purged);
        let executor = ExecutorKind::from_spec(spec.as_ref());
        let target = spec.and_then(|spec| target_of(&spec.target));
        let target = target.unwrap_or_else(|| format!("application {}", task.key.app));
        let mut found: Vec<(Incident, Time, Span)> = Vec::new();
        for (row, lateness) in attempt_lateness(task, rows) {
            if !self.in_window(row) {
                continue;
            }
            let before = found.len();
            if lateness.total() > LATE_AFTER {
                let incident = Incident::Late(lateness.main_cause());
                found.push((incident, lateness.started, lateness.total()));
            }
            if failed(row)
                && let Some(end) = row.end.as_deref()
            {
                let error = describe_result(end, executor);
                found.push((Incident::Failed(error.into()), row.at, Span::ZERO));
            }
            self.ended += 1;
            self.healthy += usize::from(found.len() == before);
        }
        for row in rows.iter().filter(|row| self.in_window(row)) {
            if row.kind == RowKind::Redispatched {
                let cause = row.by.as_deref().unwrap_or_default();
                found.push((Incident::Redispatched(cause.into()), row.at, Span::ZERO));
            } else if failed(row) && row.end.is_none() {
                let error = row.error.clone().unwrap_or_else(|| "it failed".into());
                found.push((Incident::Failed(error), row.at, Span::ZERO));
            }
        }
        let is_waiting = task.stage == Stage::Triggered && task.at.plus(LATE_AFTER) < self.to;
        if is_waiting && task.at >= self.from {
            found.push((Incident::Waiting, task.at, Span::ZERO));
        }
        let may_edit = |row: &&Row| matches!(row.kind, RowKind::Changed | RowKind::Run);
        let changed = rows.iter().rfind(may_edit).map_or(Time(0), |row| row.at);
        let mut seen: Vec<Incident> = Vec::new();
        for (incident, at, late) in found {
            let has_capacity = self.groups.len() < GROUPS_MAX;
            let key = (target.clone(), incident.clone());
            let key = if has_capacity || self.groups.contains_key(&key) {
                key
            } else {
                (target.clone(), Incident::Failed("for other reasons".into()))
            };
            let group = self.groups.entry(key).or_insert_with(|| IncidentGroup {
                first: at,
                ..IncidentGroup::default()
            });
            group.attempts += 1;
            group.before_change +=
                usize::from(at <= changed && matches!(incident, Incident::Failed(_)));
            (group.first, group.last) = (group.first.min(at), group.last.max(at));
            group.worst = group.worst.max(late);
            if seen.contains(&incident) {
                continue;
            }
            seen.push(incident);
            let status = match task.stage {
                Stage::Done => 0,
                Stage::Dead | Stage::Cancelled => 1,
                _ => 2,
            };
            group.tasks[status] += 1;
            if group.examples.len() < MAX_EXAMPLES {
                group.examples.push(task.key.to_string());
            }
        }
    }

    fn in_window(&self, row: &Row) -> bool {
        (self.from..=self.to).contains(&row.at)
    }

    /// Returns the summary sentences and the incident groups, largest first.
    pub fn into_report(self) -> (Vec<String>, Vec<IncidentView>) {
        let mut groups: Vec<_> = self.groups.into_iter().collect();
        groups.sort_by_key(|(_, group)| std::cmp::Reverse(group.attempts));
        let more = groups.split_off(groups.len().min(MAX_REPORTED_GROUPS));
        let reported = groups.iter();
        let mut sentences: Vec<String> = reported
            .map(|((target, incident), group)| group.sentence(target, incident))
            .collect();
        if !more.is_empty() {
            let attempts: usize = more.iter().map(|(_, group)| group.attempts).sum();
            sentences.push(format!(
                "Not shown: {} with {} other kinds of problem.",
                pluralise(attempts, "attempt"),
                more.len()
            ));
        }
        sentences.push(match (self.ended, self.healthy) {
            (0, _) => "No attempt ended in this period.".to_owned(),
            (ended, healthy) if ended == healthy && sentences.is_empty() => {
                format!(
                    "No problems: {} ended in this period, all on time and successful.",
                    pluralise(ended, "attempt")
                )
            }
            (ended, healthy) => format!(
                "Of {} that ended in this period, {healthy} started on time and succeeded.",
                pluralise(ended, "attempt")
            ),
        });
        let view =
            |((target, incident), group): ((String, Incident), IncidentGroup)| IncidentView {
                trouble: incident.name().into(),
                target,
                cause: incident.cause(),
                attempts: group.attempts,
                first: group.first,
                last: group.last,
                worst: (group.worst > Span::ZERO).then_some(group.worst),
                examples: group.examples,
            };
        (sentences, groups.into_iter().map(view).collect())
    }
}

fn failed(row: &Row) -> bool {
    matches!(row.kind, RowKind::Retry | RowKind::Dead | RowKind::Expired) && !Snooze::is_row(row)
}

/// Formats a count with its noun: `1 attempt`, `2 attempts`.
fn pluralise(count: usize, noun: &str) -> String {
    match count {
        1 => format!("1 {noun}"),
        _ => format!("{count} {noun}s"),
    }
}

impl Incident {
    fn name(&self) -> &'static str {
        match self {
            Incident::Failed(_) => "failed",
            Incident::Late(_) => "late",
            Incident::Redispatched(_) => "moved",
            Incident::Waiting => "waits",
        }
    }

    fn cause(&self) -> String {
        match self {
            Incident::Failed(error) => display_text(error).into_owned(),
            Incident::Late(delay) => delay.reason().to_owned(),
            Incident::Redispatched(cause) => redispatch_reason(cause).to_owned(),
            Incident::Waiting => "not started yet".to_owned(),
        }
    }
}

/// Describes why an attempt was taken from its node or worker and dispatched again.
fn redispatch_reason(cause: &str) -> &str {
    match cause {
        WATCHDOG_CAUSE => "the watchdog found that a dispatch was lost",
        RELEASE_CAUSE => "a worker released its lease",
        UNSENT_CAUSE => "their node could not send the request",
        REMOTE_ATTEMPT_CAUSE => "the remote executor did not respond",
        other => shard_move_reason(other).unwrap_or(other),
    }
}

impl IncidentGroup {
    fn sentence(&self, target: &str, incident: &Incident) -> String {
        let attempts = pluralise(self.attempts, "attempt");
        let cause = incident.cause();
        let summary = match incident {
            Incident::Failed(_) => format!("{attempts} failed {}: {cause}.", self.time_range()),
            Incident::Late(_) if self.attempts == 1 => {
                format!(
                    "{attempts} started {} late {}: {cause}.",
                    self.worst,
                    self.time_range()
                )
            }
            Incident::Late(_) => format!(
                "{attempts} started late {}, by up to {}, mainly because {cause}.",
                self.time_range(),
                self.worst
            ),
            Incident::Redispatched(_) => {
                format!(
                    "{attempts} had to be redispatched {}, because {cause}.",
                    self.time_range()
                )
            }
            Incident::Waiting => format!(
                "{attempts} became due {}, but {} {cause}; run `explain` on a task to see why.",
                self.time_range(),
                if self.attempts == 1 { "has" } else { "have" }
            ),
        };
        let [done, dead, open] = self.tasks;
        let statuses = [
            (done, "done"),
            (dead, "dead or cancelled"),
            (open, "unfinished"),
        ];
        let statuses = statuses.into_iter().filter(|(count, _)| *count > 0);
        let statuses: Vec<String> = statuses.map(|(n, label)| format!("{n} {label}")).collect();
        let doubt = match self.before_change {
            0 => String::new(),
            n => format!(
                " {} came before a change or a manual retry, and may have had another target.",
                pluralise(n, "attempt")
            ),
        };
        format!(
            "{target}: {summary}{doubt} Affected tasks now: {}. For example {}.",
            statuses.join(", "),
            self.examples.join(", ")
        )
    }

    fn time_range(&self) -> String {
        if self.first == self.last {
            format!("at {}", self.first)
        } else {
            format!("from {} to {}", self.first, self.last)
        }
    }
}

/// Formats node IDs as `node 1` or `nodes 1, 2 and 3`.
fn list_nodes(nodes: &BTreeSet<NodeId>) -> String {
    let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    match ids.as_slice() {
        [] => "no node".to_owned(),
        [only] => format!("node {only}"),
        [rest @ .., last] => format!("nodes {} and {last}", rest.join(", ")),
    }
}

/// Describes cluster events, one sentence each. Shard moves from the same node with the same cause
/// are combined.
pub fn describe_cluster_events(events: &[(Time, ClusterEvent)]) -> Vec<String> {
    let mut moves: BTreeMap<(NodeId, &str), (Time, BTreeSet<NodeId>)> = BTreeMap::new();
    let mut sentences: Vec<(Time, String)> = Vec::new();
    for (at, event) in events {
        let sentence = match event {
            ClusterEvent::Assigned { from, to, cause } => {
                let moved = moves.entry((*from, &**cause));
                moved.or_insert((*at, BTreeSet::new())).1.insert(*to);
                continue;
            }
            ClusterEvent::LeaderElected { node, term } => format!(
                "At {at} node {node} became the leader (term {term}); the cluster briefly could \
                 not commit writes before that."
            ),
            ClusterEvent::Paused { app, reason, by } => {
                let reason = reason
                    .as_deref()
                    .map(|reason| format!(", reason: {reason}"));
                let reason = reason.unwrap_or_default();
                let by = display_principal(by);
                format!("At {at} {by} paused the application {app}{reason}.")
            }
            ClusterEvent::Resumed { app, by } => {
                let by = display_principal(by);
                format!("At {at} {by} resumed the application {app}.")
            }
        };
        sentences.push((*at, sentence));
    }
    for ((from, cause), (at, to)) in moves {
        let to = list_nodes(&to);
        let sentence = match cause {
            _ if from == 0 => format!("At {at} {to} received the first shards."),
            "start" => {
                format!("At {at} node {from} was restarted; {to} took over its shards.")
            }
            "lease" => {
                format!("At {at} node {from} missed its heartbeats; {to} took over its shards.")
            }
            "drain" => {
                format!("At {at} node {from} was shut down or drained; {to} took over its shards.")
            }
            _ => format!("At {at} {to} took over some shards of node {from} to balance the load."),
        };
        sentences.push((at, sentence));
    }
    sentences.sort_by_key(|(at, _)| *at);
    sentences
        .into_iter()
        .map(|(_, sentence)| sentence)
        .collect()
}
