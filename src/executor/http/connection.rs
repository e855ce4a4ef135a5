//! An established connection to a receiver, as hyper reads and writes it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::client::TlsStream;

use super::ack_deadline::AckDeadline;
use super::keep_alive::IdleTimer;
use super::stream_limit::SettingsReader;

pub struct ConnectorStream {
    socket: Socket,
    idle: IdleTimer,
    can_expire: bool,
}

/// A connection with or without TLS.
pub(super) enum Socket {
    Plain(AckDeadline),
    /// A connection to a proxy for plain `http://` requests.
    Proxied(AckDeadline),
    /// Only an HTTP/2 connection has a reader.
    Tls(Box<TlsStream<AckDeadline>>, Option<SettingsReader>),
}

impl Socket {
    pub fn into_stream(self, has_idle_timeout: bool) -> TokioIo<ConnectorStream> {
        // An HTTP/2 server says which requests it has not processed, so a race with it is harmless.
        let is_http2 = matches!(self, Socket::Tls(_, Some(_)));
        TokioIo::new(ConnectorStream {
            idle: IdleTimer::start(self.tcp().state()),
            socket: self,
            can_expire: has_idle_timeout && !is_http2,
        })
    }

    fn tcp(&self) -> &AckDeadline {
        match self {
            Socket::Plain(stream) | Socket::Proxied(stream) => stream,
            Socket::Tls(stream, _) => stream.get_ref().0,
        }
    }
}

impl ConnectorStream {
    fn close_if_expired(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if !self.can_expire {
            return Ok(());
        }

        // After an error, hyper would drop the connection without TLS's `close_notify`.
        self.idle.before_write().inspect_err(|_| {
            let _ = Pin::new(self).poll_shutdown(cx);
        })
    }
}

impl Connection for ConnectorStream {
    fn connected(&self) -> Connected {
        let connected = Connected::new().extra(self.socket.tcp().state());

        match &self.socket {
            Socket::Tls(_, Some(_)) => connected.negotiated_h2(),
            Socket::Proxied(_) => {
                // The proxy resolves the name again for each request, so disable connection reuse
                // to make each request pass the SSRF guard.
                connected.poison();
                connected.proxy(true)
            }
            _ => connected,
        }
    }
}

/// Forwards a method call to the stream inside whichever `Socket` variant this is.
macro_rules! either {
    ($stream:expr, $inner:ident => $call:expr) => {
        match &mut $stream.get_mut().socket {
            Socket::Plain($inner) | Socket::Proxied($inner) => {
                let $inner = Pin::new($inner);
                $call
            }
            Socket::Tls($inner, _) => {
                let $inner = Pin::new(&mut **$inner);
                $call
            }
        }
    };
}

impl AsyncRead for ConnectorStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled = buf.filled().len();
        let result = std::task::ready!(either!(self.as_mut(), s => s.poll_read(cx, buf)));
        if let Socket::Tls(_, Some(settings)) = &mut self.socket {
            settings.read(&buf.filled()[filled..]);
        } else {
            self.idle.on_read();
        }

        // Many servers close without TLS's `close_notify`. hyper still detects a response that is
        // shorter than its framing says.
        Poll::Ready(match result {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            result => result,
        })
    }
}

impl AsyncWrite for ConnectorStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.close_if_expired(cx)?;
        either!(self, s => s.poll_write(cx, buf))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, s => s.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, s => s.poll_shutdown(cx))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.close_if_expired(cx)?;
        either!(self, s => s.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        match &self.socket {
            Socket::Plain(stream) | Socket::Proxied(stream) => stream.is_write_vectored(),
            Socket::Tls(stream, _) => stream.is_write_vectored(),
        }
    }
}
