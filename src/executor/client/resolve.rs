//! Names to addresses, one look-up at a time for each name, on threads of their own.
//!
//! The system's resolver blocks a thread for as long as it likes, and cannot be told to stop. So no
//! thread that anything else needs waits for it, and only so many wait at once: a resolver that is slow
//! delays the calls that need it. A look-up for which nobody waits any more when its turn comes is not
//! made.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::Instant;

use super::shortage::{has_descriptors, is_short};

/// How long an answer is used again. Short: operators move services by changing names.
const FRESH: Duration = Duration::from_secs(2);
/// Names remembered at most.
const NAMES_MAX: usize = 4096;
/// Look-ups at once, each on a thread: a healthy resolver answers thousands a second through as many.
const LOOK_UPS_MAX: usize = 32;

/// Why a name has no address.
#[derive(Clone, Debug)]
pub(super) enum NotFound {
    /// This node could not ask.
    Short(Arc<io::Error>),
    /// For people.
    Unknown(Arc<str>),
}

type Found = Result<Arc<[IpAddr]>, NotFound>;
/// Asks the system; blocks.
type Ask = dyn Fn(&str) -> io::Result<Arc<[IpAddr]>> + Send + Sync;
type Answer = watch::Receiver<Option<Found>>;

/// Resolves names; clones share what is under way.
#[derive(Clone)]
pub(super) struct Resolver(Arc<Shared>);

struct Shared {
    names: Mutex<HashMap<String, (Instant, Answer)>>,
    places: Semaphore,
    ask: Box<Ask>,
}

impl Default for Resolver {
    fn default() -> Resolver {
        Resolver::asking(|host| {
            let found = (host, 0).to_socket_addrs()?;
            Ok(found.map(|address| address.ip()).collect())
        })
    }
}

impl Resolver {
    /// One that asks somebody else.
    pub(super) fn asking(
        ask: impl Fn(&str) -> io::Result<Arc<[IpAddr]>> + Send + Sync + 'static,
    ) -> Resolver {
        Resolver(Arc::new(Shared {
            names: Mutex::default(),
            places: Semaphore::new(LOOK_UPS_MAX),
            ask: Box::new(ask),
        }))
    }

    /// Every address of a name, as the system's resolver orders them.
    pub async fn resolve(&self, host: &str) -> Found {
        let mut answer = self.answer(host);
        let found = answer.wait_for(Option::is_some).await;
        let found = found.ok().and_then(|found| found.clone());
        found.unwrap_or_else(|| Err(NotFound::Unknown("the look-up was given up".into())))
    }

    /// The answer that is there or under way, or a new one.
    fn answer(&self, host: &str) -> Answer {
        let now = Instant::now();
        let mut names = self.0.lock();
        let is_fresh = |begun: Instant, answer: &Answer| {
            now.duration_since(begun) < FRESH || answer.borrow().is_none()
        };
        if let Some((begun, answer)) = names.get(host)
            && is_fresh(*begun, answer)
        {
            return answer.clone();
        }
        if names.len() >= NAMES_MAX {
            names.retain(|_, (begun, answer)| is_fresh(*begun, answer));
        }
        let (tell, answer) = watch::channel(None);
        if names.len() < NAMES_MAX {
            names.insert(host.into(), (now, answer.clone()));
        }
        tokio::spawn(self.0.clone().look_up(host.into(), tell));
        answer
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, (Instant, Answer)>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn look_up(self: Arc<Self>, host: String, tell: watch::Sender<Option<Found>>) {
        let Ok(place) = self.places.acquire().await else {
            return;
        };
        {
            let mut names = self.lock();
            let remembered = names
                .get(&host)
                .is_some_and(|(_, answer)| answer.same_channel(&tell.subscribe()));
            if tell.receiver_count() <= usize::from(remembered) {
                if remembered {
                    names.remove(&host);
                }
                return;
            }
        }
        let found = self.clone().asked(host.clone()).await;
        drop(place);
        if found.is_err() {
            self.lock().remove(&host);
        }
        // Whoever waited may have gone.
        let _ = tell.send(Some(found));
    }

    /// Asks on a thread of its own, and waits for as long as that takes.
    async fn asked(self: Arc<Self>, host: String) -> Found {
        let (tell, told) = oneshot::channel();
        let name = host.clone();
        let thread = std::thread::Builder::new().name("horolog-resolve".into());
        let asked = thread.spawn(move || drop(tell.send((self.ask)(&name))));
        let found = match asked {
            // A thread that could not be had is a shortage, whatever its name.
            Err(error) => return Err(NotFound::Short(Arc::new(error))),
            Ok(_) => told.await,
        };
        match found {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(error)) if is_short(&error) || !has_descriptors() => {
                Err(NotFound::Short(Arc::new(error)))
            }
            Ok(Err(error)) => {
                let text = format!("{host} does not resolve: {error}");
                Err(NotFound::Unknown(text.into()))
            }
            Err(_) => Err(NotFound::Unknown("the look-up has a defect".into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;
    use tokio::time::timeout;

    const SOON: Duration = Duration::from_millis(50);

    /// Answers nothing that begins with "slow" before it is let go; counts what it is asked.
    fn stuck() -> (Resolver, mpsc::Sender<()>, Arc<AtomicUsize>) {
        let (go, gate) = mpsc::channel::<()>();
        let (gate, asked) = (Mutex::new(gate), Arc::new(AtomicUsize::new(0)));
        let count = asked.clone();
        let resolver = Resolver::asking(move |host| {
            count.fetch_add(1, Ordering::SeqCst);
            if host.starts_with("slow") {
                // An error says that everything is let go.
                let _ = gate.lock().unwrap().recv();
            }
            Ok([IpAddr::from([127, 0, 0, 1])].into())
        });
        (resolver, go, asked)
    }

    #[tokio::test]
    async fn a_slow_resolver_has_so_many_threads_and_none_of_the_others() {
        let (resolver, go, asked) = stuck();
        for n in 0..LOOK_UPS_MAX + 10 {
            let host = format!("slow-{n}");
            assert!(timeout(SOON / 50, resolver.resolve(&host)).await.is_err());
        }
        assert!(timeout(SOON, resolver.resolve("quick")).await.is_err());
        while asked.load(Ordering::SeqCst) < LOOK_UPS_MAX {
            tokio::task::yield_now().await;
        }
        let other = tokio::task::spawn_blocking(|| 7);
        assert_eq!(timeout(SOON * 100, other).await.unwrap().unwrap(), 7);
        drop(go);
        assert!(resolver.resolve("quick").await.is_ok());
        // For the ten others nobody waited any more.
        assert_eq!(asked.load(Ordering::SeqCst), LOOK_UPS_MAX + 1);
    }

    // The paused clock keeps the cached answer from expiring.
    #[tokio::test(start_paused = true)]
    async fn those_who_want_the_same_name_share_a_look_up() {
        let (resolver, go, asked) = stuck();
        let both = async { tokio::join!(resolver.resolve("slow"), resolver.resolve("slow")) };
        let (both, _) = tokio::join!(both, async { drop(go) });
        assert!(both.0.is_ok() && both.1.is_ok() && resolver.resolve("slow").await.is_ok());
        assert_eq!(asked.load(Ordering::SeqCst), 1);
    }
}
