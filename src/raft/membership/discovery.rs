//! Finds members whose recorded addresses are out of date.
//!
//! A single node that moves announces itself (`address_change.rs`). If all nodes move at once, as
//! containers do, none can reach another, so there is no leader to record the change. Unreachable
//! members are therefore also probed at the addresses in `--cluster` or `--join`. A node that
//! responds has proved the cluster secret, and its id and incarnation identify the member.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::MembershipManager;
use super::bootstrap::fetch_status;
use super::origin::Origin;

/// Delay between probing rounds.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

impl MembershipManager {
    /// Probes for unreachable members until shutdown.
    pub(crate) async fn discover_peers(self: Arc<Self>, origin: Origin) {
        let configured: Vec<String> = match &origin {
            Origin::Alone => return,
            Origin::Listed(list) => {
                let others = list.iter().filter(|(id, _)| **id != self.ctx.node);
                others.map(|(_, address)| address.clone()).collect()
            }
            Origin::Join(address) => vec![address.clone()],
        };
        let mut logged = false;
        loop {
            #[allow(clippy::disallowed_methods)]
            // Paces the probes; members are often unreachable briefly.
            let pause = tokio::time::sleep(PROBE_INTERVAL);
            if self.ctx.stop.run_until_cancelled(pause).await.is_none() {
                return;
            }
            let candidates = self.probe_addresses(&configured);
            let members = self.replica.members();
            let is_new = |address: &String| members.values().all(|member| member.peer != *address);
            if candidates.iter().any(is_new) && !std::mem::replace(&mut logged, true) {
                tracing::info!(
                    named = ?candidates,
                    "--cluster or --join lists addresses that belong to no known member; \
                     unreachable members will be probed there too"
                );
            }
            let unreachable = |id| !self.peers.is_reachable(id);
            if !members.into_keys().any(unreachable) {
                continue;
            }
            for address in candidates {
                let probe = self.probe(&address);
                if self.ctx.stop.run_until_cancelled(probe).await.is_none() {
                    return;
                }
            }
        }
    }

    /// Returns the addresses at which to look for unreachable members: those in the configuration
    /// or the membership, except any at which another member responds. Members may have swapped
    /// addresses, so the recorded address of this node or of an unreachable one is a candidate too.
    fn probe_addresses(&self, configured: &[String]) -> Vec<String> {
        let members = self.replica.members();
        if members.is_empty() {
            return Vec::new();
        }
        let mut addresses: BTreeSet<String> = configured.iter().cloned().collect();
        addresses.extend(members.values().map(|member| member.peer.clone()));
        for (id, member) in &members {
            if *id != self.ctx.node && self.peers.is_reachable(*id) {
                addresses.remove(&self.replica.client.resolve(*id, &member.peer));
            }
        }
        addresses.remove(&self.ctx.peer);
        addresses.into_iter().collect()
    }

    /// Identifies the node at `address` and, if it is an unreachable member, dials it there from
    /// now on.
    async fn probe(&self, address: &str) {
        let Ok(peer) = fetch_status(&self.replica.client, 0, address).await else {
            return;
        };
        let id = peer.node;
        let known = self.replica.incarnation_of(peer.node);
        if id == self.ctx.node || known != Ok(Some(peer.incarnation)) {
            return;
        }
        if !self.peers.is_reachable(id) && self.replica.client.set_discovered_address(id, address) {
            tracing::info!(node = id, address, "found a member at a new address");
        }
    }
}
