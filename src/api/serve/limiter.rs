//! Limits the number of connections, in total and per client address.
//!
//! A connection over the limit gets a short-lived overflow permit that only allows health checks,
//! so that an overloaded node does not appear to be down.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Number of connections accepted over the limit, for health checks only. Beyond these, connections
/// wait in the listen backlog.
const OVERFLOW_PERMITS: usize = 64;
/// A connection accepted beyond the connection limit may only make health checks. If it sends
/// another request, it waits this long for a regular connection permit.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(3);

/// The connection permits of one listener.
pub struct ConnectionLimiter {
    regular: Arc<Semaphore>,
    overflow: Arc<Semaphore>,
    /// Maximum number of permits from the `regular` pool that one client address may hold.
    per_address: usize,
    held: Mutex<BTreeMap<IpAddr, usize>>,
    /// Notified when a regular (not overflow) permit is released.
    freed: Notify,
}

/// The permit of one connection, released on drop.
pub struct ConnectionPermit {
    /// Always `Some` until the permit is released.
    permit: Option<OwnedSemaphorePermit>,
    /// The limiter and client address that the permit counts against. `None` for a connection
    /// accepted over the limit.
    holder: Option<(Arc<ConnectionLimiter>, IpAddr)>,
}

impl ConnectionLimiter {
    pub fn new(regular: usize, per_address: usize) -> Arc<ConnectionLimiter> {
        Arc::new(ConnectionLimiter {
            regular: Arc::new(Semaphore::new(regular)),
            overflow: Arc::new(Semaphore::new(OVERFLOW_PERMITS)),
            per_address,
            held: Mutex::default(),
            freed: Notify::new(),
        })
    }

    /// Waits for an overflow permit (for health checks only), so that the next connection can be
    /// accepted even if the limit is reached.
    pub async fn reserve(&self) -> Option<OwnedSemaphorePermit> {
        // The semaphore is never closed, so this never returns `None`.
        Arc::clone(&self.overflow).acquire_owned().await.ok()
    }

    /// Assigns a permit to a new connection. It gets a regular permit if the connection limits
    /// allow; otherwise it keeps `overflow`, a permit that only allows health checks.
    pub fn admit(
        self: &Arc<Self>,
        client_ip: IpAddr,
        overflow: OwnedSemaphorePermit,
    ) -> ConnectionPermit {
        self.try_acquire_regular(client_ip)
            .unwrap_or(ConnectionPermit {
                permit: Some(overflow),
                holder: None,
            })
    }

    /// Waits a limited time until the total and per-address connection limits allow another
    /// connection from `client_ip`, and returns its permit.
    pub async fn acquire_regular(self: &Arc<Self>, client_ip: IpAddr) -> Option<ConnectionPermit> {
        let found = async {
            loop {
                let freed = self.freed.notified();
                if let Some(permit) = self.try_acquire_regular(client_ip) {
                    return permit;
                }
                freed.await;
            }
        };
        tokio::time::timeout(UPGRADE_TIMEOUT, found).await.ok()
    }

    /// Takes a regular permit. Returns `None` if the total or per-address limit has been reached.
    fn try_acquire_regular(self: &Arc<Self>, client_ip: IpAddr) -> Option<ConnectionPermit> {
        let permit = Arc::clone(&self.regular).try_acquire_owned().ok()?;
        let key = limit_key(client_ip);
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        let count = held.get(&key).copied().unwrap_or_default();
        (count < self.per_address).then(|| {
            held.insert(key, count + 1);
            ConnectionPermit {
                permit: Some(permit),
                holder: Some((Arc::clone(self), key)),
            }
        })
    }
}

impl ConnectionPermit {
    pub fn is_overflow(&self) -> bool {
        self.holder.is_none()
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let Some((limiter, key)) = &self.holder else {
            return;
        };
        let mut held = limiter.held.lock().unwrap_or_else(PoisonError::into_inner);
        match held.get_mut(key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(held.remove(key)),
        }
        drop((held, self.permit.take()));
        limiter.freed.notify_waiters();
    }
}

/// Returns the key for the per-address limit. IPv6 addresses are grouped by /64, because one host
/// can own a whole /64.
fn limit_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn enforces_total_and_per_address_limits() {
        let limiter = ConnectionLimiter::new(3, 2);
        let admit = async |client_ip: &str| {
            let overflow = limiter.reserve().await.unwrap();
            limiter.admit(client_ip.parse().unwrap(), overflow)
        };
        let first = admit("2001:db8::1").await;
        let second = admit("2001:db8::2").await;
        assert!(!first.is_overflow() && !second.is_overflow());
        assert!(admit("2001:db8::3").await.is_overflow(), "same /64 network");
        let other = admit("10.0.0.1").await;
        assert!(!other.is_overflow());
        assert!(
            admit("10.0.0.2").await.is_overflow(),
            "the total limit is reached"
        );
        drop(first);
        assert!(!admit("2001:db8::3").await.is_overflow());
        let waits = limiter.acquire_regular("10.0.0.2".parse().unwrap());
        let (waited, ()) = tokio::join!(waits, async { drop((second, other)) });
        assert!(waited.is_some_and(|permit| !permit.is_overflow()));
        assert!(limiter.held.lock().unwrap().is_empty());
        assert_eq!(limiter.overflow.available_permits(), OVERFLOW_PERMITS);
    }
}
