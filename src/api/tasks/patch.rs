//! A change of a task: a merge patch (RFC 7396). What is absent stays as it is, `null` goes back to the
//! default, objects are merged; a body is replaced as a whole.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use utoipa::ToSchema;

use super::patch_schema::TargetPatch;
use crate::api::base::body::{self, maybe_object, object};
use crate::api::base::dto::{RetryDto, when};
use crate::api::base::hidden::unmask;
use crate::api::base::merge::{Members, Part, merge};
use crate::api::base::problem::{Kind, Problem};
use crate::api::base::target::{HttpDto, TargetDto};
use crate::api::base::view;
use crate::model::{Placement, Retry, Span, Spec, Target, Time, When};

/// Keeps `null`, which means another thing than nothing.
fn raw<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::deserialize(deserializer).map(Some)
}

/// The members to change.
#[derive(Clone, Debug, Default, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Patch {
    #[serde(skip_serializing_if = "Option::is_none")]
    due_at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay: Option<Span>,
    /// Merged into the target, as of a new task. `http` takes the place of `invoke`, and the other way
    /// round.
    #[serde(deserialize_with = "raw", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<TargetPatch>)]
    target: Option<Box<RawValue>>,
    /// Merged likewise; one `backoff` takes the place of another.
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

/// What a patch is merged into: what the task was given, without defaults.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Given {
    #[serde(deserialize_with = "object")]
    target: TargetDto,
    #[serde(default, deserialize_with = "maybe_object")]
    retry: Option<RetryDto>,
    accept_timeout: Option<Span>,
    expires_at: Option<Time>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    placement: Option<Placement>,
}

impl Patch {
    /// The new instant, if it changes.
    pub fn when(&self) -> Result<Option<When>, Problem> {
        when(self.due_at, self.delay)
    }

    /// Whether more than the instant changes.
    pub fn touches_spec(&self) -> bool {
        self.target.is_some()
            || self.retry.is_some()
            || self.accept_timeout.is_some()
            || self.expires_at.is_some()
            || self.labels.is_some()
            || self.placement.is_some()
    }

    /// The spec with the members changed, unchecked.
    pub fn apply(self, spec: &mut Spec) -> Result<(), Problem> {
        let fault = |_| Problem::new(Kind::Fault, "the stored task cannot be read");
        let now = serde_json::to_string(&Given::of(spec)?).map_err(fault)?;
        let now = Members::read(&now)?.given().to_string();
        // The due time is not part of the spec.
        let patch = Patch {
            due_at: None,
            delay: None,
            ..self
        };
        let patch = serde_json::to_string(&patch).map_err(fault)?;
        let given: Given = body::parse(merge(&now, &patch, Part::Task)?.as_bytes())?;
        let mut new = Spec {
            target: given.target.into_target()?,
            retry: given.retry.map(RetryDto::into_retry).transpose()?,
            accept_timeout: given.accept_timeout,
            expires_at: given.expires_at,
            labels: given.labels,
            placement: given.placement,
            next: spec.next.clone(),
        };
        unmask(&mut new, spec);
        if let (Target::Handler(new), Target::Handler(old)) = (&mut new.target, &spec.target) {
            new.run_of = old.run_of.clone();
        }
        if let (Target::Queue(new), Target::Queue(old)) = (&mut new.target, &spec.target) {
            (new.run_of, new.trace) = (old.run_of.clone(), old.trace.clone());
        }
        *spec = new;
        Ok(())
    }
}

impl Given {
    fn of(spec: &Spec) -> Result<Given, Problem> {
        let target = match &spec.target {
            Target::Http(http) => TargetDto {
                http: Some(HttpDto {
                    method: http.method.clone(),
                    timeout: http.timeout,
                    ..view::http(http.clone())?
                }),
                ..TargetDto::default()
            },
            Target::Handler(handled) => TargetDto {
                timeout: handled.timeout,
                ..view::target(spec.target.clone())?
            },
            Target::Queue(work) => TargetDto {
                timeout: work.timeout,
                ..view::target(spec.target.clone())?
            },
        };
        Ok(Given {
            target,
            retry: spec.retry.as_ref().map(given),
            accept_timeout: spec.accept_timeout,
            expires_at: spec.expires_at,
            labels: spec.labels.clone(),
            placement: spec.placement.clone(),
        })
    }
}

fn given(retry: &Retry) -> RetryDto {
    let shown = view::retry(retry);
    RetryDto {
        attempts: retry.attempts,
        backoff: shown.backoff.filter(|_| retry.backoff.is_some()),
        jitter: shown.jitter.filter(|_| retry.jitter_milli.is_some()),
        max_age: retry.max_age,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::base::body::parse;
    use crate::api::base::dto::Submission;
    use crate::model::{Backoff, Body};

    fn patched(patch: &str) -> Spec {
        let first = r#"{"app":"a","target":{"http":{"url":"http://a","headers":{"authorization":"s","x":"1"},
            "body":"t"}},"retry":{"attempts":5,"jitter":0.5},"labels":{"k":"v","l":"w"},"expires_at":"2030-01-01T00:00:00Z"}"#;
        let (_, mut spec) = parse::<Submission>(first.as_bytes())
            .unwrap()
            .split()
            .unwrap();
        parse::<Patch>(patch.as_bytes())
            .unwrap()
            .apply(&mut spec)
            .unwrap();
        spec
    }

    #[test]
    fn what_is_absent_stays() {
        assert_eq!(patched("{}"), patched(r#"{"delay":"1s"}"#));
        let spec = patched(r#"{"target":{"http":{"url":"http://b"}}}"#);
        let http = spec.target.http().unwrap();
        assert_eq!(
            (http.url.as_str(), &http.body),
            ("http://b", &Body::Text("t".into()))
        );
    }

    #[test]
    fn null_goes_back_to_the_default() {
        let spec = patched(r#"{"retry":null,"labels":{"k":null},"expires_at":null}"#);
        assert_eq!((spec.retry, spec.expires_at), (None, None));
        assert_eq!(spec.labels.keys().collect::<Vec<_>>(), ["l"]);
        assert!(patched(r#"{"labels":null}"#).labels.is_empty());
    }

    #[test]
    fn retry_is_merged_member_by_member() {
        let retry = patched(r#"{"retry":{"attempts":2,"backoff":{"fixed":"1s"}}}"#).retry();
        assert_eq!((retry.attempts, retry.jitter_milli), (Some(2), Some(500)));
        assert_eq!(retry.backoff, Some(Backoff::Fixed(Span(1_000))));
    }

    #[test]
    fn a_masked_value_means_what_it_hides() {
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
    fn what_is_hidden_does_not_go_to_another_host() {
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
        let back = r#"{"url":"http://b","headers":{"authorization":"***"}}"#;
        assert_eq!(headers(back), ["x: 1"]);
        let anew = r#"{"url":"http://b","headers":{"authorization":"t"}}"#;
        assert_eq!(headers(anew), ["authorization: t", "x: 1"]);
    }

    #[test]
    fn a_handlers_call_is_changed_and_stays_one() {
        let first = r#"{"app":"a","target":{"invoke":"a.b(1)","params":{"n":1},"timeout":"3s"}}"#;
        let spec = || {
            parse::<Submission>(first.as_bytes())
                .unwrap()
                .split()
                .unwrap()
                .1
        };
        let patch =
            |text: &str, spec: &mut Spec| parse::<Patch>(text.as_bytes()).unwrap().apply(spec);
        let mut changed = spec();
        let text = r#"{"target":{"invoke":"a.c","params":null}}"#;
        patch(text, &mut changed).unwrap();
        let Target::Handler(handled) = &changed.target else {
            panic!("a handler")
        };
        assert_eq!((handled.name(), &handled.params), ("a.c", &None));
        assert_eq!(changed.timeout(), Span(3_000));
        let problem = patch(r#"{"target":{"params":[]}}"#, &mut spec()).unwrap_err();
        assert!(
            problem.detail.contains("is an object"),
            "{}",
            problem.detail
        );
        // The one takes the place of the other.
        patch(r#"{"target":{"http":{"url":"http://b"}}}"#, &mut changed).unwrap();
        assert_eq!(changed.target.http().unwrap().url, "http://b");
        patch(r#"{"target":{"invoke":"a.c"}}"#, &mut changed).unwrap();
        assert!(changed.target.http().is_none());
        let problem = patch(r#"{"target":{"timeout":"3s"}}"#, &mut patched("{}")).unwrap_err();
        assert!(
            problem.detail.contains("within `http`"),
            "{}",
            problem.detail
        );
    }

    #[test]
    fn unknown_members_are_refused() {
        assert!(parse::<Patch>(br#"{"stage":"done"}"#).is_err());
        let patch: Patch = parse(br#"{"target":{"http":{"uri":"x"}}}"#).unwrap();
        let problem = patch.apply(&mut patched("{}")).unwrap_err();
        assert!(
            problem.detail.contains("`target.http.uri`"),
            "{}",
            problem.detail
        );
    }
}
