//! Exchanges health reports with every peer, and probes the links to them.
//!
//! Earlier releases answer neither request, so their links never count as broken.

use bincode::{Decode, Encode};
use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::Peers;
use super::impairment::Impairment;
use super::link::{Link, LinkState};
use crate::bugs::{self, Bug};
use crate::model::NodeId;
use crate::raft::common::control_loop::ticker;
use crate::rpc::{ConnectionClass, kind};

/// Time between two reports or probes to one peer.
const INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of a report or probe, and the age at which a report is ignored.
const TIMEOUT: Duration = Duration::from_millis(1_500);
/// A probe is late if it takes this much longer than the longest round trip of the timing.
const PROBE_SLACK: Duration = Duration::from_millis(250);
/// Larger than an Ethernet frame.
static PROBE: [u8; 2_048] = [0; 2_048];
/// A warning is logged after this many consecutive round trips that are too long for the timing.
const SLOW_ROUND_TRIPS_MAX: u32 = 10;

/// What a node says about itself: the request and the response of [`rpc_kind::HEALTH`].
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(crate) struct HealthReport {
    pub(crate) impairment: Option<Impairment>,
    pub(crate) pace: LogPace,
    /// The links that it probes. A node that is joining or lags may not know all members yet.
    pub(super) links: BTreeMap<NodeId, LinkState>,
}

/// How fast a node's log moves, by which its peers tell a slow cluster from a fault of their own.
#[derive(Clone, Copy, Debug, Default, Encode, Decode)]
pub(crate) struct LogPace {
    /// How long its recent log writes have taken.
    pub(crate) write_time: Duration,
    /// Whether proposals to it have to wait, for a commit or because of backpressure.
    pub(crate) delays_proposals: bool,
}

#[derive(Default)]
struct Peer {
    /// The latest report, and when it arrived.
    report: Option<(HealthReport, Duration)>,
    link: Link,
    slow_round_trips: u32,
}

impl Peer {
    fn fresh_report(&self, now: Duration) -> Option<&HealthReport> {
        let (report, at) = self.report.as_ref()?;
        (now < *at + TIMEOUT).then_some(report)
    }
}

/// The latest reports and probe results.
#[derive(Default)]
pub(super) struct PeerHealth(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    peers: BTreeMap<NodeId, Peer>,
    own_pace: LogPace,
}

impl PeerHealth {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update<T>(&self, id: NodeId, update: impl FnOnce(&mut Peer) -> T) -> T {
        update(self.lock().peers.entry(id).or_default())
    }
}

impl Peers {
    /// Sends reports and probes until shutdown, at most one of each per peer at a time.
    pub(crate) async fn exchange_health(self: Arc<Self>) {
        let mut ticks = ticker(INTERVAL);
        let mut requests = FuturesUnordered::new();
        let mut in_flight = BTreeSet::new();
        loop {
            tokio::select! {
                () = self.ctx.stop.cancelled() => return,
                Some(request) = requests.next() => {
                    in_flight.remove(&request);
                    continue;
                }
                _ = ticks.tick() => {}
            }
            let mut members = self.replica.members();
            members.remove(&self.ctx.node);
            self.health
                .lock()
                .peers
                .retain(|id, _| members.contains_key(id));
            for (id, member) in members {
                let report = (id, kind::HEALTH);
                if in_flight.insert(report) {
                    requests.push(self.send_report(id).map(move |()| report).boxed());
                }
                let probe = (id, kind::PROBE);
                if self.expect_probes(id) && in_flight.insert(probe) {
                    requests.push(
                        self.send_probe(id, member.peer)
                            .map(move |()| probe)
                            .boxed(),
                    );
                }
            }
        }
    }

    /// Counts an interval against the link to a peer that should send probes. Returns whether it
    /// should.
    fn expect_probes(&self, id: NodeId) -> bool {
        self.health.update(id, |peer| {
            let report = peer.fresh_report(self.ctx.now());
            let is_heard = report.is_some_and(|report| report.links.contains_key(&self.ctx.node));
            peer.link.begin_interval(is_heard);
            is_heard
        })
    }

    async fn send_report(&self, id: NodeId) {
        let sent = self.ctx.now();
        let own = self.own_health();
        let Ok(report) = self.replica.request(id, kind::HEALTH, &own, TIMEOUT).await else {
            return;
        };
        let now = self.ctx.now();
        let round_trip = now.saturating_sub(sent);
        let timing = self.ctx.timing.leases();
        let limit = timing.round_trip_max();
        let slow_round_trips = self.health.update(id, |peer| {
            peer.report = Some((report, now));
            peer.slow_round_trips = if round_trip > limit {
                peer.slow_round_trips.saturating_add(1)
            } else {
                0
            };
            peer.slow_round_trips
        });
        if slow_round_trips == SLOW_ROUND_TRIPS_MAX {
            tracing::warn!(
                "the round trip to node {id} takes {round_trip:.0?}, but the timing {timing} \
                 supports at most {limit:?}; see `horolog cluster timing`"
            );
        }
    }

    async fn send_probe(&self, id: NodeId, address: String) {
        let body = Bytes::from_static(if bugs::on(Bug::ProbeTooSmall) {
            &[]
        } else {
            &PROBE
        });
        let call = self.replica.client.call(
            (id, &address),
            ConnectionClass::Probe,
            kind::PROBE,
            body,
            TIMEOUT,
        );
        let deadline = self.ctx.now() + self.ctx.timing.leases().round_trip_max() + PROBE_SLACK;
        if call.await.is_ok() {
            let is_timely = self.ctx.now() <= deadline || bugs::on(Bug::SlowLinkIgnored);
            self.health
                .update(id, |peer| peer.link.record_outbound(is_timely));
        }
    }

    pub(crate) fn handle_health(&self, from: NodeId, report: HealthReport) -> HealthReport {
        self.health
            .update(from, |peer| peer.report = Some((report, self.ctx.now())));
        self.own_health()
    }

    pub(crate) fn handle_probe(&self, from: NodeId) {
        self.health.update(from, |peer| peer.link.record_inbound());
    }

    pub(crate) fn set_log_pace(&self, pace: LogPace) {
        self.health.lock().own_pace = pace;
    }

    fn own_health(&self) -> HealthReport {
        let pace = self.health.lock().own_pace;
        let peers = self
            .replica
            .members()
            .into_keys()
            .filter(|id| *id != self.ctx.node);
        let links = peers
            .map(|id| (id, self.health.update(id, |peer| peer.link.state())))
            .collect();
        HealthReport {
            impairment: self.own_impairment(),
            pace,
            links,
        }
    }

    /// Returns the current report of any node, or `None` if it is silent or of an earlier release.
    pub(crate) fn health_of(&self, id: NodeId) -> Option<HealthReport> {
        if id == self.ctx.node {
            return Some(self.own_health());
        }
        let inner = self.health.lock();
        inner.peers.get(&id)?.fresh_report(self.ctx.now()).cloned()
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.replica.member_count() > 1
    }

    fn link_is(&self, id: NodeId, condition: fn(&Link) -> bool) -> bool {
        self.health
            .lock()
            .peers
            .get(&id)
            .is_some_and(|peer| condition(&peer.link))
    }

    pub(crate) fn is_link_broken(&self, id: NodeId) -> bool {
        self.link_is(id, Link::is_broken)
    }

    /// Returns whether its links alone keep this node from working with a majority.
    pub(crate) fn is_cut_off(&self) -> bool {
        let is_connected = self.is_majority(|id| !self.is_link_broken(id));
        (!is_connected && !self.replica.voters().is_empty()) || self.has_poorest_links()
    }

    /// Returns whether this node needs poor links to reach a majority, while a peer reaches one over good
    /// links. If all links are poor, no node is to blame.
    pub(super) fn has_poorest_links(&self) -> bool {
        if self.is_majority(|id| !self.link_is(id, Link::is_poor)) {
            return false;
        }
        let is_well_connected = |peer: NodeId| {
            // Over a poor link, reports are late too, so the last one has to do.
            let report = self.health.update(peer, |peer| peer.report.clone());
            let links = report.unwrap_or_default().0.links;
            self.is_majority(|id| {
                id == peer || (id != self.ctx.node && links.get(&id) == Some(&LinkState::Good))
            })
        };
        let voters = self.replica.voters();
        voters
            .iter()
            .any(|id| self.link_is(*id, Link::is_poor) && is_well_connected(*id))
    }

    /// Returns whether the other voters are a healthy majority, so that this node is not needed.
    pub(crate) fn can_be_replaced(&self) -> bool {
        // A drained or recovering node can still vote and replicate.
        let works = |id| {
            matches!(
                self.reported_impairment(id),
                None | Some(Impairment::Drained | Impairment::Recovering)
            )
        };
        self.is_majority(|id| id != self.ctx.node && works(id))
    }

    /// Returns whether `condition` holds for a majority of the voters.
    pub(crate) fn is_majority(&self, condition: impl Fn(NodeId) -> bool) -> bool {
        let voters = self.replica.voters();
        voters.iter().filter(|id| condition(**id)).count() * 2 > voters.len()
    }
}
