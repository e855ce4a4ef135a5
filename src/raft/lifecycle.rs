//! Startup and shutdown of the replication layer.

use futures::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftStateMachine;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::cluster::{Cluster, ClusterComponents};
use super::common::context::NodeContext;
use super::common::control_loop::{ControlLoop, ControlLoops};
use super::common::executor_hooks::ExecutorHooks;
use super::common::local_status::LocalStatus;
use super::common::node_timing::NodeTiming;
use super::common::runner::blocking;
use super::common::timing::openraft_config;
use super::consensus::apply_context::ApplyContext;
use super::consensus::checkpoint_metadata::CheckpointMetadata;
use super::consensus::data_dir;
use super::consensus::log_storage::LogStorage;
use super::consensus::network::NetworkFactory;
use super::consensus::replica::Replica;
use super::consensus::snapshot::receiver::SnapshotReceiver;
use super::consensus::snapshot::store::SnapshotStore;
use super::consensus::state_machine::StateMachine;
use super::consensus::types::Raft;
use super::disk::DiskManager;
use super::forward::Forwarder;
use super::health::HealthMonitor;
use super::leader::Leader;
use super::leader::scheduler_context::SchedulerContext;
use super::leader::scheduler_hooks::NewScheduler;
use super::leader::transfer::LeadershipTransfer;
use super::membership::MembershipManager;
use super::membership::bootstrap::BootstrapResult;
use super::membership::origin::Origin;
use super::options::RaftOptions;
use super::peers::Peers;
use super::proposal::proposer::Proposer;
use super::service::RpcService;
use super::shards::ShardContext;
use super::start_error::RaftStartError;
use crate::model::Level;
use crate::rpc::{self, ClusterSecret, Listener, NodeIdentity, PeerClient};
use crate::state::SharedState;
use crate::supervisor::{self, essential, guarded};

/// How long shutdown waits for each component before abandoning it.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// A started replication layer, with its background tasks.
pub struct RunningRaft {
    pub cluster: Cluster,
    transfer: Arc<LeadershipTransfer>,
    tasks: TaskTracker,
}

/// Bootstraps, joins or rejoins the cluster. Returns once this node is a member, which may be
/// before a leader is known.
///
/// `hooks` builds the executor from a handle to the state.
///
/// # Errors
/// See [`RaftStartError`].
pub(crate) async fn start(
    options: RaftOptions,
    hooks: impl FnOnce(&SharedState) -> Arc<dyn ExecutorHooks>,
    new_scheduler: NewScheduler,
) -> Result<RunningRaft, RaftStartError> {
    let tasks = TaskTracker::new();
    let apply_ctx = Arc::new(ApplyContext::new(
        &options.cadence,
        options.level,
        options.feed.clone(),
    ));
    let snapshots = SnapshotStore::open(options.store_dir.clone())?;
    let me = (options.identity.node, options.identity.boot);
    let mut machine = StateMachine::open(
        options.log.clone(),
        snapshots.clone(),
        apply_ctx.clone(),
        options.runner.clone(),
        me,
    )?;
    let purged = options.log.bounds().purged.map_or(0, |at| at.index);
    if purged > machine.applied_index() {
        return Err(RaftStartError::Store {
            purged,
            applied: machine.applied_index(),
        });
    }
    let (applied, membership) = machine.applied_state().await?;
    let checkpoint = CheckpointMetadata::new(applied.as_ref(), &membership);
    data_dir::check(&options.identity, &options.log, &checkpoint)?;
    let hooks = hooks(machine.state());
    machine.set_executor(hooks.clone());
    let is_fresh = options.log.bounds().last.is_none() && machine.is_new();
    let signed_only = apply_ctx.levels.require_signing.clone();
    let secret = ClusterSecret::require_signing(options.secret.as_deref(), signed_only);
    let state = machine.state().clone();
    let built = build(
        options,
        (state, apply_ctx, snapshots.clone()),
        hooks,
        new_scheduler,
        &secret,
    );
    let (service, transfer, listener, origin) = built;
    let cluster = service.cluster.clone();
    let ClusterComponents {
        replica,
        peers,
        disk,
        members,
        ..
    } = &*cluster.0;
    let stop = &replica.ctx.stop;
    if !is_fresh {
        peers.require_stale_check();
    }
    if matches!(origin, Origin::Join(_)) {
        members.want_promotion();
    }
    let server = rpc::serve(listener, Arc::new(service), secret, stop.clone());
    tasks.spawn(essential("the peer listener", server));

    // Measure free space before replay, so that checkpoints during replay are sized to fit.
    disk.measure_space().await;
    let mut initial_members = None;
    if is_fresh {
        let cluster = match members.bootstrap(&origin).await? {
            BootstrapResult::Initialize { cluster, members } => {
                initial_members = Some(members);
                cluster
            }
            BootstrapResult::Joined { cluster } => {
                // This node has joined the cluster before, so its data directory may have been
                // rolled back to an older copy, even if it holds no log entries. Require the peers
                // to confirm that it was not.
                if cluster == members.me().cluster {
                    peers.require_stale_check();
                }
                cluster
            }
        };
        LogStorage::new(replica.log.clone(), replica.election.clone())
            .mark_used()
            .await?;
        members.set_cluster_id(cluster)?;
    }
    let raft = run_raft(replica, machine).await?;
    if let Some(members) = initial_members {
        raft.initialize(members)
            .await
            .map_err(|e| RaftStartError::Raft(e.to_string()))?;
    }
    spawn_loops(&tasks, &cluster.0, raft, origin);
    let rewriter = disk.clone().run_store_rewriter(snapshots);
    tasks.spawn(essential("the store rewriter", rewriter));
    Ok(RunningRaft {
        cluster: cluster.clone(),
        transfer,
        tasks,
    })
}

/// Starts the background tasks that need Raft.
fn spawn_loops(tasks: &TaskTracker, components: &ClusterComponents, raft: Raft, origin: Origin) {
    let peers = &components.peers;
    let disk = &components.disk;
    let members = &components.members;
    let state = components.replica.state.clone();
    let stop = components.replica.ctx.stop.clone();
    let monitor = components.replica.ctx.loops.watch(ControlLoop::Proposer);
    let proposer = components
        .proposer
        .clone()
        .run(raft.clone(), state, stop.clone(), monitor);
    tasks.spawn(essential("the proposer", proposer));
    tasks.spawn(essential("the heartbeat loop", peers.clone().run()));
    let election_timer = peers.clone().run_election_timer(raft.clone());
    tasks.spawn(essential("the election timer", election_timer));
    tasks.spawn(essential(
        "the leader loop",
        components.leader.clone().run(),
    ));
    tasks.spawn(essential(
        "the lease loop",
        peers.clone().renew_leader_lease(),
    ));
    let scheduler = components.scheduler.clone();
    let recalls = stop
        .clone()
        .run_until_cancelled_owned(async move { scheduler.run_recalls().await });
    tasks.spawn(essential("the recall loop", recalls.map(drop)));
    tasks.spawn(essential("the task loader", disk.clone().run_prefetcher()));
    tasks.spawn(essential(
        "the checkpoint loop",
        disk.clone().run_checkpoints(),
    ));
    tasks.spawn(essential("the disk monitor", disk.clone().monitor_space()));
    let monitor = HealthMonitor {
        local: components.local.clone(),
        replica: components.replica.clone(),
        proposer: components.proposer.clone(),
        peers: peers.clone(),
        disk: disk.clone(),
    };
    tasks.spawn(essential("the health monitor", monitor.run()));
    let exchange = peers.clone().exchange_health();
    tasks.spawn(essential("the health exchange", exchange));
    let step_down = components.leader.clone().step_down_when_unfit();
    tasks.spawn(essential("the step-down check", step_down));
    tasks.spawn(essential("the scrubber", disk.clone().run_scrubber()));
    tasks.spawn(guarded(
        "the address update",
        members.clone().announce_address(),
    ));
    tasks.spawn(guarded(
        "voter promotion",
        members.clone().request_promotion(),
    ));
    tasks.spawn(guarded(
        "peer discovery",
        members.clone().discover_peers(origin),
    ));
    // If the node fails inside a host process that keeps running, it must stop its heartbeats so
    // that its peers take over.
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

/// Constructs the components in dependency order.
fn build(
    options: RaftOptions,
    (state, apply_ctx, snapshots): (SharedState, Arc<ApplyContext>, SnapshotStore),
    hooks: Arc<dyn ExecutorHooks>,
    new_scheduler: NewScheduler,
    secret: &ClusterSecret,
) -> (
    RpcService,
    Arc<LeadershipTransfer>,
    Box<dyn Listener>,
    Origin,
) {
    let me = NodeIdentity {
        cluster: options.identity.cluster,
        node: options.identity.node,
        incarnation: options.identity.incarnation,
    };
    let fault = options.fault.clone();
    options
        .log
        .on_fault(Box::new(move |e| fault(e.to_string())));
    let is_new = options.log.bounds().last.is_none();
    let timing = NodeTiming::target(
        options.timing,
        apply_ctx.summary.timing(),
        is_new && apply_ctx.levels.will_start_at(Level::SCALE),
    );
    let ctx = Arc::new(NodeContext {
        node: me.node,
        boot: options.identity.boot,
        dir: options.dir,
        http: options.http_address,
        peer: options.peer_address,
        timing: NodeTiming::new(options.timing, timing),
        clock: options.clock.clone(),
        runner: options.runner,
        loops: ControlLoops::default(),
        stop: CancellationToken::new(),
        fault: options.fault,
    });
    let local = Arc::new(LocalStatus::default());
    let client = Arc::new(PeerClient::new(me, secret.clone(), options.network));
    let replica = Replica::new(ctx, options.log, state, apply_ctx.clone(), client);
    let replica = Arc::new(replica);
    let proposer = Proposer::new(options.clock, local.clone(), apply_ctx, options.app_rate);
    let proposer = Arc::new(proposer);
    let peers = Arc::new(Peers::new(
        local.clone(),
        replica.clone(),
        proposer.clone(),
        hooks.clone(),
        options.labels,
        options.handlers,
    ));
    let disk = DiskManager::new(
        local.clone(),
        replica.clone(),
        proposer.clone(),
        peers.clone(),
        options.disk,
        options.cadence,
        options.scrub,
    );
    let disk = Arc::new(disk.with_retention(&options.retention));
    let forward = Arc::new(Forwarder::new(
        local.clone(),
        replica.clone(),
        proposer.clone(),
        peers.clone(),
        disk.clone(),
        hooks.clone(),
    ));
    let context = SchedulerContext {
        local: local.clone(),
        replica: replica.clone(),
        proposer: proposer.clone(),
        forward: forward.clone(),
        executor: hooks.clone(),
    };
    let scheduler = new_scheduler(context, options.retention, options.watchdog);
    let transfer = Arc::new(LeadershipTransfer::new(
        local.clone(),
        replica.clone(),
        proposer.clone(),
        peers.clone(),
        disk.clone(),
        scheduler.clone(),
    ));
    let leader = Leader::new(
        local.clone(),
        peers.clone(),
        ShardContext::new(local.clone(), replica.clone(), peers.clone(), hooks.clone()),
        transfer.clone(),
    );
    let members = MembershipManager::new(
        local.clone(),
        replica.clone(),
        peers.clone(),
        transfer.clone(),
        me,
    );
    let snapshot_receiver = SnapshotReceiver::new(replica.clone(), local.clone(), snapshots);
    let components = ClusterComponents {
        local,
        replica,
        proposer,
        peers,
        disk,
        forward,
        leader: Arc::new(leader),
        scheduler,
        members: Arc::new(members),
        node_timeout: options.node_timeout,
        shard_total: Default::default(),
    };
    let service = RpcService {
        cluster: Cluster(Arc::new(components)),
        snapshot_receiver,
        executor: hooks,
    };
    (service, transfer, options.listener, options.origin)
}

async fn run_raft(replica: &Replica, machine: StateMachine) -> Result<Raft, RaftStartError> {
    let failed = |e: String| RaftStartError::Raft(e);
    let ctx = &replica.ctx;
    let cluster = replica.client.me().cluster;
    let config = openraft::Config {
        // A follower whose log was rolled back normally detects that and stops. If no peer can
        // prove the loss, the leader must replicate the entries again instead of panicking.
        allow_log_reversion: Some(true),
        ..openraft_config(cluster)
    };
    let config = config.validate().map_err(|e| failed(e.to_string()))?;
    let log = LogStorage::new(replica.log.clone(), replica.election.clone());
    let raft = Raft::new(
        ctx.node,
        Arc::new(config),
        NetworkFactory {
            client: replica.client.clone(),
            snapshot_transfers: replica.snapshot_transfers.clone(),
            runner: ctx.runner.clone(),
            vote_hold: replica.vote_hold.clone(),
            election: replica.election.clone(),
            resigned_term: replica.resigned_term.clone(),
            clock: ctx.clock.clone(),
            apply_ctx: replica.apply_ctx.clone(),
            appended: log.appended(),
        },
        log,
        machine,
    );
    let raft = raft.await.map_err(|e| failed(e.to_string()))?;
    replica.set_raft(raft.clone());
    Ok(raft)
}

impl RunningRaft {
    /// Prepares a graceful shutdown: stops standing for election, drains this node's shards, then
    /// transfers leadership if this node leads. Waits up to `limit` for each step. Running attempts
    /// continue.
    pub async fn drain_and_step_down(&self, limit: Duration) {
        let ClusterComponents {
            replica, members, ..
        } = &*self.cluster.0;
        let node = replica.ctx.node;
        let Some(raft) = replica.raft() else {
            return;
        };
        raft.runtime_config().elect(false);
        if replica.voters().iter().all(|id| *id == node) {
            return;
        }
        if tokio::time::timeout(limit, members.drain_for_shutdown())
            .await
            .is_err()
        {
            tracing::warn!("timed out waiting for other nodes to take over the shards");
        }
        if replica.leader() != Some(node) || !self.transfer.step_down().await {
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
        if tokio::time::timeout(limit, moved).await.is_err() {
            tracing::warn!("timed out waiting for another node to take over leadership");
        }
    }

    /// Stops Raft and closes the log. Every acknowledged write is already durable.
    pub async fn stop(self) {
        let replica = &self.cluster.0.replica;
        replica.ctx.stop.cancel();
        replica.state.read(|state| state.stop_waiting_for_space());
        // Stop Raft's callers first, because it logs an error for each call that it cannot answer.
        self.tasks.close();
        wait_at_shutdown("the background tasks", self.tasks.wait()).await;
        if let Some(raft) = replica.raft() {
            let stopped = async {
                // An error means that Raft has panicked, which is reported already.
                let _ = raft.shutdown().await;
                replica.apply_ctx.stop_state_machine().await;
            };
            wait_at_shutdown("Raft", stopped).await;
        }
        if let Some(feed) = &replica.apply_ctx.feed {
            feed.close();
        }
        let log = replica.log.clone();
        // An error means that closing panicked, which the log has reported itself.
        let closed = blocking(&*replica.ctx.runner, "closing the log", move || log.close());
        wait_at_shutdown("the log", closed).await;
    }
}

/// Waits for a component to stop, unless a hung disk or loop prevents that.
async fn wait_at_shutdown(component: &str, stopped: impl Future) {
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, stopped)
        .await
        .is_err()
    {
        tracing::warn!("{component} did not stop in time");
    }
}
