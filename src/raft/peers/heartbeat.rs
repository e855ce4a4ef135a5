//! Heartbeats between all members. They carry soft state (clocks, load, state hashes and dispatch
//! leases) outside the log, so that an idle cluster writes nothing.
//!
//! Neither side takes the state lock, so a slow log entry or query cannot cost a node its lease.

use bincode::{Decode, Encode};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::Peers;

use super::liveness::LivenessLog;
use super::node_report::NodeReport;
use crate::bugs::{self, Bug};
use crate::model::{Level, NodeId};
use crate::raft::common::control_loop::ticker;
use crate::raft::common::timing::TimingProfile;
use crate::raft::consensus::member::Member;
use crate::rpc::{CallError, kind};

/// Text in the fatal error with which a node stops after being removed from its cluster. The CLI
/// looks for it and exits with a distinct status, because restarting will not help.
pub const REMOVED: &str = "is no longer a member of its cluster";
/// How long a removed node keeps running to finish in-flight requests, which may include its own
/// removal. It starts no attempts, because the leader no longer renews its dispatch lease.
const REMOVAL_GRACE: Duration = Duration::from_secs(2);

/// Timeout for small control requests to a peer.
pub(super) const CONTROL_TIMEOUT: Duration = Duration::from_secs(1);

/// A heartbeat request or response.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Heartbeat {
    pub(crate) report: NodeReport,
    /// Tells the requester that it was removed from the cluster. In a leader's response to a
    /// non-member, this is the leader's term; otherwise it is 0.
    pub(crate) removed_in: u64,
    /// The sender's wall clock in microseconds.
    pub(crate) wall_us: u64,
    /// In a request: the sender wants a dispatch lease. In a response: the sender is the leader and
    /// has a quorum.
    pub(crate) wants_lease_or_leads: bool,
    /// Set in a response that grants a dispatch lease: how many microseconds ago the leader last
    /// confirmed its quorum. The lease counts from that moment.
    pub(crate) lease_age_us: Option<u64>,
}

impl Peers {
    /// Pings every peer, and checks clock skew and state hashes, until shutdown.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut ticks = ticker(self.heartbeat_interval());
        let mut reported_timing = None;
        let mut electable = true;
        let mut liveness = LivenessLog::default();

        let mut pings = FuturesUnordered::new();
        let mut in_flight = BTreeSet::new();
        loop {
            tokio::select! {
                () = self.ctx.stop.cancelled() => return,
                Some(id) = pings.next() => {
                    in_flight.remove(&id);
                    // Postpone the checks of clock skew and state hashes until all peers have
                    // responded or the next heartbeat round starts.
                    if !in_flight.is_empty() {
                        continue;
                    }
                }
                _ = ticks.tick() => self.ping_all(&mut in_flight, &pings),
                () = self.heartbeat_now.notified() => self.ping_all(&mut in_flight, &pings),
                // Request a dispatch lease from the new leader now, because the one from the
                // previous leader may be about to expire.
                () = self.replica.apply_ctx.new_term.notified() => {
                    self.record_new_leader();
                    self.ping_all(&mut in_flight, &pings);
                }
            }
            self.follow_cluster_timing(&mut reported_timing);
            if self.check_clock(self.ctx.timing.waits().heartbeat()) != electable {
                electable = !electable;
                if let Some(raft) = self.replica.raft() {
                    raft.runtime_config().elect(electable);
                }
            }
            let interval = self.heartbeat_interval();
            if interval != ticks.period() {
                ticks = ticker(interval);
            }
            self.check_state_hashes();
            self.check_follower_checkpoints();
            liveness.update(&self);
        }
    }

    /// Records the leader of a new term as alive once the term's first log entry is applied,
    /// because committing it took a quorum. An entry replayed from this node's own log at startup
    /// does not count.
    fn record_new_leader(&self) {
        let new = self.replica.applied() > self.replica.index_at_startup();
        if let Some(leader) = self.replica.leader().filter(|_| new) {
            self.leader_tracker.record_leader(leader, self.ctx.now());
        }
    }

    /// Sends a heartbeat to each peer that has none outstanding. They run concurrently, so a peer
    /// that hangs does not delay the dispatch lease renewal that the leader's response carries.
    fn ping_all(
        self: &Arc<Self>,
        in_flight: &mut BTreeSet<NodeId>,
        pings: &FuturesUnordered<BoxFuture<'static, NodeId>>,
    ) {
        for (id, member) in self.replica.members() {
            self.replica.client.set_recorded_address(id, &member.peer);
            if id != self.ctx.node && in_flight.insert(id) {
                let peers = self.clone();
                let ping = async move {
                    // Time out after the length of a dispatch lease. A lease counts from the
                    // request, so one granted in a later response would already have expired.
                    let timeout = peers.ctx.timing.waits().owner_lease();
                    peers.ping(id, member, timeout).await;
                    id
                };
                pings.push(ping.boxed());
            }
        }
    }

    /// Sends one heartbeat and processes the response. The clock offset is estimated at the
    /// midpoint of the round trip.
    async fn ping(&self, id: NodeId, member: Member, timeout: Duration) {
        let sent_us = self.ctx.clock.raw_us();
        let sent = self.ctx.now();
        let ping = Heartbeat {
            report: self.report(),
            removed_in: 0,
            wall_us: sent_us,
            wants_lease_or_leads: self.wants_lease(),
            lease_age_us: None,
        };
        let to = (id, member.peer.as_str());
        let (response, lease) = match self.exchange(to, &ping, sent, timeout).await {
            Ok(response) => response,
            Err(error) => {
                self.stale_check.mark_unreachable(id);
                if matches!(error, CallError::Rejected { .. }) {
                    self.leader_tracker.record_rejection(&error.to_string());
                }
                return;
            }
        };
        self.check_removal(id, response.removed_in);
        if let Some(age) = response.lease_age_us
            && !self.local.is_clock_skewed()
        {
            // Count the lease from when the request was sent. The leader counts from its response,
            // which is later, so the lease expires on this node first.
            let contact = sent.saturating_sub(Duration::from_micros(age));
            let lease = lease.unwrap_or_else(|| self.assumed_lease(id, response.report.boot));
            self.executor.renew_lease(contact + lease.owner_lease());
        }
        let now = self.ctx.now();
        if response.wants_lease_or_leads || response.lease_age_us.is_some() {
            self.leader_tracker.record_leader(id, sent);
            let applied = self.replica.applied();
            self.leader_tracker
                .record_progress(response.report.applied, applied, sent);
        }
        let round_trip = now.saturating_sub(sent);
        let measured_us =
            response.wall_us as i64 - sent_us as i64 - (round_trip.as_micros() / 2) as i64;
        let offset_us = self.registry.revised_offset_us(id, measured_us, round_trip);
        self.registry
            .record(response.report.clone(), now, offset_us);
        self.send_high_water_mark(&member, &response.report).await;
        self.refresh_profile(id, &response).await;
    }

    /// A node that cannot report outcomes in time lets its lease expire, so that the leader
    /// redispatches the attempts that it has started instead of waiting for their results.
    fn wants_lease(&self) -> bool {
        let loses_outcomes = (self.local.are_outcomes_stuck() || self.has_poorest_links())
            && self.can_be_replaced()
            && !bugs::on(Bug::LeaseOutlivesOutcomes);
        !self.local.is_clock_skewed() && !loses_outcomes
    }

    /// Sends `ping` and returns the response, with the profile of its lease if the peer states one.
    async fn exchange(
        &self,
        to: (NodeId, &str),
        ping: &Heartbeat,
        sent: Duration,
        timeout: Duration,
    ) -> Result<(Heartbeat, Option<TimingProfile>), CallError> {
        let client = &self.replica.client;
        if self.supports_timed_ping(to.0) {
            let request = client.request::<TimedHeartbeat>(to, kind::TIMED_PING, ping, timeout);
            match request.await {
                Ok(response) => {
                    self.accept_promise(to.0, &response, sent);
                    (self.lagging_peers).record(to.0, response.checkpoints_lag, self.ctx.now());
                    return Ok((response.heartbeat, Some(response.lease)));
                }
                // The peer was rolled back to an older release, or does not know this node as a
                // member.
                Err(CallError::Failed { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let response = client.request(to, kind::PING, ping, timeout).await?;
        Ok((response, None))
    }

    /// Responds to a peer's heartbeat, granting a dispatch lease of the profile `lease` if there is
    /// one and the peer is eligible.
    pub(super) fn respond_to_heartbeat(
        &self,
        from: NodeId,
        ping: Heartbeat,
        lease: Option<TimingProfile>,
    ) -> Heartbeat {
        if ping.report.level < Level::GUARDED {
            self.stale_check.confirm(from);
        }
        let granted = self.grant_lease(ping.report, lease.filter(|_| ping.wants_lease_or_leads));
        Heartbeat {
            report: self.report(),
            removed_in: 0,
            wall_us: self.ctx.clock.raw_us(),
            wants_lease_or_leads: self
                .has_quorum(self.ctx.now(), self.ctx.timing.waits().owner_lease()),
            lease_age_us: granted.map(|age| age.as_micros() as u64),
        }
    }

    /// Returns a heartbeat response that only tells the peer of its removal, or `None` if this node
    /// is not the leader.
    pub(crate) fn removal_notice(&self) -> Option<Heartbeat> {
        Some(Heartbeat {
            removed_in: self.replica.leader_term()?,
            report: NodeReport {
                node: self.ctx.node,
                ..NodeReport::default()
            },
            wall_us: self.ctx.clock.raw_us(),
            wants_lease_or_leads: false,
            lease_age_us: None,
        })
    }

    /// Fails this node, after a grace period, if the leader reports it as removed. Ignores leaders
    /// of earlier terms, whose membership may be outdated.
    fn check_removal(&self, leader: NodeId, removed_in: u64) {
        let removed = removed_in > 0 && removed_in >= self.replica.term();
        let now = self.ctx.now();
        if removed && now.saturating_sub(*self.removed.get_or_init(|| now)) >= REMOVAL_GRACE {
            self.ctx.fail(format!(
                "node {} {REMOVED}, according to the leader, node {leader}; delete its data \
                 directory and rejoin with a new --id and --join",
                self.ctx.node
            ));
        }
    }

    /// Fails this node if its state hash differs from the majority's at the same index, so that
    /// corrupt state is not served.
    fn check_state_hashes(&self) {
        let recent = &self.replica.apply_ctx.summary.recent_hashes(4);
        let voters = self.replica.voters();
        if let Some((index, ours, majority)) = self.registry.find_divergence(&voters, recent) {
            self.ctx.fail(format!(
                "this node's state differs from the majority's at log index {index} ({ours} here, \
                 {majority} there); replace it: wipe its directory and add it under a new id"
            ));
        }
    }
}

/// The response to `rpc_kind::TIMED_PING`.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct TimedHeartbeat {
    pub(super) heartbeat: Heartbeat,
    /// The profile of the dispatch lease, if `heartbeat` grants one.
    pub(super) lease: TimingProfile,
    /// From a leader: its term, and the slowest profile by which it grants leases.
    pub(super) promise: Option<(u64, TimingProfile)>,
    /// Whether bulk submits should wait for the sender's running checkpoint.
    pub(super) checkpoints_lag: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Cadence;
    use crate::test_node::{TestNode, manual_only};
    use std::sync::mpsc;

    /// While one thread holds the state lock, more requests wait for it than the runtime has
    /// workers.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn heartbeats_do_not_wait_for_the_state_lock() {
        const READERS: usize = 8;
        const DEADLINE: Duration = Duration::from_secs(20);
        let (watchdog, retention) = manual_only();
        let node = TestNode::start(watchdog, retention, Cadence::default()).await;
        let peers = node.cluster.0.peers.clone();
        let state = node.cluster.state();
        let (progress, steps) = mpsc::channel();
        let finished = state.read(|_| {
            for _ in 0..READERS {
                let state = state.clone();
                let progress = progress.clone();
                tokio::spawn(async move {
                    progress.send(()).unwrap();
                    state.read(|_| ());
                });
            }
            let all_wait = (0..READERS).all(|_| steps.recv_timeout(DEADLINE).is_ok());
            tokio::spawn(async move {
                let ping = Heartbeat {
                    report: peers.report(),
                    removed_in: 0,
                    wall_us: 0,
                    wants_lease_or_leads: true,
                    lease_age_us: None,
                };
                let response = peers.handle_timed_heartbeat(1, ping).heartbeat;
                assert!(response.wants_lease_or_leads);
                peers.check_state_hashes();
                progress.send(()).unwrap();
            });
            all_wait && steps.recv_timeout(DEADLINE).is_ok()
        });
        assert!(finished);
        node.stop().await;
    }
}
