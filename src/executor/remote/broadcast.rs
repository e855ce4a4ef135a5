//! Merges the results of a broadcast attempt, which runs once on each of several nodes, into one
//! outcome event.

use std::sync::Arc;

use crate::executor::AttemptId;
use crate::executor::outcome::truncate;
use crate::model::limits::{ANSWER_KEPT_BYTES, ERROR_BYTES_MAX};
use crate::model::{Accepted, AttemptEnd, Done, Failed, LogEvent, NodeId, Span, Time, Verdict};

/// The result of a broadcast attempt on one node.
pub(in crate::executor) enum BroadcastPart {
    Ended(LogEvent),
    /// The node reported no outcome. Either it could not start the attempt in time, or it did not
    /// respond. In the latter case it may have started the attempt.
    Failed(String),
    /// The node reported no outcome for this reason, and is no longer live.
    Left(String),
}

/// One node's result of a broadcast attempt, converted into a common form so that all nodes'
/// results can be merged.
struct NodeOutcome {
    node: NodeId,
    end: AttemptEnd,
    /// `None` if the attempt succeeded on this node.
    verdict: Option<Verdict>,
    accepted: bool,
}

fn node_outcome(node: NodeId, part: BroadcastPart) -> NodeOutcome {
    let failed = |reason: &str| AttemptEnd {
        error: Some(reason.into()),
        ..AttemptEnd::default()
    };
    let (end, verdict, accepted) = match part {
        BroadcastPart::Ended(LogEvent::Done(e)) => (e.end, None, false),
        BroadcastPart::Ended(LogEvent::Accepted(e)) => (e.end, None, true),
        BroadcastPart::Ended(LogEvent::Failed(e)) => (e.end, Some(e.verdict), false),
        BroadcastPart::Ended(_) => (failed("it answered something else"), Some(RETRY), false),
        BroadcastPart::Failed(reason) | BroadcastPart::Left(reason) => {
            (failed(&reason), Some(RETRY), false)
        }
    };
    NodeOutcome {
        node,
        end,
        verdict,
        accepted,
    }
}

const RETRY: Verdict = Verdict::Retry {
    not_before: Span::ZERO,
};

/// Merges the per-node results into one outcome event.
///
/// * A node that has left is ignored, because a retry would not include it either. If all have
///   left, nothing was delivered and the attempt fails.
/// * If any node failed, the attempt fails: permanently if every failure is permanent, otherwise
///   with the longest requested retry delay.
/// * Otherwise it is accepted (to be completed later) if any node's delivery was.
/// * Otherwise it is done.
pub(in crate::executor) fn merge_outcomes(
    (seq, fence): AttemptId,
    node: NodeId,
    mut parts: Vec<(NodeId, BroadcastPart)>,
    (started, now): (Time, Time),
) -> LogEvent {
    let has_left = |part: &BroadcastPart| matches!(part, BroadcastPart::Left(_));
    if !parts.iter().all(|(_, part)| has_left(part)) {
        parts.retain(|(_, part)| !has_left(part));
    }
    let parts: Vec<NodeOutcome> = parts
        .into_iter()
        .map(|(node, part)| node_outcome(node, part))
        .collect();
    let verdict = parts
        .iter()
        .filter_map(|part| part.verdict)
        .reduce(merge_verdicts);
    let first_failure = parts.iter().find(|part| part.verdict.is_some());
    let representative = first_failure.or(parts.first());
    // The error already names the nodes, and a failed task is searched by the receiver's message.
    let failure_body = parts
        .iter()
        .filter(|part| part.verdict.is_some())
        .find_map(|part| part.end.answer.clone().filter(|body| !body.is_empty()));
    let end = AttemptEnd {
        started,
        ended: now.max(started),
        status: representative.map_or(0, |part| part.end.status),
        queued: parts
            .iter()
            .map(|part| part.end.queued)
            .max()
            .unwrap_or_default(),
        error: verdict.map(|_| join_errors(&parts)),
        waited_for: representative
            .map(|part| part.end.waited_for)
            .unwrap_or_default(),
        answer: Some(failure_body.unwrap_or_else(|| join_statuses(&parts))),
    };
    match verdict {
        Some(verdict) => Failed {
            seq,
            fence,
            node,
            verdict,
            end,
        }
        .into(),
        None if parts.iter().any(|part| part.accepted) => Accepted {
            seq,
            fence,
            node,
            end,
        }
        .into(),
        None => Done {
            seq,
            fence,
            node,
            end,
        }
        .into(),
    }
}

fn merge_verdicts(one: Verdict, other: Verdict) -> Verdict {
    match (one, other) {
        (Verdict::Retry { not_before: a }, Verdict::Retry { not_before: b }) => Verdict::Retry {
            not_before: a.max(b),
        },
        (Verdict::Retry { not_before }, _) | (_, Verdict::Retry { not_before }) => {
            Verdict::Retry { not_before }
        }
        _ => Verdict::Final,
    }
}

fn join_errors(parts: &[NodeOutcome]) -> Arc<str> {
    let failed = parts.iter().filter(|part| part.verdict.is_some());
    let lines = failed.map(|part| {
        let reason = part.end.error.as_deref().unwrap_or("failed");
        format!("node {}: {reason}", part.node)
    });
    truncate(&lines.collect::<Vec<_>>().join("; "), ERROR_BYTES_MAX)
}

fn join_statuses(parts: &[NodeOutcome]) -> Arc<str> {
    let lines = parts.iter().map(|part| match part.end.status {
        0 => format!("node {}: no answer", part.node),
        status => format!("node {}: HTTP {status}", part.node),
    });
    truncate(&lines.collect::<Vec<_>>().join("; "), ANSWER_KEPT_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Fence, Seq};

    fn end(status: u16, error: Option<&str>) -> AttemptEnd {
        AttemptEnd {
            status,
            error: error.map(Into::into),
            ..AttemptEnd::default()
        }
    }

    fn done(node: NodeId) -> (NodeId, BroadcastPart) {
        let seq = Seq(1);
        let fence = Fence::default();
        let end = end(200, None);
        let done = Done {
            seq,
            fence,
            node,
            end,
        };
        (node, BroadcastPart::Ended(done.into()))
    }

    fn failed(node: NodeId, verdict: Verdict) -> (NodeId, BroadcastPart) {
        let failed = Failed {
            seq: Seq(1),
            fence: Fence::default(),
            node,
            verdict,
            end: end(500, Some("HTTP 500")),
        };
        (node, BroadcastPart::Ended(failed.into()))
    }

    fn merge(parts: Vec<(NodeId, BroadcastPart)>) -> LogEvent {
        merge_outcomes((Seq(1), Fence::default()), 1, parts, (Time(5), Time(9)))
    }

    #[test]
    fn succeeds_only_if_every_node_succeeds() {
        let LogEvent::Done(e) = merge(vec![done(1), done(2)]) else {
            panic!("all were done")
        };
        assert_eq!(
            e.end.answer.as_deref(),
            Some("node 1: HTTP 200; node 2: HTTP 200")
        );
        assert_eq!(
            (e.end.started, e.end.ended, e.end.error),
            (Time(5), Time(9), None)
        );

        let later = Verdict::Retry {
            not_before: Span(7),
        };
        let lost = (3, BroadcastPart::Failed("it has fallen silent".into()));
        let LogEvent::Failed(e) = merge(vec![done(1), failed(2, later), lost]) else {
            panic!("two have failed")
        };
        assert_eq!((e.verdict, e.end.status), (later, 500));
        let error = e.end.error.unwrap();
        assert_eq!(&*error, "node 2: HTTP 500; node 3: it has fallen silent");
    }

    #[test]
    fn ignores_nodes_that_left_unless_all_did() {
        let left = |node| (node, BroadcastPart::Left("it is draining".into()));
        let LogEvent::Done(e) = merge(vec![left(1), done(2)]) else {
            panic!("the remaining node was done")
        };
        assert_eq!(e.end.answer.as_deref(), Some("node 2: HTTP 200"));

        let LogEvent::Failed(e) = merge(vec![left(1)]) else {
            panic!("no node has delivered")
        };
        assert_eq!(e.verdict, RETRY);
        assert_eq!(e.end.error.as_deref(), Some("node 1: it is draining"));
    }

    #[test]
    fn final_only_if_every_failure_is_final() {
        for (other, verdict) in [(Verdict::Final, Verdict::Final), (RETRY, RETRY)] {
            let LogEvent::Failed(e) =
                merge(vec![failed(1, Verdict::Final), done(2), failed(3, other)])
            else {
                panic!("two have failed")
            };
            assert_eq!(e.verdict, verdict);
        }
    }
}
