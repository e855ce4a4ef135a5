//! Outbound HTTP proxy support for deliveries.
//!
//! The proxy comes only from the settings. `HTTPS_PROXY` is ignored, because it is usually set for
//! other tools on the machine and would let deliveries bypass the SSRF guard.

use std::fmt;
use std::net::IpAddr;

use base64::Engine as _;
use bytes::Bytes;
use http::header::{HOST, HeaderValue, PROXY_AUTHORIZATION};
use http::{Request, StatusCode, Uri};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;

use super::address_kind::{AddressKind, classify_address, embedded_ipv4};
use super::guard::{Rule, normalise_host, parse_ip_literal};

/// An HTTP proxy and the hosts that bypass it.
#[derive(Clone)]
pub struct Proxy {
    pub(super) host: String,
    pub(super) port: u16,
    authorization: Option<HeaderValue>,
    bypass: Vec<Rule>,
    /// If true, host names are left for the proxy to resolve and are not looked up locally (setting
    /// `callbacks.proxy_resolves`).
    pub(super) resolves: bool,
}

const URL_ADVICE: &str = "use http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, and \
     percent-encode special characters in the password (%40 for @)";

/// Why the proxy settings are unusable. Never includes credentials.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidProxy {
    #[error("callbacks.proxy: not a valid URL; {URL_ADVICE}")]
    Url,
    #[error("callbacks.proxy: unsupported proxy scheme {0}; {URL_ADVICE}")]
    Scheme(String),
    #[error("callbacks.proxy: missing http://; {URL_ADVICE}")]
    NoScheme,
    #[error("callbacks.proxy: missing host; {URL_ADVICE}")]
    NoHost,
    #[error("callbacks.proxy: missing port; {URL_ADVICE}")]
    NoPort,
    #[error("callbacks.no_proxy: {0:?} is not an address, a CIDR range or a domain")]
    Bypass(String),
}

/// Why the proxy did not relay a request. `proxy` is its URL without credentials.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProxyError {
    #[error("the proxy {proxy} gave no answer: {source}")]
    NoResponse { proxy: String, source: hyper::Error },
    #[error("the proxy cannot be asked for {target}: {source}")]
    InvalidTarget { target: String, source: http::Error },
    #[error(
        "the proxy {proxy} wants other credentials (407): write callbacks.proxy as \
         http://USER:PASSWORD@HOST:PORT"
    )]
    AuthRequired { proxy: String },
    #[error("the proxy {proxy} does not connect to {target}: HTTP {status}")]
    Refused {
        proxy: String,
        target: String,
        status: StatusCode,
    },
    #[error("the connection to the proxy was lost")]
    ConnectionLost,
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// Formats the proxy's URL without its user name and password.
impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}:{}", self.host, self.port)
    }
}

impl Proxy {
    /// Parses `http://HOST:PORT` or `http://USER:PASSWORD@HOST:PORT`, and the list of hosts that
    /// bypass the proxy.
    ///
    /// # Errors
    /// The error names the setting and the expected format, and never includes credentials.
    pub fn parse(url: &str, bypass: &[String], resolves: bool) -> Result<Proxy, String> {
        Proxy::new(url, bypass, resolves).map_err(|error| error.to_string())
    }

    /// Like [`Proxy::parse`], with a typed error.
    pub(crate) fn new(url: &str, bypass: &[String], resolves: bool) -> Result<Proxy, InvalidProxy> {
        let uri: Uri = url.trim().parse().map_err(|_| InvalidProxy::Url)?;
        match uri.scheme_str() {
            Some("http") => {}
            Some(scheme) => return Err(InvalidProxy::Scheme(scheme.to_owned())),
            None => return Err(InvalidProxy::NoScheme),
        }
        let authority = uri.authority().ok_or(InvalidProxy::NoHost)?;
        let credentials = authority.as_str().rsplit_once('@').map(|(user, _)| user);
        Ok(Proxy {
            host: authority.host().to_owned(),
            port: authority.port_u16().ok_or(InvalidProxy::NoPort)?,
            authorization: credentials.map(basic_auth),
            bypass: parse_bypass_rules(bypass)?,
            resolves,
        })
    }

    /// Returns whether requests to `host` go through the proxy. Loopback hosts never do, because
    /// the proxy would connect to its own machine.
    pub(super) fn applies_to(&self, host: &str) -> bool {
        let Some(ip) = parse_ip_literal(host) else {
            let host = normalise_host(host);
            let is_local = host == "localhost" || host.ends_with(".localhost");
            return !is_local && !self.bypass.iter().any(|rule| rule.matches_host(&host));
        };
        !is_local_address(ip) && !self.bypass.iter().any(|rule| rule.matches_address(ip))
    }

    /// Returns the `Proxy-Authorization` value for a plain `http://` request that goes through the
    /// proxy.
    pub(crate) fn authorization_for(&self, uri: &Uri) -> Option<HeaderValue> {
        let plain = uri.scheme_str() == Some("http") && self.applies_to(uri.host()?);
        self.authorization.clone().filter(|_| plain)
    }

    /// Opens a CONNECT tunnel to `host:port` over an established connection to the proxy.
    ///
    /// # Errors
    /// Fails if the proxy rejects the request or does not respond.
    pub(super) async fn tunnel(
        &self,
        stream: TcpStream,
        host: &str,
        port: u16,
    ) -> Result<TcpStream, ProxyError> {
        let broken = |source| ProxyError::NoResponse {
            proxy: self.to_string(),
            source,
        };
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(broken)?;
        tokio::spawn(connection.with_upgrades());
        let target = format!("{host}:{port}");
        let mut request = Request::connect(&target).header(HOST, &target);
        if let Some(authorization) = &self.authorization {
            request = request.header(PROXY_AUTHORIZATION, authorization);
        }
        let request = request.body(Empty::<Bytes>::new());
        let request = request.map_err(|source| ProxyError::InvalidTarget {
            target: target.clone(),
            source,
        })?;
        let response = sender.send_request(request).await.map_err(broken)?;
        match response.status() {
            status if status.is_success() => {}
            StatusCode::PROXY_AUTHENTICATION_REQUIRED => return Err(self.auth_required_error()),
            status => {
                let proxy = self.to_string();
                return Err(ProxyError::Refused {
                    proxy,
                    target,
                    status,
                });
            }
        }
        let upgraded = hyper::upgrade::on(response).await.map_err(broken)?;
        // Take back the raw TCP stream and discard hyper's read buffer. The buffer is empty,
        // because a TLS server sends nothing until the client has spoken.
        let parts = upgraded.downcast::<TokioIo<TcpStream>>();
        let parts = parts.map_err(|_| ProxyError::ConnectionLost)?;
        Ok(parts.io.into_inner())
    }

    /// Returns the error for a 407 response.
    pub(super) fn auth_required_error(&self) -> ProxyError {
        ProxyError::AuthRequired {
            proxy: self.to_string(),
        }
    }
}

/// Returns whether an address refers to the connecting machine itself (loopback or unspecified).
pub(super) fn is_local_address(ip: IpAddr) -> bool {
    let is_local = |ip| {
        matches!(
            classify_address(ip),
            Some(AddressKind::Loopback | AddressKind::Unspecified)
        )
    };
    is_local(ip)
        || embedded_ipv4(ip)
            .into_iter()
            .any(|inner| is_local(inner.into()))
}

/// Parses the bypass list. As in `NO_PROXY`, a name also matches its subdomains.
fn parse_bypass_rules(texts: &[String]) -> Result<Vec<Rule>, InvalidProxy> {
    let mut rules = Vec::new();
    for text in texts {
        let bare = text.trim().trim_start_matches('*').trim_start_matches('.');
        let rule = Rule::parse(bare).map_err(|_| InvalidProxy::Bypass(text.clone()))?;
        if let Rule::Host(name) = &rule {
            rules.push(Rule::Below(name.clone()));
        }
        rules.push(rule);
    }
    Ok(rules)
}

/// Builds a Basic authorization header from a percent-encoded `user:password`.
fn basic_auth(credentials: &str) -> HeaderValue {
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let [user, password] = [user, password].map(percent_decode_str);
    let plain: Vec<u8> = user.chain([b':']).chain(password).collect();
    let text = base64::engine::general_purpose::STANDARD.encode(plain);
    #[allow(clippy::expect_used)] // Base64 has only characters that are valid in a header.
    let mut value = HeaderValue::try_from(format!("Basic {text}")).expect("visible ASCII");
    value.set_sensitive(true);
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy(url: &str, bypass: &[&str]) -> Result<Proxy, String> {
        let bypass: Vec<String> = bypass.iter().map(|text| text.to_string()).collect();
        Proxy::parse(url, &bypass, false)
    }

    #[test]
    fn decodes_and_redacts_credentials() {
        let proxy = proxy("http://us%40er:p%3Ass@proxy.corp:3128/", &[]).unwrap();
        assert_eq!(
            format!("{proxy:?} {proxy}"),
            "http://proxy.corp:3128 http://proxy.corp:3128"
        );
        // The header value is `us@er:p:ss` in Base64.
        assert_eq!(proxy.authorization.unwrap(), "Basic dXNAZXI6cDpzcw==");
        for bad in [
            "https://s3cret:s3cret@proxy:3128",
            "socks5://s3cret@proxy:1080",
            "http://u:s3cret#x@proxy:3128",
            "http://u:s3cret@proxy",
            "proxy:3128",
            "",
        ] {
            let reason = super::Proxy::parse(bad, &[], false).unwrap_err();
            let good = reason.starts_with("callbacks.proxy: ") && !reason.contains("s3cret");
            assert!(good, "{bad}: {reason}");
        }
    }

    #[test]
    fn no_proxy_hosts_bypass_proxy() {
        let bypass = ["example.org", ".corp", "*.svc", "10.0.0.0/8", "[fd00::1]"];
        let proxy = proxy("http://proxy:3128", &bypass).unwrap();
        for host in [
            "example.org",
            "A.Example.ORG.",
            "corp",
            "a.b.corp",
            "x.svc",
            "10.1.2.3",
            "0x0a.1",
            "[fd00::1]",
            "localhost",
            "127.0.0.1",
            "127.1",
            "[::1]",
        ] {
            assert!(!proxy.applies_to(host), "{host}");
        }
        for host in ["notexample.org", "example.com", "11.0.0.1", "[fd00::2]"] {
            assert!(proxy.applies_to(host), "{host}");
        }
        let error = super::Proxy::parse("http://p:1", &["http://a:8".into()], false).unwrap_err();
        assert!(error.starts_with("callbacks.no_proxy: "), "{error}");
    }
}
