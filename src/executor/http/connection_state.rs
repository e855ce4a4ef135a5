//! What a connection shares with the requests that use it, since hyper owns the connection itself.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use http::Extensions;
use hyper_util::client::legacy::connect::Connected;
use parking_lot::Mutex;

/// hyper copies each "extra" of a connection twice for every request, so there is only this one.
#[derive(Debug, Default)]
pub(super) struct ConnectionState {
    /// The local and the peer's address, if the kernel can be asked about them.
    pub addresses: Option<(SocketAddr, SocketAddr)>,
    pub written: AtomicU64,
    pub must_reset: AtomicBool,
    /// `None` until the first response. Each response sets it (`keep_alive.rs`).
    pub idle_timeout: Mutex<Option<Duration>>,
}

impl ConnectionState {
    pub fn of(connection: &Connected) -> Option<Arc<ConnectionState>> {
        let mut extras = Extensions::new();
        connection.get_extras(&mut extras);
        extras.remove()
    }
}
