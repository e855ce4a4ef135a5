//! Protection against cross-site request forgery (CSRF) and DNS rebinding on a node that requires
//! no credential.
//!
//! Such a node listens on loopback, where any page open in a local browser can reach it. `Origin`
//! and `Sec-Fetch-Site` identify cross-site requests. `Host` is checked as well, because a page
//! whose domain has been rebound to this machine would otherwise count as same-origin.

use axum::extract::Request;
use axum::http::{HeaderMap, Method, Uri, header};
use std::net::IpAddr;

use crate::api::types::problem::{Kind, Problem};

/// Domain suffixes that cannot be registered publicly.
const PRIVATE_SUFFIXES: [&str; 3] = [".localhost", ".internal", ".localdomain"];

/// Rejects an unauthenticated request from another site or for an untrusted host name.
/// `is_read_only` means that the request has no side effects.
///
/// # Errors
/// 403, naming the setting that would allow the request.
pub fn check_anonymous(
    request: &Request,
    allowed_hosts: &[String],
    is_read_only: bool,
) -> Result<(), Problem> {
    let headers = request.headers();
    let host = request_host(request.uri(), headers);
    if let Some(host) = host.filter(|host| !is_trusted_host(host_name(host), allowed_hosts)) {
        let detail = format!(
            "host {host:?} is not allowed on a node without a token: use the node's IP address, \
             set api.token, or add the name to api.hosts"
        );
        return Err(Problem::new(Kind::Forbidden, detail));
    }
    let origin = headers.get(header::ORIGIN).map(|origin| origin.to_str());
    let foreign = match origin {
        Some(Ok(origin)) => !is_trusted_origin(origin, host, headers, allowed_hosts),
        Some(Err(_)) => true,
        None => {
            is_cross_site(headers) && !(is_read_only && is_navigation(request.method(), headers))
        }
    };
    if foreign {
        Err(cross_site_error())
    } else {
        Ok(())
    }
}

/// Checks an authenticated request, and rejects it only if it is a write sent from another website.
/// Reads and the host name need no check, because a page from another site cannot obtain the
/// credential.
///
/// # Errors
/// 403 for a cross-site write.
pub fn check_authenticated(request: &Request) -> Result<(), Problem> {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    if is_cross_site(request.headers()) && !is_read {
        Err(cross_site_error())
    } else {
        Ok(())
    }
}

fn cross_site_error() -> Problem {
    let detail = "cross-site request rejected; to allow it, add the site to api.hosts";
    Problem::new(Kind::Forbidden, detail)
}

/// Returns the host that the request is addressed to: the `Host` header, or the URI authority in
/// HTTP/2.
fn request_host<'a>(uri: &'a Uri, headers: &'a HeaderMap) -> Option<&'a str> {
    let header_value = headers.get(header::HOST).map(|host| host.to_str());
    match header_value {
        Some(Ok(host)) => Some(host),
        // An unreadable header must never match a trusted name.
        Some(Err(_)) => Some("?.invalid"),
        None => uri.authority().map(|authority| authority.as_str()),
    }
}

/// Strips the port, IPv6 brackets and trailing dot from a host.
fn host_name(host: &str) -> &str {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or(rest),
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    name.strip_suffix('.').unwrap_or(name)
}

/// Returns whether `name` is an IP address, a name that cannot be registered publicly, or one of
/// the allowed hosts.
fn is_trusted_host(name: &str, allowed_hosts: &[String]) -> bool {
    let name = name.to_ascii_lowercase();
    let last = name.rsplit('.').next().unwrap_or_default();
    // A name whose last label is numeric is an IP address, such as `127.1`.
    name.parse::<IpAddr>().is_ok()
        || !name.contains('.')
        || last.bytes().all(|byte| byte.is_ascii_digit())
        || PRIVATE_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
        || (allowed_hosts.iter()).any(|listed| host_name(listed).eq_ignore_ascii_case(&name))
}

fn is_listed(name: &str, allowed_hosts: &[String]) -> bool {
    allowed_hosts
        .iter()
        .any(|listed| listed.eq_ignore_ascii_case(name))
}

/// Returns whether one of `hosts` names the host and port of `origin`. The port may be left out if
/// it is the default of the scheme.
pub fn is_listed_origin(origin: &str, hosts: &[String]) -> bool {
    origin.split_once("://").is_some_and(|(scheme, site)| {
        let default_port = if scheme == "https" { 443 } else { 80 };
        is_listed(site, hosts) || is_listed(&format!("{site}:{default_port}"), hosts)
    })
}

/// Returns whether `origin` is this node, another program on this machine, or one of the allowed
/// hosts.
fn is_trusted_origin(
    origin: &str,
    host: Option<&str>,
    headers: &HeaderMap,
    allowed_hosts: &[String],
) -> bool {
    let Some((_, site)) = origin.split_once("://") else {
        return false;
    };
    let name = host_name(site);
    let loopback = name.parse().is_ok_and(super::is_loopback)
        || name.eq_ignore_ascii_case("localhost")
        || name.to_ascii_lowercase().ends_with(".localhost");
    // A proxy may have changed `Host`. The name must still be trusted, in case it was rebound.
    let is_proxied = (headers.get("sec-fetch-site")).is_some_and(|site| site == "same-origin")
        && is_trusted_host(name, allowed_hosts);
    loopback
        || is_proxied
        || host == Some(site)
        || is_listed(name, allowed_hosts)
        || is_listed_origin(origin, allowed_hosts)
}

fn is_cross_site(headers: &HeaderMap) -> bool {
    let site = headers.get("sec-fetch-site");
    site.is_some_and(|site| site == "cross-site")
}

/// Returns whether the request is a browser navigation, such as following a link. The page that
/// triggered a navigation cannot read its response.
fn is_navigation(method: &Method, headers: &HeaderMap) -> bool {
    let mode = headers.get("sec-fetch-mode");
    *method == Method::GET && mode.is_some_and(|mode| mode == "navigate")
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;

    fn is_allowed(method: &str, headers: &[(&str, &str)], is_read_only: bool) -> bool {
        let mut request = Request::builder().method(method).uri("/x");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let allowed_hosts = ["scheduler.example.com", "jobs.example.com:8443"].map(str::to_owned);
        check_anonymous(
            &request.body(Body::empty()).unwrap(),
            &allowed_hosts,
            is_read_only,
        )
        .is_ok()
    }

    #[test]
    fn rejects_untrusted_host_names() {
        for (host, expected) in [
            ("127.0.0.1:7400", true),
            ("127.1", true),
            ("10.0.0.5", true),
            ("[::1]:7400", true),
            ("localhost:7400", true),
            ("LOCALHOST.", true),
            ("a.localhost", true),
            ("node1:7400", true),
            ("host.docker.internal:7400", true),
            ("localhost.localdomain", true),
            ("Scheduler.Example.com:443", true),
            ("jobs.example.com", true),
            ("jobs.example.com:8443", true),
            ("example.com", false),
            ("evil.example:7400", false),
            ("127.0.0.1.evil.example", false),
            ("localhost.evil.example:7400", false),
        ] {
            for method in ["GET", "POST"] {
                let allowed = is_allowed(method, &[("host", host)], true);
                assert_eq!(allowed, expected, "{method} {host}");
            }
        }
        assert!(
            is_allowed("POST", &[], false),
            "browsers always send a host"
        );
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = "http://evil.example/x".parse().unwrap();
        assert!(
            check_anonymous(&request, &[], true).is_err(),
            "HTTP/2 carries the host in the URI"
        );
    }

    #[test]
    fn rejects_foreign_origins() {
        let host = ("host", "127.0.0.1:7400");
        for (origin, expected) in [
            ("http://127.0.0.1:7400", true),
            ("http://localhost:3000", true),
            ("http://[::1]:3000", true),
            ("https://scheduler.example.com", true),
            ("https://jobs.example.com:8443", true),
            ("https://jobs.example.com:8444", false),
            ("https://evil.example", false),
            ("http://10.0.0.66", false),
            ("http://localhost.evil.example", false),
            ("null", false),
        ] {
            let allowed = is_allowed("POST", &[host, ("origin", origin)], false);
            assert_eq!(allowed, expected, "{origin}");
        }
        let proxied = [("host", "10.0.0.5:80"), ("origin", "http://10.0.0.5:80")];
        assert!(
            is_allowed("POST", &proxied, false),
            "same origin as the node"
        );
    }

    #[test]
    fn same_origin_request_through_proxy_needs_trusted_name() {
        for (origin, expected) in [
            ("https://node1:8443", true),
            ("https://evil.example", false),
        ] {
            let headers = [
                ("host", "127.0.0.1:7400"),
                ("origin", origin),
                ("sec-fetch-site", "same-origin"),
            ];
            assert_eq!(is_allowed("POST", &headers, false), expected, "{origin}");
        }
    }

    #[test]
    fn allows_cross_site_navigation_to_read_only_routes() {
        let cross = ("sec-fetch-site", "cross-site");
        let link = ("sec-fetch-mode", "navigate");
        assert!(is_allowed("GET", &[cross, link], true));
        assert!(!is_allowed("GET", &[cross, link], false));
        assert!(!is_allowed(
            "GET",
            &[cross, ("sec-fetch-mode", "no-cors")],
            true
        ));
        assert!(!is_allowed("POST", &[cross, link], true));
        assert!(is_allowed(
            "POST",
            &[("sec-fetch-site", "same-origin")],
            false
        ));
    }
}
