//! What a token of the cluster may do: by its role and, for some, by application.
//!
//! Each token is a memo, whose name is the hash of the token. Every event of a request says by whom it is,
//! so what it changes is held against the rights of that one where it goes to the log: no handler can
//! forget it.

use axum::http::Method;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

use super::Api;
use crate::api::base::problem::{Kind, Problem};
use crate::model::{By, Event, Replace, Spec, Time, split_schedule_id};
use crate::state::Memo;

/// What the names of their memos begin with.
pub const MEMOS: &str = "token.";
/// What `by` begins with where a request came with one of them.
const BY: &str = "token:";
/// Where what a token changes belongs to applications; all else is the operator's.
const MANAGED: [&str; 9] = [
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

/// What a token is for. Each role may do what the ones before it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Reads everything.
    Read,
    /// Submits and changes tasks, schedules and calendars, and pauses applications.
    Manage,
    /// Everything, tokens too.
    Operate,
}

/// A token, as the cluster keeps it: without what it is proven with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Token {
    pub name: String,
    pub role: Role,
    /// It changes what belongs to these applications only; none: to any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apps: Vec<String>,
    #[schema(value_type = String)]
    pub made: Time,
    /// Who made it.
    pub by: String,
}

impl Token {
    /// How the log names whoever has it.
    pub fn principal(&self) -> By {
        format!("{BY}{}", self.name).into()
    }

    /// Whether it is for such a request at all.
    pub fn allows(&self, method: &Method, path: &str) -> Result<(), Problem> {
        let needed = match *method {
            // A backup has the credentials that stand in tasks.
            _ if path.starts_with("/v1/tokens") || path == "/v1/backup" => Role::Operate,
            _ if path == "/v1/sessions" => Role::Read,
            Method::GET | Method::HEAD => Role::Read,
            _ if MANAGED.iter().any(|managed| path.starts_with(managed)) => Role::Manage,
            _ => Role::Operate,
        };
        if self.role >= needed {
            return Ok(());
        }
        let role = |role: Role| format!("{role:?}").to_lowercase();
        let (name, has, needs) = (&self.name, role(self.role), role(needed));
        let detail = format!("the token {name:?} has the role {has}; this needs {needs}");
        Err(Problem::new(Kind::Forbidden, detail))
    }

    fn covers(&self, apps: &[Arc<str>]) -> Result<(), Problem> {
        if self.apps.is_empty() {
            return Ok(());
        }
        let only = format!(
            "the token {:?} is for {} only",
            self.name,
            self.apps.join(", ")
        );
        let covered = |app: &&Arc<str>| !self.apps.iter().any(|own| **own == ***app);
        let detail = match (apps, apps.iter().find(covered)) {
            ([], _) => format!("{only}, and this belongs to no application"),
            (_, Some(app)) => format!("{only}, and this belongs to {app}"),
            (_, None) => return Ok(()),
        };
        Err(Problem::new(Kind::Forbidden, detail))
    }
}

/// The name of a token's memo.
pub fn memo_of(secret: &str) -> String {
    format!("{MEMOS}{}", blake3::hash(secret.as_bytes()).to_hex())
}

impl Api {
    /// The token that somebody offers, if the cluster has it.
    pub(crate) fn token(&self, secret: &str) -> Option<Token> {
        let state = self.cluster.get()?.state();
        let memo = state.read(|state| state.memo(&memo_of(secret)).cloned())?;
        serde_json::from_str(&memo.text).ok()
    }

    /// Every token, with the name and the version of its memo.
    pub(crate) fn tokens(&self) -> Result<Vec<(String, u64, Token)>, Problem> {
        let read = |(name, memo): (&Arc<str>, &Memo)| {
            let own = name.starts_with(MEMOS);
            let token = own.then(|| serde_json::from_str(&memo.text).ok())??;
            Some((name.to_string(), memo.version, token))
        };
        let state = self.cluster()?.state();
        Ok(state.read(|state| state.memos().filter_map(read).collect()))
    }

    /// The tokens with a name, oldest first. Concurrent creations can briefly leave several; the oldest wins.
    pub(crate) fn tokens_named(&self, name: &str) -> Result<Vec<(String, u64, Token)>, Problem> {
        let mut tokens = self.tokens()?;
        tokens.retain(|(.., token)| token.name == name);
        tokens.sort_by_key(|(_, version, _)| *version);
        Ok(tokens)
    }

    /// The token that a name in the log stands for; `None`: whoever has it needs none.
    ///
    /// # Errors
    /// 401: it has been removed meanwhile.
    pub(crate) fn token_of(&self, by: &By) -> Result<Option<Token>, Problem> {
        let Some(name) = by.strip_prefix(BY) else {
            return Ok(None);
        };
        let token = self
            .tokens_named(name)?
            .into_iter()
            .next()
            .map(|(.., token)| token);
        let gone = || Problem::new(Kind::Unauthorized, "this token has been removed");
        token.ok_or_else(gone).map(Some)
    }

    /// Whether whoever an event names may change what it changes.
    ///
    /// # Errors
    /// 403 with the reason; 401: the token has been removed meanwhile.
    pub(crate) fn may(&self, event: &Event) -> Result<(), Problem> {
        match sender(event) {
            Some(by) => self.covers(by, || apps(event)),
            None => Ok(()),
        }
    }

    /// The same for what belongs to an application, and is no event of its own.
    pub(crate) fn may_change(&self, by: &By, app: &Arc<str>) -> Result<(), Problem> {
        self.covers(by, || vec![app.clone()])
    }

    fn covers(&self, by: &By, apps: impl Fn() -> Vec<Arc<str>>) -> Result<(), Problem> {
        self.token_of(by)?
            .map_or(Ok(()), |token| token.covers(&apps()))
    }

    /// The same of whoever changes what belongs to no application.
    pub(crate) fn may_for_all(&self, by: &By) -> Result<(), Problem> {
        self.token_of(by)?.map_or(Ok(()), |token| token.covers(&[]))
    }

    /// The applications whose tasks a caller may have; none: any.
    pub(crate) fn apps_of(&self, by: &By) -> Result<Vec<Arc<str>>, Problem> {
        let apps = self.token_of(by)?.map(|token| token.apps);
        let apps = apps.unwrap_or_default().into_iter();
        Ok(apps.map(Into::into).collect())
    }
}

/// Whoever has sent the request that an event comes from.
fn sender(event: &Event) -> Option<&By> {
    Some(match event {
        Event::Submit(e) | Event::Replace(Replace { submit: e }) => &e.by,
        Event::Change(e) => &e.by,
        Event::Cancel(e) => &e.by,
        Event::Run(e) => &e.by,
        Event::Complete(e) => &e.by,
        Event::Pause(e) => &e.by,
        Event::Resume(e) => &e.by,
        Event::PutSchedule(e) => &e.by,
        Event::PauseSchedule(e) => &e.by,
        Event::DeleteSchedule(e) => &e.by,
        Event::RunSchedule(e) => &e.by,
        Event::MakeSet(e) => &e.by,
        Event::FillSets(e) => &e.by,
        Event::PopShard(e) => &e.by,
        _ => return None,
    })
}

/// The applications of what such an event changes; none: it belongs to no application.
fn apps(event: &Event) -> Vec<Arc<str>> {
    let group = |id: &str| -> Arc<str> { split_schedule_id(id).0.into() };
    let (app, spec): (Arc<str>, &[u8]) = match event {
        Event::Submit(e) | Event::Replace(Replace { submit: e }) => (e.key.app.clone(), &e.spec),
        Event::Change(e) => (e.key.app.clone(), e.spec.as_deref().unwrap_or_default()),
        Event::Cancel(e) => (e.key.app.clone(), &[]),
        Event::Run(e) => (e.key.app.clone(), &[]),
        Event::Complete(e) => (e.key.app.clone(), &[]),
        Event::Pause(e) => (e.app.clone(), &[]),
        Event::Resume(e) => (e.app.clone(), &[]),
        Event::PutSchedule(e) => (group(&e.id), &e.definition.task),
        Event::PauseSchedule(e) => (group(&e.id), &[]),
        Event::DeleteSchedule(e) => (group(&e.id), &[]),
        Event::RunSchedule(e) => (group(&e.id), &[]),
        _ => return Vec::new(),
    };
    let mut apps = vec![app];
    follow(spec, &mut apps);
    apps
}

/// The applications of the tasks that may follow.
fn follow(spec: &[u8], apps: &mut Vec<Arc<str>>) {
    let Ok(spec) = Spec::decode(spec) else {
        return;
    };
    let next = [&spec.next.on_success, &spec.next.on_failure];
    for template in next.into_iter().flatten() {
        apps.extend(template.app.as_deref().map(Into::into));
        follow(&template.spec, apps);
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
            made: Time(0),
            by: "token".into(),
        }
    }

    #[test]
    fn each_role_does_what_the_ones_before_it_do_and_more() {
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
                let allowed = token(role, &[]).allows(&method.parse().unwrap(), path);
                assert_eq!(allowed.is_ok(), role >= needed, "{role:?} {method} {path}");
            }
        }
    }

    #[test]
    fn a_token_for_an_application_changes_nothing_of_others() {
        let (any, shop) = (token(Role::Manage, &[]), token(Role::Manage, &["shop"]));
        let by = shop.principal();
        let cancel = |app: &str| -> Event {
            let key = Key::new(app, "1").unwrap();
            let (if_match, withdrawn, by) = (None, None, by.clone());
            Cancel {
                key,
                if_match,
                withdrawn,
                by,
            }
            .into()
        };
        let (name, total, by) = ("s".into(), Some(2), by.clone());
        let set = MakeSet { name, total, by }.into();
        for (event, covered) in [
            (cancel("shop"), true),
            (cancel("bank"), false),
            (set, false),
        ] {
            let apps = apps(&event);
            assert_eq!(sender(&event), Some(&shop.principal()));
            assert_eq!(shop.covers(&apps).is_ok(), covered, "{event:?}");
            assert!(any.covers(&apps).is_ok());
        }
    }
}
