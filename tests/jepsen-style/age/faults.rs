//! The faults of an ageing run. Only one node is ever killed, because a restart hides a leak.

use crate::fault::overload::fall_behind;
use crate::fault::process::kill;
use crate::fault::{FAULTS, FaultKind, MEDIUM, NETNS, kind, request_leader};

const KILLED: u64 = 3;
/// The harness's fault families that restart no node and work with TLS between the nodes.
const FAMILIES: [&str; 7] = [
    "pause", NETNS, "client", "receiver", "overload", "lead", "drain",
];
/// Long enough for the other nodes to purge the entries that a stopped node lacks.
const OUTAGE_MS: (u64, u64) = (30_000, 35_000);

const RESTARTS: &[FaultKind] = &[
    kind("kill", "follower", MEDIUM, |cluster, _| {
        Ok(kill(cluster, vec![KILLED]))
    }),
    kind("restart", "leader", MEDIUM, |cluster, _| {
        request_leader(cluster, KILLED);
        Ok(kill(cluster, vec![KILLED]))
    }),
    FaultKind {
        slow: true,
        ..kind("snapshot", "outage", OUTAGE_MS, |cluster, _| {
            Ok(fall_behind(cluster, KILLED))
        })
    },
];

/// Returns the faults to inject. A short run has one of each family.
pub fn faults(is_long: bool) -> Vec<&'static FaultKind> {
    let shared = FAULTS.iter().filter(|kind| FAMILIES.contains(&kind.family));
    let mut kinds: Vec<&FaultKind> = shared.chain(RESTARTS).collect();
    if !is_long {
        kinds.retain(|kind| !kind.slow);
        kinds.dedup_by_key(|kind| kind.family);
    }
    kinds
}
