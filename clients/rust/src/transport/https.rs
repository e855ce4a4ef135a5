//! The real transport: pooled HTTP/1.1 connections, with or without TLS. It follows no redirects.

use std::error::Error as StdError;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderValue;
use http::header::{AUTHORIZATION, CONTENT_TYPE, IF_MATCH, USER_AGENT};
use http_body_util::{BodyExt, Full};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::{ClientConfig, RootCertStore};

use super::{Request, Response, Transport};
use crate::error::{Origin, describe};
use crate::{BoxFuture, Error, ErrorKind, TraceContext};

/// Shorter than a try, so that an unreachable node is known not to have got the request.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Closes an idle connection before a NAT or a load balancer is likely to forget it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const AGENT: &str = concat!("horolog-client/", env!("CARGO_PKG_VERSION"));

pub(crate) struct Https {
    pool: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    authorization: Option<HeaderValue>,
}

impl Https {
    pub fn new(roots: RootCertStore, authorization: Option<HeaderValue>) -> Result<Self, Error> {
        // An explicit provider works whichever ones the application has enabled.
        #[allow(
            deprecated,
            reason = "newer rustls prefers aws-lc, which is slow to build"
        )]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::invalid(format!("cannot set up TLS: {error}")))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(tcp);
        let pool = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(connector);
        Ok(Self {
            pool,
            authorization,
        })
    }

    fn build(&self, node: &str, request: &Request) -> http::Result<http::Request<Full<Bytes>>> {
        let mut builder = http::Request::builder()
            .method(request.method.clone())
            .uri([node, &request.path].concat())
            .header(USER_AGENT, HeaderValue::from_static(AGENT));
        if let Some(authorization) = &self.authorization {
            builder = builder.header(AUTHORIZATION, authorization);
        }
        let trace = request.trace.as_ref();
        for (name, value) in [
            (CONTENT_TYPE.as_str(), request.content_type),
            (IF_MATCH.as_str(), request.if_match.as_deref()),
            ("idempotency-key", request.idempotency_key.as_deref()),
            ("traceparent", trace.map(TraceContext::traceparent)),
            ("tracestate", trace.and_then(TraceContext::tracestate)),
        ] {
            if let Some(value) = value {
                builder = builder.header(name, value);
            }
        }
        builder.body(Full::new(request.body.clone()))
    }
}

impl Transport for Https {
    fn send(&self, node: &str, request: &Request) -> BoxFuture<Result<Response, Error>> {
        let sending = self.build(node, request).map(|it| self.pool.request(it));
        let node = node.to_owned();
        let subject = Request::new(request.method.clone(), &request.path);
        Box::pin(async move {
            let sending = sending
                .map_err(|error| Error::invalid(format!("cannot build the request: {error}")))?;
            let response = sending.await.map_err(|error| {
                let reason = describe(&error);
                if is_untrusted(&error) {
                    let message = format!("{node}: {reason}");
                    Error::new(ErrorKind::Unavailable, Origin::Certificate, message)
                } else {
                    subject.unanswered(&node, !error.is_connect(), &reason)
                }
                .with_source(error)
            })?;
            let (head, body) = response.into_parts();
            let body = body.collect().await.map_err(|error| {
                let failure = subject.unanswered(&node, true, &describe(&error));
                failure.with_source(error)
            })?;
            Ok(Response::from_http(&head, body.to_bytes()))
        })
    }
}

/// Whether the cause of `error` is a certificate that failed verification.
fn is_untrusted(error: &(dyn StdError + 'static)) -> bool {
    if let Some(rustls::Error::InvalidCertificate(_)) = error.downcast_ref() {
        return true;
    }
    // The `source` of an I/O error skips the error that it wraps.
    match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => is_untrusted(wrapped),
        None => error.source().is_some_and(is_untrusted),
    }
}
