//! The core of a cluster member: Raft replication, the executor that delivers tasks, the background
//! task that proposes delivery outcomes, and the one that leases queued tasks to workers. `Node`
//! adds the API on top, and the simulator runs the same code on simulated I/O.

use anyhow::Context as _;
use futures::future::BoxFuture;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::{adapters, outcome_proposer};
use crate::executor::{Delivery, Executor, Settings};
use crate::queue;
use crate::raft::{self, Cluster, ControlLoop, RaftOptions, RunningRaft};
use crate::supervisor::essential;

/// Time allowed at shutdown for deliveries in flight, and again for committing their outcomes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Time allowed at shutdown for transferring leadership.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// A running cluster member without the HTTP API. It replicates the log, delivers tasks, and leases
/// queued tasks to workers.
pub struct Part {
    cluster: Cluster,
    executor: Executor,
    running: RunningRaft,
    reporter: JoinHandle<()>,
    stop_reporter: CancellationToken,
    queue_owner: JoinHandle<()>,
    stop_queue_owner: CancellationToken,
}

impl Part {
    /// Bootstraps, joins or rejoins the cluster, and returns once this node is a member. The
    /// executor is stored in `slot` as soon as it starts, which is before this returns.
    ///
    /// # Errors
    /// Fails if the log, the store or the cluster membership prevents the start. The message says
    /// what to do.
    pub async fn start(
        options: RaftOptions,
        settings: Settings,
        delivery: Arc<dyn Delivery>,
        slot: &OnceLock<Executor>,
    ) -> anyhow::Result<Part> {
        Part::assemble_boxed(options, settings, delivery, slot).await
    }

    /// Without the trait object, the simulator would compile all these tasks a second time.
    fn assemble_boxed(
        options: RaftOptions,
        settings: Settings,
        delivery: Arc<dyn Delivery>,
        slot: &OnceLock<Executor>,
    ) -> BoxFuture<'_, anyhow::Result<Part>> {
        Box::pin(Part::assemble(options, settings, delivery, slot))
    }

    async fn assemble(
        options: RaftOptions,
        settings: Settings,
        delivery: Arc<dyn Delivery>,
        slot: &OnceLock<Executor>,
    ) -> anyhow::Result<Part> {
        let (outcomes, inbox) = tokio::sync::mpsc::channel(outcome_proposer::CHANNEL_CAPACITY);
        let clock = options.clock.clone();
        let fault = options.fault.clone();
        let peer_address = options.peer_address.parse::<SocketAddr>();
        let share_host = peer_address.is_ok_and(|address| address.ip().is_loopback());
        let queue_clock = clock.clone();
        let tracer = adapters::attempt_tracer(&settings);
        let running = raft::start(
            options,
            |state| {
                let source =
                    adapters::state_reader(state, settings.node, settings.keyring.clone(), fault);
                let start_executor =
                    || Executor::start(settings, clock, source, delivery, outcomes);
                Arc::new(slot.get_or_init(start_executor).clone())
            },
            crate::scheduler::new,
        )
        .await?;
        let cluster = running.cluster.clone();
        let stop_reporter = CancellationToken::new();
        let reporter = outcome_proposer::run(cluster.clone(), inbox, stop_reporter.clone());
        let reporter = tokio::spawn(essential("the outcome proposer", reporter));
        let executor = slot.get().cloned();
        let executor = executor.context("the executor was not started")?;
        executor.watch_timer(cluster.loops().watch(ControlLoop::Delivery));
        executor.set_remote_nodes(Arc::new(adapters::RemoteNodesAdapter {
            cluster: cluster.downgrade(),
            share_host,
        }));
        let stop_queue_owner = CancellationToken::new();
        let queue_owner =
            queue::start_owner(&cluster, queue_clock, tracer, stop_queue_owner.clone());
        let queue_owner = tokio::spawn(essential("the queue loop", queue_owner));
        Ok(Part {
            cluster,
            executor,
            running,
            reporter,
            stop_reporter,
            queue_owner,
            stop_queue_owner,
        })
    }

    /// Returns this node's handle to the cluster.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Shuts down gracefully, handing leadership and shards to other nodes. No task is lost.
    pub async fn stop(self) {
        // Stop leasing tasks to workers first, so that the last leased tasks still reach their
        // workers while the connections to other nodes are open.
        self.stop_queue_owner.cancel();
        let _ = self.queue_owner.await;
        self.running
            .drain_and_step_down(LEADER_TRANSFER_TIMEOUT)
            .await;
        self.executor.stop(DRAIN_TIMEOUT).await;
        self.stop_reporter.cancel();
        if tokio::time::timeout(DRAIN_TIMEOUT, self.reporter)
            .await
            .is_err()
        {
            tracing::warn!("some outcomes could not be reported; their attempts will be repeated");
        }
        drop(self.cluster);
        self.running.stop().await;
    }
}
