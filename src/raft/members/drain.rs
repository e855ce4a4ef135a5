//! A node without work: drained by an operator, or about to stop.

use std::time::Duration;

use super::Roster;
use crate::model::NodeId;
use crate::raft::peer::kinds;

/// A node that drains is awaited so long; it goes on draining when nobody waits any more.
const DRAIN_WITHIN: Duration = Duration::from_secs(10);
/// Whoever passes a request on waits a little longer than the one who does it.
const AND_BACK: Duration = Duration::from_secs(1);

impl Roster {
    /// Has a node give its shards away and take no more, or lets it take some again. Returns when
    /// it owns none, or at once.
    ///
    /// # Errors
    /// Says why not, and what to do.
    pub(crate) async fn drain(&self, node: NodeId, drain: bool) -> Result<(), String> {
        if node == self.here.node {
            return self.drain_here(drain).await;
        }
        if !self.replica.members().contains_key(&node) {
            return Err(format!("node {node} is not in this cluster"));
        }
        let within = DRAIN_WITHIN + AND_BACK;
        let asked = self.replica.ask(node, kinds::DRAIN, &drain, within);
        let drained: Result<(), String> = asked.await.map_err(|e| e.to_string())?;
        drained?;
        if drain {
            self.sees(|members| !members.replica.owns_shards(node))
                .await;
        }
        Ok(())
    }

    /// The node's own part.
    pub(crate) async fn drain_here(&self, drain: bool) -> Result<(), String> {
        self.own.drain(drain);
        tracing::info!(drain, "asked to own nothing");
        self.nodes.speak();
        if !drain {
            return Ok(());
        }
        let owns_nothing = tokio::time::timeout(DRAIN_WITHIN, self.owns_nothing());
        owns_nothing.await.map_err(|_| {
            "it still owns shards: is there another node that can take them? It goes on trying"
                .into()
        })
    }

    /// This node is about to stop; returns when it owns nothing, or when nobody is there who could take
    /// its shards.
    pub(crate) async fn resign(&self) {
        self.own.leave();
        self.nodes.speak();
        let nobody_takes = async {
            while self.someone_takes() {
                #[allow(clippy::disallowed_methods)] // The others come and go without an event.
                tokio::time::sleep(self.here.timing.heartbeat()).await;
            }
        };
        tokio::select! {
            () = self.owns_nothing() => {}
            () = nobody_takes => {}
        }
    }

    /// Whether another voter is there that does not resign itself.
    fn someone_takes(&self) -> bool {
        let (now, lease) = (self.here.now(), self.here.timing.owner_lease());
        let (me, registry) = (self.here.node, &self.nodes.registry);
        let others = self.replica.voters().into_iter().filter(|id| *id != me);
        let takes = |id: NodeId| {
            let heard = registry.silent_for(id, now);
            let facts = registry.facts(id);
            heard.is_some_and(|silent| silent < lease) && facts.is_some_and(|(f, _)| !f.resigns)
        };
        others.into_iter().any(takes)
    }

    /// Whether a node that owns no shards any more has ended what it had begun, as far as this one
    /// knows.
    pub(super) fn has_nothing_open(&self, node: NodeId) -> bool {
        let state = &self.replica.state;
        state.read(|state| state.strays(node).is_empty())
    }

    /// Returns when this node owns no shard, as far as it knows.
    async fn owns_nothing(&self) {
        let mut applied = self.replica.folded.applied.subscribe();
        let is_own = |(owner, _): &(NodeId, u64)| *owner == self.here.node;
        while self.nodes.current_owners().await.iter().any(is_own) {
            // A stalled node applies nothing, and has to poll.
            let _ = tokio::time::timeout(self.here.timing.heartbeat(), applied.changed()).await;
        }
    }
}
