//! The JSON form of a task's target: an HTTP request, a handler invocation or a queue.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use utoipa::ToSchema;

use super::body::optional_object;
use super::schemas::AnyJson;
use crate::model::limits::PRIORITY_DEFAULT;
use crate::model::{Body, Handled, Http, Span, SpecError, Target, Work};

/// What a task does: send an HTTP request (`http`), call a handler (`invoke`), or wait in a `queue`
/// for a worker.
#[derive(Clone, Debug, Default, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TargetDto {
    #[serde(default, deserialize_with = "optional_object")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpDto>,
    /// A handler call in Java-like syntax, such as `bean.method("a", true, 2L, 3D, 4)`. The handler
    /// runs in a program that embeds a horolog node or, if `queue` is set, in a worker.
    #[schema(example = "demoTask.run(\"a\", 2L)")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invoke: Option<String>,
    /// A JSON object passed to the handler.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub params: Option<Box<RawValue>>,
    /// The attempt timeout. For a handler: 10 s by default, at most 15 min. For a worker: 1 h by
    /// default, at most 7 d.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Span>,
    /// The queue from which a worker leases the task.
    #[schema(example = "mail")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// The fairness key, such as a tenant. Keys within a queue are served round-robin and can have
    /// their own limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Priority from 0 to 9, 5 by default. Higher priorities are leased first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// Data passed to the worker.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<AnyJson>)]
    pub payload: Option<Box<RawValue>>,
}

/// An HTTP callback. A string `body` is sent as plain text; any other JSON value is sent verbatim.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HttpDto {
    /// `POST` by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    #[schema(example = "http://127.0.0.1:9000/hook")]
    pub url: String,
    /// Responses mask the values of credential headers as `***`: `authorization`, `cookie`, and
    /// names that contain words such as `token`, `key`, `secret`, `password` or `signature`.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<AnyJson>)]
    pub body: Option<Box<RawValue>>,
    /// A binary body in base64, as an alternative to `body`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body_base64: Option<String>,
    /// The request timeout: 10 s by default, at most 15 min.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Span>,
}

impl TargetDto {
    pub fn into_target(self) -> Result<Target, SpecError> {
        let invalid = |reason: &str| Err(SpecError::new("target", reason));
        if let Some(queue) = self.queue {
            return match (self.http, self.params, self.payload) {
                (Some(_), ..) => invalid("set either `http` or `queue`, not both"),
                (_, Some(_), _) if self.invoke.is_none() => invalid("`params` requires `invoke`"),
                (_, _, Some(_)) if self.invoke.is_some() => {
                    invalid("`invoke` takes `params`, not `payload`")
                }
                (None, params, payload) => Ok(Target::Queue(Work {
                    queue,
                    key: self.key,
                    priority: self.priority.unwrap_or(PRIORITY_DEFAULT),
                    payload: match (params, payload) {
                        (Some(raw), _) => Some(self::parse_params(&raw)?),
                        (_, payload) => payload.map(|raw| raw.get().trim().to_owned()),
                    },
                    invoke: self.invoke,
                    timeout: self.timeout,
                    ..Work::default()
                })),
            };
        }
        if self.key.is_some() || self.priority.is_some() || self.payload.is_some() {
            return invalid("`key`, `priority` and `payload` require `queue`");
        }
        match (self.http, self.invoke) {
            (Some(http), None) => match (&self.params, self.timeout) {
                (None, None) => Ok(Target::Http(http.into_http()?)),
                _ => invalid(
                    "`params` requires `invoke`; set the `timeout` of an HTTP request inside \
                     `http`",
                ),
            },
            (None, Some(invoke)) => Ok(Target::Handler(Handled {
                invoke,
                params: self.params.as_deref().map(parse_params).transpose()?,
                timeout: self.timeout,
                run_of: None,
            })),
            _ => invalid("set exactly one of `http`, `invoke` and `queue`"),
        }
    }
}

/// Checks that handler parameters are a JSON object and returns them verbatim.
pub fn parse_params(raw: &RawValue) -> Result<String, SpecError> {
    let text = raw.get().trim();
    if text.starts_with('{') {
        Ok(text.to_owned())
    } else {
        Err(SpecError::new("params", "must be an object"))
    }
}

impl HttpDto {
    pub fn into_http(self) -> Result<Http, SpecError> {
        let body = match (self.body, self.body_base64) {
            // Take over the buffer of a JSON body instead of copying it.
            (Some(raw), None) if !raw.get().starts_with('"') => {
                Body::Json(Box::<str>::from(raw).into())
            }
            (json, base64) => parse_body(json.as_deref(), base64.as_deref())?,
        };
        Ok(Http {
            body,
            method: self.method,
            url: self.url,
            headers: self.headers,
            timeout: self.timeout,
        })
    }
}

/// Converts `body` or `body_base64` into a request body. Fails if both are set.
pub fn parse_body(json: Option<&RawValue>, base64: Option<&str>) -> Result<Body, SpecError> {
    let invalid = |field: &str, reason: &str| Err(SpecError::new(field, reason));
    match (json, base64) {
        (Some(_), Some(_)) => invalid(
            "target.http.body",
            "set either `body` or `body_base64`, not both",
        ),
        (None, None) => Ok(Body::Empty),
        (None, Some(text)) => match STANDARD.decode(text) {
            Ok(bytes) => Ok(Body::Bytes(bytes)),
            Err(_) => invalid(
                "target.http.body_base64",
                "is not standard base64 with padding",
            ),
        },
        (Some(raw), None) if raw.get().starts_with('"') => match serde_json::from_str(raw.get()) {
            Ok(text) => Ok(Body::Text(text)),
            Err(_) => invalid("target.http.body", "contains an invalid escape sequence"),
        },
        (Some(raw), None) => Ok(Body::Json(raw.get().to_owned())),
    }
}
