//! DNS resolution with a short cache. Concurrent lookups of a name are coalesced and run on
//! dedicated threads.
//!
//! The system resolver can block indefinitely and cannot be cancelled. So lookups never use shared
//! threads, and their number is limited (`lookup_slots.rs`).

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::lookup_slots::LookupSlots;
use crate::exhaustion::{has_free_descriptors, is_exhaustion};

/// Cache lifetime. Short, because operators move services by changing DNS records.
const CACHE_TTL: Duration = Duration::from_secs(2);
/// Maximum number of cached names.
const MAX_CACHED_NAMES: usize = 4096;
/// How long a lookup waits for a slot. Its attempts then start again later, at no cost.
const SLOT_WAIT: Duration = Duration::from_millis(100);

/// Why a lookup failed.
#[derive(Clone, Debug)]
pub(super) enum ResolveError {
    /// This node lacked the resources to run the lookup.
    ResourceExhausted(Arc<io::Error>),
    /// The name did not resolve. Holds a human-readable message.
    Unknown(Arc<str>),
}

type ResolveResult = Result<Arc<[IpAddr]>, ResolveError>;
/// A blocking lookup function, normally the system resolver.
type BlockingLookup = dyn Fn(&str) -> io::Result<Arc<[IpAddr]>> + Send + Sync;
type ResultReceiver = watch::Receiver<Option<ResolveResult>>;

/// A caching DNS resolver. Clones share the cache and the lookups in flight.
#[derive(Clone)]
pub(super) struct Resolver(Arc<Shared>);

struct Shared {
    names: Mutex<HashMap<String, (Instant, ResultReceiver)>>,
    slots: LookupSlots,
    lookup: Box<BlockingLookup>,
}

impl Default for Resolver {
    fn default() -> Resolver {
        Resolver::with_lookup(|host| {
            let found = (host, 0).to_socket_addrs()?;
            Ok(found.map(|address| address.ip()).collect())
        })
    }
}

impl Resolver {
    /// Creates a resolver with a custom lookup function.
    pub(super) fn with_lookup(
        lookup: impl Fn(&str) -> io::Result<Arc<[IpAddr]>> + Send + Sync + 'static,
    ) -> Resolver {
        Resolver(Arc::new(Shared {
            names: Mutex::default(),
            slots: LookupSlots::new(),
            lookup: Box::new(lookup),
        }))
    }

    /// Returns all addresses of `host`, in the system resolver's order.
    pub async fn resolve(&self, host: &str) -> ResolveResult {
        let mut receiver = self.subscribe(host);
        let found = receiver.wait_for(Option::is_some).await;
        let found = found.ok().and_then(|found| found.clone());
        found.unwrap_or_else(|| Err(ResolveError::Unknown("the look-up was given up".into())))
    }

    /// Subscribes to the cached or in-flight lookup of `host`, or starts a new one.
    fn subscribe(&self, host: &str) -> ResultReceiver {
        let now = Instant::now();
        let mut names = self.0.lock();
        let is_fresh = |started: Instant, receiver: &ResultReceiver| {
            now.duration_since(started) < CACHE_TTL || receiver.borrow().is_none()
        };
        if let Some((started, receiver)) = names.get(host)
            && is_fresh(*started, receiver)
        {
            return receiver.clone();
        }
        if names.len() >= MAX_CACHED_NAMES {
            names.retain(|_, (started, receiver)| is_fresh(*started, receiver));
        }
        let (sender, receiver) = watch::channel(None);
        if names.len() < MAX_CACHED_NAMES {
            names.insert(host.into(), (now, receiver.clone()));
        }
        tokio::spawn(self.0.clone().run_lookup(host.into(), sender));
        receiver
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, (Instant, ResultReceiver)>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run_lookup(
        self: Arc<Self>,
        host: String,
        sender: watch::Sender<Option<ResolveResult>>,
    ) {
        let found = match tokio::time::timeout(SLOT_WAIT, self.slots.acquire(&host)).await {
            Ok(Some(_slot)) => self.clone().lookup_on_thread(host.clone()).await,
            _ => {
                let error = io::Error::other("too many DNS lookups are waiting for an answer");
                Err(ResolveError::ResourceExhausted(Arc::new(error)))
            }
        };

        if !matches!(found, Err(ResolveError::ResourceExhausted(_))) {
            self.slots.record(&host, found.is_ok());
        }
        if found.is_err() {
            self.lock().remove(&host);
        }
        // Ignore a send error: it only means that nobody is waiting for this lookup any more.
        let _ = sender.send(Some(found));
    }

    /// Runs the blocking lookup on a new thread and waits for it without a timeout.
    async fn lookup_on_thread(self: Arc<Self>, host: String) -> ResolveResult {
        let (sender, receiver) = oneshot::channel();
        let name = host.clone();
        let thread = std::thread::Builder::new().name("horolog-resolve".into());
        let spawned = thread.spawn(move || drop(sender.send((self.lookup)(&name))));
        let found = match spawned {
            // Any failure to spawn a thread counts as resource exhaustion.
            Err(error) => return Err(ResolveError::ResourceExhausted(Arc::new(error))),
            Ok(_) => receiver.await,
        };
        match found {
            Ok(Ok(found)) => Ok(found),
            // The system resolver does not report a lack of file descriptors as such.
            Ok(Err(error)) if is_exhaustion(&error) || !has_free_descriptors() => {
                Err(ResolveError::ResourceExhausted(Arc::new(error)))
            }
            Ok(Err(error)) => {
                let text = format!("{host} does not resolve: {error}");
                Err(ResolveError::Unknown(text.into()))
            }
            Err(_) => Err(ResolveError::Unknown("the look-up has a defect".into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    use super::super::lookup_slots::{SLOTS_PER_KIND, SLOTS_PER_ZONE};

    /// Returns a resolver that blocks on names starting with "slow" until released, and counts its
    /// lookups.
    fn blocking_resolver() -> (Resolver, mpsc::Sender<()>, Arc<AtomicUsize>) {
        let (go, gate) = mpsc::channel::<()>();
        let gate = Mutex::new(gate);
        let lookups = Arc::new(AtomicUsize::new(0));
        let count = lookups.clone();
        let resolver = Resolver::with_lookup(move |host| {
            count.fetch_add(1, Ordering::SeqCst);
            if host.starts_with("slow") {
                // An error means that the sender was dropped, which releases all lookups.
                let _ = gate.lock().unwrap().recv();
            }
            Ok([IpAddr::from([127, 0, 0, 1])].into())
        });
        (resolver, go, lookups)
    }

    #[tokio::test]
    async fn hanging_names_leave_slots_for_others() {
        let (resolver, go, lookups) = blocking_resolver();
        let fill = async |zone: &str| {
            let expected = lookups.load(Ordering::SeqCst) + SLOTS_PER_ZONE;
            for n in 0..SLOTS_PER_ZONE {
                resolver.subscribe(&format!("slow-{n}.{zone}"));
            }
            while lookups.load(Ordering::SeqCst) < expected {
                tokio::task::yield_now().await;
            }
        };
        let has_no_slot = async |host: &str| {
            matches!(
                resolver.resolve(host).await,
                Err(ResolveError::ResourceExhausted(_))
            )
        };

        fill("dead.example").await;
        assert!(has_no_slot("new.dead.example").await);
        assert!(resolver.resolve("known.example").await.is_ok());

        fill("gone.example").await;
        assert!(has_no_slot("new.example").await);
        resolver.0.lock().remove("known.example");
        assert!(resolver.resolve("known.example").await.is_ok());
        assert_eq!(lookups.load(Ordering::SeqCst), SLOTS_PER_KIND + 2);
        drop(go);
    }

    // The paused clock keeps the cached answer from expiring.
    #[tokio::test(start_paused = true)]
    async fn coalesces_lookups_of_same_name() {
        let (resolver, go, lookups) = blocking_resolver();
        let both = async { tokio::join!(resolver.resolve("slow"), resolver.resolve("slow")) };
        let (both, _) = tokio::join!(both, async { drop(go) });
        assert!(both.0.is_ok() && both.1.is_ok() && resolver.resolve("slow").await.is_ok());
        assert_eq!(lookups.load(Ordering::SeqCst), 1);
    }
}
