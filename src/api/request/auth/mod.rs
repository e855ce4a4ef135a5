//! Authentication with the configured client, internal and metrics tokens, or with a token stored
//! in the cluster (see `permissions`).
//!
//! Credentials are stored as hashes and compared in constant time. A route that is not listed here
//! as open or internal requires the client token, so a forgotten route fails closed. If no token is
//! configured, cross-site browser requests are still rejected (see `cross_site`).

pub(crate) mod cross_site;
pub(crate) mod isolation;
pub(crate) mod permissions;
pub(crate) mod revocation;
pub(crate) mod scope;
pub(crate) mod session;

use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, header};
use std::net::IpAddr;
use std::sync::{Arc, Once};

use super::ApiState;
use super::credential::Credential;
use super::settings::ApiSettings;
use crate::api::types::problem::{Kind, Problem};
use crate::model::{By, Time};
use permissions::{TOKEN_PREFIX, Token, token_memo_name};
use revocation::{Grant, GrantSource};

/// The authenticated caller, such as `token`, `cluster`, `metrics` or `loopback`. Recorded in
/// events as `by`.
#[derive(Clone, Debug)]
pub struct Principal(pub By);

impl<S: Sync> FromRequestParts<S> for Principal {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Principal, Problem> {
        let principal = parts.extensions.get::<Principal>().cloned();
        principal
            .ok_or_else(|| Problem::new(Kind::Unauthorized, "the request is not authenticated"))
    }
}

/// The caller name recorded for requests to a node that has no token configured.
const LOOPBACK: &str = "loopback";

/// The credential that a route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RouteAccess {
    Open,
    Metrics,
    Client,
    Internal,
}

impl RouteAccess {
    fn accepts_stored_tokens(self) -> bool {
        matches!(self, RouteAccess::Client | RouteAccess::Metrics)
    }
}

fn route_access(path: &str) -> RouteAccess {
    match path {
        "/livez" | "/readyz" => RouteAccess::Open,
        "/metrics" => RouteAccess::Metrics,
        "/execute" | "/done" => RouteAccess::Internal,
        _ if path.starts_with("/inner/") || path.starts_with("/shard/") => RouteAccess::Internal,
        _ => RouteAccess::Client,
    }
}

/// Identifies the caller and checks its role.
///
/// Also returns a [`Grant`], which detects if the credential becomes invalid during the request, or
/// `None` if there is no credential. Both results are added to the request's extensions.
///
/// A worker stops for good at a 401. A node that is starting or lagging may not have applied a
/// token yet, so it catches up before it rejects one, and returns 503 if it cannot.
pub async fn authenticate(
    api: &Arc<ApiState>,
    request: &mut Request,
) -> Result<(Principal, Option<Arc<Grant>>), Problem> {
    let offered = request.headers().get(header::AUTHORIZATION).cloned();
    match (authenticate_locally(api, request), offered) {
        (Err(problem), Some(offered))
            if problem.kind == Kind::Unauthorized && may_be_unapplied(api, request) =>
        {
            // Boxed to keep the futures of all other requests small.
            Box::pin(api.read_barrier(false)).await?;
            // The first try has replaced a session with its token, which would not expire.
            request.headers_mut().insert(header::AUTHORIZATION, offered);
            authenticate_locally(api, request)
        }
        (result, _) => result,
    }
}

/// Returns whether later log entries could make a rejected credential valid.
fn may_be_unapplied(api: &ApiState, request: &Request) -> bool {
    let offered = bearer(request.headers()).unwrap_or_default();
    route_access(request.uri().path()).accepts_stored_tokens()
        && (offered.starts_with(TOKEN_PREFIX) || api.lacks_key_of_session(offered))
}

fn authenticate_locally(
    api: &Arc<ApiState>,
    request: &mut Request,
) -> Result<(Principal, Option<Arc<Grant>>), Problem> {
    let access = route_access(request.uri().path());
    let expires = open_session(api, request.headers_mut())?;
    let settings = &api.settings;
    let headers = request.headers();
    let offered = bearer(headers).unwrap_or_default();
    let configured = match_configured_credential(settings, access, headers);
    let token = match configured {
        Ok((name, _)) if name != LOOPBACK => None,
        _ => cluster_token(api, access, headers),
    };
    let (by, source) = match token {
        Some((token, memo)) => {
            token.check_role(request.method(), request.uri().path())?;
            isolation::check(&token, request)?;
            cross_site::check_authenticated(request)?;
            let cluster = api.cluster()?.clone();
            (
                token.principal(),
                Some(GrantSource::Token { cluster, memo }),
            )
        }
        None => {
            let (name, credential) = configured?;
            check_origin(settings, access, name, request)?;
            let source = credential.map(|credential| GrantSource::Setting {
                credential: credential.clone(),
                offered: blake3::hash(offered.as_bytes()),
            });
            (
                name.into(),
                source.or(expires.map(|_| GrantSource::Anonymous)),
            )
        }
    };
    let grant = source.map(|source| {
        Arc::new(Grant {
            api: Arc::clone(api),
            source,
            expires,
        })
    });
    if let Some(grant) = &grant {
        request.extensions_mut().insert(Arc::clone(grant));
    }
    let principal = Principal(by);
    request.extensions_mut().insert(principal.clone());
    Ok((principal, grant))
}

/// If the `Authorization` header holds a browser session, replaces it with the underlying token and
/// returns the session's expiry.
fn open_session(api: &ApiState, headers: &mut HeaderMap) -> Result<Option<Time>, Problem> {
    let Some(session) = bearer(headers).and_then(|offered| api.decode_session(offered)) else {
        return Ok(None);
    };
    let (token, expires) = session?;
    let token = HeaderValue::from_str(&format!("Bearer {token}"));
    let token = token.map_err(|_| Problem::new(Kind::Unauthorized, "invalid session"))?;
    headers.insert(header::AUTHORIZATION, token);
    Ok(Some(expires))
}

/// Looks up the request's bearer token among the API tokens stored in the replicated state. Also
/// returns the name of its memo. Internal routes do not accept such tokens.
fn cluster_token(
    api: &ApiState,
    access: RouteAccess,
    headers: &HeaderMap,
) -> Option<(Arc<Token>, String)> {
    let memo = token_memo_name(bearer(headers).filter(|_| access.accepts_stored_tokens())?);
    Some((api.token(&memo)?, memo))
}

/// Authenticates against the configured credentials. Returns the principal name and the credential
/// that matched.
fn match_configured_credential<'a>(
    settings: &'a ApiSettings,
    access: RouteAccess,
    headers: &HeaderMap,
) -> Result<(&'static str, Option<&'a Credential>), Problem> {
    let internal = &settings.internal_token;
    let secret = &settings.secret;
    let token = &settings.token;
    let (required, name, description) = match (access, internal, secret, token) {
        (RouteAccess::Open, ..) => return Ok(("anyone", None)),
        (RouteAccess::Internal, Some(internal), ..) => (internal, "cluster", "the internal token"),
        (RouteAccess::Internal, _, Some(secret), _) => (secret, "cluster", "the cluster secret"),
        // If a client token is configured, require it. This includes internal routes that have no
        // credential of their own, which could otherwise be used to bypass the token.
        (_, _, _, Some(token)) => (token, "token", "an API token"),
        (_, _, _, None) => return Ok((LOOPBACK, None)),
    };
    let offered = bearer(headers);
    let is_offered = |credential: &Credential| offered.is_some_and(|o| credential.matches(o));
    if is_offered(required) {
        if access == RouteAccess::Internal && internal.is_none() && secret.is_some() {
            warn_cluster_secret_used();
        }
        return Ok((name, Some(required)));
    }
    if access == RouteAccess::Metrics && settings.metrics_token.as_ref().is_some_and(is_offered) {
        return Ok(("metrics", settings.metrics_token.as_ref()));
    }
    let advice = format!("send {description} as `Authorization: Bearer <token>`");
    let detail = if offered.is_some() {
        format!("the bearer token does not match {description}")
    } else if headers.contains_key(header::AUTHORIZATION) {
        format!("the `Authorization` header has no bearer token; {advice}")
    } else {
        format!("no token was sent; {advice} (CLI: --token)")
    };
    Err(Problem::new(Kind::Unauthorized, detail))
}

/// Warns that the cluster secret was used as a bearer token. Only logs once, because such callers
/// use it on every request.
fn warn_cluster_secret_used() {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        tracing::warn!(
            "a client of the internal routes authenticates with the cluster secret; anyone who \
             intercepts it can impersonate a node. Set api.internal_token and use that instead"
        );
    });
}

/// Rejects requests that a page from another website may have sent through a browser (CSRF). Which
/// checks apply depends on the route and on how the caller authenticated.
fn check_origin(
    settings: &ApiSettings,
    access: RouteAccess,
    name: &str,
    request: &Request,
) -> Result<(), Problem> {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    match name {
        // Skip the checks for routes that need no credential, such as health checks. These may be
        // addressed by any host name, and reveal nothing.
        _ if access == RouteAccess::Open => Ok(()),
        // Internal routes never count as read-only, because `GET /shard/pop` changes state despite
        // being a GET: it hands the next partition of the tasks to a consumer.
        LOOPBACK => cross_site::check_anonymous(
            request,
            &settings.hosts,
            is_read && access != RouteAccess::Internal,
        ),
        _ => cross_site::check_authenticated(request),
    }
}

/// Returns the credential from the `Authorization: Bearer` header.
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    let text = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, credential) = text.split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then(|| credential.trim())
}

/// Returns whether the address is only reachable from this machine.
pub fn is_loopback(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(token: Option<&str>, secret: Option<&str>) -> ApiSettings {
        ApiSettings {
            token: token.map(Credential::new),
            secret: secret.map(Credential::new),
            ..ApiSettings::default()
        }
    }

    fn principal_for(
        settings: &ApiSettings,
        path: &str,
        bearer: Option<&str>,
    ) -> Result<&'static str, u16> {
        let mut headers = HeaderMap::new();
        if let Some(bearer) = bearer {
            let value = format!("Bearer {bearer}");
            headers.insert(header::AUTHORIZATION, value.parse().unwrap());
        }
        match_configured_credential(settings, route_access(path), &headers)
            .map(|(name, _)| name)
            .map_err(|p| p.status().as_u16())
    }

    #[test]
    fn each_route_requires_its_credential() {
        let both = settings(Some("t"), Some("s"));
        for (path, bearer, expected) in [
            ("/livez", None, Ok("anyone")),
            ("/readyz", None, Ok("anyone")),
            ("/v1/tasks", None, Err(401)),
            ("/v1/tasks", Some("t"), Ok("token")),
            ("/v1/tasks", Some("s"), Err(401)),
            ("/metrics", None, Err(401)),
            ("/openapi.json", Some("t"), Ok("token")),
            ("/submit", Some("t"), Ok("token")),
            ("/api/task/done", None, Err(401)),
            ("/inner/submit", Some("t"), Err(401)),
            ("/inner/submit", Some("s"), Ok("cluster")),
            ("/execute", Some("s"), Ok("cluster")),
            ("/done", None, Err(401)),
            ("/nowhere", None, Err(401)),
        ] {
            assert_eq!(
                principal_for(&both, path, bearer),
                expected,
                "{path} {bearer:?}"
            );
        }
    }

    #[test]
    fn principal_is_loopback_without_credentials() {
        let none = settings(None, None);
        assert_eq!(principal_for(&none, "/v1/tasks", None), Ok("loopback"));
        assert_eq!(principal_for(&none, "/execute", None), Ok("loopback"));
        // With only the client token configured, internal routes require that token too.
        assert_eq!(
            principal_for(&settings(Some("t"), None), "/execute", None),
            Err(401)
        );
        assert_eq!(
            principal_for(&settings(None, Some("s")), "/execute", None),
            Err(401)
        );
        assert_eq!(
            principal_for(&settings(None, Some("s")), "/v1/tasks", None),
            Ok("loopback")
        );
    }

    #[test]
    fn internal_and_metrics_tokens_are_separate() {
        let settings = ApiSettings {
            internal_token: Some(Credential::new("i")),
            metrics_token: Some(Credential::new("m")),
            ..settings(Some("t"), Some("s"))
        };
        for (path, bearer, expected) in [
            ("/execute", "i", Ok("cluster")),
            ("/execute", "s", Err(401)),
            ("/execute", "t", Err(401)),
            ("/execute", "m", Err(401)),
            ("/metrics", "m", Ok("metrics")),
            ("/metrics", "t", Ok("token")),
            ("/metrics", "i", Err(401)),
            ("/v1/tasks", "m", Err(401)),
            ("/v1/tasks", "i", Err(401)),
        ] {
            assert_eq!(
                principal_for(&settings, path, Some(bearer)),
                expected,
                "{path} {bearer}"
            );
        }
        assert_eq!(principal_for(&settings, "/readyz", None), Ok("anyone"));
    }

    #[test]
    fn rejection_says_what_is_wrong_with_the_header() {
        let settings = settings(Some("t"), None);
        for (value, expected) in [
            (None, "no token was sent"),
            (Some("t"), "has no bearer token"),
            (Some("Basic t"), "has no bearer token"),
            (Some("Bearer x"), "does not match an API token"),
        ] {
            let mut headers = HeaderMap::new();
            if let Some(value) = value {
                headers.insert(header::AUTHORIZATION, value.parse().unwrap());
            }
            let result = match_configured_credential(&settings, RouteAccess::Client, &headers);
            let detail = result.map(|(name, _)| name).unwrap_err().detail;
            assert!(detail.contains(expected), "{detail}");
        }
    }

    #[test]
    fn recognises_all_loopback_forms() {
        for (text, loopback) in [
            ("127.0.0.1", true),
            ("127.9.9.9", true),
            ("::1", true),
            ("::ffff:127.0.0.1", true),
            ("0.0.0.0", false),
            ("::", false),
            ("10.0.0.1", false),
        ] {
            assert_eq!(is_loopback(text.parse().unwrap()), loopback, "{text}");
        }
    }
}
