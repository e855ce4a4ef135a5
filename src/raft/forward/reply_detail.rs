//! Leaves out of the leader's reply to a forwarded proposal what the forwarding node does not need.
//!
//! From `Level::SCALE` on, the high four bits of the class byte of a `ProposeRequest` say how much
//! detail the reply must have. Earlier releases leave them at zero and get the full reply.

use crate::model::{Handling, LogEvent, Outcome};
use crate::raft::proposal::queue::ProposalClass;
use crate::raft::proposal::result::ProposalResult;

/// How much of each task a reply contains. The numbers are part of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplyDetail {
    Full = 0,
    /// A new task has an empty spec, because the forwarding node has just sent it.
    WithoutNewSpecs = 1,
    /// `Outcome::Counted` replaces each task: 1 if the event created the task, 0 otherwise.
    Counts = 2,
}

impl ReplyDetail {
    /// Returns the class byte of a request.
    pub(super) fn encode_with(self, class: ProposalClass) -> u8 {
        (self as u8) << 4 | class as u8
    }

    /// The inverse of [`ReplyDetail::encode_with`].
    pub(super) fn decode(byte: u8) -> Option<(ReplyDetail, ProposalClass)> {
        let detail = match byte >> 4 {
            0 => ReplyDetail::Full,
            1 => ReplyDetail::WithoutNewSpecs,
            2 => ReplyDetail::Counts,
            _ => return None,
        };
        Some((detail, ProposalClass::from_number(byte & 0xf)?))
    }

    /// Reduces results to this level of detail.
    pub(super) fn reduce(self, results: &mut [ProposalResult]) {
        for result in results {
            if let ProposalResult::Committed { outcome, .. } = result
                && let Outcome::Task { new, task } = outcome
            {
                match self {
                    ReplyDetail::WithoutNewSpecs if *new => task.spec = Default::default(),
                    ReplyDetail::Full | ReplyDetail::WithoutNewSpecs => {}
                    ReplyDetail::Counts => {
                        let count = u32::from(*new);
                        let more = false;
                        *outcome = Outcome::Counted { count, more };
                    }
                }
            }
        }
    }
}

/// Gives each new task in `results` the spec of the event that created it.
pub(super) fn restore_specs(
    mut results: Vec<ProposalResult>,
    events: &[LogEvent],
) -> Vec<ProposalResult> {
    for (result, event) in results.iter_mut().zip(events) {
        if let ProposalResult::Committed { outcome, .. } = result
            && let Outcome::Task { new: true, task } = outcome
            && let Handling::NewTask { submit, .. } = event.properties().handling
        {
            task.spec = submit.spec.clone();
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Key, LogBatch, Submit, Time, When, encode};
    use crate::state::{MemoryStore, State};

    const SPEC: [u8; 1_000] = [0; 1_000];

    /// Returns a new submit, its repeat and a conflicting one, with their results.
    fn submits() -> (Vec<LogEvent>, Vec<ProposalResult>) {
        let events = [1, 1, 2].map(|digest| {
            LogEvent::from(Submit {
                key: Key::new("shop", "a").unwrap(),
                when: When::At(Time(9)),
                spec: SPEC.into(),
                digest: [digest; 16],
                by: "test".into(),
            })
        });
        let batch = LogBatch {
            stamp: Time(1),
            now: Time(1),
            events: events.to_vec(),
        };
        let outcomes = State::new(Box::<MemoryStore>::default()).apply(7, batch, &mut Vec::new());
        let committed = |outcome| ProposalResult::Committed { index: 7, outcome };
        (events.into(), outcomes.into_iter().map(committed).collect())
    }

    #[test]
    fn spec_of_new_task_is_left_out_and_restored() {
        let (events, mut results) = submits();
        let full = encode(&results);
        ReplyDetail::Full.reduce(&mut results);
        assert_eq!(encode(&results), full);
        ReplyDetail::WithoutNewSpecs.reduce(&mut results);
        assert_eq!(encode(&results).len(), full.len() - SPEC.len());
        assert_eq!(encode(&restore_specs(results, &events)), full);
    }

    #[test]
    fn counts_replace_tasks_but_not_rejections() {
        let (_, mut results) = submits();
        ReplyDetail::Counts.reduce(&mut results);
        let outcomes = results.into_iter().map(|result| match result {
            ProposalResult::Committed { index: 7, outcome } => outcome,
            other => panic!("{other:?}"),
        });
        let counted = |count| Outcome::Counted { count, more: false };
        let refused = Outcome::Refused(crate::model::Refusal::Content);
        assert_eq!(Vec::from_iter(outcomes), [counted(1), counted(0), refused]);
    }

    #[test]
    fn class_byte_is_stable() {
        for (detail, byte) in [
            (ReplyDetail::Full, 0x04),
            (ReplyDetail::WithoutNewSpecs, 0x14),
            (ReplyDetail::Counts, 0x24),
        ] {
            let class = ProposalClass::Submit;
            assert_eq!(detail.encode_with(class), byte);
            assert_eq!(ReplyDetail::decode(byte), Some((detail, class)));
        }
        assert_eq!(ReplyDetail::decode(0x34), None);
        assert_eq!(ReplyDetail::decode(0x05), None);
    }
}
