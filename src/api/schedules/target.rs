//! The JSON form of a schedule's target, and its conversion to a task target.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::types::schemas::AnyJson;
use crate::api::types::target::{HttpDto, TargetDto};
use crate::model::{
    Argument, Body, Definition, Handled, Http, Invoke, Span, Spec, SpecError, Target,
};

/// What a schedule's runs do: send an HTTP request (`http`), call a remote handler (`invoke` with
/// `url`), call a handler in a program that embeds a node (`invoke` alone), or wait in a `queue`
/// for a worker.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleTarget {
    http: Option<HttpDto>,
    /// A handler call in Java-like syntax, such as `bean.method("a", true, 2L, 3D, 4)`. If `url` is
    /// set too, the call is sent to that URL as JSON with typed arguments.
    #[schema(example = "demoTask.run(\"a\", 2L)")]
    invoke: Option<String>,
    url: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    timeout: Option<Span>,
    queue: Option<String>,
    key: Option<String>,
    priority: Option<u8>,
    /// Data passed to the worker. Defaults to the schedule's `params`.
    #[schema(value_type = Option<AnyJson>)]
    payload: Option<Box<RawValue>>,
}

impl ScheduleTarget {
    /// Converts a target that names a queue. The schedule's `params` are passed to the handler if
    /// the target has `invoke`; otherwise they become the payload, unless one is set.
    fn into_queue_target(
        self,
        params: Option<&str>,
    ) -> Result<(Option<Arc<str>>, Target), SpecError> {
        if self.url.is_some() || !self.headers.is_empty() {
            return Err(SpecError::new(
                "target",
                "`url` and `headers` cannot be combined with `queue`",
            ));
        }
        let raw_params = params.map(|text| RawValue::from_string(text.to_owned()));
        let invalid = |e: serde_json::Error| SpecError::new("params", e.to_string());
        let raw_params = raw_params.transpose().map_err(invalid)?;
        let (params, payload) = match self.invoke {
            Some(_) => (raw_params, self.payload),
            None => (None, self.payload.or(raw_params)),
        };
        let invoke = self.invoke.as_deref().map(Arc::from);
        let target = TargetDto {
            http: self.http,
            invoke: self.invoke,
            params,
            timeout: self.timeout,
            queue: self.queue,
            key: self.key,
            priority: self.priority,
            payload,
        };
        Ok((invoke, target.into_target()?))
    }

    /// Converts the schedule's target into the target of its tasks. Also returns the text of the
    /// `invoke` handler call, if there is one.
    pub fn into_target(
        self,
        params: Option<&str>,
        stored: Option<&Definition>,
    ) -> Result<(Option<Arc<str>>, Target), SpecError> {
        if self.queue.is_some() {
            return self.into_queue_target(params);
        }
        if self.key.is_some() || self.priority.is_some() || self.payload.is_some() {
            let reason = "`key`, `priority` and `payload` require `queue`";
            return Err(SpecError::new("target", reason));
        }
        let invoke = match (self.http, self.invoke) {
            (Some(http), None) => {
                if self.url.is_some() || !self.headers.is_empty() || self.timeout.is_some() {
                    let reason =
                        "`url`, `headers` and `timeout` belong inside `http`, or next to `invoke`";
                    return Err(SpecError::new("target", reason));
                }
                let mut http = http.into_http()?;
                if http.body == Body::Empty
                    && let Some(params) = params
                {
                    http.body = Body::Json(params.to_owned());
                }
                return Ok((None, Target::Http(http)));
            }
            (None, Some(invoke)) => invoke,
            _ => {
                return Err(SpecError::new(
                    "target",
                    "set one of `http`, `invoke` with `url`, `invoke`, or `queue`",
                ));
            }
        };
        let parsed = invoke
            .parse::<Invoke>()
            .map_err(|e| SpecError::new("target.invoke", e.to_string()))?;
        let Some(url) = self.url else {
            if !self.headers.is_empty() {
                return Err(SpecError::new("target.headers", "require a `url`"));
            }
            let handled = Handled {
                invoke: invoke.clone(),
                params: params.map(str::to_owned),
                timeout: self.timeout,
                run_of: None,
            };
            return Ok((Some(invoke.into()), Target::Handler(handled)));
        };
        let http = Http {
            method: None,
            url,
            headers: self.headers,
            body: Body::Json(invocation_body(&parsed, params, stored)?),
            timeout: self.timeout,
        };
        Ok((Some(invoke.into()), Target::Http(http)))
    }
}

/// Returns what a run of `definition` sends if its parameters are `params`: the HTTP body, handler
/// parameters or queue payload.
pub(super) fn run_input(definition: &Definition, params: &str) -> Result<String, SpecError> {
    let spec =
        Spec::decode(&definition.task).map_err(|e| SpecError::new("target", e.to_string()))?;
    let stored = definition.params.as_deref();
    let carries_params = match (&spec.target, &definition.invoke) {
        (Target::Http(_), Some(invoke)) => {
            let invoke = invoke
                .parse::<Invoke>()
                .map_err(|e| SpecError::new("target.invoke", e.to_string()))?;
            return invocation_body(&invoke, Some(params), None);
        }
        (Target::Http(http), None) => match &http.body {
            Body::Empty => true,
            Body::Json(body) => Some(&**body) == stored,
            Body::Text(_) | Body::Bytes(_) => false,
        },
        (Target::Queue(work), _) => work.payload.is_none() || work.payload.as_deref() == stored,
        (Target::Handler(_), _) => true,
    };
    if carries_params {
        Ok(params.to_owned())
    } else {
        Err(SpecError::new(
            "params",
            "the schedule's target has its own body or payload, so it takes no parameters",
        ))
    }
}

/// The request body sent to a remote handler.
#[derive(Serialize)]
struct InvocationBody<'a> {
    arguments: Vec<Value>,
    bean: &'a str,
    method: &'a str,
    params: &'a RawValue,
}

/// Builds the request body for a remote handler. The parameters are included verbatim.
fn invocation_body(
    invoke: &Invoke,
    params: Option<&str>,
    stored: Option<&Definition>,
) -> Result<String, SpecError> {
    let arguments = invoke.arguments().iter().map(|argument| match argument {
        Argument::Text(text) => json!({ "type": "text", "value": text }),
        Argument::Bool(value) => json!({ "type": "bool", "value": value }),
        Argument::Int(value) => json!({ "type": "int", "value": value }),
        Argument::Long(value) => json!({ "type": "long", "value": value }),
        Argument::Double(value) => json!({ "type": "double", "value": value }),
    });
    let sent = InvocationBody {
        arguments: arguments.collect(),
        bean: invoke.bean(),
        method: invoke.method(),
        params: serde_json::from_str(params.unwrap_or("{}"))
            .map_err(|e| SpecError::new("params", e.to_string()))?,
    };
    let sent =
        serde_json::to_string(&sent).map_err(|e| SpecError::new("target.invoke", e.to_string()))?;
    // If the schedule's stored request body is equivalent to the new one, keep it. Older releases
    // formatted `params` differently, and resending an unchanged schedule must not create a new
    // version.
    let stored = stored.filter(|stored| stored.params.as_deref() == params);
    let stored = stored.and_then(|stored| Spec::decode(&stored.task).ok());
    Ok(match stored.as_ref().and_then(|spec| spec.target.http()) {
        Some(Http {
            body: Body::Json(stored),
            ..
        }) if parse_json(stored).is_some_and(|stored| parse_json(&sent) == Some(stored)) => {
            stored.clone()
        }
        _ => sent,
    })
}

fn parse_json(text: &str) -> Option<Value> {
    serde_json::from_str(text).ok()
}
