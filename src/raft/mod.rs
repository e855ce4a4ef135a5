//! Log replication and cluster management, built on openraft. No openraft type leaves this module.
//!
//! Each submodule uses only those listed above it, which `tests/layers.rs` enforces:
//!
//! ```text
//! common/            timing, job statistics, and the traits that the simulator replaces
//! peer_rpc/          framed RPC between nodes
//! consensus/         openraft integration: log storage, state machine, snapshots, network
//! proposal/          batching of events into log entries, on the leader
//! node_monitoring/   heartbeats, liveness, elections, leader tracking, dispatch leases
//! disk_maintenance/  free space, checkpoints, log purging, scrubbing
//! health/            detects that this node makes no progress
//! forwarding/        requests routed to the leader, a shard owner or a remote executor
//! shards/            shard assignment and balancing
//! leader/            triggers, schedule planning, retention, watchdog, leadership transfer
//! membership/        bootstrap, membership changes, draining, recovery
//! ```
//!
//! On top of them, `cluster_handle.rs` is the interface for higher layers, extended by
//! `cluster_status.rs` (status and metrics) and `on_demand_maintenance.rs` (maintenance jobs run on
//! demand). `rpc_service.rs` handles peer requests, and `startup_and_shutdown.rs` wires the
//! components together.

mod cluster_handle;
mod cluster_status;
mod common;
mod consensus;
mod deprecated;
mod disk_maintenance;
mod forwarding;
mod health;
mod leader;
#[cfg(test)]
mod maintenance_tests;
mod membership;
mod node_monitoring;
mod on_demand_maintenance;
mod peer_rpc;
mod proposal;
mod readiness;
mod rpc_error;
mod rpc_service;
mod shards;
#[cfg(test)]
mod single_node_fixture;
mod startup_and_shutdown;

pub use cluster_handle::{Cluster, WeakCluster};
pub use cluster_status::{ClusterView, NodeView, ShardView};
pub use common::blocking_runner::{BlockingRunner, TokioRunner};
pub use common::checkpoint_settings::Cadence;
pub(crate) use common::control_loops::{BEAT_INTERVAL, LoopMonitor, ticker};
pub use common::control_loops::{ControlLoop, ControlLoops};
pub use common::executor_hooks::{
    AttemptRejection, ExecutorHooks, HandlerNames, RemoteAttempt, RemoteOutcome, TargetHealth,
    TargetProblem,
};
pub use common::job_settings::{Retention, Watch};
pub(crate) use common::maintenance_jobs::{JobCounts, run_periodically};
pub use common::maintenance_jobs::{JobStats, MaintenanceJob};
pub use common::node_health::ScrubStats;
pub use common::seedable_openraft_runtime::{random_below, seed_rng};
pub use common::store_directory_trait::{FsStoreDir, StoreDir};
pub use common::timing_profiles::{Timing, TimingProfile};
pub use consensus::data_dir_consistency::check_consistency;
pub use consensus::openraft_types::{MemberAddresses, MembershipView, decode_membership};
pub use consensus::recent_cluster_events::ClusterEvent;
pub use disk_maintenance::corruption_scrub::{SCRUB_BYTES_PER_SECOND_MIN, ScrubPace};
pub use disk_maintenance::free_space::Watermark;
pub(crate) use forwarding::delivery_problems::ProblemQuery;
pub use forwarding::opaque_peer_queries::QueryHandler;
pub use forwarding::remote_attempt::{CAUSE as REMOTE_ATTEMPT_CAUSE, RemoteResult};
pub use leader::check_report::{CheckFinding, CheckReport, FINDINGS_MAX};
pub(crate) use leader::lost_attempt_watchdog::CAUSE as WATCHDOG;
pub(crate) use leader::scheduler;
pub(crate) use leader::scheduler_context::SchedulerContext;
pub(crate) use leader::scheduler_hooks::SchedulerHooks;
pub use membership::bootstrap_or_join::Origin;
pub use membership::error::{BootstrapError, WipedNode};
pub use membership::offline_backup::{BackupCoverage, backup_offline};
pub use membership::quorum_recovery::{Survivor, force_single_node, inspect_survivor};
pub use membership::restore_backup::{RestoreSummary, restore};
pub use node_monitoring::available_delivery_nodes::{LiveNode, LiveNodes};
pub use node_monitoring::heartbeat::REMOVED;
pub(crate) use node_monitoring::impairment::Impairment;
pub use on_demand_maintenance::JobResult;
pub use peer_rpc::{
    AcceptFuture, CertificateAuthority, Connecting, Duplex, InboundConnection, IssueError,
    IssuedCertificate, Listener, Network, PeerConnection, PeerListener, PeerTls, PeerTlsError, Tcp,
    TlsFileError, TlsFiles, TransportAcceptor, add_ca_certificates, certificate_expiry,
    load_certified_key,
};
pub(crate) use peer_rpc::{chain_expiry, check_validity_start};
pub use proposal::priority_queue::ProposalClass;
pub(crate) use proposal::result::ProposalResult;
pub use proposal::result::{Busy, CommittedEvent};
pub(crate) use proposal::term_scoped_proposer::{LeaderTerm, RETRY_DELAY};
pub(crate) use readiness::Unready;
#[cfg(any(test, fuzzing))]
pub(crate) use rpc_service::fuzz_decoders;
pub(crate) use startup_and_shutdown::start;
pub use startup_and_shutdown::{RaftOptions, RunningRaft, StartError};
