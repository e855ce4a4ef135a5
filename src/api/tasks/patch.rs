//! Task updates as a JSON Merge Patch (RFC 7396). Absent fields are unchanged, `null` resets a
//! field to its default, and objects are merged. The body of the task's HTTP request is an
//! exception: it is replaced, never merged.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use utoipa::ToSchema;

use super::patch_schema::TargetPatch;
use crate::api::types::body::{self, object, optional_object};
use crate::api::types::merge_patch::{MergeScope, RawObject, merge};
use crate::api::types::problem::{Kind, Problem};
use crate::api::types::retry::RetryDto;
use crate::api::types::secret_headers::unmask;
use crate::api::types::submission::parse_due_time;
use crate::api::types::target::{HttpDto, TargetDto};
use crate::api::types::task_view;
use crate::model::{Placement, Retry, Span, Spec, Target, Time, When};

/// Deserialises a field as raw JSON, to distinguish `null` from an absent field.
fn raw<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::deserialize(deserializer).map(Some)
}

/// The task fields to change, as a JSON Merge Patch.
#[derive(Clone, Debug, Default, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(as = Patch)]
pub struct TaskPatch {
    #[serde(skip_serializing_if = "Option::is_none")]
    due_at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay: Option<Span>,
    /// Merged into the task's target. Setting `http` removes `invoke`, and vice versa.
    #[serde(deserialize_with = "raw", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<TargetPatch>)]
    target: Option<Box<RawValue>>,
    /// Changes to the retry policy, merged into the current one. If `backoff` names a different
    /// strategy, it replaces the current strategy.
    #[serde(deserialize_with = "raw", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<RetryDto>)]
    retry: Option<Box<RawValue>>,
    #[serde(deserialize_with = "raw", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Span>)]
    accept_timeout: Option<Box<RawValue>>,
    #[serde(deserialize_with = "raw", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Time>)]
    expires_at: Option<Box<RawValue>>,
    #[serde(deserialize_with = "raw", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<BTreeMap<String, Option<String>>>)]
    labels: Option<Box<RawValue>>,
    #[serde(deserialize_with = "raw", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Placement>)]
    placement: Option<Box<RawValue>>,
}

/// The document that a patch is merged into: the task's spec as submitted, without defaults.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct PatchableSpec {
    #[serde(deserialize_with = "object")]
    target: TargetDto,
    #[serde(default, deserialize_with = "optional_object")]
    retry: Option<RetryDto>,
    accept_timeout: Option<Span>,
    expires_at: Option<Time>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    placement: Option<Placement>,
}

impl TaskPatch {
    /// Returns the new due time, if the patch sets one.
    pub fn when(&self) -> Result<Option<When>, Problem> {
        parse_due_time(self.due_at, self.delay)
    }

    /// Returns whether the patch changes anything besides the due time.
    pub fn touches_spec(&self) -> bool {
        self.target.is_some()
            || self.retry.is_some()
            || self.accept_timeout.is_some()
            || self.expires_at.is_some()
            || self.labels.is_some()
            || self.placement.is_some()
    }

    /// Returns whether the patch gives `expires_at` a value.
    pub fn sets_expiry(&self) -> bool {
        self.expires_at
            .as_ref()
            .is_some_and(|raw| raw.get() != "null")
    }

    /// Makes the patch also set the URL of an HTTP target.
    pub fn with_url(self, url: &str) -> Result<TaskPatch, Problem> {
        let mut target = RawObject::read(self.target.as_ref().map_or("{}", |raw| raw.get()))?;
        let mut http = RawObject::read(target.get("http").unwrap_or("{}"))?;
        if http.get("url").is_some() {
            return Err(Problem::invalid(
                "set either `rewrite_url` or `change.target.http.url`",
            ));
        }
        http.put("url", serde_json::Value::from(url).to_string());
        let http = http.to_string();
        target.put("http", http);
        let target = Some(task_view::raw_json(target.to_string())?);
        Ok(TaskPatch { target, ..self })
    }

    /// Returns whether the patch sets or removes the header `name` of an HTTP target.
    pub fn names_header(&self, name: &str) -> bool {
        let target = self
            .target
            .as_ref()
            .map(|raw| serde_json::from_str(raw.get()));
        let target: serde_json::Value = target.and_then(Result::ok).unwrap_or_default();
        let headers = target["http"]["headers"].as_object();
        headers.is_some_and(|headers| headers.keys().any(|key| key.eq_ignore_ascii_case(name)))
    }

    pub fn without_due_time(self) -> TaskPatch {
        TaskPatch {
            due_at: None,
            delay: None,
            ..self
        }
    }

    /// Applies the patch to `spec`. The caller must validate the result.
    pub fn apply(self, spec: &mut Spec) -> Result<(), Problem> {
        let fault = |_| Problem::new(Kind::Fault, "cannot decode the stored task");
        let current = serde_json::to_string(&PatchableSpec::from_spec(spec)?).map_err(fault)?;
        let current = RawObject::read(&current)?.without_nulls().to_string();
        // Remove the due time from the patch before merging, because it is stored separately from
        // the rest of the task's definition.
        let patch = serde_json::to_string(&self.without_due_time()).map_err(fault)?;
        let merged: PatchableSpec =
            body::parse(merge(&current, &patch, MergeScope::Task)?.as_bytes())?;
        let mut new = Spec {
            target: merged.target.into_target()?,
            retry: merged.retry.map(RetryDto::into_retry).transpose()?,
            accept_timeout: merged.accept_timeout,
            expires_at: merged.expires_at,
            labels: merged.labels,
            placement: merged.placement,
            next: spec.next.clone(),
        };
        unmask(&mut new, spec);
        if let (Target::Handler(new), Target::Handler(old)) = (&mut new.target, &spec.target) {
            new.run_of = old.run_of.clone();
        }
        if let (Target::Queue(new), Target::Queue(old)) = (&mut new.target, &spec.target) {
            new.run_of = old.run_of.clone();
            new.trace = old.trace.clone();
        }
        *spec = new;
        Ok(())
    }
}

impl PatchableSpec {
    fn from_spec(spec: &Spec) -> Result<PatchableSpec, Problem> {
        let target = match &spec.target {
            Target::Http(http) => TargetDto {
                http: Some(HttpDto {
                    method: http.method.clone(),
                    timeout: http.timeout,
                    ..task_view::http_dto(http.clone())?
                }),
                ..TargetDto::default()
            },
            Target::Handler(handled) => TargetDto {
                timeout: handled.timeout,
                ..task_view::target_dto(spec.target.clone())?
            },
            Target::Queue(work) => TargetDto {
                timeout: work.timeout,
                ..task_view::target_dto(spec.target.clone())?
            },
        };
        Ok(PatchableSpec {
            target,
            retry: spec.retry.as_ref().map(explicit_retry),
            accept_timeout: spec.accept_timeout,
            expires_at: spec.expires_at,
            labels: spec.labels.clone(),
            placement: spec.placement.clone(),
        })
    }
}

fn explicit_retry(retry: &Retry) -> RetryDto {
    let with_defaults = task_view::retry_dto(retry);
    RetryDto {
        attempts: retry.attempts,
        backoff: with_defaults.backoff.filter(|_| retry.backoff.is_some()),
        jitter: with_defaults
            .jitter
            .filter(|_| retry.jitter_milli.is_some()),
        max_age: retry.max_age,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::types::body::parse;
    use crate::api::types::submission::Submission;
    use crate::model::{Backoff, Body};

    fn patched(patch: &str) -> Spec {
        let first = r#"{"app":"a","target":{"http":{"url":"http://a","headers":{"authorization":"s","x":"1"},
            "body":"t"}},"retry":{"attempts":5,"jitter":0.5},"labels":{"k":"v","l":"w"},"expires_at":"2030-01-01T00:00:00Z"}"#;
        let (_, mut spec) = parse::<Submission>(first.as_bytes())
            .unwrap()
            .split()
            .unwrap();
        parse::<TaskPatch>(patch.as_bytes())
            .unwrap()
            .apply(&mut spec)
            .unwrap();
        spec
    }

    #[test]
    fn absent_fields_are_unchanged() {
        assert_eq!(patched("{}"), patched(r#"{"delay":"1s"}"#));
        let spec = patched(r#"{"target":{"http":{"url":"http://b"}}}"#);
        let http = spec.target.http().unwrap();
        assert_eq!(
            (http.url.as_str(), &http.body),
            ("http://b", &Body::Text("t".into()))
        );
    }

    #[test]
    fn null_resets_to_default() {
        let spec = patched(r#"{"retry":null,"labels":{"k":null},"expires_at":null}"#);
        assert_eq!((spec.retry, spec.expires_at), (None, None));
        assert_eq!(spec.labels.keys().collect::<Vec<_>>(), ["l"]);
        assert!(patched(r#"{"labels":null}"#).labels.is_empty());
    }

    #[test]
    fn merges_retry_field_by_field() {
        let retry = patched(r#"{"retry":{"attempts":2,"backoff":{"fixed":"1s"}}}"#).retry();
        assert_eq!((retry.attempts, retry.jitter_milli), (Some(2), Some(500)));
        assert_eq!(retry.backoff, Some(Backoff::Fixed(Span(1_000))));
    }

    #[test]
    fn masked_header_keeps_stored_value() {
        let spec =
            patched(r#"{"target":{"http":{"headers":{"authorization":"***","x":null,"y":"2"}}}}"#);
        let http = spec.target.http().unwrap();
        let headers: Vec<_> = http
            .headers
            .iter()
            .map(|(k, v)| (k.as_str(), v.as_str()))
            .collect();
        assert_eq!(headers, [("authorization", "s"), ("y", "2")]);
    }

    #[test]
    fn drops_secret_headers_when_host_changes() {
        let headers = |patch: &str| {
            let target = format!(r#"{{"target":{{"http":{patch}}}}}"#);
            let headers = patched(&target).target.http().unwrap().headers.clone();
            headers
                .into_iter()
                .map(|(k, v)| format!("{k}: {v}"))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            headers(r#"{"url":"http://a/other"}"#),
            ["authorization: s", "x: 1"]
        );
        assert_eq!(headers(r#"{"url":"http://b"}"#), ["x: 1"]);
        let masked = r#"{"url":"http://b","headers":{"authorization":"***"}}"#;
        assert_eq!(headers(masked), ["x: 1"]);
        let replaced = r#"{"url":"http://b","headers":{"authorization":"t"}}"#;
        assert_eq!(headers(replaced), ["authorization: t", "x: 1"]);
    }

    #[test]
    fn patches_handler_target() {
        let first = r#"{"app":"a","target":{"invoke":"a.b(1)","params":{"n":1},"timeout":"3s"}}"#;
        let spec = || {
            parse::<Submission>(first.as_bytes())
                .unwrap()
                .split()
                .unwrap()
                .1
        };
        let patch =
            |text: &str, spec: &mut Spec| parse::<TaskPatch>(text.as_bytes()).unwrap().apply(spec);
        let mut changed = spec();
        let text = r#"{"target":{"invoke":"a.c","params":null}}"#;
        patch(text, &mut changed).unwrap();
        let Target::Handler(handled) = &changed.target else {
            panic!("expected a handler target")
        };
        assert_eq!((handled.name(), &handled.params), ("a.c", &None));
        assert_eq!(changed.timeout(), Span(3_000));
        let problem = patch(r#"{"target":{"params":[]}}"#, &mut spec()).unwrap_err();
        assert!(
            problem.detail.contains("must be an object"),
            "{}",
            problem.detail
        );
        // Setting one kind of target replaces the other.
        patch(r#"{"target":{"http":{"url":"http://b"}}}"#, &mut changed).unwrap();
        assert_eq!(changed.target.http().unwrap().url, "http://b");
        patch(r#"{"target":{"invoke":"a.c"}}"#, &mut changed).unwrap();
        assert!(changed.target.http().is_none());
        let problem = patch(r#"{"target":{"timeout":"3s"}}"#, &mut patched("{}")).unwrap_err();
        assert!(
            problem.detail.contains("inside `http`"),
            "{}",
            problem.detail
        );
    }

    #[test]
    fn rejects_unknown_fields() {
        assert!(parse::<TaskPatch>(br#"{"stage":"done"}"#).is_err());
        let patch: TaskPatch = parse(br#"{"target":{"http":{"uri":"x"}}}"#).unwrap();
        let problem = patch.apply(&mut patched("{}")).unwrap_err();
        assert!(
            problem.detail.contains("`target.http.uri`"),
            "{}",
            problem.detail
        );
    }
}
