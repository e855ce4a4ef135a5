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
mod options;
mod peers;
mod proposal;
mod readiness;
mod rpc_error;
mod service;
mod shards;
mod start_error;
mod view;

// `node::Config` has a field of this type.
pub use crate::rpc::TlsFiles;
pub use cluster::{Cluster, WeakCluster};
pub use common::cadence::Cadence;
pub(crate) use common::control_loop::{BEAT_INTERVAL, LoopMonitor, ticker};
pub use common::control_loop::{ControlLoop, ControlLoops};
pub use common::executor_hooks::{ExecutorHooks, HandlerNames};
pub use common::local_status::ScrubStats;
pub use common::maintenance::{JobStats, MaintenanceJob};
pub(crate) use common::maintenance::{MaintenanceCounts, run_periodically};
pub use common::remote_attempt::{AttemptRejection, RemoteAttempt, RemoteOutcome};
pub use common::retention::Retention;
pub use common::runner::{BlockingRunner, TokioRunner};
pub use common::runtime::{random_below, seed_rng};
pub use common::store_dir::{FsStoreDir, StoreDir};
pub use common::target_health::{DeliveryHold, TargetHealth, TargetProblem};
pub use common::timing::{Timing, TimingProfile};
pub use common::watch::Watch;
pub use consensus::data_dir::check_consistency;
pub use consensus::export::entry_to_json;
pub use consensus::history::ClusterEvent;
pub use consensus::member::{MemberAddresses, MembershipView, decode_membership};
pub use disk::scrub::{SCRUB_BYTES_PER_SECOND_MIN, ScrubPace};
pub use disk::watermark::Watermark;
pub(crate) use forward::delivery_problems::ProblemQuery;
pub use forward::query::QueryHandler;
pub use forward::remote_attempt::{CAUSE as REMOTE_ATTEMPT_CAUSE, RemoteResult};
pub use jobs::JobResult;
pub use leader::check_report::{CheckFinding, CheckReport, FINDINGS_MAX};
pub(crate) use leader::scheduler_context::SchedulerContext;
pub(crate) use leader::scheduler_hooks::SchedulerHooks;
pub use lifecycle::RunningRaft;
pub(crate) use lifecycle::start;
pub use membership::error::{BootstrapError, WipedNode};
pub use membership::offline_backup::{BackupCoverage, backup_offline};
pub use membership::origin::Origin;
pub use membership::recovery::{Survivor, force_single_node, inspect_survivor};
pub use membership::restore::{RestoreSummary, restore};
pub use options::RaftOptions;
pub use peers::heartbeat::REMOVED;
pub(crate) use peers::impairment::Impairment;
pub use peers::live_nodes::{LiveNode, LiveNodes};
pub use proposal::busy::Busy;
pub(crate) use proposal::leader_term::{LeaderTerm, RETRY_DELAY};
pub use proposal::queue::ProposalClass;
pub use proposal::result::CommittedEvent;
pub(crate) use proposal::result::ProposalResult;
pub(crate) use readiness::Unready;
#[cfg(any(test, fuzzing))]
pub(crate) use service::fuzz_decoders;
pub use start_error::RaftStartError;
pub use view::{ClusterView, NodeView, ShardView};
