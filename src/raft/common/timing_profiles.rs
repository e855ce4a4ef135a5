//! The `raft.timing` profiles and the heartbeat, election and lease durations derived from them.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A timing profile, which trades failover speed against tolerance of network and scheduling
/// delays.
///
/// A follower starts an election after the leader's lease (the maximum election timeout) plus a
/// random election timeout: 4.5–6 s for `Steady`, 0.45–0.6 s for `Fast`. A shard owner's right to
/// start attempts (its dispatch lease) expires sooner than that, so a former owner has stopped
/// starting attempts before its shards can be reassigned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "lowercase")]
pub enum Timing {
    #[default]
    Steady,
    Fast,
}

impl Timing {
    /// The profile with the longest dispatch lease.
    pub(crate) const SLOWEST: Timing = Timing::Steady;
    /// The profile with the shortest lease.
    pub(crate) const FASTEST: Timing = Timing::Fast;

    /// Returns the profile's name, as written in the `raft.timing` setting.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Timing::Steady => "steady",
            Timing::Fast => "fast",
        }
    }

    /// Parses a value of `raft.timing`.
    pub fn parse(name: &str) -> Option<Timing> {
        match name {
            "steady" => Some(Timing::Steady),
            "fast" => Some(Timing::Fast),
            _ => None,
        }
    }

    pub(crate) const fn heartbeat(self) -> Duration {
        match self {
            Timing::Steady => Duration::from_millis(250),
            Timing::Fast => Duration::from_millis(50),
        }
    }

    /// Returns the minimum and maximum election timeout.
    pub(crate) const fn election_timeout(self) -> (Duration, Duration) {
        match self {
            Timing::Steady => (Duration::from_millis(1_500), Duration::from_millis(3_000)),
            Timing::Fast => (Duration::from_millis(150), Duration::from_millis(300)),
        }
    }

    /// Returns the length of the dispatch lease: an owner starts attempts only within this time of
    /// its last contact with a leader that had a quorum.
    pub const fn owner_lease(self) -> Duration {
        match self {
            Timing::Steady => Duration::from_millis(1_500),
            Timing::Fast => Duration::from_millis(250),
        }
    }

    /// Returns how much longer than a lease's length to wait before treating it as expired, to
    /// allow for clock drift.
    pub(crate) const fn lease_margin(self) -> Duration {
        match self {
            Timing::Steady => Duration::from_millis(250),
            Timing::Fast => Duration::from_millis(50),
        }
    }

    /// Returns the dispatch lease's length plus the allowance for clock drift. After this long, a
    /// lease has expired on every node's clock.
    pub(crate) fn lease_with_margin(self) -> Duration {
        self.owner_lease() + self.lease_margin()
    }

    /// Returns how long the leader waits after a shard owner's last lease renewal before it
    /// reassigns the owner's shards.
    ///
    /// Safety requires `owner_timeout >= owner_lease + lease_margin`. Any time beyond that
    /// tolerates heartbeats delayed by a busy machine, because moving shards back and forth costs
    /// more than waiting. The total does not exceed the time of a leader failover.
    pub(crate) const fn owner_timeout(self) -> Duration {
        match self {
            Timing::Steady => Duration::from_millis(2_500),
            Timing::Fast => Duration::from_millis(500),
        }
    }

    /// Returns how long a node may go without hearing from a leader that has a quorum before it
    /// reports itself unready. Long enough to detect a lost leader and to tolerate heartbeats
    /// delayed by a busy machine.
    pub(crate) const fn unready_after(self) -> Duration {
        match self {
            Timing::Steady => Duration::from_millis(2_500),
            Timing::Fast => Duration::from_millis(1_000),
        }
    }

    pub(crate) fn config(self, cluster: u128) -> openraft::Config {
        let millis = |d: Duration| d.as_millis() as u64;
        let (shortest, longest) = self.election_timeout();
        openraft::Config {
            cluster_name: format!("{cluster:032x}"),
            heartbeat_interval: millis(self.heartbeat()),
            election_timeout_min: millis(shortest),
            election_timeout_max: millis(longest),
            install_snapshot_timeout: 60_000,
            max_payload_entries: 1_024,
            // Turn off openraft's automatic snapshots: `disk_maintenance/checkpoint_scheduler.rs`
            // decides when to take snapshots and purge the log.
            snapshot_policy: openraft::SnapshotPolicy::Never,
            replication_lag_threshold: 1 << 20,
            max_in_snapshot_log_to_keep: u64::MAX,
            purge_batch_size: 1 << 16,
            state_machine_channel_size: Some(4_096),
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false),
            ..openraft::Config::default()
        }
    }
}
