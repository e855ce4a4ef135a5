//! The classes of traffic that each get their own connection to a peer.

/// The kind of traffic on a connection. Separate connections avoid head-of-line blocking.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ConnectionClass {
    /// Log entries.
    Append = 1,
    /// Small, latency-sensitive requests: votes, heartbeats, and requests that a node give up
    /// shards.
    Urgent = 2,
    /// Snapshots.
    Snapshot = 3,
    /// Proposals and reads forwarded to the leader.
    Forward = 4,
    /// Long-running requests, such as asking another node to deliver a task attempt.
    Work = 5,
    /// Large probes, which jam their connection if the link drops large packets.
    Probe = 6,
}
