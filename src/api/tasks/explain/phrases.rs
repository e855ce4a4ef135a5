//! Phrases shared by the plain-language explanations of tasks: why an attempt was late, how it
//! ended, and who made a change.

use std::cmp::Ordering;

use crate::api::types::wording::{display_principal, display_text, with_message};
use crate::model::{AttemptEnd, Defer, Paused, Rate, Recall, Row, Span, Spec, Target, Time, Wait};
use crate::raft::LiveNodes;

/// Lateness up to this is normal for a healthy cluster, and is not broken down by cause.
const ON_TIME: Span = Span::millis(20);

/// The timestamps from which an attempt's lateness is broken down by cause.
pub struct LatenessBreakdown {
    pub due: Time,
    pub submitted: Time,
    /// When the attempt was first dispatched to a node.
    pub first_dispatched: Option<Time>,
    /// When the attempt was dispatched to the node that executed it.
    pub triggered: Option<Time>,
    /// If the attempt was taken from the first node that it was dispatched to and dispatched again,
    /// the reason.
    pub redispatch_cause: RedispatchCause,
    /// Why the attempt was not dispatched as soon as it was due.
    pub trigger_delay: DelayCause,
    pub started: Time,
    pub queued: Span,
    /// Why the attempt was queued.
    pub queue_delay: DelayCause,
}

/// Why an attempt was redispatched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RedispatchCause {
    /// The task's shard moved to another node.
    ShardMoved,
    /// The node that was asked to deliver the attempt for another node never responded.
    NoResponse,
    /// The node could not get the request to the receiver.
    Unsent,
    /// The worker released its lease on the task.
    Released,
    Lost,
    /// Its endpoint or queue was reconfigured, or the cluster was upgraded.
    PolicyChanged,
    /// It was blocked, and gave its room to other flows.
    Deferred,
}

/// A cause of delay between an attempt's due time and its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DelayCause {
    Submitted,
    Uncommitted,
    /// Earlier tasks for the same destination had not started yet.
    Backlog,
    /// The task was due and waiting when it was changed. The history does not show what it waited for.
    Changed,
    /// The task was a successor, and waited for the attempt before it.
    Predecessor,
    /// No worker leased the task.
    Unleased,
    Redispatched(RedispatchCause),
    Queued(Wait),
    Node,
}

impl DelayCause {
    /// Returns the cause as a phrase to put after the length of the delay, such as `in the queue of
    /// its target` after `2s`.
    pub fn phrase(self) -> &'static str {
        match self {
            DelayCause::Submitted => "because it was submitted late",
            DelayCause::Uncommitted => "until its trigger was committed",
            DelayCause::Changed => "waiting for its target until it was changed",
            DelayCause::Predecessor => "until the previous attempt had ended",
            DelayCause::Unleased => "until a worker leased it",
            DelayCause::Backlog => "in the backlog of its target",
            DelayCause::Redispatched(RedispatchCause::PolicyChanged) => {
                "until it was dispatched under a new policy"
            }
            DelayCause::Redispatched(RedispatchCause::Deferred) => {
                "while its key or target was blocked"
            }
            DelayCause::Redispatched(RedispatchCause::ShardMoved) => "until its shard had moved",
            DelayCause::Redispatched(RedispatchCause::Unsent) => {
                "until it was redispatched because its node could not send the request"
            }
            DelayCause::Redispatched(RedispatchCause::NoResponse) => {
                "until it was redispatched because the remote executor did not respond"
            }
            DelayCause::Redispatched(RedispatchCause::Released) => "until its worker released it",
            DelayCause::Redispatched(RedispatchCause::Lost) => "until the watchdog redispatched it",
            DelayCause::Queued(Wait::Turn) => "in the queue of its target",
            DelayCause::Queued(Wait::Breaker) => {
                "in the queue of its target, whose circuit breaker was open"
            }
            DelayCause::Queued(Wait::Paused) => "because its application or endpoint was paused",
            DelayCause::Queued(Wait::Node) => "until an eligible node was available",
            DelayCause::Node => "on the node that executed it",
        }
    }

    /// Returns a clause that follows "because", for one attempt or several, worded for readers who
    /// do not know about shards.
    pub fn reason(self) -> &'static str {
        match self {
            DelayCause::Submitted => "the due time had already passed at submission",
            DelayCause::Uncommitted => {
                "the cluster was slow to commit: it briefly had no leader, or its disks were slow"
            }
            DelayCause::Redispatched(RedispatchCause::ShardMoved) => {
                "another node had to take over first"
            }
            DelayCause::Redispatched(RedispatchCause::NoResponse) => {
                "the remote executor did not respond"
            }
            DelayCause::Redispatched(RedispatchCause::Released) => "a worker released its lease",
            DelayCause::Redispatched(RedispatchCause::Unsent) => {
                "a node could not send the request"
            }
            DelayCause::Redispatched(RedispatchCause::Lost) => "an earlier dispatch was lost",
            DelayCause::Redispatched(RedispatchCause::PolicyChanged) => {
                "the delivery policy changed"
            }
            DelayCause::Redispatched(RedispatchCause::Deferred) => "the key or target was blocked",
            DelayCause::Changed => "the task waited for its target until it was changed",
            DelayCause::Predecessor => "an attempt for an earlier submit had not ended",
            DelayCause::Unleased => "no worker was free, or the queue was paused or at a limit",
            DelayCause::Backlog => "the target had a backlog of earlier tasks",
            DelayCause::Queued(Wait::Turn) => {
                "the target had reached a concurrency or rate limit, or lacked credentials"
            }
            DelayCause::Queued(Wait::Breaker) => {
                "deliveries to the target had failed too often, so its circuit breaker was open"
            }
            DelayCause::Queued(Wait::Paused) => "the application or endpoint was paused",
            DelayCause::Queued(Wait::Node) => "no eligible node was available",
            DelayCause::Node => "the executing node was busy",
        }
    }
}

impl LatenessBreakdown {
    /// Returns how late the attempt started; zero if it never started.
    pub fn total(&self) -> Span {
        self.started.since(self.due)
    }

    /// Returns the cause that accounts for the most delay.
    pub fn main_cause(&self) -> DelayCause {
        let longest = self.causes().into_iter().max_by_key(|(span, _)| *span);
        longest.map_or(DelayCause::Node, |(_, delay)| delay)
    }

    /// Returns a sentence such as `Attempt 1 started 1s late: 800ms because …`.
    pub fn sentence(&self, attempt: u32) -> String {
        if self.started.0 == 0 {
            return format!("Attempt {attempt} was never sent.");
        }
        let late = self.total();
        if late == Span::ZERO {
            return format!("Attempt {attempt} started on time.");
        }
        if late <= ON_TIME {
            return format!("Attempt {attempt} started {late} after it was due.");
        }
        let causes: Vec<String> = self
            .causes()
            .into_iter()
            .filter(|(span, _)| span.0 > 0)
            .map(|(span, delay)| format!("{span} {}", delay.phrase()))
            .collect();
        format!(
            "Attempt {attempt} started {late} late: {}.",
            causes.join(", ")
        )
    }

    /// Attributes each part of the time from due to start to one cause. The parts add up to the
    /// total lateness.
    fn causes(&self) -> [(Span, DelayCause); 5] {
        let clamp = |time: Time| time.clamp(self.due, self.started);
        let submitted = clamp(self.submitted);
        let first_dispatched = clamp(self.first_dispatched.unwrap_or(self.due)).max(submitted);
        let triggered = clamp(self.triggered.unwrap_or(first_dispatched)).max(first_dispatched);
        let rest = self.started.since(triggered);
        let queued = self.queued.min(rest);
        [
            (submitted.since(self.due), DelayCause::Submitted),
            (first_dispatched.since(submitted), self.trigger_delay),
            (
                triggered.since(first_dispatched),
                DelayCause::Redispatched(self.redispatch_cause),
            ),
            (queued, self.queue_delay),
            (Span(rest.0 - queued.0), DelayCause::Node),
        ]
    }
}

/// If no live node has registered the handler `name`, returns a sentence that tells the user that
/// the task is waiting for one.
pub fn explain_handler(name: &str, view: &LiveNodes) -> Option<String> {
    if view.live.iter().any(|node| node.handlers.contains(name)) {
        return None;
    }
    let nodes: Vec<String> = view.live.iter().map(|n| n.node.to_string()).collect();
    let nodes = match nodes.len() {
        0 => "no node is live".to_owned(),
        1 => format!("the only live node is {}", nodes[0]),
        _ => format!("the live nodes are {}", nodes.join(", ")),
    };
    Some(format!(
        "No live node has the handler `{name}`: {nodes}. The task waits until a node registers it."
    ))
}

/// Returns the closing sentence for a waiting task whose application is paused.
pub fn explain_pause(app: &str, paused: &Paused) -> String {
    let reason = match &paused.reason {
        Some(reason) => format!(", reason: {reason}"),
        None => String::new(),
    };
    format!(
        "Its application {app} was paused at {} by {} (log index {}){reason}; the task runs once \
         the application is resumed.",
        paused.at,
        display_principal(&paused.by),
        paused.index
    )
}

/// Formats the offset of `at` from `due`, such as `5ms before it was due`.
pub fn relative_to(at: Time, due: Time, reference: &str) -> String {
    match at.cmp(&due) {
        Ordering::Less => format!("{} before {reference}", due.since(at)),
        Ordering::Equal => format!("exactly when {reference}"),
        Ordering::Greater => format!("{} after {reference}", at.since(due)),
    }
}

/// Describes why shards moved. Returns `None` if `cause` is not that of a shard move.
pub fn shard_move_reason(cause: &str) -> Option<&'static str> {
    match cause {
        "start" => Some("a node was restarted"),
        "lease" => Some("a node missed its heartbeats"),
        "drain" => Some("a node was shut down or drained"),
        "balance" => Some("shards were rebalanced"),
        Recall::CAUSE => Some("its delivery policy changed or the cluster was upgraded"),
        Defer::CAUSE => Some("it could not start yet, and other keys or receivers were waiting"),
        _ => None,
    }
}

/// Returns a sentence such as `Attempt 1 ended at …: HTTP 503, busy; the receiver took 30ms.`
pub fn describe_attempt_end(row: &Row, end: &AttemptEnd, executor: ExecutorKind) -> String {
    let result = describe_result(end, executor);
    let subject = match executor {
        // Without a response, the request may never have reached the receiver, so say "the attempt
        // took" instead of "the receiver took".
        ExecutorKind::Receiver if end.status == 0 => "attempt",
        _ => executor.name(),
    };
    let took = end.ended.since(end.started);
    format!(
        "Attempt {} ended at {}: {result}; the {subject} took {took}.",
        row.fence.attempt, end.ended
    )
}

/// What executes an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExecutorKind {
    Receiver,
    Handler,
    Worker,
}

impl ExecutorKind {
    /// Determines from the task's target whether an HTTP receiver, a handler or a worker executes
    /// it. Assumes `Receiver` if the task's definition is unavailable.
    pub fn from_spec(spec: Option<&Spec>) -> ExecutorKind {
        match spec.map(|spec| &spec.target) {
            Some(Target::Handler(_)) => ExecutorKind::Handler,
            Some(Target::Queue(_)) => ExecutorKind::Worker,
            _ => ExecutorKind::Receiver,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            ExecutorKind::Receiver => "receiver",
            ExecutorKind::Handler => "handler",
            ExecutorKind::Worker => "worker",
        }
    }
}

/// Formats an attempt's result, such as `HTTP 503, busy`.
pub fn describe_result(end: &AttemptEnd, executor: ExecutorKind) -> String {
    let handler = executor != ExecutorKind::Receiver;
    let status = match end.status {
        200 if handler => String::from("done"),
        _ if handler => String::new(),
        0 => String::from("no response"),
        status => format!("HTTP {status}"),
    };
    let result = match end.error.as_deref().map(display_text) {
        None => status,
        // If the error text already starts with the HTTP status, do not repeat the status.
        Some(error) if error.starts_with(&status) => error.into_owned(),
        Some(error) => format!("{status}, {error}"),
    };
    with_message(&result, end.message().as_deref())
}

/// Returns a suffix such as ` by the API token`, or an empty string if the history entry has no
/// principal.
pub fn by_suffix(row: &Row) -> String {
    row.by
        .as_deref()
        .map_or(String::new(), |by| format!(" by {}", display_principal(by)))
}

/// Lists the limits that are set, each followed by `scope`.
pub(super) fn describe_limits(
    rate: Option<Rate>,
    concurrency: Option<u32>,
    ordered: bool,
    scope: &str,
) -> Vec<String> {
    let limits = [
        rate.map(|rate| format!("a rate of {rate}{scope}")),
        concurrency.map(|limit| format!("a concurrency of {limit}{scope}")),
        ordered.then(|| format!("strict order{scope}")),
    ];
    limits.into_iter().flatten().collect()
}
