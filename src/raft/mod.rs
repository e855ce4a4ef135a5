//! Replication: one log on every node, by openraft, which nothing outside this module sees.
//!
//! Its parts are rooms. Each uses only those above it in this list, which `tests/floors.rs` keeps:
//!
//! ```text
//! base/        timing, tallies, and where a simulation puts its disk, its order, its dice
//! peer/        framed calls between nodes
//! consensus/   openraft: entries into the log and into the fold, snapshots, messages
//! entry/       the way into the log, on the leader
//! nodes/       what nodes tell each other: who is there, who leads, who holds a lease
//! disk/        room on the disk, checkpoints and purges, the search for rot
//! forward/     work that is for another node: the leader, an owner, a performer
//! shards/      who owns the shards
//! leader/      what else a leader does: triggers, schedules, retention, the watchdog
//! members/     nodes that form a cluster, join, move, drain and leave
//! ```
//!
//! Above them `cluster.rs` is the door for the floors above, with `status.rs` for what operators are
//! told and `by_hand.rs` for duties that they order; `service.rs` answers peers; `start.rs` puts the
//! rooms upon each other.

#[cfg(test)]
mod alone;
mod base;
mod by_hand;
mod cluster;
mod consensus;
mod disk;
mod entry;
mod forward;
mod leader;
#[cfg(test)]
mod lifecycle_tests;
mod members;
mod nodes;
mod peer;
mod service;
mod shards;
mod start;
mod status;

pub use base::cadence::Cadence;
pub use base::chance::{draw, seed_chance};
pub use base::folder::{Directory, Folder};
pub use base::own::Scrubbed;
pub use base::rim::{Carried, Errand, HandlerNames, Health, Rim};
pub use base::runner::{Runner, Threads};
pub use base::tallies::{Duty, Tally};
pub use base::timing::Timing;
pub use by_hand::Ran;
pub use cluster::{Cluster, WeakCluster};
pub use consensus::chronicle::Happened;
pub use consensus::consistency::check_consistency;
pub use consensus::types::{MemberShown, Members, membership};
pub use disk::room::Watermark;
pub use disk::scrub::{SCRUB_BYTES_PER_SECOND_MIN, ScrubPace};
pub use entry::result::{Busy, Decided};
pub use entry::waiting::Class;
pub use forward::desk::Desk;
pub use forward::errand::{CAUSE as PERFORMER, Returned};
pub use leader::check::{FINDINGS_MAX, Found, Report};
pub use leader::retention::Retention;
pub use leader::watchdog::{CAUSE as WATCHDOG, Watch};
pub use members::form::Origin;
pub use members::offline::{Coverage, backup_offline};
pub use members::recover::{Survivor, go_on_alone, standing};
pub use members::restore::{Restored, restore};
pub use nodes::heartbeat::REMOVED;
pub use nodes::picture::{Picture, Seen};
pub use peer::{
    Accepted, Arrival, Authority, Connecting, Connection, Duplex, Issued, Listener, Network, Port,
    Taker, Tcp, Tls, TlsFiles, add_authorities, certified, ends_at,
};
#[cfg(any(test, fuzzing))]
pub(crate) use service::read_anything;
pub use start::{Options, Running, StartError, start};
pub use status::{ClusterView, NodeView, ShardView};
