//! Keeps a request off an HTTP/1.1 connection that the server may be closing as idle.
//!
//! A request that races with such a close fails its attempt. But reuse matters too, because a busy
//! server is slow to accept connections. hyper has one idle timeout for all servers, so it gets the
//! longest, and a connection refuses a request after its own.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use foldhash::HashMap;
use http::uri::{Authority, Scheme, Uri};
use http::{HeaderName, Response};
use hyper_util::client::legacy::connect::Connected;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::connection_state::ConnectionState;
use crate::executor::ConnectionAge;

static KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");

/// For a server that has announced or shown a keep-alive timeout of less than two seconds.
const IDLE_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// Common servers close an idle connection after two seconds without saying so.
const IDLE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// For HTTP/2, and for a server that promises at least five seconds.
pub(super) const IDLE_TIMEOUT_MAX: Duration = Duration::from_secs(4);

/// For how long, and of how many servers, an early close is remembered.
const MEMORY: Duration = Duration::from_secs(3_600);
const SERVERS_MAX: usize = 16_384;

/// The error of a request of which nothing was sent, because its connection had been idle for too long.
#[derive(Debug, thiserror::Error)]
#[error("the connection has been idle for too long")]
pub(super) struct Expired;

/// Returns whether a response has arrived on the connection.
pub(super) fn has_responded(connection: &Connected) -> bool {
    ConnectionState::of(connection).is_some_and(|state| state.idle_timeout.lock().is_some())
}

/// Measures the time from a connection's start or last response to its next request.
pub(super) struct IdleTimer {
    connection: Arc<ConnectionState>,
    last_read: Option<Instant>,
}

impl IdleTimer {
    pub fn start(connection: Arc<ConnectionState>) -> IdleTimer {
        IdleTimer {
            connection,
            last_read: Some(Instant::now()),
        }
    }

    pub fn on_read(&mut self) {
        self.last_read = Some(Instant::now());
    }

    /// Fails with [`Expired`] once the timeout has passed.
    pub fn before_write(&mut self) -> io::Result<()> {
        if let Some(since) = self.last_read
            && since.elapsed() > self.connection.idle_timeout.lock().unwrap_or(IDLE_TIMEOUT)
        {
            return Err(io::Error::other(Expired));
        }
        self.last_read = None;
        Ok(())
    }
}

/// Chooses the idle timeouts of connections.
#[derive(Default)]
pub(super) struct KeepAlive {
    /// When each server has last closed a connection just as it was reused. Until the first has,
    /// responses take no lock.
    early_closes: OnceLock<Mutex<HashMap<(Scheme, Authority), Instant>>>,
}

impl KeepAlive {
    pub fn on_early_close(&self, uri: &Uri) {
        let mut closes = self.early_closes.get_or_init(Mutex::default).lock();
        if closes.len() >= SERVERS_MAX {
            closes.clear();
        }
        closes.extend(origin_of(uri).map(|origin| (origin, Instant::now())));
    }

    /// Sets the idle timeout of the response's connection, and returns whether that was new.
    pub fn on_response<B>(&self, uri: &Uri, response: &Response<B>) -> ConnectionAge {
        let timeout = match announced_seconds(response) {
            // A proxy may close connections sooner than the server behind it announces.
            _ if self.closes_early(uri) => IDLE_TIMEOUT_MIN,
            Some(0..2) => IDLE_TIMEOUT_MIN,
            Some(2..5) | None => IDLE_TIMEOUT,
            Some(5..) => IDLE_TIMEOUT_MAX,
        };

        let Some(connection) = response.extensions().get::<Arc<ConnectionState>>() else {
            return ConnectionAge::Unknown;
        };
        match connection.idle_timeout.lock().replace(timeout) {
            Some(_) => ConnectionAge::Reused,
            None => ConnectionAge::New,
        }
    }

    fn closes_early(&self, uri: &Uri) -> bool {
        let Some(closes) = self.early_closes.get() else {
            return false;
        };

        let last = origin_of(uri).and_then(|origin| closes.lock().get(&origin).copied());
        last.is_some_and(|at| at.elapsed() < MEMORY)
    }
}

fn origin_of(uri: &Uri) -> Option<(Scheme, Authority)> {
    Some((uri.scheme()?.clone(), uri.authority()?.clone()))
}

fn announced_seconds<B>(response: &Response<B>) -> Option<u64> {
    let header = response.headers().get(&KEEP_ALIVE)?.to_str().ok()?;
    let mut parameters = header.split(',');
    parameters.find_map(|parameter| parameter.trim().strip_prefix("timeout=")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn connection_that_was_never_used_expires_too() {
        let mut timer = IdleTimer::start(Arc::default());
        tokio::time::advance(2 * IDLE_TIMEOUT).await;
        assert!(timer.before_write().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn early_close_overrides_a_promise_until_it_is_forgotten() {
        let keep_alive = KeepAlive::default();
        let uri = |host: usize| format!("http://host{host}.example").parse().unwrap();
        let timeout_of = |host| {
            let connection = Arc::new(ConnectionState::default());
            let response = Response::builder()
                .header("keep-alive", "max=9, timeout=5")
                .extension(connection.clone());
            keep_alive.on_response(&uri(host), &response.body(()).unwrap());
            connection.idle_timeout.lock().unwrap()
        };

        (0..SERVERS_MAX).for_each(|host| keep_alive.on_early_close(&uri(host)));
        assert_eq!(timeout_of(0), IDLE_TIMEOUT_MIN);
        assert_eq!(timeout_of(SERVERS_MAX), IDLE_TIMEOUT_MAX);

        keep_alive.on_early_close(&uri(SERVERS_MAX));
        assert_eq!(timeout_of(0), IDLE_TIMEOUT_MAX);
        assert_eq!(timeout_of(SERVERS_MAX), IDLE_TIMEOUT_MIN);

        tokio::time::advance(MEMORY).await;
        assert_eq!(timeout_of(SERVERS_MAX), IDLE_TIMEOUT_MAX);
    }
}
