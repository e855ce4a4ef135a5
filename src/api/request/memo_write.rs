//! Compare-and-swap for the resources that are stored as memos: tokens, signing keys, queues,
//! calendars, endpoints, notification rules, bridges and cluster settings.

use super::ApiState;
use super::memo_limits::MemoLimitRejection;
use super::outcome::into_outcome;
use crate::api::types::problem::{Kind, Problem};
use crate::model::{KeepMemo, MemoKind, Outcome, Refusal};
use crate::raft::{Busy, Cluster, ProposalClass};

/// Maximum compare-and-swap attempts for an update. After that, the caller has to retry.
const MAX_CAS_ATTEMPTS: usize = 5;

/// A write that takes effect only if the memo has not changed since it was read.
pub struct MemoWrite {
    name: String,
    version: u64,
    text: Option<String>,
}

/// What [`ApiState::update_memo`] does if another request has written the entry first.
#[derive(Clone, Copy, Debug)]
pub enum OnConflict {
    Fail,
    /// Starts over. The last conflict is the error.
    Retry,
    /// Starts over. The error names this kind of resource.
    RetryAs(&'static str),
}

impl MemoWrite {
    /// `version` is the version that was read, or 0 if there was none. A `text` of `None` deletes
    /// the entry.
    pub fn new(name: impl Into<String>, version: u64, text: Option<String>) -> MemoWrite {
        let name = name.into();
        MemoWrite {
            name,
            version,
            text,
        }
    }

    /// Returns the entry's new version, which is the log index of the write.
    ///
    /// # Errors
    /// [`Kind::Contended`] if the entry has been written since it was read, and [`Kind::Invalid`]
    /// if the write would exceed a limit.
    pub async fn commit(self, cluster: &Cluster) -> Result<u64, Problem> {
        let write = MemoLimitRejection {
            kind: MemoKind::of(&self.name),
            bytes: self.text.as_ref().map_or(0, String::len),
            is_new: self.version == 0,
        };
        let memo = KeepMemo {
            name: self.name.into(),
            if_version: self.version,
            text: self.text.map(Into::into),
        };
        let mut results = cluster
            .propose(ProposalClass::Outcome, vec![memo.into()])
            .await;
        let committed = results.pop().unwrap_or(Err(Busy::Unknown))?;
        if committed.outcome != Outcome::Refused(Refusal::MemosFull) {
            return into_outcome(Ok(committed)).map(|(index, _)| index);
        }
        // The rejection does not say which limit was reached, but the state at that index does.
        cluster
            .unless_blocked(cluster.wait_applied(committed.index))
            .await;
        let state = cluster.state();
        let detail =
            state.read(|state| write.describe(state.level(), state.memo_count(write.kind)));
        Err(Problem {
            detail,
            ..Problem::from_refusal(&Refusal::MemosFull, committed.index)
        })
    }
}

impl ApiState {
    /// Reads, modifies and writes a resource. `prepare` catches up with the leader, reads the
    /// resource, and returns the write, if one is needed, and a value for the response. It runs
    /// again after a conflict, so it must not change the state itself.
    ///
    /// Returns the log index of the write, or 0 if there was none, and that value.
    pub(crate) async fn update_memo<T, F>(
        &self,
        on_conflict: OnConflict,
        prepare: impl Fn() -> F,
    ) -> Result<(u64, T), Problem>
    where
        F: Future<Output = Result<(Option<MemoWrite>, T), Problem>>,
    {
        let mut attempts = 0;
        loop {
            let (write, value) = prepare().await?;
            let Some(write) = write else {
                return Ok((0, value));
            };
            let conflict = match write.commit(self.cluster()?).await {
                Err(problem) if problem.kind == Kind::Contended => problem,
                result => return Ok((result?, value)),
            };
            attempts += 1;
            match on_conflict {
                OnConflict::Retry | OnConflict::RetryAs(_) if attempts < MAX_CAS_ATTEMPTS => {}
                OnConflict::Fail | OnConflict::Retry => return Err(conflict),
                OnConflict::RetryAs(resource) => {
                    let detail =
                        format!("too many concurrent updates to this {resource}; try again later");
                    return Err(Problem::new(Kind::Contended, detail));
                }
            }
        }
    }
}
