//! Limits inbound peer connections, separately for unauthenticated and authenticated ones.
//!
//! A real peer authenticates within milliseconds. When too many connections are unauthenticated,
//! the oldest is closed, so idle connections cannot lock peers out.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

use super::Hello;

/// A connection that has not authenticated within this time is closed.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of unauthenticated connections. Enough for a few dozen nodes that open all their
/// connections at once.
const MAX_UNAUTHENTICATED: usize = 256;
/// Maximum number of unauthenticated connections from one address.
const MAX_PER_ADDRESS: usize = 128;
/// Maximum number of authenticated connections per peer and connection class. A peer needs one; the
/// others are half-open leftovers, for example after a power loss.
const MAX_PER_CLASS: usize = 4;

/// Connections in order of arrival, each with its id, a key and the token that closes it.
struct ConnectionList<K>(VecDeque<(u64, K, CancellationToken)>);

impl<K> Default for ConnectionList<K> {
    fn default() -> ConnectionList<K> {
        ConnectionList(VecDeque::new())
    }
}

impl<K: PartialEq> ConnectionList<K> {
    /// Closes the oldest matching connection if at least `limit` match.
    fn evict_if_full(&mut self, limit: usize, matches: impl Fn(&K) -> bool) {
        let mut found = (0..self.0.len()).filter(|at| matches(&self.0[*at].1));
        let oldest = found.next();
        let others = found.count();
        if others + 1 >= limit
            && let Some((_, _, close)) = oldest.and_then(|at| self.0.remove(at))
        {
            close.cancel();
        }
    }
}

#[derive(Default)]
struct Inner {
    next: u64,
    unauthenticated: ConnectionList<String>,
    /// Authenticated connections, keyed by node id, incarnation (the random id of the node's data
    /// directory) and connection class.
    peers: BTreeMap<(u64, u128, u8), ConnectionList<()>>,
}

/// Tracks and limits all inbound connections of a node.
#[derive(Clone, Default)]
pub(super) struct PeerConnectionLimiter(Arc<Mutex<Inner>>);

/// One connection's slot in the limiter. Released on drop.
pub(super) struct PeerConnectionPermit {
    limiter: PeerConnectionLimiter,
    id: u64,
    peer: Option<(u64, u128, u8)>,
    /// Cancelled when the connection is evicted.
    pub(super) close: CancellationToken,
}

impl PeerConnectionLimiter {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Admits a new, unauthenticated connection, evicting an older one if necessary.
    pub(super) fn admit(&self, from: &str) -> PeerConnectionPermit {
        let close = CancellationToken::new();
        let mut inner = self.lock();
        let unauthenticated = &mut inner.unauthenticated;
        unauthenticated.evict_if_full(MAX_PER_ADDRESS, |address| address == from);
        unauthenticated.evict_if_full(MAX_UNAUTHENTICATED, |_| true);
        inner.next += 1;
        let id = inner.next;
        let unauthenticated = &mut inner.unauthenticated.0;
        unauthenticated.push_back((id, from.to_owned(), close.clone()));
        PeerConnectionPermit {
            limiter: self.clone(),
            id,
            peer: None,
            close,
        }
    }
}

impl PeerConnectionPermit {
    /// Marks the connection as authenticated, after which unauthenticated ones cannot evict it.
    pub(super) fn authenticate(&mut self, hello: &Hello) {
        let peer = (hello.from, hello.incarnation, hello.class());
        self.release();
        let mut inner = self.limiter.lock();
        let list = inner.peers.entry(peer).or_default();
        list.evict_if_full(MAX_PER_CLASS, |()| true);
        list.0.push_back((self.id, (), self.close.clone()));
        self.peer = Some(peer);
    }

    fn release(&self) {
        let mut inner = self.limiter.lock();
        let Some(peer) = self.peer else {
            inner.unauthenticated.0.retain(|(id, ..)| *id != self.id);
            return;
        };
        if let Some(list) = inner.peers.get_mut(&peer) {
            list.0.retain(|(id, ..)| *id != self.id);
            if list.0.is_empty() {
                inner.peers.remove(&peer);
            }
        }
    }
}

impl Drop for PeerConnectionPermit {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_closed(permits: &[PeerConnectionPermit]) -> usize {
        permits.iter().filter(|p| p.close.is_cancelled()).count()
    }

    #[test]
    fn evicts_oldest_unauthenticated_connection() {
        let limiter = PeerConnectionLimiter::default();
        let others: Vec<PeerConnectionPermit> =
            (0..MAX_PER_ADDRESS).map(|_| limiter.admit("b")).collect();
        let mut idle = Vec::new();
        for _ in 0..3 * MAX_UNAUTHENTICATED {
            idle.push(limiter.admit("a"));
        }
        assert_eq!(
            count_closed(&idle),
            3 * MAX_UNAUTHENTICATED - MAX_PER_ADDRESS
        );
        assert!(!idle.last().unwrap().close.is_cancelled());
        assert_eq!(count_closed(&others), 0, "other addresses are unaffected");
        drop((idle, others));
        assert!(limiter.lock().unauthenticated.0.is_empty());
    }

    #[test]
    fn authenticated_connections_survive_flood() {
        let limiter = PeerConnectionLimiter::default();
        let connect_peer = |node| {
            let mut permit = limiter.admit("a");
            permit.authenticate(&Hello::for_test(node));
            permit
        };
        let one = connect_peer(1);
        let same_class: Vec<PeerConnectionPermit> =
            (0..MAX_PER_CLASS + 2).map(|_| connect_peer(2)).collect();
        let unauthenticated = |n: usize| limiter.admit(&(n % 9).to_string());
        let unauthenticated: Vec<PeerConnectionPermit> =
            (0..3 * MAX_UNAUTHENTICATED).map(unauthenticated).collect();
        assert_eq!(count_closed(&unauthenticated), 2 * MAX_UNAUTHENTICATED);
        assert!(!one.close.is_cancelled());
        assert_eq!(
            count_closed(&same_class),
            2,
            "a peer's oldest connections are closed"
        );
        assert!(same_class[0].close.is_cancelled() && !same_class[2].close.is_cancelled());
        drop((one, same_class));
        assert!(limiter.lock().peers.is_empty());
    }
}
