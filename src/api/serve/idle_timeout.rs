//! Idle timeouts for request bodies and connections.

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use crate::api::types::body::BodyIdleTimeout;

/// Returns the Tokio runtime's time, because that is the clock that the timers use.
#[allow(clippy::disallowed_methods)] // reason: must match the clock of Tokio's timers
fn now() -> Instant {
    Instant::now()
}

/// A timer that fires after `limit` without activity. To keep it cheap, recording activity only
/// stores the time; if the underlying sleep then ends too early, it is restarted for the remainder.
struct IdleTimer {
    limit: Duration,
    last: Instant,
    /// Created by the first wait. Most request bodies arrive with their head and never wait.
    timer: Option<Pin<Box<Sleep>>>,
}

impl IdleTimer {
    fn new(limit: Duration) -> IdleTimer {
        IdleTimer {
            limit,
            last: now(),
            timer: None,
        }
    }

    fn touch(&mut self) {
        self.last = now();
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let until = self.last + self.limit;
        let start = || Box::pin(tokio::time::sleep_until(until));
        let timer = self.timer.get_or_insert_with(start);
        while timer.as_mut().poll(context).is_ready() {
            if until <= now() {
                return Poll::Ready(());
            }
            timer.as_mut().reset(until);
        }
        Poll::Pending
    }
}

/// A body that fails if no data arrives within the timeout.
pub struct IdleBody<B> {
    inner: B,
    idle_timer: IdleTimer,
}

impl<B> IdleBody<B> {
    pub fn new(inner: B, limit: Duration) -> IdleBody<B> {
        let idle_timer = IdleTimer::new(limit);
        IdleBody { inner, idle_timer }
    }
}

impl<B: Body<Data = Bytes, Error = hyper::Error> + Unpin> Body for IdleBody<B> {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match Pin::new(&mut self.inner).poll_frame(context) {
            Poll::Ready(frame) => {
                self.idle_timer.touch();
                Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
            }
            Poll::Pending => self
                .idle_timer
                .poll(context)
                .map(|()| Some(Err(BodyIdleTimeout.into()))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// Number of bytes that hyper needs to detect the HTTP version. Its own timeouts only start after
/// that.
const PREFACE_BYTES: usize = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".len();

/// A stream that fails after a period without traffic in either direction. A shorter timeout
/// applies to the first bytes, so that a silent client cannot hold a connection slot.
pub struct IdleStream<S> {
    inner: S,
    idle_timer: IdleTimer,
    /// How many more bytes must arrive before hyper can detect the HTTP version.
    preface_remaining: usize,
    idle: Duration,
}

impl<S> IdleStream<S> {
    /// Wraps a stream. The timeout `first` applies until enough bytes have arrived to detect the
    /// HTTP version, and `idle` applies afterwards.
    pub fn new(inner: S, first: Duration, idle: Duration) -> IdleStream<S> {
        IdleStream {
            inner,
            idle_timer: IdleTimer::new(first),
            preface_remaining: PREFACE_BYTES,
            idle,
        }
    }

    /// Counts received bytes. Once the HTTP version is known, switches to the idle timeout and
    /// leaves the rest to hyper's timeouts.
    fn record_received(&mut self, bytes: usize) {
        if self.preface_remaining > 0 {
            self.preface_remaining = self.preface_remaining.saturating_sub(bytes);
            if self.preface_remaining == 0 {
                self.idle_timer.limit = self.idle;
            }
        }
    }

    fn with_timeout<T>(
        &mut self,
        poll: Poll<io::Result<T>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        match poll {
            Poll::Ready(result) => {
                self.idle_timer.touch();
                Poll::Ready(result)
            }
            Poll::Pending => self
                .idle_timer
                .poll(context)
                .map(|()| Err(io::ErrorKind::TimedOut.into())),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for IdleStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let poll = Pin::new(&mut self.inner).poll_read(context, buffer);
        self.record_received(buffer.filled().len() - before);
        self.with_timeout(poll, context)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for IdleStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // A new connection has a shorter timeout until enough bytes arrive to detect the HTTP
        // version. The server only writes once it knows the version, so count those bytes as
        // received, which switches to the normal idle timeout.
        self.record_received(PREFACE_BYTES);
        let poll = Pin::new(&mut self.inner).poll_write(context, bytes);
        self.with_timeout(poll, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.record_received(PREFACE_BYTES);
        let poll = Pin::new(&mut self.inner).poll_write_vectored(context, slices);
        self.with_timeout(poll, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.inner).poll_flush(context);
        self.with_timeout(poll, context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.inner).poll_shutdown(context);
        self.with_timeout(poll, context)
    }
}
