//! Decides when a failed request is resent immediately, within the same attempt.
//!
//! There are two cases:
//!
//! * The request was certainly not processed. HTTP/2 guarantees this for a refused stream and for
//!   streams above the last one named in a GOAWAY (RFC 9113, 8.7), which servers send on graceful
//!   restart. It also holds if the connection had expired (`keep_alive.rs`), or the request never got one.
//! * The method is idempotent, and the server closed an idle pooled connection just as it was
//!   reused (RFC 9110, 9.2.2).

use std::io;
use std::time::Duration;

use h2::Reason;
use http::Method;
use hyper_util::client::legacy::Error;

use super::cause::{find_cause, socket_error};
use super::connector::ConnectError;
use super::keep_alive::{Expired, has_responded};

/// Maximum number of resends of an unprocessed request. After that the attempt fails and normal
/// back-off applies.
const MAX_UNPROCESSED_RESENDS: u8 = 3;

/// If a reused connection closes within this time of sending a request, assume that the server was
/// already closing it as idle; such a close arrives within a round trip. A later close means that
/// the receiver was already processing the request.
const CLOSE_RACE_WINDOW: Duration = Duration::from_secs(1);

/// Tracks how often a request has been resent within one delivery attempt.
#[derive(Default)]
pub(super) struct Resends {
    refused: u8,
    lost: bool,
}

impl Resends {
    /// Returns whether to resend the request on another connection, and counts the resend.
    /// `elapsed` is the time since the request was sent.
    pub fn should_resend(&mut self, error: &Error, method: &Method, elapsed: Duration) -> bool {
        // These resends need no limit, because each takes a connection out of the pool.
        if is_expired(error) {
            return true;
        }

        let raced_with_close = || elapsed < CLOSE_RACE_WINDOW && is_stale_connection(error);
        if is_unprocessed(error) && self.refused < MAX_UNPROCESSED_RESENDS {
            self.refused += 1;
        } else if method.is_idempotent() && !self.lost && raced_with_close() {
            self.lost = true;
        } else {
            return false;
        }
        if let Some(connected) = error.connect_info() {
            connected.poison();
        }
        true
    }

    pub fn was_refused(&self) -> bool {
        self.refused > 0
    }

    /// Whether an earlier request may have been processed.
    pub fn may_have_been_processed(&self) -> bool {
        self.lost
    }
}

/// Returns whether the connection was reset in response to a request that was sent `elapsed` ago.
pub(super) fn is_reset_at_once(error: &Error, elapsed: Duration) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset};
    elapsed < CLOSE_RACE_WINDOW && matches!(socket_error(error), Some(ConnectionReset | BrokenPipe))
}

/// Returns whether an HTTP/1.1 server has closed a connection before its idle timeout here.
pub(super) fn is_early_close(error: &Error) -> bool {
    let is_http1 = error
        .connect_info()
        .is_some_and(|connected| !connected.is_negotiated_h2());
    is_http1 && is_stale_connection(error)
}

fn is_expired(error: &Error) -> bool {
    let cause = find_cause(error).and_then(io::Error::get_ref);
    cause.is_some_and(|cause| cause.is::<Expired>())
}

/// Returns whether the server guarantees that the request was not processed, or it was never sent.
fn is_unprocessed(error: &Error) -> bool {
    // If the server's HTTP/2 GOAWAY failed this request, the request was not processed: GOAWAY only
    // fails streams above the last stream id that it names. Earlier streams continue, or fail when
    // the connection closes.
    let refused = |e: &h2::Error| {
        e.is_remote() && (e.is_go_away() || e.reason() == Some(Reason::REFUSED_STREAM))
    };
    find_cause(error).is_some_and(refused)
        || find_cause(error).is_some_and(hyper::Error::is_canceled)
        || has_lost_race_for_connection(error)
}

/// Returns whether the pool has given a request no connection, although neither connecting nor a handshake has failed.
/// It drops all but one of the HTTP/2 connections that open together, and their requests may have missed that one.
fn has_lost_race_for_connection(error: &Error) -> bool {
    error.connect_info().is_none()
        && find_cause::<ConnectError>(error).is_none()
        && find_cause::<hyper::Error>(error).is_none()
}

/// Returns whether a reused connection was closed before it responded to this request.
fn is_stale_connection(error: &Error) -> bool {
    let answered = error.connect_info().is_some_and(has_responded);
    let closed = |e: &io::Error| {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        [
            BrokenPipe,
            ConnectionAborted,
            ConnectionReset,
            UnexpectedEof,
        ]
        .contains(&e.kind())
    };
    let incomplete = find_cause(error).is_some_and(hyper::Error::is_incomplete_message);
    answered && (incomplete || find_cause(error).is_some_and(closed))
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use hyper::rt::{Read, ReadBufCursor, Write};
    use hyper_util::client::legacy::Client;
    use hyper_util::client::legacy::connect::{Connected, Connection};
    use hyper_util::rt::TokioExecutor;
    use tokio::time::{sleep, timeout};

    use super::*;

    /// An HTTP/2 connection whose handshake never ends.
    struct Stalled;

    impl Connection for Stalled {
        fn connected(&self) -> Connected {
            Connected::new().negotiated_h2()
        }
    }

    impl Read for Stalled {
        fn poll_read(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: ReadBufCursor<'_>,
        ) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    impl Write for Stalled {
        fn poll_write(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: &[u8],
        ) -> Poll<io::Result<usize>> {
            Poll::Pending
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    #[tokio::test(start_paused = true)]
    #[allow(clippy::disallowed_methods)] // The clock is simulated.
    async fn request_that_loses_the_race_for_an_http2_connection_is_resent() {
        let seconds = Duration::from_secs;
        let connector = tower::service_fn(move |_: http::Uri| {
            Box::pin(async move {
                sleep(seconds(10)).await;
                Ok::<_, io::Error>(Stalled)
            })
        });
        let client = Client::builder(TokioExecutor::new()).build::<_, String>(connector);
        let send = async |start: u64, limit: u64| {
            sleep(seconds(start)).await;
            let response = client.get(http::Uri::from_static("https://shop.example/"));
            timeout(seconds(limit), response).await
        };

        // The first request gives up its handshake while the others are connecting. The last then finds the second's.
        let (_, _, last) = tokio::join!(send(0, 11), send(2, 20), send(3, 20));

        let error = last.unwrap().unwrap_err();
        assert!(Resends::default().should_resend(&error, &Method::POST, Duration::ZERO));
    }
}
