//! Fails a connection soon if its packets stop reaching the receiver's host. Otherwise a request on
//! a pooled connection would wait for its whole timeout, and look like a slow receiver.
//!
//! This uses Linux's `TCP_USER_TIMEOUT`, which also ends a connection whose peer is slow to read or
//! misses one keep-alive probe. So it is set only just after a write that fits into any receive
//! buffer.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::client::legacy::Error;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep_until};

use super::connector::socket_error;

/// How long sent bytes may remain unacknowledged.
const ACK_TIMEOUT: Duration = Duration::from_secs(4);
/// The deadline is lifted this long after the last write, before keep-alive probes begin.
const ARMED_FOR: Duration = Duration::from_secs(10);
/// The deadline is lifted after this many bytes without a response.
const UNANSWERED_BYTES_MAX: usize = 32 << 10;

/// Returns whether a request that was sent `elapsed` ago has failed because of the deadline. The
/// kernel then reports the last ICMP error, if there was one.
pub(super) fn is_unacknowledged(error: &Error, elapsed: Duration) -> bool {
    use io::ErrorKind::{
        ConnectionRefused, HostUnreachable, NetworkUnreachable, PermissionDenied, TimedOut,
    };
    elapsed < ARMED_FOR
        && matches!(
            socket_error(error),
            Some(
                TimedOut
                    | HostUnreachable
                    | NetworkUnreachable
                    | ConnectionRefused
                    | PermissionDenied
            )
        )
}

/// A TCP stream whose small writes must be acknowledged within [`ACK_TIMEOUT`].
pub(crate) struct AckDeadline {
    stream: TcpStream,
    is_enabled: bool,
    unanswered_bytes: usize,
    /// Set while the deadline applies. Fires when it is to be lifted.
    armed: Option<Pin<Box<Sleep>>>,
}

impl AckDeadline {
    pub(super) fn new(stream: TcpStream, is_enabled: bool) -> AckDeadline {
        AckDeadline {
            stream,
            is_enabled,
            unanswered_bytes: 0,
            armed: None,
        }
    }

    fn record_write(&mut self, cx: &mut Context<'_>, result: &Poll<io::Result<usize>>) {
        let Poll::Ready(Ok(bytes)) = result else {
            return;
        };
        self.unanswered_bytes += bytes;
        if !self.is_enabled || self.unanswered_bytes > UNANSWERED_BYTES_MAX {
            return self.disarm();
        }
        let until = Instant::now() + ARMED_FOR;
        if let Some(timer) = &mut self.armed {
            timer.as_mut().reset(until);
        } else {
            set_user_timeout(&self.stream, Some(ACK_TIMEOUT));
            self.armed = Some(Box::pin(sleep_until(until)));
        }
        self.poll_timer(cx);
    }

    fn poll_timer(&mut self, cx: &mut Context<'_>) {
        if self
            .armed
            .as_mut()
            .is_some_and(|timer| timer.as_mut().poll(cx).is_ready())
        {
            self.disarm();
        }
    }

    fn disarm(&mut self) {
        if self.armed.take().is_some() {
            set_user_timeout(&self.stream, None);
        }
    }
}

#[cfg(target_os = "linux")]
fn set_user_timeout(stream: &TcpStream, timeout: Option<Duration>) {
    // Without the option, the request's timeout still applies.
    let _ = socket2::SockRef::from(stream).set_tcp_user_timeout(timeout);
}

#[cfg(not(target_os = "linux"))]
fn set_user_timeout(_: &TcpStream, _: Option<Duration>) {}

impl AsyncRead for AckDeadline {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_read(cx, buf);
        if result.is_ready() {
            self.unanswered_bytes = 0;
        } else {
            self.poll_timer(cx);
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
        let result = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.record_write(cx, &result);
        result
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.record_write(cx, &result);
        result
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
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn deadline_is_lifted_for_long_waits_and_large_requests() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await;
        let mut stream = AckDeadline::new(stream.unwrap(), true);
        let deadline = |of: &AckDeadline| {
            socket2::SockRef::from(&of.stream)
                .tcp_user_timeout()
                .unwrap()
        };
        stream.write_all(b"a").await.unwrap();
        assert_eq!(deadline(&stream), Some(ACK_TIMEOUT));
        tokio::time::pause();
        tokio::time::timeout(ARMED_FOR * 2, stream.read_u8())
            .await
            .unwrap_err();
        tokio::time::resume();
        assert_eq!(deadline(&stream), None);
        stream.write_all(b"b").await.unwrap();
        assert_eq!(deadline(&stream), Some(ACK_TIMEOUT));
        stream
            .write_all(&vec![0; UNANSWERED_BYTES_MAX])
            .await
            .unwrap();
        assert_eq!(deadline(&stream), None);
    }
}
