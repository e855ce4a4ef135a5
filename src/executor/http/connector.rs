//! Opens connections for deliveries: resolves the host once, checks every address against the SSRF
//! guard and connects to an allowed one.
//!
//! The check is here rather than in a resolver hook for two reasons: a hook never sees IP literals,
//! and the checked address must be the one that is used (DNS rebinding). A proxy resolves names
//! itself, so it is used only if every locally resolved address is allowed.

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

use super::ack_deadline::AckDeadline;
use super::connection::{ConnectorStream, Socket};
use super::dns::{ResolveError, Resolver};
use super::guard::{Guard, parse_ip_literal};
use super::proxy::{Proxy, is_local_address};
use super::stream_limit::StreamLimit;
use super::trust_store::TrustStore;
use crate::executor::delivery::FailureKind;
use crate::exhaustion::is_connect_exhaustion;

/// Connect timeout per address, while more addresses remain to be tried.
const PER_ADDRESS_TIMEOUT: Duration = Duration::from_secs(3);
/// TCP keep-alive probes start after this much silence and repeat at this interval. They keep NAT
/// gateways and firewalls from dropping a connection while a slow receiver works.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// Number of unanswered keep-alive probes after which the connection fails.
const KEEP_ALIVE_PROBES: u32 = 4;

/// A failure to establish a connection.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct ConnectError {
    pub kind: FailureKind,
    pub text: String,
}

impl ConnectError {
    fn new(text: impl Into<String>) -> ConnectError {
        ConnectError {
            kind: FailureKind::Connect,
            text: text.into(),
        }
    }

    fn denied(text: String) -> ConnectError {
        ConnectError {
            kind: FailureKind::Denied,
            text,
        }
    }

    /// Rewrites the message and keeps the kind.
    fn map_text(self, map: impl FnOnce(String) -> String) -> ConnectError {
        ConnectError {
            text: map(self.text),
            ..self
        }
    }

    /// Creates an error for local resource exhaustion, which is not the receiver's fault.
    fn exhausted(error: &io::Error) -> ConnectError {
        ConnectError {
            kind: FailureKind::ResourceExhausted,
            text: error.to_string(),
        }
    }
}

/// Returns the host and the port of a URL, and whether it uses TLS.
fn destination(uri: &http::Uri) -> (&str, u16, bool) {
    let tls = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if tls { 443 } else { 80 });
    (uri.host().unwrap_or_default(), port, tls)
}

/// A hyper connector that enforces the SSRF guard and handles proxies and TLS.
///
/// hyper clones it several times for each request, so it is a single pointer.
#[derive(Clone)]
pub struct Connector(Arc<Dialer>);

#[derive(Clone)]
struct Dialer {
    guard: Arc<Guard>,
    resolver: Resolver,
    trust: Arc<TrustStore>,
    proxy: Option<Arc<Proxy>>,
    client_certificate: Option<Arc<SingleCertAndKey>>,
    has_ack_deadline: Arc<AtomicBool>,
    streams: StreamLimit,
    has_idle_timeout: bool,
}

impl Connector {
    pub fn new(guard: Guard, trust: Arc<TrustStore>, proxy: Option<Arc<Proxy>>) -> Connector {
        Connector(Arc::new(Dialer {
            guard: Arc::new(guard),
            resolver: Resolver::default(),
            trust,
            proxy,
            client_certificate: None,
            has_ack_deadline: Arc::default(),
            streams: StreamLimit::default(),
            has_idle_timeout: false,
        }))
    }

    /// Makes connections refuse a request after their idle timeout. The caller must then resend it.
    pub(super) fn with_idle_timeout(self) -> Connector {
        Connector(Arc::new(Dialer {
            has_idle_timeout: true,
            ..Dialer::clone(&self.0)
        }))
    }

    /// Returns a connector that presents this certificate to servers that ask for one.
    pub(super) fn with_client_certificate(&self, identity: CertifiedKey) -> Connector {
        Connector(Arc::new(Dialer {
            client_certificate: Some(Arc::new(identity.into())),
            ..Dialer::clone(&self.0)
        }))
    }

    /// Returns a connector that records in `streams` what its connections allow.
    pub(super) fn reporting_to(&self, streams: StreamLimit) -> Connector {
        Connector(Arc::new(Dialer {
            streams,
            ..Dialer::clone(&self.0)
        }))
    }

    /// Gives new connections an [`AckDeadline`], which helps only if another node can take over.
    pub(super) fn enable_ack_deadline(&self) {
        // Every delivery calls this, and a store would take the cache line from the other cores.
        if !self.0.has_ack_deadline.load(Ordering::Relaxed) {
            self.0.has_ack_deadline.store(true, Ordering::Relaxed);
        }
    }

    /// Opens and closes a TCP connection to the host of `uri`, or to its proxy.
    pub(super) async fn probe(&self, uri: &http::Uri) -> Result<(), ConnectError> {
        let (host, port, _) = destination(uri);
        match self.0.proxy.as_ref().filter(|proxy| proxy.applies_to(host)) {
            Some(proxy) => self.0.connect_to_proxy(proxy).await?,
            None => connect_to_any(&self.0.allowed_addresses(host).await?, port).await?,
        };
        Ok(())
    }
}

impl Dialer {
    async fn connect(
        self: Arc<Self>,
        uri: http::Uri,
    ) -> Result<TokioIo<ConnectorStream>, ConnectError> {
        let (host, port, tls) = destination(&uri);
        let proxy = self.proxy.as_ref().filter(|proxy| proxy.applies_to(host));
        let stream = match proxy {
            None => connect_to_any(&self.allowed_addresses(host).await?, port).await?,
            Some(proxy) => {
                self.check_proxied_host(proxy, host).await?;
                let stream = self.connect_to_proxy(proxy).await;
                let stream = stream.map_err(|e| e.map_text(|text| format!("the proxy: {text}")))?;
                if !tls {
                    let stream =
                        AckDeadline::new(stream, self.has_ack_deadline.load(Ordering::Relaxed));
                    return Ok(Socket::Proxied(stream).into_stream(self.has_idle_timeout));
                }
                let tunnel = proxy.tunnel(stream, host, port).await;
                tunnel.map_err(|e| ConnectError::new(e.to_string()))?
            }
        };
        // Failing to disable Nagle's algorithm only costs latency.
        let _ = stream.set_nodelay(true);
        let stream = AckDeadline::new(stream, self.has_ack_deadline.load(Ordering::Relaxed));
        if !tls {
            return Ok(Socket::Plain(stream).into_stream(self.has_idle_timeout));
        }
        let bare = host.trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(bare)
            .map_err(|_| ConnectError::new(format!("{host} is no name for TLS")))?;
        let connector = self.trust.connector(self.client_certificate.clone());
        let connector = connector.map_err(|e| ConnectError::new(e.to_string()))?;
        let connected = connector.connect(name, stream).await;
        let stream =
            connected.map_err(|e| ConnectError::new(self.trust.describe_tls_error(host, &e)))?;

        let settings = if stream.get_ref().1.alpn_protocol() == Some(b"h2") {
            Some(self.streams.on_http2())
        } else {
            self.streams.on_http1();
            None
        };
        Ok(Socket::Tls(Box::new(stream), settings).into_stream(self.has_idle_timeout))
    }

    /// Resolves a host name or parses an IP literal.
    async fn resolve(&self, host: &str) -> Result<Arc<[IpAddr]>, ConnectError> {
        let found: Arc<[IpAddr]> = match parse_ip_literal(host) {
            Some(ip) => [ip].into(),
            None => self
                .resolver
                .resolve(host)
                .await
                .map_err(|reason| match reason {
                    ResolveError::ResourceExhausted(error) => ConnectError::exhausted(&error),
                    ResolveError::Unknown(text) => ConnectError::new(&*text),
                })?,
        };
        if found.is_empty() {
            Err(ConnectError::new(format!("{host} resolves to no address")))
        } else {
            Ok(found)
        }
    }

    /// Returns the host's addresses that the guard allows, or an error if there are none.
    async fn allowed_addresses(&self, host: &str) -> Result<Vec<IpAddr>, ConnectError> {
        let found = self.resolve(host).await?;
        let mut denied = None;
        let mut allowed = Vec::new();
        for ip in found.iter() {
            match self.guard.check_addr(host, *ip) {
                Ok(()) => allowed.push(*ip),
                Err(reason) => denied = denied.or(Some(reason)),
            }
        }
        match denied {
            Some(reason) if allowed.is_empty() => Err(ConnectError::denied(reason)),
            _ => Ok(allowed),
        }
    }

    /// Connects to the proxy. Its address is not checked by the SSRF guard, because the operator
    /// configured it.
    async fn connect_to_proxy(&self, proxy: &Proxy) -> Result<TcpStream, ConnectError> {
        connect_to_any(&self.resolve(&proxy.host).await?, proxy.port).await
    }

    /// Checks a host that is reached through the proxy against the SSRF guard. The proxy may pick
    /// any of the host's addresses, so all must be allowed.
    async fn check_proxied_host(&self, proxy: &Proxy, host: &str) -> Result<(), ConnectError> {
        if proxy.resolves {
            let checked = self.guard.check_host(host);
            return checked.map_err(|e| ConnectError::denied(e.to_string()));
        }
        let hint = |text: String| {
            format!(
                "{text}; if only the proxy can look names up, set callbacks.proxy_resolves = true"
            )
        };
        let found = self.resolve(host).await.map_err(|e| e.map_text(hint))?;
        let check = |ip: &IpAddr| {
            if is_local_address(*ip) {
                Err(format!(
                    "{host} is this machine, and no proxy leads there: add it to callbacks.no_proxy"
                ))
            } else {
                self.guard.check_addr(host, *ip)
            }
        };
        found
            .iter()
            .try_for_each(check)
            .map_err(ConnectError::denied)
    }
}

async fn connect_to_any(addresses: &[IpAddr], port: u16) -> Result<TcpStream, ConnectError> {
    let mut last = ConnectError::new("there is no address");
    for (n, ip) in addresses.iter().enumerate() {
        let address = SocketAddr::new(*ip, port);
        let connect = TcpStream::connect(address);
        let connected = if n + 1 < addresses.len() {
            tokio::time::timeout(PER_ADDRESS_TIMEOUT, connect)
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        } else {
            connect.await
        };
        match connected {
            Ok(stream) => {
                let keep_alive = TcpKeepalive::new()
                    .with_time(KEEP_ALIVE_INTERVAL)
                    .with_interval(KEEP_ALIVE_INTERVAL)
                    .with_retries(KEEP_ALIVE_PROBES);
                // Without keep-alive, the request's timeout still detects a dead peer.
                let _ = SockRef::from(&stream).set_tcp_keepalive(&keep_alive);
                return Ok(stream);
            }
            // This node is out of file descriptors, ports or memory. Give up, because the next
            // address would fail too.
            Err(error) if is_connect_exhaustion(&error, address) => {
                return Err(ConnectError::exhausted(&error));
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                last = ConnectError::new(format!("connection refused by {address}"));
            }
            Err(error) => last = ConnectError::new(format!("no connection to {address}: {error}")),
        }
    }
    Err(last)
}

impl tower::Service<http::Uri> for Connector {
    type Response = TokioIo<ConnectorStream>;
    type Error = ConnectError;
    type Future = BoxFuture<'static, Result<TokioIo<ConnectorStream>, ConnectError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ConnectError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: http::Uri) -> Self::Future {
        let connecting: Pin<Box<dyn Future<Output = _> + Send>> =
            Box::pin(self.0.clone().connect(uri));
        connecting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a connector that resolves every name to `addresses`, except `nobody`, which fails.
    fn connector(addresses: &[&str]) -> Dialer {
        let found: Arc<[IpAddr]> = addresses.iter().map(|ip| ip.parse().unwrap()).collect();
        let plain = Connector::new(Guard::default(), TrustStore::new("", None).into(), None);
        Dialer {
            resolver: Resolver::with_lookup(move |host| match host {
                "nobody" => Err(io::Error::other("no such name")),
                _ => Ok(found.clone()),
            }),
            ..Dialer::clone(&plain.0)
        }
    }

    #[tokio::test]
    async fn checks_resolved_addresses_before_using_proxy() {
        let proxy = |resolves| Proxy::parse("http://proxy:1", &[], resolves).unwrap();
        for (addresses, host, expected) in [
            (&["203.0.113.7"][..], "hooks", ""),
            (&["203.0.113.7", "10.0.0.1"], "hooks", "10.0.0.1 is private"),
            (&["169.254.169.254"], "hooks", "metadata"),
            (&["127.0.1.1"], "me", "callbacks.no_proxy"),
            (&[], "nobody", "callbacks.proxy_resolves"),
        ] {
            let connector = connector(addresses);
            let checked = connector.check_proxied_host(&proxy(false), host).await;
            let text = checked.map_or_else(|e| e.text, |()| String::new());
            assert!(
                text.contains(expected) && text.is_empty() == expected.is_empty(),
                "{text}"
            );
            let unchecked = connector.check_proxied_host(&proxy(true), host).await;
            assert!(unchecked.is_ok(), "{host}: only the proxy can look it up");
        }
    }
}
