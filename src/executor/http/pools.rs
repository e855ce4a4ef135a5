//! Keeps requests from waiting for an HTTP/2 stream.
//!
//! A hyper client has one HTTP/2 connection per origin, and queues the requests beyond the server's
//! limit on streams. Each `https` origin therefore gets as many clients as its requests need.

use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use http::uri::{Authority, Scheme, Uri};
use hyper_util::client::legacy::Builder;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::HttpClient;
use super::connector::Connector;
use super::stream_limit::StreamLimit;

/// Beyond this many origins, those without a request in flight are forgotten.
const IDLE_ORIGINS_MAX: usize = 16_384;
/// How many clients an origin keeps beyond those that are full.
const SPARE_CLIENTS: usize = 8;
/// The idle timeouts for each [`KeepAlive`], and how long that is remembered.
const SHORT_IDLE_TIMEOUT: Duration = Duration::from_millis(500);
const LONG_IDLE_TIMEOUT: Duration = Duration::from_secs(4);
const KEEP_ALIVE_MEMORY: Duration = Duration::from_secs(3_600);

/// How long an HTTP/1.1 server is known to keep an idle connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeepAlive {
    /// Less than two seconds.
    Short,
    /// At least five seconds. Reuse matters, because a busy server is slow to accept connections.
    Long,
}

pub(super) struct Pools {
    builder: Builder,
    connector: Connector,
    /// Without TLS, every origin speaks HTTP/1.1.
    pub shared: Arc<HttpClient>,
    with_short_idle_timeout: Arc<HttpClient>,
    with_long_idle_timeout: Arc<HttpClient>,
    origins: Mutex<Origins>,
}

#[derive(Default)]
struct Origins {
    by_authority: HashMap<Authority, Origin>,
    sweep_at: usize,
    /// What is known about each server, and until when.
    keep_alive: HashMap<(Scheme, Authority), (KeepAlive, Instant)>,
}

#[derive(Default)]
struct Origin {
    streams: StreamLimit,
    clients: Vec<Arc<HttpClient>>,
}

/// Each request holds one reference to its client.
fn requests_in_flight(client: &Arc<HttpClient>) -> usize {
    Arc::strong_count(client) - 1
}

impl Pools {
    pub fn new(builder: Builder, connector: Connector) -> Pools {
        let with_idle_timeout = |timeout: Duration| {
            Arc::new(
                builder
                    .clone()
                    .pool_idle_timeout(timeout)
                    .build(connector.clone()),
            )
        };
        Pools {
            shared: Arc::new(builder.build(connector.clone())),
            with_short_idle_timeout: with_idle_timeout(SHORT_IDLE_TIMEOUT),
            with_long_idle_timeout: with_idle_timeout(LONG_IDLE_TIMEOUT),
            builder,
            connector,
            origins: Mutex::default(),
        }
    }

    /// Returns pools with the same settings that share no connection with these.
    pub fn with_connector(&self, connector: Connector) -> Pools {
        Pools::new(self.builder.clone(), connector)
    }

    /// Returns a client with a free stream. The caller must keep it until the response has ended.
    pub fn client_for(&self, uri: &Uri) -> Arc<HttpClient> {
        let Some(authority) = uri.authority() else {
            return self.shared.clone();
        };
        let mut origins = self.origins.lock();
        match origins.keep_alive(uri) {
            Some(KeepAlive::Short) => return self.with_short_idle_timeout.clone(),
            Some(KeepAlive::Long) => return self.with_long_idle_timeout.clone(),
            None => {}
        }
        if uri.scheme() != Some(&Scheme::HTTPS) {
            return self.shared.clone();
        }

        origins.sweep();
        let Origin { streams, clients } =
            origins.by_authority.entry(authority.clone()).or_default();

        // The first clients fill up first, so the connections of the others become idle and close.
        let free = clients
            .iter()
            .position(|client| requests_in_flight(client) < streams.get());
        if let Some(free) = free {
            while clients.len() > free + SPARE_CLIENTS
                && clients.last().map(requests_in_flight) == Some(0)
            {
                clients.pop();
            }
            return clients[free].clone();
        }

        let connector = self.connector.reporting_to(streams.clone());
        let client = Arc::new(self.builder.build(connector));
        clients.push(client.clone());
        client
    }

    /// Takes note of how long the HTTP/1.1 server at `uri` keeps idle connections.
    pub fn record_keep_alive(&self, uri: &Uri, keep_alive: KeepAlive) {
        // A proxy may close connections sooner than the server behind it announces.
        let mut origins = self.origins.lock();
        if keep_alive == KeepAlive::Long && origins.keep_alive(uri).is_some() {
            return;
        }

        let known = &mut origins.keep_alive;
        if known.len() >= IDLE_ORIGINS_MAX {
            known.clear();
        }
        if let Some(origin) = origin_of(uri) {
            known.insert(origin, (keep_alive, Instant::now() + KEEP_ALIVE_MEMORY));
        }
    }

    /// Returns a client whose connection no other request uses.
    pub fn exclusive_client(&self) -> Arc<HttpClient> {
        Arc::new(self.builder.build(self.connector.clone()))
    }
}

fn origin_of(uri: &Uri) -> Option<(Scheme, Authority)> {
    Some((uri.scheme()?.clone(), uri.authority()?.clone()))
}

impl Origins {
    fn keep_alive(&self, uri: &Uri) -> Option<KeepAlive> {
        let (keep_alive, until) = self.keep_alive.get(&origin_of(uri)?)?;
        (Instant::now() < *until).then_some(*keep_alive)
    }

    fn sweep(&mut self) {
        if self.by_authority.len() <= self.sweep_at.max(IDLE_ORIGINS_MAX) {
            return;
        }
        self.by_authority.retain(|_, origin| {
            origin
                .clients
                .iter()
                .any(|client| requests_in_flight(client) > 0)
        });
        self.sweep_at = 2 * self.by_authority.len();
    }
}

#[cfg(test)]
mod tests {
    use hyper_util::rt::TokioExecutor;

    use super::super::resend::keep_alive_of;
    use super::super::trust_store::TrustStore;
    use super::*;
    use crate::executor::Guard;

    fn pools() -> Pools {
        let connector = Connector::new(Guard::default(), TrustStore::new("", None).into(), None);
        Pools::new(Builder::new(TokioExecutor::new()), connector)
    }

    #[tokio::test]
    async fn shortest_announced_keep_alive_chooses_the_pool_of_its_origin() {
        let pools = pools();
        let plain = Uri::from_static("http://shop.example");
        let secure = Uri::from_static("https://shop.example");

        for (header, expected) in [
            ("timeout=5, max=100", &pools.with_long_idle_timeout),
            ("max=9, timeout=1", &pools.with_short_idle_timeout),
            ("timeout=60", &pools.with_short_idle_timeout),
        ] {
            let response = http::Response::builder()
                .header("keep-alive", header)
                .body(())
                .unwrap();
            pools.record_keep_alive(&plain, keep_alive_of(&Ok(response)).unwrap());

            assert!(Arc::ptr_eq(&pools.client_for(&plain), expected), "{header}");
            assert!(
                !Arc::ptr_eq(&pools.client_for(&secure), expected),
                "{header}"
            );
        }
    }

    #[tokio::test]
    async fn only_busy_origins_are_kept_beyond_the_limit() {
        let pools = pools();
        let client =
            |host: usize| pools.client_for(&format!("https://host{host}.example").parse().unwrap());

        let _busy = client(0);
        for host in 1..=IDLE_ORIGINS_MAX {
            client(host);
        }

        assert_eq!(
            pools.origins.lock().by_authority.len(),
            IDLE_ORIGINS_MAX + 1
        );

        client(1);
        assert_eq!(pools.origins.lock().by_authority.len(), 2);
    }
}
