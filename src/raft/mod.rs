//! Log replication and cluster management, built on openraft. No openraft type leaves this module.
//!
//! Each submodule uses only those listed above it, which `tests/layers.rs` enforces:
//!
//! ```text
//! common/      timing, job statistics, and the traits that the simulator replaces
//! consensus/   openraft integration: log storage, state machine, snapshots, network
//! proposal/    batching of events into log entries, on the leader
//! peers/       heartbeats, liveness, elections, leader tracking, dispatch leases
//! disk/        free space, checkpoints, log purging, scrubbing
//! health/      detects that this node makes no progress
//! forward/     requests routed to the leader, a shard owner or a remote executor
//! shards/      shard assignment and balancing
//! leader/      a term of leadership, the scheduler's hooks, leadership transfer
//! membership/  bootstrap, membership changes, draining, recovery
//! ```
//!
//! On top of them, [`Cluster`] is the interface for higher layers. `service.rs` handles peer
//! requests, and `lifecycle.rs` wires the components together.

mod cluster;
mod common;
mod consensus;
mod deprecated;
mod disk;
mod forward;
mod health;
mod jobs;
mod leader;
mod lifecycle;
mod membership;
mod peers;
mod proposal;
mod readiness;
mod rpc_error;
mod service;
mod shards;
mod view;

// `node::Config` has a field of this type.
pub use crate::rpc::TlsFiles;
pub use cluster::{Cluster, WeakCluster};
pub use common::cadence::Cadence;
pub(crate) use common::control_loop::{BEAT_INTERVAL, LoopMonitor, ticker};
pub use common::control_loop::{ControlLoop, ControlLoops};
pub use common::executor_hooks::{
    AttemptRejection, ExecutorHooks, HandlerNames, RemoteAttempt, RemoteOutcome, TargetHealth,
    TargetProblem,
};
pub use common::job_settings::{Retention, Watch};
pub use common::local_status::ScrubStats;
pub(crate) use common::maintenance::{JobCounts, run_periodically};
pub use common::maintenance::{JobStats, MaintenanceJob};
pub use common::runner::{BlockingRunner, TokioRunner};
pub use common::runtime::{random_below, seed_rng};
pub use common::store_dir::{FsStoreDir, StoreDir};
pub use common::timing::{Timing, TimingProfile};
pub use consensus::data_dir::check_consistency;
pub use consensus::export::entry_to_json;
pub use consensus::history::ClusterEvent;
pub use consensus::types::{MemberAddresses, MembershipView, decode_membership};
pub use disk::scrub::{SCRUB_BYTES_PER_SECOND_MIN, ScrubPace};
pub use disk::space::Watermark;
pub(crate) use forward::delivery_problems::ProblemQuery;
pub use forward::query::QueryHandler;
pub use forward::remote_attempt::{CAUSE as REMOTE_ATTEMPT_CAUSE, RemoteResult};
pub use jobs::JobResult;
pub use leader::check_report::{CheckFinding, CheckReport, FINDINGS_MAX};
pub(crate) use leader::scheduler_context::SchedulerContext;
pub(crate) use leader::scheduler_hooks::SchedulerHooks;
pub(crate) use lifecycle::start;
pub use lifecycle::{RaftOptions, RunningRaft, StartError};
pub use membership::bootstrap::Origin;
pub use membership::error::{BootstrapError, WipedNode};
pub use membership::offline_backup::{BackupCoverage, backup_offline};
pub use membership::recovery::{Survivor, force_single_node, inspect_survivor};
pub use membership::restore::{RestoreSummary, restore};
pub use peers::heartbeat::REMOVED;
pub(crate) use peers::impairment::Impairment;
pub use peers::live_nodes::{LiveNode, LiveNodes};
pub(crate) use proposal::leader_term::{LeaderTerm, RETRY_DELAY};
pub use proposal::queue::ProposalClass;
pub(crate) use proposal::result::ProposalResult;
pub use proposal::result::{Busy, CommittedEvent};
pub(crate) use readiness::Unready;
#[cfg(any(test, fuzzing))]
pub(crate) use service::fuzz_decoders;
pub use view::{ClusterView, NodeView, ShardView};
