//! Records a node's new address in the membership, under its existing id.
//!
//! A node is identified by its data directory, not by its address. After a move its peers still
//! dial the old address, so the node hears from no leader. It therefore notifies every member that
//! it knows until its own membership shows the new address. `discovery.rs` handles peers
//! that have moved as well.

use openraft::ChangeMembers;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::MembershipManager;
use super::bootstrap::JoinRequest;
use super::change::change_members;
use super::error::{MembershipError, WipedNode};
use crate::model::NodeId;
use crate::raft::common::retry_timer::OUTCOME_TIMEOUT;
use crate::raft::consensus::member::Member;
use crate::rpc::{Hello, kind};

/// Delay between retries.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl MembershipManager {
    /// Announces this node's addresses until the membership matches them.
    pub(crate) async fn announce_address(self: Arc<Self>) {
        let ctx = &self.ctx;
        let replica = &self.replica;
        while let Some(join) = self.pending_addresses() {
            for id in replica.members().into_keys() {
                if id == ctx.node && replica.leader() != Some(id) {
                    continue;
                }
                let result = ctx.stop.run_until_cancelled(self.announce_to(id, &join));
                let Some(result) = result.await else { return };
                match result {
                    Ok(()) => {
                        tracing::info!(
                            peer = join.peer,
                            http = join.http,
                            "announced this node's new address"
                        );
                        break;
                    }
                    Err(error) => {
                        tracing::debug!(asked = id, "the new address is not recorded yet: {error}");
                    }
                }
            }
            #[allow(clippy::disallowed_methods)]
            // Retries until a peer responds and the change is replicated.
            let pause = tokio::time::sleep(RETRY_INTERVAL);
            if ctx.stop.run_until_cancelled(pause).await.is_none() {
                return;
            }
        }
    }

    async fn announce_to(&self, id: NodeId, join: &JoinRequest) -> Result<(), MembershipError> {
        if id == self.ctx.node {
            return self.record_address(join.clone()).await;
        }
        self.send_address(id, join).await
    }

    async fn send_address(&self, to: NodeId, join: &JoinRequest) -> Result<(), MembershipError> {
        let response = self
            .replica
            .request(to, kind::ADDRESS_CHANGE, join, OUTCOME_TIMEOUT);
        let result: Result<(), String> = response.await?;
        result.map_err(MembershipError::Remote)
    }

    /// Returns the addresses to announce, or `None` if they are already recorded or this node is
    /// not a member.
    fn pending_addresses(&self) -> Option<JoinRequest> {
        let mut members = self.replica.members();
        if members.is_empty() {
            // The membership is not loaded yet; keep trying.
            return Some(self.addresses(None));
        }
        let recorded = members.remove(&self.ctx.node)?;
        let join = self.addresses(Some(&recorded));
        ((&join.peer, &join.http) != (&recorded.peer, &recorded.http)).then_some(join)
    }

    /// Returns the addresses that this node should announce. A wildcard address such as `0.0.0.0`
    /// cannot be dialled, so the address in `recorded` is kept instead.
    fn addresses(&self, recorded: Option<&Member>) -> JoinRequest {
        let chosen = |configured: &str, recorded: Option<&String>| match recorded {
            Some(recorded) if !is_dialable(configured) => recorded.clone(),
            _ => configured.to_owned(),
        };
        JoinRequest {
            id: self.ctx.node,
            peer: chosen(&self.ctx.peer, recorded.map(|recorded| &recorded.peer)),
            http: chosen(&self.ctx.http, recorded.map(|recorded| &recorded.http)),
            incarnation: self.replica.client.me().incarnation,
            voter: true,
        }
    }

    /// Handles a member's address announcement: dials the new address from now on and records it in
    /// the membership.
    pub(crate) async fn handle_address_change(
        &self,
        hello: &Hello,
        join: JoinRequest,
    ) -> Result<(), MembershipError> {
        let id = join.id;
        let address = &join.peer;
        if id == hello.from && self.replica.client.set_discovered_address(id, address) {
            tracing::info!(node = id, address, "a peer announced a new address");
        }
        self.record_address(join).await
    }

    /// Records a member's addresses in the membership, through the leader.
    async fn record_address(&self, join: JoinRequest) -> Result<(), MembershipError> {
        let replica = &self.replica;
        let leader = (replica.leader()).ok_or(MembershipError::NoLeaderForAddressChange)?;
        if leader != self.ctx.node {
            // Forward to the leader once, without retrying. On failure, the node whose address
            // changed tries the other members itself.
            return self.send_address(leader, &join).await;
        }
        let raft = replica.raft().ok_or(MembershipError::NotRunning)?;
        let id = join.id;
        let recorded = replica.members().remove(&id);
        let recorded = recorded.ok_or(MembershipError::NotMember(id))?;
        if recorded.incarnation != join.incarnation {
            return Err(WipedNode(id).into());
        }
        if (&recorded.peer, &recorded.http) == (&join.peer, &join.http) {
            return Ok(());
        }
        let member = Member {
            peer: join.peer,
            http: join.http,
            incarnation: join.incarnation,
        };
        tracing::info!(
            node = id,
            from = recorded.peer,
            to = member.peer,
            "updating a member's address"
        );
        let change = ChangeMembers::SetNodes(BTreeMap::from([(id, member)]));
        let changed = change_members(raft, change, true).await?;
        changed.map_err(|e| Box::new(e).into())
    }
}

/// Returns whether peers can dial `address`: it is not empty, a wildcard or port 0.
fn is_dialable(address: &str) -> bool {
    match address.parse::<SocketAddr>() {
        Ok(address) => !address.ip().is_unspecified() && address.port() != 0,
        // Not an IP address, so treat it as a host name.
        Err(_) => !address.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_addresses_are_not_dialable() {
        for address in ["10.0.0.3:7500", "[::1]:7500", "node-3:7500"] {
            assert!(is_dialable(address), "{address}");
        }
        for address in ["0.0.0.0:7500", "[::]:7500", "127.0.0.1:0", ""] {
            assert!(!is_dialable(address), "{address}");
        }
    }
}
