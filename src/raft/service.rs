//! What this node answers to its peers: which room it is for, by the kind of request.

use bincode::{Decode, Encode};
use bytes::Bytes;
use openraft::raft::AppendEntriesResponse;
use std::sync::Arc;

use super::base::rim::Rim;
use super::cluster::{Cluster, Rooms};
use super::consensus::receive::Receiving;
use super::consensus::{divergence, wire};
use super::entry::result::told;
use super::members::wiped;
use super::nodes::hearing::Caller;
use super::peer::{Answer, Handler, Hello, Refusal, Self_, kinds};
use crate::model::{decode, encode};
use crate::state::Release;

/// Answers peers.
pub(super) struct Service {
    pub(super) cluster: Cluster,
    pub(super) receiving: Arc<Receiving>,
    pub(super) rim: Arc<dyn Rim>,
}

impl Handler for Service {
    fn me(&self) -> Self_ {
        self.cluster.0.members.me()
    }

    fn admit(&self, hello: &Hello) -> Result<(), Refusal> {
        let me = self.me();
        if hello.cluster != 0 && me.cluster != 0 && hello.cluster != me.cluster {
            let (from, node) = (hello.from, me.node);
            let why = format!("node {from} belongs to another cluster than node {node}");
            return Err(why.into());
        }
        match self.cluster.0.replica.known_as(hello.from) {
            Ok(Some(incarnation)) if incarnation != hello.incarnation => Err(Refusal {
                why: wiped(hello.from),
                wiped: true,
            }),
            _ => Ok(()),
        }
    }

    fn handle(self: Arc<Self>, hello: Arc<Hello>, kind: u8, body: Bytes) -> Answer {
        Box::pin(async move {
            let answered = self.answer(&hello, kind, &body).await;
            if let Err(e) = &answered {
                tracing::debug!(from = hello.from, kind, "peer request failed: {e}");
            }
            answered.map(Bytes::from)
        })
    }
}

type Answered = Result<Vec<u8>, String>;

fn text(e: impl ToString) -> String {
    e.to_string()
}

fn read<T: Decode<()>>(body: &[u8]) -> Result<T, String> {
    decode(body).map_err(text)
}

fn said(answer: &impl Encode) -> Answered {
    Ok(encode(answer))
}

impl Service {
    async fn answer(&self, hello: &Hello, kind: u8, body: &[u8]) -> Answered {
        let Rooms { nodes, members, .. } = &*self.cluster.0;
        let caller = nodes.caller(hello, self.me().cluster);
        match kind {
            kinds::PING if caller == Caller::Stranger => {
                let is_ours = hello.cluster != 0 && hello.cluster == self.me().cluster;
                let farewell = nodes.farewell().filter(|_| is_ours);
                said(&farewell.ok_or("that node is no member here")?)
            }
            _ if !caller.may(kind) => Err(format!("node {} is no member here", hello.from)),
            kinds::STATUS => said(&members.status()),
            kinds::JOIN => said(&members.join(read(body)?).await),
            kinds::PING => said(&nodes.answer(hello.from, read(body)?)),
            kinds::REACHED => {
                nodes.reminded(hello.from, read(body)?);
                Ok(Vec::new())
            }
            kinds::APPEND | kinds::VOTE | kinds::PRE_VOTE | kinds::TRANSFER | kinds::SNAPSHOT
                if !nodes.trusts(hello.from) =>
            {
                Err("this node has just started, and waits to be told what it was".into())
            }
            kinds::MOVED => said(&members.moved(hello, read(body)?).await),
            _ => self.answer_with_raft(caller, kind, body).await,
        }
    }

    async fn answer_with_raft(&self, caller: Caller, kind: u8, body: &[u8]) -> Answered {
        let Rooms {
            replica,
            nodes,
            forward,
            leader,
            members,
            ..
        } = &*self.cluster.0;
        let raft = replica.raft().ok_or("Raft is not running yet")?;
        match kind {
            // Entries, or a heartbeat, of whoever leads.
            kinds::APPEND => {
                let request = wire::read_append_request(body).map_err(text)?;
                if let Err(diverged) = divergence::check(&replica.log, &request) {
                    replica.here.fail(&diverged);
                    return Err(text(diverged));
                }
                replica.record_append(request.vote.leader_id().term);
                let response = raft.append_entries(request).await.map_err(text)?;
                let is_followed = !matches!(response, AppendEntriesResponse::HigherVote(_));
                if is_followed && caller == Caller::Member {
                    nodes.note_led();
                }
                Ok(wire::append_response(&response).to_vec())
            }
            kinds::VOTE => {
                let request = wire::read_vote_request(body).map_err(text)?;
                let transfer = request.leadership_transfer;
                nodes.may_vote(transfer)?;
                let response = raft.vote(request).await.map_err(text)?;
                // An append may have overtaken the request.
                nodes.may_vote(transfer)?;
                Ok(wire::vote_response(&response).to_vec())
            }
            kinds::PRE_VOTE => {
                let request = wire::read_vote_request(body).map_err(text)?;
                nodes.may_vote(false)?;
                Ok(wire::vote_response(&raft.pre_vote(request).await.map_err(text)?).to_vec())
            }
            kinds::TRANSFER => {
                let request = wire::read_transfer_request(body).map_err(text)?;
                nodes.refuse_votes();
                let taken = raft.handle_transfer_leader(request).await;
                taken.map_err(text)?.map_err(text)?;
                Ok(Vec::new())
            }
            kinds::SNAPSHOT => said(&self.receiving.take(read(body)?).await),
            kinds::VIEW => said(&nodes.facts(true)),
            kinds::PROFILE => said(&nodes.own_profile()),
            kinds::OWNERS => said(&nodes.applied_owners()),
            kinds::PROPOSE => said(&forward.proposed(read(body)?).await?),
            kinds::BARRIER => said(&forward.read_index().await),
            kinds::WITHDRAW => said(&forward.withdrawn(read(body)?).await?),
            kinds::ERRAND => said(&forward.carry_out(read(body)?).await),
            kinds::RELEASE => said(&self.rim.release(&read::<Release>(body)?)),
            kinds::DESK => said(&forward.answer_at_desk(read(body)?).await),
            kinds::FEED => said(&forward.follow_here(read(body)?).await),
            kinds::ORDER => said(&members.obey(read(body)?).await),
            kinds::DRAIN => said(&members.drain_here(read(body)?).await),
            kinds::DUTY => said(&told(self.cluster.run_to_its_end(read(body)?).await)),
            kinds::LOOK => {
                let looked = leader.watchdog.look_here().await;
                said(&told(looked.map(|h| (h.examined, h.handled))))
            }
            _ => Err(format!("request kind {kind} is unknown here")),
        }
    }
}

/// Reads some bytes as each of the formats in turn; what was accepted is written alike.
#[cfg(any(test, fuzzing))]
pub(crate) fn read_anything(bytes: &[u8]) {
    use super::{entry, forward, members, nodes};
    if let Ok(request) = wire::read_append_request(bytes) {
        assert_eq!(wire::append_request(&request), bytes);
    }
    if let Ok(response) = wire::read_append_response(bytes) {
        assert_eq!(wire::append_response(&response), bytes);
    }
    if let Ok(request) = wire::read_vote_request(bytes) {
        assert_eq!(wire::vote_request(&request), bytes);
    }
    if let Ok(response) = wire::read_vote_response(bytes) {
        assert_eq!(wire::vote_response(&response), bytes);
    }
    if let Ok(request) = wire::read_transfer_request(bytes) {
        assert_eq!(wire::transfer_request(&request), bytes);
    }
    let _ = decode::<wire::Chunk>(bytes);
    let _ = decode::<wire::Chunked>(bytes);
    let _ = decode::<nodes::heartbeat::Ping>(bytes);
    let _ = decode::<forward::decide::Propose>(bytes);
    let _ = decode::<entry::result::ProposalResult>(bytes);
    let _ = decode::<forward::withdraw::Withdraw>(bytes);
    let _ = decode::<forward::errand::ErrandRequest>(bytes);
    let _ = decode::<nodes::profile::Profile>(bytes);
    let _ = decode::<Release>(bytes);
    let _ = decode::<forward::feed::Followed>(bytes);
    let _ = decode::<members::form::Join>(bytes);
    let _ = decode::<nodes::rewound::Reached>(bytes);
}
