//! The timing profiles, and the heartbeat, election and lease durations of each.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

use crate::bugs::{self, Bug};

/// Timeout of a Raft heartbeat. openraft requires it to be below its shortest election timeout.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(1_400);

/// The timing profiles that [`Config`](crate::node::Config) and the settings struct can hold.
/// [`TimingProfile`] has all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "lowercase")]
pub enum Timing {
    #[default]
    Steady,
    Fast,
}

impl Timing {
    /// Parses `steady` or `fast`.
    pub fn parse(name: &str) -> Option<Timing> {
        match name {
            "steady" => Some(Timing::Steady),
            "fast" => Some(Timing::Fast),
            _ => None,
        }
    }

    /// Returns the length of the dispatch lease; see [`TimingProfile::owner_lease`].
    pub const fn owner_lease(self) -> Duration {
        self.profile().owner_lease()
    }

    pub(crate) const fn profile(self) -> TimingProfile {
        match self {
            Timing::Steady => TimingProfile::Steady,
            Timing::Fast => TimingProfile::Fast,
        }
    }
}

/// A timing profile, which trades failover speed against tolerance of network and scheduling
/// delays. Profiles are ordered from the fastest to the slowest.
// The order of the variants is also their encoding in heartbeats.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode,
)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum TimingProfile {
    /// Replaces a leader that has been silent for 300 ms.
    Fast,
    /// Replaces a leader that has been silent for 1 s. The default of new clusters.
    Balanced,
    /// Replaces a leader that has been silent for 3 s.
    Steady,
}

impl TimingProfile {
    /// All profiles, from the fastest to the slowest.
    pub const ALL: &[TimingProfile] = &[Self::Fast, Self::Balanced, Self::Steady];
    /// The profile with the longest leases.
    pub(crate) const SLOWEST: TimingProfile = Self::Steady;
    /// The profile with the shortest leases.
    pub(crate) const FASTEST: TimingProfile = Self::Fast;

    /// Returns the profile's name, as written in the settings and the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Fast => "fast",
            Self::Balanced => "balanced",
            Self::Steady => "steady",
        }
    }

    /// Returns the profile with this name.
    pub fn parse(name: &str) -> Option<TimingProfile> {
        Self::ALL.iter().copied().find(|known| known.name() == name)
    }

    /// Selects one of three durations in milliseconds, given in the order of the variants.
    const fn millis(self, fast: u64, balanced: u64, steady: u64) -> Duration {
        Duration::from_millis(match self {
            Self::Fast => fast,
            Self::Balanced => balanced,
            Self::Steady => steady,
        })
    }

    pub(crate) const fn heartbeat(self) -> Duration {
        self.millis(50, 150, 250)
    }

    /// Returns how long after the leader's last append a follower refuses to vote. When that time
    /// is over, it starts an election.
    pub(crate) const fn election_lease(self) -> Duration {
        self.millis(300, 1_000, 3_000)
    }

    /// Returns the length of the dispatch lease: an owner starts attempts only within this time of
    /// its last contact with a leader that had a quorum.
    pub const fn owner_lease(self) -> Duration {
        self.millis(250, 750, 1_500)
    }

    /// Returns the longest round trip between nodes at which leases are renewed in time.
    pub(crate) const fn round_trip_max(self) -> Duration {
        self.millis(50, 150, 400)
    }

    /// Returns how much longer than a lease's length to wait before treating it as expired, to
    /// allow for clock drift.
    pub(crate) const fn lease_margin(self) -> Duration {
        self.millis(50, 100, 250)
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
    /// tolerates heartbeats delayed by a busy machine, because moving shards repeats deliveries.
    pub(crate) const fn owner_timeout(self) -> Duration {
        self.millis(500, 2_500, 2_500)
    }

    /// Returns how long a node may go without hearing from a leader that has a quorum before it
    /// reports itself unready. Long enough to detect a lost leader and to tolerate heartbeats
    /// delayed by a busy machine.
    pub(crate) const fn unready_after(self) -> Duration {
        self.millis(1_000, 2_500, 2_500)
    }
}

impl fmt::Display for TimingProfile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Returns openraft's configuration.
///
/// It cannot change while the node runs, so it is that of the slowest profile, whatever the
/// cluster's timing. openraft's timeouts then only bound its RPCs and back up the elections that
/// `peers/election_timer.rs` starts.
pub(crate) fn openraft_config(cluster: u128) -> openraft::Config {
    let millis = |d: Duration| d.as_millis() as u64;
    let slowest = TimingProfile::SLOWEST;
    openraft::Config {
        cluster_name: format!("{cluster:032x}"),
        // The election timer sends the heartbeats, so this is only their timeout.
        heartbeat_interval: millis(if bugs::on(Bug::HeartbeatTimeoutShort) {
            slowest.heartbeat()
        } else {
            HEARTBEAT_TIMEOUT
        }),
        enable_heartbeat: false,
        election_timeout_min: millis(slowest.election_lease() / 2),
        election_timeout_max: millis(slowest.election_lease()),
        install_snapshot_timeout: 60_000,
        max_payload_entries: 1_024,
        // Turn off openraft's automatic snapshots: `disk/checkpoints.rs`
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::encode;

    #[test]
    fn leases_end_before_anything_replaces_their_holder() {
        for timing in TimingProfile::ALL {
            assert!(timing.election_lease() >= timing.lease_with_margin());
            assert!(timing.owner_timeout() >= timing.lease_with_margin());
            assert!(timing.owner_lease() >= timing.heartbeat() * 5);
        }
    }

    #[test]
    fn slower_profiles_have_longer_durations() {
        for pair in TimingProfile::ALL.windows(2) {
            let faster = pair[0];
            let slower = pair[1];
            assert!(faster < slower);
            assert!(faster.owner_lease() < slower.owner_lease());
            assert!(faster.lease_margin() < slower.lease_margin());
            assert!(faster.election_lease() < slower.election_lease());
            assert!(faster.owner_timeout() <= slower.owner_timeout());
        }
    }

    #[test]
    fn names_and_wire_numbers_are_stable() {
        for (number, name) in ["fast", "balanced", "steady"].into_iter().enumerate() {
            let timing = TimingProfile::parse(name).unwrap();
            assert_eq!(usize::from(encode(&timing)[0]), number);
            assert_eq!(serde_json::to_value(timing).unwrap(), name);
        }
    }
}
