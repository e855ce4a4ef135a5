//! Authorisation of API tokens that are stored in the cluster, by role and optionally by
//! application.
//!
//! Each token is stored in the replicated state under the hash of its secret. Every event that a
//! request proposes to Raft names the caller, so permissions are checked in one place, just before
//! proposing, and no handler can forget the check. For the reads of isolated tokens, see
//! `isolation` and `scope`.

use axum::http::Method;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::request::ApiState;
use crate::api::types::problem::{Kind, Problem};
use crate::model::{Access, By, LogEvent, MemoKind, Spec, Time, is_fetched};
use crate::state::Memo;

/// Prefix of every stored token, so that secret scanners can detect a leaked one.
pub const TOKEN_PREFIX: &str = "horolog_";
/// API tokens are stored in the replicated state under names that start with this prefix.
pub const TOKEN_MEMO_PREFIX: &str = MemoKind::Token.prefix();
/// A request that uses an API token stored in the cluster is attributed to this prefix followed by
/// the token's name.
const PRINCIPAL_PREFIX: &str = "token:";
/// Route prefixes that the `manage` role may write to. All other writes require `operate`.
const MANAGE_ROUTES: [&str; 9] = [
    "/v1/tasks",
    "/v1/schedules",
    "/v1/calendars",
    "/v1/apps/",
    "/v1/leases",
    "/v1/workers/",
    "/v1/shards/",
    "/submit",
    "/api/task/done",
];

/// A token's role. Each role includes the permissions of the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Viewer: read-only access.
    Read,
    /// Editor: can also submit and change tasks, schedules and calendars, and pause applications.
    Manage,
    /// Admin: full access, including token management.
    Operate,
}

/// A token's metadata, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Token {
    pub name: String,
    pub role: Role,
    /// Restricts writes to these applications. Empty means all applications.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apps: Vec<String>,
    /// Whether reads and the use of queues are restricted too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub isolated: bool,
    /// The queues that an isolated token may use besides those named like its applications. A final
    /// `*` matches any suffix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queues: Vec<String>,
    /// When the token was created.
    #[schema(value_type = String)]
    pub made: Time,
    /// The principal that created the token.
    pub by: String,
}

impl Token {
    /// Returns the principal that this token's requests are attributed to.
    pub fn principal(&self) -> By {
        format!("{PRINCIPAL_PREFIX}{}", self.name).into()
    }

    /// Checks that the token's role permits this method and route.
    pub fn check_role(&self, method: &Method, path: &str) -> Result<(), Problem> {
        let needed = match *method {
            // Backups need the highest role even to read, because they contain the credentials
            // stored in tasks.
            _ if path.starts_with("/v1/tokens") || path == "/v1/backup" => Role::Operate,
            _ if path == "/v1/sessions" => Role::Read,
            Method::GET | Method::HEAD => Role::Read,
            _ if MANAGE_ROUTES
                .iter()
                .any(|managed| path.starts_with(managed)) =>
            {
                Role::Manage
            }
            _ => Role::Operate,
        };
        if self.role >= needed {
            return Ok(());
        }
        let role = |role: Role| format!("{role:?}").to_lowercase();
        let name = &self.name;
        let has = role(self.role);
        let needs = role(needed);
        let detail =
            format!("the token {name:?} has the role {has}; this request requires {needs}");
        Err(Problem::new(Kind::Forbidden, detail))
    }

    pub(crate) fn covers_app(&self, app: &str) -> bool {
        self.apps.is_empty() || self.apps.iter().any(|own| own == app)
    }

    pub(crate) fn covers_queue(&self, queue: &str) -> bool {
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => queue.starts_with(prefix),
            None => pattern == queue,
        };
        !self.isolated || self.covers_app(queue) || self.queues.iter().any(matches)
    }

    pub(crate) fn describe_scope(&self) -> String {
        let apps = self.apps.join(", ");
        format!("the token {:?} is for {apps} only", self.name)
    }

    pub(crate) fn check_queue(&self, queue: &str) -> Result<(), Problem> {
        if self.covers_queue(queue) {
            return Ok(());
        }
        let allowed = [&self.apps[..], &self.queues[..]].concat().join(", ");
        let scope = self.describe_scope();
        let detail = format!("{scope} and may not use the queue {queue}; its queues are {allowed}");
        Err(Problem::new(Kind::Forbidden, detail))
    }

    pub(crate) fn check_app(&self, app: &str) -> Result<(), Problem> {
        if self.covers_app(app) {
            return Ok(());
        }
        Err(self.out_of_scope(app))
    }

    fn check_cluster_wide(&self) -> Result<(), Problem> {
        if self.apps.is_empty() {
            return Ok(());
        }
        Err(self.out_of_scope("the whole cluster"))
    }

    fn out_of_scope(&self, affected: &str) -> Problem {
        let scope = self.describe_scope();
        let detail = format!("{scope}, but this request affects {affected}");
        Problem::new(Kind::Forbidden, detail)
    }

    /// Checks the applications and queues that an encoded spec names.
    fn check_spec(&self, spec: &[u8]) -> Result<(), Problem> {
        // Most specs name none, which their flags show without decoding.
        if !Spec::concerns_others(spec) && !is_fetched(spec) {
            return Ok(());
        }
        let Ok(spec) = Spec::decode(spec) else {
            return Ok(());
        };
        self.check_follow_up_apps(&spec)?;
        if !self.isolated {
            return Ok(());
        }
        spec.each_target(&mut |target| {
            (target.work()).map_or(Ok(()), |work| self.check_queue(&work.queue))
        })
    }

    /// Checks the applications of the tasks that are submitted when a task succeeds or fails,
    /// recursively.
    fn check_follow_up_apps(&self, spec: &Spec) -> Result<(), Problem> {
        let next = [&spec.next.on_success, &spec.next.on_failure];
        for template in next.into_iter().flatten() {
            if let Some(app) = &template.app {
                self.check_app(app)?;
            }
            if let Ok(spec) = Spec::decode(&template.spec) {
                self.check_follow_up_apps(&spec)?;
            }
        }
        Ok(())
    }

    fn check_access(&self, access: Access<'_>) -> Result<(), Problem> {
        match access {
            Access::Unchecked => Ok(()),
            Access::Cluster { .. } => self.check_cluster_wide(),
            Access::App { app, spec, .. } => {
                self.check_app(app)?;
                spec.map_or(Ok(()), |spec| self.check_spec(spec))
            }
        }
    }
}

/// Returns the name under which the API token with this secret is stored in the replicated state.
pub fn token_memo_name(secret: &str) -> String {
    format!(
        "{TOKEN_MEMO_PREFIX}{}",
        blake3::hash(secret.as_bytes()).to_hex()
    )
}

/// Copies memos, so that they can be parsed without the state lock.
fn owned<'a>(memos: impl Iterator<Item = (&'a Arc<str>, &'a Memo)>) -> Vec<(Arc<str>, Memo)> {
    let copy = |(name, memo): (&Arc<str>, &Memo)| (name.clone(), memo.clone());
    memos.map(copy).collect()
}

fn parse_tokens(memos: Vec<(Arc<str>, Memo)>) -> Vec<(String, u64, Token)> {
    let parse = |(name, memo): (Arc<str>, Memo)| {
        let token = serde_json::from_str(&memo.text).ok()?;
        Some((name.to_string(), memo.version, token))
    };
    memos.into_iter().filter_map(parse).collect()
}

impl ApiState {
    /// Looks up an API token in the replicated state by its [`token_memo_name`].
    pub(crate) fn token(&self, memo: &str) -> Option<Arc<Token>> {
        self.cluster.get()?.published_memos().get(memo)
    }

    /// Returns every stored API token, each with the name that it is stored under and the version
    /// needed to change it by compare-and-swap.
    pub(crate) fn tokens(&self) -> Result<Vec<(String, u64, Token)>, Problem> {
        let state = self.cluster()?.state();
        Ok(parse_tokens(
            state.read(|state| owned(state.memos_of(MemoKind::Token))),
        ))
    }

    /// Returns the tokens called `name`, oldest first. Concurrent creations can briefly leave
    /// several; the oldest wins.
    pub(crate) fn tokens_named(&self, name: &str) -> Result<Vec<(String, u64, Token)>, Problem> {
        let state = self.cluster()?.state();
        let mut tokens = parse_tokens(state.read(|state| owned(state.token_memos(name))));
        tokens.sort_by_key(|(_, version, _)| *version);
        Ok(tokens)
    }

    /// Returns the stored API token that the caller `by` authenticated with, or `None` if the
    /// caller used another kind of credential.
    ///
    /// # Errors
    /// 401 if the token has been revoked.
    pub(crate) fn token_of(&self, by: &By) -> Result<Option<Arc<Token>>, Problem> {
        let Some(name) = by.strip_prefix(PRINCIPAL_PREFIX) else {
            return Ok(None);
        };
        let token = self.cluster()?.published_memos().token_named(name);
        let revoked = || Problem::new(Kind::Unauthorized, "this token has been removed");
        token.ok_or_else(revoked).map(Some)
    }

    /// Checks that the event's principal may write to every application and queue that the event
    /// affects.
    ///
    /// # Errors
    /// 403 if it may not; 401 if the token has been revoked.
    pub(crate) fn authorize(&self, event: &LogEvent) -> Result<(), Problem> {
        let access = event.properties().access;
        let token = match access {
            Access::Unchecked => None,
            Access::Cluster { by } | Access::App { by, .. } => self.token_of(by)?,
        };
        token.map_or(Ok(()), |token| token.check_access(access))
    }

    /// Checks that the caller `by` may write to the application `app`. Use it for changes whose
    /// event does not name the application, which `authorize` therefore cannot check.
    pub(crate) fn authorize_app(&self, by: &By, app: &str) -> Result<(), Problem> {
        self.token_of(by)?
            .map_or(Ok(()), |token| token.check_app(app))
    }

    /// Checks that the principal is not restricted to particular applications.
    pub(crate) fn authorize_cluster_wide(&self, by: &By) -> Result<(), Problem> {
        self.token_of(by)?
            .map_or(Ok(()), |token| token.check_cluster_wide())
    }

    /// Returns the applications that the principal is restricted to. Empty means all.
    pub(crate) fn allowed_apps(&self, by: &By) -> Result<Vec<Arc<str>>, Problem> {
        let token = self.token_of(by)?;
        let apps = token.iter().flat_map(|token| &token.apps);
        Ok(apps.map(|app| app.as_str().into()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Cancel, Key, MakeSet};

    fn token(role: Role, apps: &[&str]) -> Token {
        Token {
            name: "ci".into(),
            role,
            apps: apps.iter().map(|app| (*app).to_owned()).collect(),
            isolated: false,
            queues: Vec::new(),
            made: Time(0),
            by: "token".into(),
        }
    }

    #[test]
    fn roles_are_hierarchical() {
        use Role::{Manage, Operate, Read};
        for (method, path, needed) in [
            ("GET", "/v1/tasks", Read),
            ("GET", "/v1/cluster", Read),
            ("GET", "/metrics", Read),
            ("POST", "/v1/sessions", Read),
            ("POST", "/v1/tasks", Manage),
            ("DELETE", "/v1/tasks/shop/1", Manage),
            ("PATCH", "/v1/schedules/shop.nightly", Manage),
            ("POST", "/v1/apps/shop/pause", Manage),
            ("POST", "/submit", Manage),
            ("POST", "/v1/cluster/nodes", Operate),
            ("POST", "/v1/bridges/orders/pause", Operate),
            ("POST", "/v1/lifecycle/retire", Operate),
            ("GET", "/v1/tokens", Operate),
            ("POST", "/what-comes-later", Operate),
        ] {
            for role in [Read, Manage, Operate] {
                let allowed = token(role, &[]).check_role(&method.parse().unwrap(), path);
                assert_eq!(allowed.is_ok(), role >= needed, "{role:?} {method} {path}");
            }
        }
    }

    #[test]
    fn app_scoped_token_cannot_write_elsewhere() {
        let any = token(Role::Manage, &[]);
        let shop = token(Role::Manage, &["shop"]);
        let by = shop.principal();
        let cancel = |app: &str| -> LogEvent {
            let key = Key::new(app, "1").unwrap();
            let if_match = None;
            let withdrawn = None;
            let by = by.clone();
            Cancel {
                key,
                if_match,
                withdrawn,
                by,
            }
            .into()
        };
        let name = "s".into();
        let total = Some(2);
        let by = by.clone();
        let set = MakeSet { name, total, by }.into();
        for (event, covered) in [
            (cancel("shop"), true),
            (cancel("bank"), false),
            (set, false),
        ] {
            let access = event.properties().access;
            let (Access::Cluster { by } | Access::App { by, .. }) = access else {
                panic!("{event:?} names no principal");
            };
            assert_eq!(*by, shop.principal());
            assert_eq!(shop.check_access(access).is_ok(), covered, "{event:?}");
            assert!(any.check_access(access).is_ok());
        }
    }
}
