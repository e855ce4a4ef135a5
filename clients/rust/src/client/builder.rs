//! Configures a client, and checks the configuration.

use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt};

use http::{HeaderValue, Uri};
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, pem::PemObject};

use super::{Client, TIMEOUT_DEFAULT, TraceSource};
use crate::transport::Https;
use crate::{Error, TraceContext};

const SERVER_DEFAULT: &str = "http://127.0.0.1:7400";

/// Configures a [`Client`].
#[derive(Clone, Default)]
#[must_use]
pub struct ClientBuilder {
    servers: Vec<String>,
    token: Option<String>,
    timeout: Option<Duration>,
    authorities: Vec<Vec<u8>>,
    trace_source: Option<TraceSource>,
}

impl ClientBuilder {
    /// Adds the URL of a node, or several separated by commas. Without any, the client uses
    /// `HOROLOG_SERVER`, or else `http://127.0.0.1:7400`.
    pub fn server(mut self, url: impl Into<String>) -> Self {
        self.servers.push(url.into());
        self
    }

    /// Sets the API token. The default is `HOROLOG_TOKEN`.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(token.into());
        self
    }

    /// Limits each call, including its retries. The default is 30 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Trusts the certificate authorities in this PEM text, besides those of the system.
    /// `SSL_CERT_FILE` and `SSL_CERT_DIR` replace those of the system.
    pub fn trust(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.authorities.push(pem.into());
        self
    }

    /// Sets the function that supplies the trace context of each submit. If it returns `None`,
    /// [`TraceContext::current`] applies.
    pub fn trace_context(
        mut self,
        source: impl Fn() -> Option<TraceContext> + Send + Sync + 'static,
    ) -> Self {
        self.trace_source = Some(Arc::new(source));
        self
    }

    /// Returns the client. Fails if a URL, the token or a certificate is malformed.
    pub fn build(self) -> Result<Client, Error> {
        let urls = self.urls()?;
        let uses_tls = urls.iter().any(|url| url.starts_with("https:"));
        let transport = Https::new(self.roots(uses_tls)?, self.authorization()?)?;
        let client = Client::with_transport(urls, Arc::new(transport), self.trace_source);
        Ok(client.with_timeout(self.timeout.unwrap_or(TIMEOUT_DEFAULT)))
    }

    fn urls(&self) -> Result<Vec<String>, Error> {
        let list = if self.servers.is_empty() {
            let list = variable("HOROLOG_SERVER")?.filter(|list| !list.trim().is_empty());
            list.unwrap_or_else(|| SERVER_DEFAULT.to_owned())
        } else {
            self.servers.join(",")
        };
        let urls = list.split(',').map(str::trim).filter(|url| !url.is_empty());
        let urls: Vec<String> = urls.map(base_url).collect::<Result<_, _>>()?;
        if urls.is_empty() {
            return Err(Error::invalid("the list of servers is empty"));
        }
        Ok(urls)
    }

    fn authorization(&self) -> Result<Option<HeaderValue>, Error> {
        let token = match &self.token {
            Some(token) => token.clone(),
            None => variable("HOROLOG_TOKEN")?.unwrap_or_default(),
        };
        // A token from a file often ends with a line break.
        let token = token.trim();
        if token.is_empty() {
            return Ok(None);
        }
        let mut value = HeaderValue::try_from(format!("Bearer {token}"))
            .map_err(|_| Error::invalid("the token contains a control character"))?;
        value.set_sensitive(true);
        Ok(Some(value))
    }

    fn roots(&self, uses_tls: bool) -> Result<RootCertStore, Error> {
        let mut roots = RootCertStore::empty();
        for pem in &self.authorities {
            let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
            let (added, ignored) = roots.add_parsable_certificates(found.unwrap_or_default());
            if added == 0 || ignored > 0 {
                return Err(Error::invalid("`trust` needs valid certificates in PEM"));
            }
        }
        if uses_tls {
            let system = rustls_native_certs::load_native_certs();
            roots.add_parsable_certificates(system.certs);
            if roots.is_empty() {
                let reason = system.errors.first().map(|error| format!(": {error}"));
                return Err(Error::invalid(format!(
                    "found no root certificates; install them or set SSL_CERT_FILE{}",
                    reason.unwrap_or_default()
                )));
            }
        }
        Ok(roots)
    }
}

impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder").finish_non_exhaustive()
    }
}

fn variable(name: &str) -> Result<Option<String>, Error> {
    let value = env::var_os(name).map(|value| value.into_string());
    let invalid = |_| Error::invalid(format!("{name} is not valid Unicode"));
    value.transpose().map_err(invalid)
}

/// Returns the URL in the form to which a path can be appended.
fn base_url(url: &str) -> Result<String, Error> {
    if url.contains('@') {
        return Err(Error::invalid(
            "a server's URL cannot have a user or password; set a token",
        ));
    }
    let is_valid = |uri: &Uri| {
        let host = uri.host().unwrap_or_default();
        let has_valid_port = uri.port().is_some() || uri.authority().is_some_and(|it| it == host);
        matches!(uri.scheme_str(), Some("http" | "https"))
            && !host.is_empty()
            && has_valid_port
            && !url.contains(['?', '#'])
    };
    match url.parse().ok().filter(is_valid) {
        Some(uri) => Ok(uri.to_string().trim_end_matches('/').to_owned()),
        None => Err(Error::invalid(format!(
            "{url:?} is not a URL such as {SERVER_DEFAULT}"
        ))),
    }
}
