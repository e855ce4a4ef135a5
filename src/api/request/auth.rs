//! Who may do what: a token for clients, one for the internal paths, one that only reads metrics, and
//! those of the cluster (`rights`).
//!
//! Credentials are kept as hashes and compared in constant time. What is not named here as open
//! or internal is the clients': a forgotten path is closed, not open. Where none is set, the
//! request must at least not be a foreign page's (`site`).

use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, header};
use std::net::IpAddr;
use std::sync::{Arc, Once};

use super::credential::Credential;
use super::grant::{Grant, Source};
use super::rights::{Token, memo_of};
use super::settings::ApiSettings;
use super::{Api, site};
use crate::api::base::problem::{Kind, Problem};
use crate::model::{By, Time};

/// Who asks: `token`, `cluster`, `metrics` or `loopback`. Stands in the log as `by`.
#[derive(Clone, Debug)]
pub struct Principal(pub By);

impl<S: Sync> FromRequestParts<S> for Principal {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Principal, Problem> {
        let named = parts.extensions.get::<Principal>().cloned();
        named.ok_or_else(|| Problem::new(Kind::Unauthorized, "it is not known who asks"))
    }
}

/// Whoever asks a node that has no token.
const LOOPBACK: &str = "loopback";

/// Which credential a path needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Open,
    Metrics,
    Client,
    Internal,
}

fn access(path: &str) -> Access {
    match path {
        "/livez" | "/readyz" => Access::Open,
        "/metrics" => Access::Metrics,
        "/execute" | "/done" => Access::Internal,
        _ if path.starts_with("/inner/") || path.starts_with("/shard/") => Access::Internal,
        _ => Access::Client,
    }
}

/// Identifies the caller and checks its role. The grant is `None` if there is no credential to revoke. Both
/// results are also added to the request's extensions.
pub fn authenticate(
    api: &Arc<Api>,
    request: &mut Request,
) -> Result<(Principal, Option<Arc<Grant>>), Problem> {
    let access = access(request.uri().path());
    let expires = open_session(api, request.headers_mut())?;
    let (settings, headers) = (&api.settings, request.headers());
    let offered = bearer(headers).unwrap_or_default();
    let configured = principal(settings, access, headers);
    let token = match configured {
        Ok((name, _)) if name != LOOPBACK => None,
        _ => of_the_cluster(api, access, headers),
    };
    let (by, source) = match token {
        Some(token) => {
            token.allows(request.method(), request.uri().path())?;
            site::check_proven(request)?;
            let (cluster, memo) = (api.cluster()?.clone(), memo_of(offered));
            (token.principal(), Some(Source::Token { cluster, memo }))
        }
        None => {
            let (name, credential) = configured?;
            fits(settings, access, name, request)?;
            let source = credential.map(|credential| Source::Setting {
                credential: credential.clone(),
                offered: blake3::hash(offered.as_bytes()),
            });
            (name.into(), source.or(expires.map(|_| Source::Anonymous)))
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

/// Replaces a session in the `Authorization` header with its token, and returns when the session expires.
fn open_session(api: &Api, headers: &mut HeaderMap) -> Result<Option<Time>, Problem> {
    let Some(session) = bearer(headers).and_then(|offered| api.unseal(offered)) else {
        return Ok(None);
    };
    let (token, expires) = session?;
    let token = HeaderValue::from_str(&format!("Bearer {token}"));
    let token = token.map_err(|_| Problem::new(Kind::Unauthorized, "this is no session"))?;
    headers.insert(header::AUTHORIZATION, token);
    Ok(Some(expires))
}

/// The token of the cluster that a request comes with. It does not open the internal paths.
fn of_the_cluster(api: &Api, access: Access, headers: &HeaderMap) -> Option<Token> {
    let opens = matches!(access, Access::Client | Access::Metrics);
    api.token(bearer(headers).filter(|_| opens)?)
}

/// The caller's name according to the settings, and the credential that matched.
fn principal<'a>(
    settings: &'a ApiSettings,
    access: Access,
    headers: &HeaderMap,
) -> Result<(&'static str, Option<&'a Credential>), Problem> {
    let (internal, secret, token) = (&settings.internal_token, &settings.secret, &settings.token);
    let (wanted, name, what) = match (access, internal, secret, token) {
        (Access::Open, ..) => return Ok(("anyone", None)),
        (Access::Internal, Some(internal), ..) => (internal, "cluster", "the internal token"),
        (Access::Internal, _, Some(secret), _) => (secret, "cluster", "the cluster secret"),
        // A token that is set must not be got round by the internal paths.
        (_, _, _, Some(token)) => (token, "token", "the client token"),
        (_, _, _, None) => return Ok((LOOPBACK, None)),
    };
    let offered = bearer(headers);
    let proves = |credential: &Credential| offered.is_some_and(|o| credential.matches(o));
    if proves(wanted) {
        if access == Access::Internal && internal.is_none() && secret.is_some() {
            warn_of_the_secret();
        }
        return Ok((name, Some(wanted)));
    }
    if access == Access::Metrics && settings.metrics_token.as_ref().is_some_and(proves) {
        return Ok(("metrics", settings.metrics_token.as_ref()));
    }
    let given = if offered.is_some() {
        "another one was given"
    } else {
        "none was given"
    };
    let detail = format!("`Authorization: Bearer` with {what} is needed; {given}");
    Err(Problem::new(Kind::Unauthorized, detail))
}

/// Once: whoever calls with it does so all the time.
fn warn_of_the_secret() {
    static SAID: Once = Once::new();
    SAID.call_once(|| {
        tracing::warn!(
            "a caller of the internal paths proves itself with the cluster secret: whoever reads \
             that on its way can pose as a node. Give these callers a token of their own, \
             api.internal_token"
        );
    });
}

/// Whether the request comes from where it may.
fn fits(
    settings: &ApiSettings,
    access: Access,
    name: &str,
    request: &Request,
) -> Result<(), Problem> {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    match name {
        // Health checks come by whatever name, and learn nothing.
        _ if access == Access::Open => Ok(()),
        // `GET /shard/pop` hands a shard out.
        LOOPBACK => site::check(
            request,
            &settings.hosts,
            reads && access != Access::Internal,
        ),
        _ => site::check_proven(request),
    }
}

/// What a request proves itself with.
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    let text = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, credential) = text.split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then(|| credential.trim())
}

/// Whether an address can be reached only from this machine.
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

    fn ask(settings: &ApiSettings, path: &str, bearer: Option<&str>) -> Result<&'static str, u16> {
        let mut headers = HeaderMap::new();
        if let Some(bearer) = bearer {
            let value = format!("Bearer {bearer}");
            headers.insert(header::AUTHORIZATION, value.parse().unwrap());
        }
        principal(settings, access(path), &headers)
            .map(|(name, _)| name)
            .map_err(|p| p.status().as_u16())
    }

    #[test]
    fn each_path_needs_its_credential() {
        let both = settings(Some("t"), Some("s"));
        for (path, bearer, verdict) in [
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
            assert_eq!(ask(&both, path, bearer), verdict, "{path} {bearer:?}");
        }
    }

    #[test]
    fn without_credentials_there_is_only_loopback() {
        let none = settings(None, None);
        assert_eq!(ask(&none, "/v1/tasks", None), Ok("loopback"));
        assert_eq!(ask(&none, "/execute", None), Ok("loopback"));
        // A token alone also guards the internal paths.
        assert_eq!(ask(&settings(Some("t"), None), "/execute", None), Err(401));
        assert_eq!(ask(&settings(None, Some("s")), "/execute", None), Err(401));
        assert_eq!(
            ask(&settings(None, Some("s")), "/v1/tasks", None),
            Ok("loopback")
        );
    }

    #[test]
    fn internal_callers_and_metrics_have_tokens_of_their_own() {
        let settings = ApiSettings {
            internal_token: Some(Credential::new("i")),
            metrics_token: Some(Credential::new("m")),
            ..settings(Some("t"), Some("s"))
        };
        for (path, bearer, verdict) in [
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
                ask(&settings, path, Some(bearer)),
                verdict,
                "{path} {bearer}"
            );
        }
        assert_eq!(ask(&settings, "/readyz", None), Ok("anyone"));
    }

    #[test]
    fn loopback_is_seen_in_every_spelling() {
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
