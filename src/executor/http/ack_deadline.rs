//! Fails a connection soon if its packets stop reaching the receiver's host. Otherwise a request on
//! a pooled connection would wait for its whole timeout, and look like a slow receiver.

use std::io;
use std::pin::Pin;
use std::sync::Once;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::client::legacy::Error;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use super::cause::socket_error;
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

/// A TCP stream whose packets must be acknowledged. Its peer may still be slow to read or respond.
pub struct AckDeadline {
    stream: TcpStream,
    is_enabled: bool,
    /// Runs from a write until the send queue is found empty.
    checks: Option<Interval>,
    stuck_checks: u32,
}

impl AckDeadline {
    pub(super) fn new(stream: TcpStream, is_enabled: bool) -> AckDeadline {
        AckDeadline {
            stream,
            is_enabled: is_enabled && cfg!(target_os = "linux"),
            checks: None,
            stuck_checks: 0,
        }
    }

    fn before_write(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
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

    /// Runs the check if it is due, and has the task woken for the next.
    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while let Some(checks) = &mut self.checks
            && checks.poll_tick(cx).is_ready()
        {
            let Some(queue) = self.send_queue().filter(|queue| !queue.is_empty) else {
                self.checks = None;
                break;
            };
            self.stuck_checks = if queue.retries > 0 {
                self.stuck_checks + 1
            } else {
                0
            };
            if self.stuck_checks >= STUCK_CHECKS_MAX && queue.retries >= RETRIES_MIN {
                // Otherwise the kernel would go on sending the request after the close.
                SockRef::from(&self.stream).set_linger(Some(Duration::ZERO))?;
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
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.before_write(cx)?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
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
        assert!(stream.send_queue().unwrap().is_empty);
        let mut endless = tokio::io::repeat(0);
        let writing = tokio::io::copy(&mut endless, &mut stream);
        let result = tokio::time::timeout(CHECK_INTERVAL * (STUCK_CHECKS_MAX + 2), writing).await;
        assert!(result.is_err(), "{result:?}");
        assert!(!stream.send_queue().unwrap().is_empty);
    }
}
