//! Keeps requests from waiting for an HTTP/2 stream.
//!
//! A hyper client has one HTTP/2 connection per origin, and queues the requests beyond the server's
//! limit on streams. Each `https` origin therefore gets as many clients as its requests need.

use std::sync::Arc;

use foldhash::HashMap;
use http::uri::{Authority, Scheme, Uri};
use hyper_util::client::legacy::Builder;
use parking_lot::Mutex;

use super::HttpClient;
use super::connector::Connector;
use super::stream_limit::StreamLimit;

/// Beyond this many origins, those without a request in flight are forgotten.
const IDLE_ORIGINS_MAX: usize = 16_384;
/// How many clients an origin keeps beyond those that are full.
const SPARE_CLIENTS: usize = 8;

pub(super) struct Pools {
    builder: Builder,
    connector: Connector,
    /// Without TLS, every origin speaks HTTP/1.1.
    shared: Arc<HttpClient>,
    origins: Mutex<Origins>,
}

#[derive(Default)]
struct Origins {
    by_authority: HashMap<Authority, Origin>,
    sweep_at: usize,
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
        Pools {
            shared: Arc::new(builder.build(connector.clone())),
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
        let is_https = uri.scheme() == Some(&Scheme::HTTPS);
        let Some(authority) = uri.authority().filter(|_| is_https) else {
            return self.shared.clone();
        };

        let mut origins = self.origins.lock();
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

    /// Returns a client whose connection no other request uses.
    pub fn exclusive_client(&self) -> Arc<HttpClient> {
        let mut builder = self.builder.clone();
        Arc::new(
            builder
                .pool_max_idle_per_host(0)
                .build(self.connector.clone()),
        )
    }
}

impl Origins {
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

    use super::super::trust_store::TrustStore;
    use super::*;
    use crate::executor::Guard;

    fn pools() -> Pools {
        let connector = Connector::new(Guard::default(), TrustStore::new("", None).into(), None);
        Pools::new(Builder::new(TokioExecutor::new()), connector)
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
