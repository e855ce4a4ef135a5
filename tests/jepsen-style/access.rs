//! How the harness's clients connect to the nodes and authenticate.

use rustls::ClientConfig;
use std::net::SocketAddr;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use crate::support::http_client::Client;

/// A TLS configuration and a bearer token, both optional. Clones share the token.
#[derive(Clone, Default)]
pub struct Access {
    pub tls: Option<Arc<ClientConfig>>,
    token: Arc<RwLock<Option<String>>>,
}

impl Access {
    pub fn token(&self) -> Option<String> {
        self.token.read().unwrap().clone()
    }

    /// Replaces the token of this value and of all its clones.
    pub fn set_token(&self, token: &str) {
        *self.token.write().unwrap() = Some(token.to_owned());
    }

    /// Returns a copy whose token can be replaced on its own.
    pub fn fork(&self) -> Access {
        Access {
            tls: self.tls.clone(),
            token: Arc::new(RwLock::new(self.token())),
        }
    }

    /// Returns a client that sends the current token.
    pub fn client(&self, address: SocketAddr, timeout: Duration) -> Client {
        let mut client = Client::with_timeout(address, timeout);
        client.tls = self.tls.clone();
        client.token = self.token();
        client
    }
}
