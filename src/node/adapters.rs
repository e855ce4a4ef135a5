//! Adapters that give the executor access to the state and to the other nodes.

use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::Arc;

use crate::executor::signing::Keyring;
use crate::executor::{RemoteNodes, Settings, StateReader};
use crate::model::{Fence, NodeId, Seq};
use crate::queue::AttemptTracer;
use crate::raft::{LiveNodes, RemoteAttempt, RemoteResult, WeakCluster};
use crate::state::SharedState;

/// Callback for a fatal error.
pub(super) type FaultHandler = Arc<dyn Fn(String) + Send + Sync>;

/// Builds the functions through which the executor reads attempts from the replicated state. Each
/// read also refreshes the cached webhook signing keys in `keyring`.
///
/// A storage error is fatal, because an unreadable attempt must not be mistaken for a finished one.
pub(super) fn state_reader(
    state: &SharedState,
    node: NodeId,
    keyring: Arc<Keyring>,
    fault: FaultHandler,
) -> StateReader {
    let for_dispatch = state.clone();
    let for_open = state.clone();
    StateReader {
        dispatch: Box::new(move |ids| {
            let seqs = ids.iter().map(|(seq, _)| *seq);
            let found = for_dispatch.read_records(seqs, |state| {
                let look_up = |(seq, fence): &(Seq, Fence)| match state.dispatch(*seq, *fence) {
                    Ok(found) => found,
                    Err(e) => {
                        fault(e.to_string());
                        None
                    }
                };
                let found: Vec<_> = ids.iter().map(look_up).collect();
                let apps = found.iter().flatten().map(|attempt| &attempt.key.app);
                keyring.learn(apps, |name| state.memo(name));
                found
            });
            found.unwrap_or_else(|e| {
                fault(e.to_string());
                vec![None; ids.len()]
            })
        }),
        open_after: Box::new(move |after, limit| {
            for_open.read(|state| state.open_after(node, after, limit))
        }),
    }
}

/// Gives the executor access to the other nodes. The reference is weak because the cluster owns the
/// executor.
pub(super) struct RemoteNodesAdapter {
    pub cluster: WeakCluster,
    /// Whether the peers reach this node at a loopback address.
    pub share_host: bool,
}

impl RemoteNodes for RemoteNodesAdapter {
    fn cluster_view(&self) -> LiveNodes {
        self.cluster
            .upgrade()
            .map_or_else(LiveNodes::default, |c| c.live_nodes())
    }
    fn has_peers(&self) -> bool {
        self.cluster
            .upgrade()
            .is_some_and(|cluster| cluster.has_peers())
    }
    fn share_host(&self) -> bool {
        self.share_host
    }
    fn announce(&self, message: Vec<u8>) -> BoxFuture<'static, ()> {
        let cluster = self.cluster.upgrade();
        async move {
            if let Some(cluster) = cluster {
                cluster.announce(message).await;
            }
        }
        .boxed()
    }
    fn execute_remote(
        &self,
        node: NodeId,
        attempt: RemoteAttempt,
    ) -> BoxFuture<'static, RemoteResult> {
        let cluster = self.cluster.upgrade();
        async move {
            match cluster {
                Some(cluster) => cluster.remote_attempt(node, attempt).await,
                None => RemoteResult::Rejected("this node is stopping".into()),
            }
        }
        .boxed()
    }
}

/// Returns the hook that exports workers' attempts as spans, if a collector is configured.
pub(super) fn attempt_tracer(settings: &Settings) -> Option<Arc<dyn AttemptTracer>> {
    #[cfg(feature = "otlp")]
    return Some(settings.spans.clone()?);
    #[cfg(not(feature = "otlp"))]
    {
        let _ = settings;
        None
    }
}

#[cfg(feature = "otlp")]
mod queue_spans {
    use crate::executor::spans::{QueueAttempt, Spans};
    use crate::model::{AttemptEnd, Fence, Spec, Task, Work};
    use crate::queue::{AttemptTracer, GrantedTask};

    impl AttemptTracer for Spans {
        fn traceparent(&self, granted: &GrantedTask, work: &Work) -> Option<String> {
            let GrantedTask {
                ref key,
                seq,
                due,
                fence,
                ..
            } = *granted;
            self.worker_traceparent(QueueAttempt {
                key,
                seq,
                due,
                fence,
                work,
            })
        }

        fn attempt_ended(&self, task: &Task, fence: Fence, end: &AttemptEnd, error_type: &str) {
            let spec = Spec::decode(&task.spec).ok();
            if let Some(work) = spec.as_ref().and_then(|spec| spec.target.work()) {
                let Task {
                    ref key, seq, due, ..
                } = *task;
                self.export_queue_attempt(
                    QueueAttempt {
                        key,
                        seq,
                        due,
                        fence,
                        work,
                    },
                    end,
                    error_type,
                );
            }
        }
    }
}
