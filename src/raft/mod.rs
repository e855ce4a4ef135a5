//! Log replication and cluster management, built on openraft. No openraft type leaves this module.
//!
//! Each submodule uses only those listed above it, which `tests/layers.rs` enforces:
//!
//! ```text
//! base/        timing, job statistics, and the traits that the simulator replaces
//! peer/        framed RPC between nodes
//! consensus/   openraft integration: log storage, state machine, snapshots, network
//! proposal/    batching of events into log entries, on the leader
//! nodes/       heartbeats, liveness, leader tracking, dispatch leases
//! disk/        free space, checkpoints, log purging, scrubbing, stall detection
//! forward/     requests routed to the leader, a shard owner or a remote executor
//! shards/      shard assignment and balancing
//! leader/      triggers, schedule planning, retention, watchdog, leadership transfer
//! members/     bootstrap, membership changes, draining, recovery
//! ```
//!
//! On top of them, `cluster.rs` is the interface for higher layers, extended by `status.rs` (status
//! and metrics) and `manual_jobs.rs` (maintenance jobs run on demand). `rpc_service.rs` handles
//! peer requests, and `start.rs` wires the components together.

mod base;
mod cluster;
mod consensus;
mod disk;
mod forward;
mod leader;
#[cfg(test)]
mod maintenance_tests;
mod manual_jobs;
mod members;
mod nodes;
mod peer;
mod proposal;
mod rpc_service;
mod shards;
mod start;
mod status;
#[cfg(test)]
mod test_node;

pub use base::blocking_runner::{BlockingRunner, TokioRunner};
pub use base::executor_hooks::{
    AttemptRejection, ExecutorHooks, HandlerNames, RemoteAttempt, RemoteOutcome, TargetHealth,
};
pub use base::local_status::ScrubStats;
pub use base::maintenance::{JobStats, MaintenanceJob};
pub use base::rng::{random_below, seed_rng};
pub use base::storage_policy::Cadence;
pub use base::store_dir::{FsStoreDir, StoreDir};
pub use base::timing::Timing;
pub use cluster::{Cluster, WeakCluster};
pub use consensus::cluster_history::ClusterEvent;
pub use consensus::file_consistency::check_consistency;
pub use consensus::types::{MemberAddresses, MembershipView, decode_membership};
pub use disk::free_space::Watermark;
pub use disk::scrub::{SCRUB_BYTES_PER_SECOND_MIN, ScrubPace};
pub use forward::query::QueryHandler;
pub use forward::remote_attempt::{CAUSE as REMOTE_ATTEMPT_CAUSE, RemoteResult};
pub use leader::consistency_check::{CheckFinding, CheckReport, FINDINGS_MAX};
pub use leader::retention::Retention;
pub use leader::watchdog::{CAUSE as WATCHDOG, Watch};
pub use manual_jobs::JobResult;
pub use members::bootstrap::Origin;
pub use members::error::{BootstrapError, WipedNode};
pub use members::offline_backup::{BackupCoverage, backup_offline};
pub use members::quorum_recovery::{Survivor, force_single_node, inspect_survivor};
pub use members::restore::{RestoreSummary, restore};
pub use nodes::heartbeat::REMOVED;
pub use nodes::live_nodes::{LiveNode, LiveNodes};
pub use peer::{
    AcceptFuture, CertificateAuthority, Connecting, Duplex, InboundConnection, IssueError,
    IssuedCertificate, Listener, Network, PeerConnection, PeerListener, PeerTls, PeerTlsError, Tcp,
    TlsFileError, TlsFiles, TransportAcceptor, add_ca_certificates, certificate_expiry,
    load_certified_key,
};
pub use proposal::queue::ProposalClass;
pub use proposal::result::{Busy, CommittedEvent};
#[cfg(any(test, fuzzing))]
pub(crate) use rpc_service::fuzz_decoders;
pub use start::{RaftOptions, RunningRaft, StartError, start};
pub use status::{ClusterView, NodeView, ShardView};
