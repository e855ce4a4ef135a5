//! The catalogue of faults (nemeses). Each is a function that injects the fault and returns a
//! closure that ends it.
//!
//! A fault that cannot be injected fails the run. A fault that needs a missing tool or privilege is
//! skipped, and the report says so.

mod bitrot;
pub use bitrot::reported_hashes;
pub mod clock;
mod disk;
mod full_disk;
mod links;
mod lost_files;
mod membership;
pub use membership::request_leader;
mod network_partition;
pub mod overload;
pub mod process;
mod traffic;
mod webhook_receiver;

use serde_json::Value;

use crate::check::full_disk::FAULT as FULL_DISK;
use crate::rng::Rng;
use crate::test_cluster::TestCluster;

/// Why a fault was not injected.
#[derive(Clone, Debug)]
pub enum FaultError {
    /// This machine lacks a tool, kernel feature or privilege.
    Skipped(String),
    /// Injection should have worked, but failed.
    Failed(String),
}

impl FaultError {
    /// Classifies a tool's error output: `Skipped` if it indicates a missing program, kernel
    /// feature or permission, otherwise `Failed`.
    pub fn from_tool_error(message: String) -> FaultError {
        const UNAVAILABLE_PATTERNS: [&str; 7] = [
            "No such file",
            "not permitted",
            "ermission denied",
            "not supported",
            "nknown device type",
            "nknown filesystem",
            "setup loop device",
        ];
        if UNAVAILABLE_PATTERNS
            .iter()
            .any(|pattern| message.contains(pattern))
        {
            FaultError::Skipped(message)
        } else {
            FaultError::Failed(message)
        }
    }
}

/// Ends a fault and returns details for `faults.ndjson`.
///
/// # Errors
/// If the fault turned out to have no effect, or caused a violation.
type EndFault = Box<dyn FnOnce(&mut TestCluster) -> Result<Value, String>>;

/// An injected fault that has not ended yet.
pub struct ActiveFault {
    pub nodes: Vec<u64>,
    pub detail: Value,
    /// Nodes that are allowed to exit while the fault is active.
    pub may_exit: Vec<u64>,
    pub end: EndFault,
}

impl ActiveFault {
    fn new(
        nodes: Vec<u64>,
        detail: Value,
        end: impl FnOnce(&mut TestCluster) -> Result<Value, String> + 'static,
    ) -> ActiveFault {
        ActiveFault {
            nodes,
            detail,
            may_exit: Vec::new(),
            end: Box::new(end),
        }
    }
}

type InjectFault = fn(&mut TestCluster, &mut Rng) -> Result<ActiveFault, FaultError>;

/// A kind of fault that a plan can schedule.
pub struct FaultKind {
    /// The name by which `--nemesis` selects this fault.
    pub family: &'static str,
    pub variant: &'static str,
    /// Minimum and maximum duration, in milliseconds.
    pub hold_ms: (u64, u64),
    /// Whether the fault may occur only once per cluster.
    pub once: bool,
    /// Whether the fault lasts too long for a short run.
    pub slow: bool,
    pub inject: InjectFault,
}

impl std::fmt::Debug for FaultKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name())
    }
}

impl FaultKind {
    pub fn name(&self) -> String {
        format!("{}/{}", self.family, self.variant)
    }
}

const BRIEF: (u64, u64) = (100, 500);
const SHORT: (u64, u64) = (1_000, 3_000);
/// A fault duration range (ms) that outlasts a leader election with the `fast` Raft timing.
pub const MEDIUM: (u64, u64) = (1_500, 4_000);
/// A fault duration range (ms) long enough for a node to accept a clock jump as permanent.
const LONG: (u64, u64) = (4_500, 6_000);

/// A fault duration range (ms) that outlasts all leases and timeouts.
const VERY_LONG: (u64, u64) = (8_000, 25_000);

pub const fn kind(
    family: &'static str,
    variant: &'static str,
    hold_ms: (u64, u64),
    inject: InjectFault,
) -> FaultKind {
    FaultKind {
        family,
        variant,
        hold_ms,
        once: false,
        slow: false,
        inject,
    }
}

/// Fault families that need a loop-device disk for each node.
pub const DISK_FAMILIES: [&str; 3] = ["disk", FULL_DISK, "power"];
/// The fault family that runs nodes in network namespaces, bypassing the proxies.
pub const NETNS: &str = "netns";
/// Fault families that need the TCP proxies between nodes.
pub const PROXY_FAMILIES: [&str; 2] = ["partition", "wire"];

/// Every kind of fault, grouped by family.
pub const FAULTS: &[FaultKind] = &[
    kind("none", "quiet", SHORT, overload::no_fault),
    kind("kill", "one", SHORT, process::kill_one),
    kind("kill", "minority", MEDIUM, process::kill_minority),
    kind("kill", "all", SHORT, process::kill_all),
    kind("restart", "after-lease", BRIEF, process::kill_after_lease),
    kind("pause", "leader", MEDIUM, process::pause_leader),
    kind("pause", "any", MEDIUM, process::pause_any),
    FaultKind {
        slow: true,
        ..kind("pause", "long", VERY_LONG, process::pause_any)
    },
    kind("partition", "halves", MEDIUM, network_partition::halves),
    kind("partition", "ring", MEDIUM, network_partition::ring),
    kind("partition", "one-way", MEDIUM, network_partition::one_way),
    kind("partition", "leader", MEDIUM, network_partition::leader),
    kind("partition", "bridge", MEDIUM, network_partition::bridge),
    kind(NETNS, "halves", MEDIUM, links::halves),
    kind(NETNS, "ring", MEDIUM, links::ring),
    kind(NETNS, "one-way", MEDIUM, links::one_way),
    kind(NETNS, "leader", MEDIUM, links::leader),
    kind(NETNS, "bridge", MEDIUM, links::bridge),
    kind(NETNS, "unplugged", MEDIUM, links::unplugged),
    kind(NETNS, "narrow", MEDIUM, links::narrow),
    kind("wire", "delay", MEDIUM, traffic::delay),
    kind("wire", "half-open", MEDIUM, traffic::half_open),
    kind("wire", "truncate", MEDIUM, traffic::truncate),
    kind("wire", "corrupt", MEDIUM, traffic::corrupt),
    kind("client", "cut", SHORT, traffic::client_cut),
    kind("client", "delay", SHORT, traffic::client_delay),
    kind("client", "truncate", MEDIUM, traffic::client_truncate),
    kind("clock", "ahead", LONG, clock::jump_forward),
    kind("clock", "back", LONG, clock::jump_back),
    kind("clock", "little", LONG, clock::small_skew),
    kind("bitrot", "log", MEDIUM, bitrot::log),
    kind("bitrot", "store", MEDIUM, bitrot::store),
    kind("bitrot", "truncate", MEDIUM, bitrot::truncate),
    kind("bitrot", "misplaced", MEDIUM, bitrot::misplaced),
    kind("disk", "full", MEDIUM, disk::full),
    kind("disk", "stalled", MEDIUM, disk::stalled),
    kind("disk", "errors", MEDIUM, disk::errors),
    // Inject this fault only once, because each injection doubles the size of the log.
    FaultKind {
        once: true,
        ..kind(FULL_DISK, "stays", BRIEF, full_disk::stays_full)
    },
    kind("files", "log", BRIEF, lost_files::log),
    kind("files", "any", BRIEF, lost_files::any),
    kind("power", "one", SHORT, disk::power_one),
    kind("power", "all", SHORT, disk::power_all),
    kind("receiver", "evil", MEDIUM, webhook_receiver::misbehaving),
    kind("receiver", "hanging", SHORT, webhook_receiver::hanging),
    kind("overload", "tenfold", SHORT, overload::tenfold),
    kind("overload", "greedy", MEDIUM, overload::greedy),
    kind("snapshot", "lagging", MEDIUM, overload::lagging),
    kind("lead", "moved", SHORT, membership::transfer_leadership),
    kind("drain", "drained", MEDIUM, membership::drain),
    FaultKind {
        once: true,
        ..kind("add", "node", SHORT, membership::add)
    },
    FaultKind {
        once: true,
        ..kind("remove", "node", SHORT, membership::remove)
    },
    FaultKind {
        once: true,
        ..kind("replace", "node", SHORT, membership::replace)
    },
];

/// Returns the family names that `--nemesis` accepts.
pub fn families() -> impl Iterator<Item = &'static str> {
    let mut last = "";
    FAULTS.iter().filter_map(move |kind| {
        let is_new = kind.family != last;
        last = kind.family;
        is_new.then_some(kind.family)
    })
}
