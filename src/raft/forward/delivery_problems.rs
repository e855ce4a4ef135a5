//! Asks every live node why its deliveries are delayed. Circuit breakers, pacing and cached
//! credentials are not replicated, and the node that serves a request need not deliver anything.

use bincode::{Decode, Encode};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Forwarder;
use crate::model::{Key, NodeId, Task};
use crate::raft::common::target_health::{DeliveryHold, TargetProblem};
use crate::rpc::kind;
use crate::state::ActiveEndpoint;

/// A node that takes longer is left out, because the result only adds detail to a response.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The endpoints and the task to report on.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct ProblemQuery {
    pub app: Arc<str>,
    pub endpoints: Vec<Arc<str>>,
    pub task: Option<Key>,
}

/// One node's response to a [`ProblemQuery`].
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(crate) struct DeliveryProblems {
    /// Why deliveries wait for credentials, by endpoint.
    pub credentials: BTreeMap<Arc<str>, String>,
    /// Why deliveries to the task's target are delayed.
    pub target: Option<TargetProblem>,
}

impl Forwarder {
    /// Returns the responses of those `nodes` that respond in time and support the query.
    pub(crate) async fn delivery_problems(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        query: &ProblemQuery,
    ) -> BTreeMap<NodeId, DeliveryProblems> {
        let ask = |node: NodeId| async move {
            if node == self.ctx.node {
                return Some((node, self.local_delivery_problems(query)));
            }
            let response = (self.replica).request(node, kind::DELIVERY_PROBLEMS, query, TIMEOUT);
            Some((node, response.await.ok()?))
        };
        let responses = futures::future::join_all(nodes.map(ask)).await;
        responses.into_iter().flatten().collect()
    }

    /// Returns the holds on those `nodes` that respond in time and support the query: all of them, or
    /// only those on one task.
    pub(crate) async fn delivery_holds(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        task: &Option<Key>,
    ) -> BTreeMap<NodeId, Vec<DeliveryHold>> {
        let ask = |node: NodeId| async move {
            if node == self.ctx.node {
                return Some((node, self.local_delivery_holds(task)));
            }
            let response = self
                .replica
                .request(node, kind::DELIVERY_HOLDS, task, TIMEOUT);
            Some((node, response.await.ok()?))
        };
        let responses = futures::future::join_all(nodes.map(ask)).await;
        responses.into_iter().flatten().collect()
    }

    pub(crate) fn local_delivery_holds(&self, task: &Option<Key>) -> Vec<DeliveryHold> {
        let Some(key) = task else {
            return self.executor.holds();
        };
        let found = self.task_with_endpoint(key);
        Vec::from_iter(found.and_then(|(task, endpoint)| self.executor.hold_of(&task, endpoint)))
    }

    fn task_with_endpoint(&self, key: &Key) -> Option<(Task, Option<Arc<ActiveEndpoint>>)> {
        let state = &self.replica.state;
        let task = self
            .ctx
            .value_or_fail(state.read(|state| state.task(key)))?;
        let endpoint = state.read(|state| state.endpoint_for(&task).cloned());
        Some((task, endpoint))
    }

    pub(crate) fn local_delivery_problems(&self, query: &ProblemQuery) -> DeliveryProblems {
        let app = &query.app;
        let state = &self.replica.state;
        let credentials = query.endpoints.iter().filter_map(|name| {
            let endpoint = state.read(|state| state.endpoint(app, name).cloned())?;
            Some((
                name.clone(),
                self.executor.credentials_error(app, &endpoint)?,
            ))
        });
        let target = query.task.as_ref().and_then(|key| {
            let (task, endpoint) = self.task_with_endpoint(key)?;
            self.executor.target_problem(&task, endpoint)
        });
        DeliveryProblems {
            credentials: credentials.collect(),
            target,
        }
    }
}
