//! Routes to create, import, list and revoke the keys that sign an application's deliveries.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::memo_write::{MemoWrite, OnConflict};
use crate::api::request::propose::json;
use crate::api::types::body::JsonOrDefault;
use crate::api::types::lenient::OpenEnum;
use crate::api::types::params::{Params, Path};
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::executor::signing::{KEYS_MAX, Key, Secret, memo_of, parse_keys, serialize_keys};
use crate::model::{By, NameKind, Span, Time};

/// Maximum time for which an old signing key may keep signing deliveries alongside the key that
/// replaces it.
const MAX_GRACE_PERIOD: Span = Span::days(366);

/// A request to create or import a signing key.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NewKey {
    /// An existing secret to import: `whsec_` followed by 24 to 64 bytes in base64. If omitted, a
    /// new secret is generated.
    secret: Option<String>,
    /// Expire the application's existing keys after this duration, at most one year. If omitted,
    /// they stay active.
    retire: Option<Span>,
}

/// A signing key, without its secret.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = SigningKey)]
pub struct KeyView {
    /// The key ID, derived from the secret.
    pub id: String,
    #[schema(value_type = KeyState)]
    pub state: OpenEnum<KeyState>,
    /// When the key expires and stops signing.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub ends: Option<Time>,
    /// When the key was created.
    #[schema(value_type = String)]
    pub made: Time,
    /// The authenticated caller that created the signing key.
    pub by: String,
    /// Whether the signing key is stored encrypted with this node's current master key, which is
    /// the first one in the setting `callbacks.master_key`.
    pub encrypted: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum KeyState {
    /// The key signs deliveries and has no expiry.
    Active,
    /// The signing key has an expiry time, and signs deliveries until then.
    Retiring,
}

/// A new signing key, including its secret.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[schema(as = MadeKey)]
pub struct CreatedKey {
    #[serde(flatten)]
    pub key: KeyView,
    /// The secret that receivers use to verify signatures. It is only returned in this response.
    pub secret: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Keys {
    pub keys: Vec<KeyView>,
}

/// Lists the signing keys of an application.
#[utoipa::path(get, path = "/v1/apps/{app}/keys", operation_id = "list_keys", tag = "apps",
    responses((status = 200, description = "The unexpired keys, oldest first", body = Keys)))]
pub async fn list(State(api): State<Arc<ApiState>>, Path(app): Path<String>) -> ApiResult {
    api.read_barrier(false).await?;
    let (_, keys) = api.load_keys(&app)?;
    let keys = keys.iter().map(|key| api.key_view(&app, key));
    Ok(json(&Keys {
        keys: keys.collect(),
    }))
}

/// Creates or imports a signing key. The application's deliveries are signed with it from now on.
#[utoipa::path(post, path = "/v1/apps/{app}/keys", operation_id = "make_key", tag = "apps",
    request_body = Option<NewKey>, responses(
    (status = 201, description = "The key; its secret is only returned in this response", body = CreatedKey),
    (status = 200, description = "A key with this secret already exists and stays active", body = CreatedKey),
    (status = 409, description = "The application has reached its key limit"),
))]
pub async fn create(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(app): Path<String>,
    JsonOrDefault(request): JsonOrDefault<NewKey>,
) -> ApiResult {
    let retire = request.retire.unwrap_or_default();
    if retire > MAX_GRACE_PERIOD {
        let detail = format!("`retire`: {retire} is longer than {MAX_GRACE_PERIOD}");
        return Err(Problem::invalid(detail));
    }
    let secret = match &request.secret {
        Some(text) => Secret::parse(text).map_err(|reason| {
            let detail = format!("`secret`: {reason}");
            Problem::invalid(detail)
        })?,
        None => Secret::new().map_err(rng_error)?,
    };
    let add = |keys: &mut Vec<Key>| {
        let now = api.clock.wall();
        let id = secret.fingerprint();
        let expiry = request.retire.map(|span| now.plus(span));
        for key in keys.iter_mut() {
            if key.id == id {
                key.ends = None;
            } else {
                // Give each older signing key the requested expiry, unless it already expires
                // earlier.
                key.ends = key.ends.into_iter().chain(expiry).min();
            }
        }
        keys.retain(|key| key.is_active(now));
        let existing = keys.iter().position(|key| key.id == id);
        let status = existing.map_or(StatusCode::CREATED, |_| StatusCode::OK);
        let position = match existing {
            Some(position) => position,
            None if keys.len() == KEYS_MAX => {
                let detail =
                    format!("{app} has reached the limit of {KEYS_MAX} keys; revoke one first");
                return Err(Problem::new(Kind::KeysFull, detail));
            }
            None => {
                let seal = api.keyring.seal();
                let key = Key::new(&secret, (&app, &seal), (now, by.to_string()));
                keys.push(key.map_err(rng_error)?);
                keys.len() - 1
            }
        };
        Ok((status, position))
    };
    let (keys, (status, position)) = api.update_keys(&app, &by, add).await?;
    let created = CreatedKey {
        key: api.key_view(&app, &keys[position]),
        secret: secret.text().to_owned(),
    };
    Ok((status, json(&created)).into_response())
}

/// Revokes a signing key, so that deliveries are no longer signed with it.
#[utoipa::path(delete, path = "/v1/apps/{app}/keys/{key}", operation_id = "end_key", tag = "apps",
    params(("after" = Option<String>, Query, description = "A grace period during which the key keeps signing")),
    responses((status = 200, description = "The revoked key, or the key with its new expiry", body = KeyView)))]
pub async fn revoke(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path((app, id)): Path<(String, String)>,
    params: Params,
) -> ApiResult {
    let after = params.span("after", MAX_GRACE_PERIOD)?.unwrap_or_default();
    let end = |keys: &mut Vec<Key>| {
        let position = keys.iter().position(|key| key.id == id);
        let position = position.ok_or_else(|| {
            let detail = format!(
                "{app} has no key {id:?}; see `horolog app key list {app}` or GET /v1/apps/{app}/keys"
            );
            Problem::new(Kind::NoKey, detail)
        })?;
        if after == Span::ZERO {
            return Ok((position, Some(keys.remove(position))));
        }
        keys[position].ends = Some(api.clock.wall().plus(after));
        Ok((position, None))
    };
    let (keys, (position, removed)) = api.update_keys(&app, &by, end).await?;
    let key = removed.as_ref().unwrap_or_else(|| &keys[position]);
    Ok(json(&api.key_view(&app, key)))
}

fn rng_error(error: getrandom::Error) -> Problem {
    Problem::new(
        Kind::Fault,
        format!("cannot generate random numbers: {error}"),
    )
}

impl ApiState {
    /// Returns the version of an application's memo, and its unexpired signing keys.
    fn load_keys(&self, app: &str) -> Result<(u64, Vec<Key>), Problem> {
        NameKind::App.check(app)?;
        let state = self.cluster()?.state();
        let Some(memo) = state.read(|state| state.memo(&memo_of(app)).cloned()) else {
            return Ok((0, Vec::new()));
        };
        let mut keys = parse_keys(&memo.text).map_err(|error| {
            let detail = format!("cannot decode the keys of {app}: {error}");
            Problem::new(Kind::Fault, detail)
        })?;
        let now = self.clock.wall();
        keys.retain(|key| key.is_active(now));
        Ok((memo.version, keys))
    }

    /// Changes an application's signing keys, and returns them as stored, with the result of
    /// `change`. All of them are re-encrypted with the current master key, so that an old master
    /// key can be removed.
    async fn update_keys<T>(
        &self,
        app: &str,
        by: &By,
        change: impl Fn(&mut Vec<Key>) -> Result<T, Problem>,
    ) -> Result<(Vec<Key>, T), Problem> {
        let prepare = || async {
            self.read_barrier(false).await?;
            let (version, mut keys) = self.load_keys(app)?;
            self.authorize_app(by, app)?;
            let result = change(&mut keys)?;
            let seal = self.keyring.seal();
            let keys = keys.into_iter().map(|key| key.reencrypt(app, &seal));
            let keys: Vec<Key> = keys.collect::<Result<_, _>>().map_err(rng_error)?;
            let write = MemoWrite::new(memo_of(app), version, serialize_keys(&keys));
            Ok((Some(write), (keys, result)))
        };
        let (_, stored) = self.update_memo(OnConflict::Fail, prepare).await?;
        Ok(stored)
    }

    fn key_view(&self, app: &str, key: &Key) -> KeyView {
        KeyView {
            id: key.id.clone(),
            state: match key.ends {
                None => KeyState::Active.into(),
                Some(_) => KeyState::Retiring.into(),
            },
            ends: key.ends,
            made: key.made,
            by: key.by.clone(),
            encrypted: key.is_encrypted(app, &self.keyring.seal()),
        }
    }
}
