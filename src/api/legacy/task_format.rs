//! The legacy task format, and conversions between it and the current model.

use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;
use utoipa::ToSchema;

use crate::api::request::compat::Compat;
use crate::api::types::lenient::RawFields;
use crate::api::types::problem::Problem;
use crate::api::types::schemas::AnyJson;
use crate::api::types::submission::parse_due_time;
use crate::api::types::target::parse_body;
use crate::model::{Backoff, Body, Handled, Http, Key, Retry, Span, Spec, Target, Time, When};

/// The handler method that forwards a task to an external system through a bridge. It is invoked as
/// `<target>.send`.
pub const SEND_METHOD: &str = "send";

/// A task in the legacy format. `url` may be omitted when referring to an existing task.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
#[schema(as = OldTask)]
pub struct LegacyTask {
    #[schema(example = "shop")]
    pub app_id: String,
    pub uuid: Option<String>,
    pub expire_time: Option<Time>,
    pub delay: Option<Span>,
    #[schema(example = "http://127.0.0.1:9000/hook")]
    pub url: Option<String>,
    pub method: Option<String>,
    pub headers: Option<BTreeMap<String, String>>,
    #[schema(value_type = Option<AnyJson>)]
    pub body: Option<Box<RawValue>>,
    /// The request timeout in milliseconds.
    pub timeout: Option<Span>,
    /// The number of retries; n retries means n + 1 attempts.
    pub retry_count: Option<u32>,
    /// The delay between attempts in milliseconds.
    pub retry_interval: Option<Span>,
    /// Delay the response until the task has finished. Only used by `/execute`.
    pub sync: Option<bool>,
}

/// Identifies a task.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[schema(as = OldName)]
pub struct LegacyTaskKey {
    #[schema(example = "shop")]
    pub app_id: String,
    pub uuid: String,
}

/// Converts the body of a legacy `POST /submit` into the body of `POST /v1/tasks`.
///
/// # Errors
/// Fails if a field is invalid, naming that field.
pub fn to_v1_submission(compat: &Compat, record: &RawValue) -> Result<RawFields, Problem> {
    let legacy: LegacyTask = compat.parse(record.get().as_bytes())?;
    let target = match compat.calls.get(&legacy.app_id) {
        Some(target) => object([
            ("invoke", raw(format!("{target}.{SEND_METHOD}"))),
            ("params", raw(record)),
        ]),
        None => {
            let http = object([
                ("method", raw(&legacy.method)),
                ("url", raw(&legacy.url)),
                ("headers", raw(legacy.headers.unwrap_or_default())),
                ("body", raw(&legacy.body)),
                ("timeout", raw(legacy.timeout)),
            ]);
            object([("http", raw(http))])
        }
    };
    let retry = object([
        (
            "attempts",
            raw(legacy.retry_count.map(|count| count.saturating_add(1))),
        ),
        (
            "backoff",
            raw(legacy.retry_interval.map(|span| json!({ "fixed": span }))),
        ),
    ]);
    // The legacy platform retries the tasks that it delivers.
    let has_retry = !retry.is_empty() && !compat.calls.contains_key(&legacy.app_id);
    Ok(object([
        ("app", raw(&legacy.app_id)),
        ("id", raw(&legacy.uuid)),
        ("due_at", raw(legacy.expire_time)),
        ("delay", raw(legacy.delay)),
        ("target", raw(target)),
        ("retry", raw(has_retry.then_some(retry))),
    ]))
}

/// Converts a task into the JSON format of the legacy platform, so that the platform can execute
/// it. This works for a task with an HTTP target, and for one whose handler parameters hold the
/// original legacy JSON.
pub fn to_legacy_record(
    compat: &Compat,
    key: &Key,
    due: Option<Time>,
    spec: &Spec,
) -> Option<String> {
    let http = match &spec.target {
        Target::Http(http) => http,
        Target::Handler(handled) => return handled.params.clone(),
        Target::Queue(_) => return None,
    };
    let body = match &http.body {
        Body::Json(text) => RawValue::from_string(text.clone()).ok(),
        Body::Text(text) => raw(text),
        Body::Empty | Body::Bytes(_) => None,
    };
    let retry = spec.retry.as_ref();
    let interval = match retry.and_then(|retry| retry.backoff.as_ref()) {
        Some(Backoff::Fixed(span)) => Some(span.0),
        _ => None,
    };
    let fields = [
        ("appId", raw(&key.app)),
        ("uuid", raw(&key.id)),
        ("expireTime", raw(due.map(|due| due.0))),
        ("url", raw(http.called_url())),
        ("method", raw(&http.method)),
        ("headers", raw(&http.headers)),
        ("body", body),
        ("timeout", raw(http.timeout.map(|timeout| timeout.0))),
        ("retryCount", raw(retry.map(|retry| retry.attempts() - 1))),
        ("retryInterval", raw(interval)),
    ];
    let fields = object(fields.map(|(name, value)| (compat.name(name), value)));
    serde_json::to_string(&fields).ok()
}

/// If the settings say that the legacy platform still delivers this application's tasks, changes
/// the task's target to a handler that forwards the task to that platform when it is due.
pub fn delegate_to_legacy_service(compat: &Compat, key: &Key, when: When, spec: &mut Spec) {
    let Some(target) = compat.calls.get(&*key.app) else {
        return;
    };
    let due = match when {
        When::At(due) => Some(due),
        _ => None,
    };
    let handled = to_legacy_record(compat, key, due, spec).map(|record| Handled {
        invoke: format!("{target}.{SEND_METHOD}"),
        params: Some(record),
        ..Handled::default()
    });
    spec.target = handled.map_or_else(|| spec.target.clone(), Target::Handler);
}

/// Serialises a field's value, keeping raw JSON byte for byte. Returns `None` for null.
fn raw(value: impl Serialize) -> Option<Box<RawValue>> {
    to_raw_value(&value).ok().filter(|raw| raw.get() != "null")
}

/// Builds an object from the fields that have a value.
fn object<const N: usize>(fields: [(&str, Option<Box<RawValue>>); N]) -> RawFields {
    let fields = fields.into_iter();
    fields
        .filter_map(|(name, value)| Some((name.to_owned(), value?)))
        .collect()
}

impl LegacyTask {
    /// Converts the legacy task into its due time and its `Spec` (target, retry policy and other
    /// options).
    pub fn split(self) -> Result<(When, Spec), Problem> {
        let attempts = match self.retry_count {
            Some(count) => Some(
                count
                    .checked_add(1)
                    .ok_or_else(|| Problem::invalid("`retryCount`: is too large"))?,
            ),
            None => None,
        };
        let backoff = self.retry_interval.map(Backoff::Fixed);
        let retry = (attempts.is_some() || backoff.is_some()).then_some(Retry {
            attempts,
            backoff,
            ..Retry::default()
        });
        let when = parse_due_time(self.expire_time, self.delay)
            .map_err(|_| Problem::invalid("give `expireTime` or `delay`, not both"))?;
        let http = Http {
            method: self.method,
            url: self
                .url
                .ok_or_else(|| Problem::invalid("missing field `url`"))?,
            headers: self.headers.unwrap_or_default(),
            body: parse_body(self.body.as_deref(), None)?,
            timeout: self.timeout,
        };
        let spec = Spec {
            target: Target::Http(http),
            retry,
            accept_timeout: None,
            expires_at: None,
            labels: BTreeMap::new(),
            placement: None,
            next: Default::default(),
        };
        Ok((when.unwrap_or(When::Now), spec))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn to_v1(compat: &Compat, legacy: &Value) -> Result<Value, Problem> {
        to_v1_submission(compat, &to_raw_value(legacy).unwrap()).map(|fields| json!(fields))
    }

    fn to_legacy(compat: &Compat, key: &Key, due: Option<Time>, spec: &Spec) -> Option<Value> {
        to_legacy_record(compat, key, due, spec).map(|text| text.parse().unwrap())
    }

    #[test]
    fn body_passes_byte_for_byte_in_both_directions() {
        let body = r#"{"z": 10.10, "a":123456789012345678901}"#;
        let text = format!(r#"{{"appId":"shop","url":"http://a","body":{body}}}"#);
        let compat = Compat::default();
        let submission = to_v1_submission(&compat, serde_json::from_str(&text).unwrap()).unwrap();
        assert!(submission["target"].get().contains(body));
        let (_, spec) = compat
            .parse::<LegacyTask>(text.as_bytes())
            .unwrap()
            .split()
            .unwrap();
        let record = to_legacy_record(&compat, &Key::new("shop", "1").unwrap(), None, &spec);
        assert!(record.unwrap().contains(body));
    }

    #[test]
    fn converts_legacy_task_to_spec() {
        let text = br#"{"appId":"shop","uuid":"u","expireTime":1893456000000,"url":"http://a","method":"PUT",
            "headers":{"x":"y"},"body":{"n": 1},"timeout":2000,"retryCount":4,"retryInterval":500}"#;
        let task: LegacyTask = Compat::default().parse(text).unwrap();
        let (when, spec) = task.split().unwrap();
        assert_eq!(when, When::At(Time(1_893_456_000_000)));
        assert_eq!(spec.timeout(), Span(2_000));
        let retry = spec.retry();
        assert_eq!(
            (retry.attempts(), retry.backoff),
            (5, Some(Backoff::Fixed(Span(500))))
        );
        let http = spec.target.http().unwrap();
        assert_eq!(http.body, crate::model::Body::Json(r#"{"n": 1}"#.into()));
    }

    #[test]
    fn legacy_and_v1_submissions_are_equivalent() {
        let legacy = json!({
            "appId": "shop", "uuid": "u", "expireTime": 1893456000000u64, "url": "http://a",
            "headers": { "x": "y" }, "body": { "n": 1 }, "retryCount": 4, "retryInterval": 500,
        });
        let task: LegacyTask = Compat::default()
            .parse(legacy.to_string().as_bytes())
            .unwrap();
        let new = to_v1(&Compat::default(), &legacy).unwrap();
        let new: crate::api::types::submission::Submission = serde_json::from_value(new).unwrap();
        assert_eq!(new.split().unwrap(), task.split().unwrap());
        let minimal = json!({ "appId": "shop", "url": "http://a" });
        let new = to_v1(&Compat::default(), &minimal).unwrap();
        assert_eq!(
            new,
            json!({ "app": "shop", "target": { "http": { "url": "http://a", "headers": {} } } })
        );
        assert!(to_v1(&Compat::default(), &json!({ "url": 7 })).is_err());
    }

    #[test]
    fn legacy_record_round_trips() {
        let legacy = json!({
            "appId": "shop", "uuid": "u", "expireTime": 1893456000000u64, "url": "http://a",
            "method": "PUT", "headers": { "x": "y" }, "body": { "n": 1 }, "timeout": 2000,
            "retryCount": 4, "retryInterval": 500,
        });
        let mut compat = Compat::default();
        let task: LegacyTask = compat.parse(legacy.to_string().as_bytes()).unwrap();
        let key = Key::new("shop", "u").unwrap();
        let (when, mut spec) = task.split().unwrap();
        let When::At(due) = when else {
            panic!("{when:?}")
        };
        assert_eq!(
            to_legacy(&compat, &key, Some(due), &spec),
            Some(legacy.clone())
        );
        compat.calls = [("shop".to_owned(), "executor".to_owned())].into();
        delegate_to_legacy_service(&compat, &key, when, &mut spec);
        assert_eq!(spec.target.handler(), Some("executor.send"));
        assert_eq!(to_legacy(&compat, &key, None, &spec), Some(legacy.clone()));
        let new = to_v1(&compat, &legacy).unwrap();
        assert_eq!(
            new["target"],
            json!({ "invoke": "executor.send", "params": legacy })
        );
    }

    #[test]
    fn rejects_conflicting_or_invalid_fields() {
        let split = |text: &str| {
            Compat::default()
                .parse::<LegacyTask>(text.as_bytes())?
                .split()
        };
        for bad in [
            r#"{"appId":"a","url":"http://a","delay":1,"expireTime":0}"#,
            r#"{"appId":"a","url":"http://a","expireTime":1893456000}"#,
            r#"{"appId":"a"}"#,
            r#"{"appId":"a","url":"http://a","retryCount":4294967295}"#,
            r#"{"appId":"a","url":"http://a","retries":1}"#,
            r#"{"appId":7,"url":"http://a"}"#,
        ] {
            assert_eq!(split(bad).unwrap_err().status().as_u16(), 422, "{bad}");
        }
    }
}
