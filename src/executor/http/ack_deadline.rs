//! Fails a connection soon if its packets stop reaching the receiver's host. Otherwise a request on
//! a pooled connection would wait for its whole timeout, and look like a slow receiver.

use std::io;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::client::legacy::Error;
use hyper_util::client::legacy::connect::Connected;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use super::cause::socket_error;
use super::connection_state::ConnectionState;
use super::send_queue::SendQueue;
use crate::exhaustion::is_exhaustion;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A connection fails once this many checks in a row have found it retransmitting.
const STUCK_CHECKS_MAX: u32 = 4;
/// It must also have retransmitted this often in a row, which takes longer on a slow link.
const RETRIES_MIN: u8 = 3;
/// How the connection fails. HTTP/2 passes on only the kind of an error.
const UNACKNOWLEDGED: io::ErrorKind = io::ErrorKind::NetworkDown;

/// Returns whether a request has failed because of the deadline.
pub(super) fn is_unacknowledged(error: &Error) -> bool {
    socket_error(error) == Some(UNACKNOWLEDGED)
}

/// Returns whether the peer's host has acknowledged no data at all on a connection whose request has timed
/// out. The connection is then reset, because the kernel would otherwise deliver the request minutes later.
pub(super) fn withdraw_if_unacknowledged(connection: &Connected) -> bool {
    let Some(socket) = ConnectionState::of(connection) else {
        return false;
    };

    let written = socket.written.load(Ordering::Relaxed);
    let is_stuck = socket.addresses.is_some_and(|(local, peer)| {
        SendQueue::between(local, peer)
            .is_ok_and(|queue| u64::from(queue.bytes) >= written && queue.retries > 0)
    });
    socket.must_reset.fetch_or(is_stuck, Ordering::Relaxed);
    is_stuck
}

/// A TCP stream whose packets must be acknowledged. Its peer may still be slow to read or respond.
pub struct AckDeadline {
    stream: TcpStream,
    state: Arc<ConnectionState>,
    is_enabled: bool,
    /// Runs from a write until the send queue is found empty.
    checks: Option<Interval>,
    stuck_checks: u32,
}

impl AckDeadline {
    pub(super) fn new(stream: TcpStream, is_enabled: bool) -> AckDeadline {
        let addresses = stream.local_addr().ok().zip(stream.peer_addr().ok());
        let state = Arc::new(ConnectionState {
            addresses: addresses.filter(|_| cfg!(target_os = "linux")),
            ..ConnectionState::default()
        });

        AckDeadline {
            stream,
            state,
            is_enabled: is_enabled && cfg!(target_os = "linux"),
            checks: None,
            stuck_checks: 0,
        }
    }

    pub(super) fn state(&self) -> Arc<ConnectionState> {
        self.state.clone()
    }

    fn before_write(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        // hyper would keep the connection until it has written the rest of a large request.
        if self.state.must_reset.load(Ordering::Relaxed) {
            return Err(UNACKNOWLEDGED.into());
        }

        self.check(cx)?;
        if self.is_enabled && self.checks.is_none() {
            let mut checks = interval_at(Instant::now() + CHECK_INTERVAL, CHECK_INTERVAL);
            checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            self.checks = Some(checks);
            self.stuck_checks = 0;
            self.check(cx)?;
        }
        Ok(())
    }

    fn after_write(&self, result: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = result {
            self.state
                .written
                .fetch_add(bytes as u64, Ordering::Relaxed);
        }
        result
    }

    /// Runs the check if it is due, and has the task woken for the next.
    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while let Some(checks) = &mut self.checks
            && checks.poll_tick(cx).is_ready()
        {
            let Some(queue) = self.send_queue().filter(|queue| queue.bytes > 0) else {
                self.checks = None;
                break;
            };
            self.stuck_checks = if queue.retries > 0 {
                self.stuck_checks + 1
            } else {
                0
            };
            if self.stuck_checks >= STUCK_CHECKS_MAX && queue.retries >= RETRIES_MIN {
                self.state.must_reset.store(true, Ordering::Relaxed);
                return Err(io::Error::new(
                    UNACKNOWLEDGED,
                    "packets are not acknowledged",
                ));
            }
        }
        Ok(())
    }

    fn send_queue(&self) -> Option<SendQueue> {
        static WARNING: Once = Once::new();
        let queue = SendQueue::of(&self.stream);
        if let Err(error) = &queue
            && !is_exhaustion(error)
            && self.stream.peer_addr().is_ok()
        {
            WARNING.call_once(|| {
                tracing::warn!(
                    "cannot inspect connections to receivers: {error}; a lost request waits for its \
                     timeout unless AF_NETLINK and the module tcp_diag are available"
                );
            });
        }
        queue.ok()
    }
}

impl Drop for AckDeadline {
    fn drop(&mut self) {
        if self.state.must_reset.load(Ordering::Relaxed) {
            // If this fails, the connection is closed normally.
            let _ = SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
        }
    }
}

impl AsyncRead for AckDeadline {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_read(cx, buf);
        if result.is_pending() {
            self.check(cx)?;
        }
        result
    }
}

impl AsyncWrite for AckDeadline {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.before_write(cx)?;
        let result = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.after_write(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.before_write(cx)?;
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.after_write(result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {

    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn peer_that_does_not_read_keeps_its_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await;
        let mut stream = AckDeadline::new(stream.unwrap(), true);
        assert_eq!(stream.send_queue().unwrap().bytes, 0);
        let mut endless = tokio::io::repeat(0);
        let writing = tokio::io::copy(&mut endless, &mut stream);
        let result = tokio::time::timeout(CHECK_INTERVAL * (STUCK_CHECKS_MAX + 2), writing).await;
        assert!(result.is_err(), "{result:?}");
        assert!(stream.send_queue().unwrap().bytes > 0);
    }
}
