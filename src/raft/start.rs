//! Starting and stopping one node's part.

use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftStateMachine;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::base::cadence::Cadence;
use super::base::folder::Folder;
use super::base::here::Here;
use super::base::own::Own;
use super::base::rim::{HandlerNames, Rim};
use super::base::runner::{Runner, blocking};
use super::base::timing::Timing;
use super::cluster::{Cluster, Rooms};
use super::consensus::consistency;
use super::consensus::machine::{Folded, Machine};
use super::consensus::network::Factory;
use super::consensus::receive::Receiving;
use super::consensus::replica::Replica;
use super::consensus::snapshots::Snapshots;
use super::consensus::storage::Storage;
use super::consensus::types::{Attachment, Raft};
use super::disk::Disk;
use super::disk::room::Watermark;
use super::disk::scrub::ScrubPace;
use super::entry::proposer::Proposer;
use super::forward::Forward;
use super::leader::Leader;
use super::leader::handover::Handover;
use super::leader::retention::{Retention, Retiring};
use super::leader::watchdog::{Watch, Watchdog};
use super::members::Roster;
use super::members::form::{Formed, Origin};
use super::nodes::Nodes;
use super::peer::{self, Listener, Network, Peers, Secret, Self_};
use super::service::Service;
use super::shards::Shards;
use crate::feed::Feed;
use crate::log::{Identity, LogFault, LogStore, REBUILD};
use crate::model::{Clock, Level};
use crate::state::Shared;
use crate::supervisor::{self, essential, guarded};

/// Tasks that do not end by then are left behind.
const STOP_WITHIN: Duration = Duration::from_secs(5);

/// What a node needs to take part.
pub struct Options {
    pub dir: PathBuf,
    /// The directory's identity, with this start counted.
    pub identity: Identity,
    pub log: LogStore,
    /// How this node is reached, as the others are told.
    pub peer_address: String,
    pub http_address: String,
    pub listener: Box<dyn Listener>,
    pub network: Arc<dyn Network>,
    /// Where the store lies, and snapshots on their way.
    pub folder: Arc<dyn Folder>,
    pub runner: Arc<dyn Runner>,
    pub secret: Option<String>,
    pub origin: Origin,
    pub timing: Timing,
    /// What this node is called, for placement.
    pub labels: BTreeMap<String, String>,
    /// The handlers of the program that this node runs in.
    pub handlers: HandlerNames,
    pub retention: Retention,
    pub cadence: Cadence,
    pub scrub: ScrubPace,
    pub watch: Watch,
    /// Submits a second of one application; 0 for no such bound.
    pub app_rate: u32,
    /// Where events are kept for those who follow; `None`: nowhere.
    pub feed: Option<Feed>,
    /// What this node knows: that of its version, or a lower one that it is held to.
    pub level: Level,
    pub disk: Watermark,
    /// A node that was not heard for so long is listed as dead.
    pub node_timeout: Duration,
    pub clock: Arc<dyn Clock>,
    /// Called when the node must stop; it does not come back.
    pub fault: Arc<dyn Fn(String) + Send + Sync>,
}

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Log(#[from] LogFault),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("{0}")]
    Membership(String),
    #[error(
        "the state goes up to log index {applied}, but the log below {purged} is gone: files of \
         the data directory are missing or older than the others; {REBUILD}"
    )]
    Store { purged: u64, applied: u64 },
    #[error("Raft: {0}")]
    Raft(String),
}

/// A node that takes part.
pub struct Running {
    pub cluster: Cluster,
    handover: Arc<Handover>,
    tasks: TaskTracker,
}

/// Forms, joins or comes back; returns once this node is a member (not: once a leader is known).
///
/// `rim` makes what acts on effects; it is given the state to read from.
///
/// # Errors
/// See [`StartError`]; each says what to do.
pub async fn start(
    options: Options,
    rim: impl FnOnce(&Shared) -> Arc<dyn Rim>,
) -> Result<Running, StartError> {
    let tasks = TaskTracker::new();
    let folded = Arc::new(Folded::new(
        &options.cadence,
        options.level,
        options.feed.clone(),
    ));
    let snapshots = Snapshots::open(options.folder.clone())?;
    let me = (options.identity.node, options.identity.boot);
    let mut machine = Machine::open(
        snapshots.clone(),
        folded.clone(),
        options.runner.clone(),
        me,
    )?;
    let purged = options.log.bounds().purged.map_or(0, |at| at.index);
    if purged > machine.applied_index() {
        return Err(StartError::Store {
            purged,
            applied: machine.applied_index(),
        });
    }
    let (applied, membership) = machine.applied_state().await?;
    let checkpoint = Attachment::new(applied.as_ref(), &membership);
    consistency::check(&options.identity, &options.log, &checkpoint)?;
    let rim = rim(machine.state());
    machine.set_rim(rim.clone());
    let new = options.log.bounds().last.is_none() && machine.is_new();
    let signed_only = folded.levels.guarded.clone();
    let secret = Secret::guarded(options.secret.as_deref(), signed_only);
    let state = machine.state().clone();
    let built = build(options, (state, folded, snapshots), rim, &secret);
    let (service, handover, listener, origin) = built;
    let cluster = service.cluster.clone();
    let Rooms {
        replica,
        nodes,
        disk,
        members,
        ..
    } = &*cluster.0;
    let stop = &replica.here.stop;
    if !new {
        nodes.start_over_data();
    }
    if matches!(origin, Origin::Join(_)) {
        members.wants_to_vote();
    }
    let peers = peer::serve(listener, Arc::new(service), secret, stop.clone());
    tasks.spawn(essential("the peer listener", peers));

    // Before the log is folded: it goes to the store in pieces that fit.
    disk.look();
    let mut first = None;
    if new {
        let formed = members.form(&origin).await;
        let cluster = match formed.map_err(StartError::Membership)? {
            Formed::First { cluster, members } => {
                first = Some(members);
                cluster
            }
            Formed::In { cluster } => {
                // It has joined before, so this may be a copy from before its first entry.
                if cluster == members.me().cluster {
                    nodes.start_over_data();
                }
                cluster
            }
        };
        Storage(replica.log.clone()).mark_used().await?;
        members.belongs_to(cluster)?;
    }
    let raft = run_raft(replica, machine).await?;
    if let Some(members) = first {
        raft.initialize(members)
            .await
            .map_err(|e| StartError::Raft(e.to_string()))?;
    }
    spawn_loops(&tasks, &cluster.0, raft, origin);
    Ok(Running {
        cluster: cluster.clone(),
        handover,
        tasks,
    })
}

/// Starts the background tasks that need Raft.
fn spawn_loops(tasks: &TaskTracker, rooms: &Rooms, raft: Raft, origin: Origin) {
    let (nodes, disk, members) = (&rooms.nodes, &rooms.disk, &rooms.members);
    let (state, stop) = (rooms.replica.state.clone(), rooms.replica.here.stop.clone());
    let proposer = rooms
        .proposer
        .clone()
        .run(raft.clone(), state, stop.clone());
    tasks.spawn(essential("the proposer", proposer));
    tasks.spawn(essential("the heartbeat loop", nodes.clone().run()));
    tasks.spawn(essential("the leader loop", rooms.leader.clone().run()));
    tasks.spawn(essential("the lease loop", nodes.clone().keep_leases()));
    tasks.spawn(essential("the task loader", disk.clone().keep_window()));
    tasks.spawn(essential("the checkpoint loop", disk.clone().keep_log()));
    tasks.spawn(essential("the disk monitor", disk.clone().keep_room()));
    tasks.spawn(essential(
        "the stall monitor",
        disk.clone().monitor_stalls(),
    ));
    tasks.spawn(essential("the scrubber", disk.clone().keep_scrubbing()));
    tasks.spawn(guarded(
        "the address update",
        members.clone().tell_address(),
    ));
    tasks.spawn(guarded("voter promotion", members.clone().ask_to_vote()));
    tasks.spawn(guarded("peer discovery", members.clone().seek(origin)));
    // A failed node whose host process lives on must fall silent, so that its peers take over.
    let failure = supervisor::failure();
    tasks.spawn(async move {
        if stop
            .run_until_cancelled(failure.cancelled())
            .await
            .is_some()
        {
            stop.cancel();
            let _ = raft.shutdown().await;
        }
    });
}

/// Puts the rooms upon each other.
fn build(
    options: Options,
    (state, folded, snapshots): (Shared, Arc<Folded>, Snapshots),
    rim: Arc<dyn Rim>,
    secret: &Secret,
) -> (Service, Arc<Handover>, Box<dyn Listener>, Origin) {
    let me = Self_ {
        cluster: options.identity.cluster,
        node: options.identity.node,
        incarnation: options.identity.incarnation,
    };
    let fault = options.fault.clone();
    options
        .log
        .on_fault(Box::new(move |e| fault(e.to_string())));
    let here = Arc::new(Here {
        node: me.node,
        boot: options.identity.boot,
        dir: options.dir,
        http: options.http_address,
        peer: options.peer_address,
        timing: options.timing,
        clock: options.clock.clone(),
        runner: options.runner,
        stop: CancellationToken::new(),
        fault: options.fault,
    });
    let own = Arc::new(Own::default());
    let peers = Arc::new(Peers::new(me, secret.clone(), options.network));
    let replica = Replica::new(here, options.log, state, folded.clone(), peers);
    let replica = Arc::new(replica);
    let proposer = Proposer::new(options.clock, own.clone(), folded, options.app_rate);
    let proposer = Arc::new(proposer);
    let nodes = Arc::new(Nodes::new(
        own.clone(),
        replica.clone(),
        proposer.clone(),
        rim.clone(),
        options.labels,
        options.handlers,
    ));
    let disk = Arc::new(Disk::new(
        own.clone(),
        replica.clone(),
        proposer.clone(),
        nodes.clone(),
        options.disk,
        options.cadence,
        options.scrub,
    ));
    let forward = Arc::new(Forward::new(
        own.clone(),
        replica.clone(),
        proposer.clone(),
        nodes.clone(),
        disk.clone(),
        rim.clone(),
    ));
    let handover = Arc::new(Handover::new(
        own.clone(),
        replica.clone(),
        proposer.clone(),
        nodes.clone(),
        disk.clone(),
    ));
    let leader = Leader::new(
        own.clone(),
        nodes.clone(),
        forward.clone(),
        Shards::new(own.clone(), replica.clone(), nodes.clone(), rim.clone()),
        handover.clone(),
        Retiring::new(replica.clone(), proposer.clone(), options.retention),
        Watchdog::new(replica.clone(), forward.clone(), rim.clone(), options.watch),
    );
    let members = Roster::new(
        own.clone(),
        replica.clone(),
        nodes.clone(),
        handover.clone(),
        me,
    );
    let receiving = Receiving::new(replica.clone(), own.clone(), snapshots);
    let rooms = Rooms {
        own,
        replica,
        proposer,
        nodes,
        disk,
        forward,
        leader: Arc::new(leader),
        members: Arc::new(members),
        node_timeout: options.node_timeout,
    };
    let service = Service {
        cluster: Cluster(Arc::new(rooms)),
        receiving,
        rim,
    };
    (service, handover, options.listener, options.origin)
}

async fn run_raft(replica: &Replica, machine: Machine) -> Result<Raft, StartError> {
    let failed = |e: String| StartError::Raft(e);
    let (here, cluster) = (&replica.here, replica.peers.me().cluster);
    let config = openraft::Config {
        // A follower whose log went back normally stops by itself. If nobody can prove the loss, the
        // leader must replicate the entries again instead of panicking.
        allow_log_reversion: Some(true),
        ..here.timing.config(cluster)
    };
    let config = config.validate().map_err(|e| failed(e.to_string()))?;
    let raft = Raft::new(
        here.node,
        Arc::new(config),
        Factory {
            peers: replica.peers.clone(),
            sending: replica.sending.clone(),
            runner: here.runner.clone(),
            vote_hold: replica.vote_hold.clone(),
            clock: here.clock.clone(),
        },
        Storage(replica.log.clone()),
        machine,
    );
    let raft = raft.await.map_err(|e| failed(e.to_string()))?;
    replica.begin(raft.clone());
    Ok(raft)
}

impl Running {
    /// Gives its shards away, and then the lead, if this node has it; it stands for no election
    /// any more. Returns when others have them, or after `within` for each. What it has begun goes
    /// on here.
    pub async fn hand_over(&self, within: Duration) {
        let Rooms {
            replica, members, ..
        } = &*self.cluster.0;
        let (node, Some(raft)) = (replica.here.node, replica.raft()) else {
            return;
        };
        raft.runtime_config().elect(false);
        if replica.voters().iter().all(|id| *id == node) {
            return;
        }
        if tokio::time::timeout(within, members.resign())
            .await
            .is_err()
        {
            tracing::warn!("nobody took the shards in time");
        }
        if replica.leader() != Some(node) || !self.handover.hand_over().await {
            return;
        }
        let mut metrics = raft.server_metrics();
        let moved = async {
            while replica.leader().is_none_or(|leader| leader == node) {
                if metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        if tokio::time::timeout(within, moved).await.is_err() {
            tracing::warn!("nobody took the lead in time");
        }
    }

    /// Stops Raft and the log. What was acknowledged is on disk.
    pub async fn stop(self) {
        let replica = &self.cluster.0.replica;
        replica.here.stop.cancel();
        replica.state.read(|state| state.wait_no_more());
        if let Some(raft) = replica.raft() {
            // It ends either way.
            let _ = raft.shutdown().await;
        }
        self.tasks.close();
        if tokio::time::timeout(STOP_WITHIN, self.tasks.wait())
            .await
            .is_err()
        {
            tracing::warn!("some tasks did not end in time");
        }
        if let Some(feed) = &replica.folded.feed {
            feed.close();
        }
        let log = replica.log.clone();
        // An error means that closing panicked, which the log has reported itself.
        let closed = blocking(&*replica.here.runner, "closing the log", move || {
            log.close()
        });
        let _ = closed.await;
    }
}
