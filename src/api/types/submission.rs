//! Request types for submitting a task, and their conversion to model types.
//!
//! Unknown fields are rejected: ignoring a misspelt `dleay` would run the task immediately.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

use super::body::{object, optional_object, parse};
use super::problem::Problem;
use super::retry::RetryDto;
use super::target::TargetDto;
use crate::model::{
    Key, NEEDS_DELAY, Next, Placement, Span, Spec, SpecError, Template, Time, When,
};

/// A task to submit. Set at most one of `due_at` and `delay`; with neither, the task is due
/// immediately.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Submission {
    /// The application name: 1–64 characters from `A–Z a–z 0–9 . _ ~ : -`.
    #[schema(example = "shop")]
    pub app: String,
    /// The task ID, which makes the submit idempotent: 1–128 characters from the same set as `app`.
    /// Defaults to a new UUIDv7.
    #[schema(example = "order-17")]
    pub id: Option<String>,
    pub due_at: Option<Time>,
    pub delay: Option<Span>,
    #[serde(deserialize_with = "object")]
    pub target: TargetDto,
    #[serde(default, deserialize_with = "optional_object")]
    pub retry: Option<RetryDto>,
    /// If the receiver responds with 202, how long to wait for it to report the task's outcome; 1 h
    /// by default. With `0s`, a 202 completes the task.
    pub accept_timeout: Option<Span>,
    /// The task becomes dead if no attempt has started by this time.
    pub expires_at: Option<Time>,
    pub labels: Option<BTreeMap<String, String>>,
    /// The rule that selects which node executes the task. Defaults to the rule in the nodes'
    /// settings.
    pub placement: Option<Placement>,
    /// A follow-up task, submitted when this task is done.
    #[serde(default, deserialize_with = "optional_object")]
    pub on_success: Option<Box<TemplateDto>>,
    /// A follow-up task, submitted when this task becomes dead.
    #[serde(default, deserialize_with = "optional_object")]
    pub on_failure: Option<Box<TemplateDto>>,
    /// The ID of the group, in the same application, that waits for this task to finish.
    pub part_of: Option<String>,
    /// Makes this task a group that waits for this many member tasks (see `part_of`). It becomes
    /// due when they have finished, or at its own due time at the latest.
    pub waits_for: Option<u32>,
    /// Whether to replace an existing task with the same ID: `final` if it has finished (done, dead
    /// or cancelled), or `always`.
    pub replace: Option<ReplacePolicy>,
    /// With `"replace": "always"`, limits how far repeated submits postpone the task: it is due at
    /// most this long after the first submit that has not been attempted yet.
    pub max_delay: Option<Span>,
}

/// Replace policy: which existing task with the same ID a submit may replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = Former)]
pub enum ReplacePolicy {
    /// A finished task: done, dead or cancelled.
    Final,
    /// Any task. If it is running, the submit becomes its successor.
    Always,
}

/// A follow-up task, submitted when the preceding task finishes.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[schema(as = NextTask)]
#[serde(deny_unknown_fields)]
pub struct TemplateDto {
    /// The follow-up task's application. Defaults to that of the task that it follows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// The follow-up task's ID. Defaults to the ID of the task that it follows, plus `:done` after
    /// success or `:dead` after failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Delay after the preceding task finishes; none by default.
    pub delay: Option<Span>,
    #[serde(deserialize_with = "object")]
    pub target: TargetDto,
    #[serde(default, deserialize_with = "optional_object")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryDto>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept_timeout: Option<Span>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    #[serde(default, deserialize_with = "optional_object")]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(no_recursion)]
    pub on_success: Option<Box<TemplateDto>>,
    #[serde(default, deserialize_with = "optional_object")]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(no_recursion)]
    pub on_failure: Option<Box<TemplateDto>>,
    /// The ID of the task group that the follow-up task is a member of. Works like `part_of` in a
    /// submitted task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub part_of: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<u32>,
}

impl Submission {
    /// Splits the submission into its due time and its spec (target, retry policy and other
    /// options). The caller must still validate the spec.
    pub fn split(self) -> Result<(When, Spec), Problem> {
        let when = parse_due_time(self.due_at, self.delay)?.unwrap_or(When::Now);
        let spec = Spec {
            target: self.target.into_target()?,
            retry: self.retry.map(RetryDto::into_retry).transpose()?,
            accept_timeout: self.accept_timeout,
            expires_at: self.expires_at,
            labels: self.labels.unwrap_or_default(),
            placement: self.placement,
            next: parse_follow_ups(self.on_success, self.on_failure)?
                .grouped(self.part_of, self.waits_for),
        };
        check_expiry(spec.expires_at, when)?;
        if when == When::Now && spec.next.waits_for.is_some() {
            return Err(SpecError::new("waits_for", NEEDS_DELAY).into());
        }
        Ok((when, spec))
    }
}

/// Validates the body of `POST /v1/tasks` as far as that is possible without a cluster.
pub fn check_submission(body: &[u8]) -> Result<(), Problem> {
    let submission: Submission = parse(body)?;
    Key::new(
        &submission.app,
        submission.id.as_deref().unwrap_or("generated"),
    )?;
    Ok(submission.split()?.1.check()?)
}

/// Converts the follow-up tasks, prefixing the field path of any error with `on_success` or
/// `on_failure`.
pub fn parse_follow_ups(
    on_success: Option<Box<TemplateDto>>,
    on_failure: Option<Box<TemplateDto>>,
) -> Result<Next, SpecError> {
    let convert = |name: &str, template: Option<Box<TemplateDto>>| {
        let prefix_field = |e: SpecError| SpecError::new(&format!("{name}.{}", e.field), e.reason);
        template
            .map(|dto| dto.into_template().map_err(prefix_field))
            .transpose()
    };
    Ok(Next::new(
        convert("on_success", on_success)?,
        convert("on_failure", on_failure)?,
    ))
}

impl TemplateDto {
    fn into_template(self) -> Result<Template, SpecError> {
        let spec = Spec {
            target: self.target.into_target()?,
            retry: self.retry.map(RetryDto::into_retry).transpose()?,
            accept_timeout: self.accept_timeout,
            expires_at: None,
            labels: self.labels,
            placement: self.placement,
            next: parse_follow_ups(self.on_success, self.on_failure)?
                .grouped(self.part_of, self.waits_for),
        };
        Ok(Template {
            app: self.app,
            id: self.id,
            delay: self.delay.unwrap_or_default(),
            spec: spec.encode(),
        })
    }
}

/// Converts `due_at` or `delay` into a due time. Fails if both are set.
pub fn parse_due_time(due_at: Option<Time>, delay: Option<Span>) -> Result<Option<When>, Problem> {
    match (due_at, delay) {
        (Some(_), Some(_)) => Err(Problem::invalid("set either `due_at` or `delay`, not both")),
        (Some(time), None) => Ok(Some(When::At(time))),
        (None, Some(span)) => Ok(Some(When::After(span))),
        (None, None) => Ok(None),
    }
}

/// Rejects a task that would expire before it is due, and so would never run.
///
/// If the task has a relative `delay`, its due time is not known yet and cannot be compared. An
/// `expires_at` of 0 is rejected even then, because some clients send 0 for an unset timestamp.
pub fn check_expiry(expires_at: Option<Time>, when: When) -> Result<(), SpecError> {
    let due = match when {
        When::At(due) => due.max(Time(1)),
        When::Now | When::After(_) => Time(1),
    };
    match expires_at.filter(|end| *end < due) {
        Some(end) => {
            let reason = format!("{end} is before the due time, so the task would never run");
            Err(SpecError::new("expires_at", reason))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::types::retry::BackoffDto;
    use crate::model::{Backoff, Body, Target};

    fn split(text: &str) -> Result<(When, Spec), Problem> {
        crate::api::types::body::parse::<Submission>(text.as_bytes())?.split()
    }

    fn body_of(body: &str) -> Body {
        let text = format!(r#"{{"app":"a","target":{{"http":{{"url":"http://a",{body}}}}}}}"#);
        let spec = split(&text).unwrap().1;
        spec.target.http().unwrap().body.clone()
    }

    #[test]
    fn parses_documented_example() {
        let (when, spec) = split(
            r#"{"app":"shop","id":"order-17","delay":"1h30m","target":{"http":{"method":"PUT",
            "url":"http://127.0.0.1/x","headers":{"a":"b"},"body":{"x": 1.0},"timeout":"10s"}},
            "retry":{"attempts":5,"backoff":{"exponential":{"first":"1s","factor":2,"max":"10m"}},
            "jitter":0.1,"max_age":"1d"},"accept_timeout":"1h","expires_at":4102444800000,
            "labels":{"order":"17"}}"#,
        )
        .unwrap();
        assert_eq!(when, When::After(Span::minutes(90)));
        assert_eq!(spec.check(), Ok(()));
        let retry = spec.retry();
        assert_eq!((retry.attempts, retry.jitter_milli), (Some(5), Some(100)));
        assert_eq!(retry.backoff, Some(Backoff::DEFAULT));
    }

    #[test]
    fn parses_every_backoff_strategy() {
        for (text, backoff) in [
            (r#"{"fixed":"5s"}"#, Backoff::Fixed(Span(5_000))),
            (
                r#"{"list":["1s","1m",3]}"#,
                Backoff::List(vec![Span(1_000), Span(60_000), Span(3)]),
            ),
            (
                r#"{"linear":{"first":"1s","step":"2s","max":"1m"}}"#,
                Backoff::Linear {
                    first: Span(1_000),
                    step: Span(2_000),
                    max: Span(60_000),
                },
            ),
        ] {
            let dto: BackoffDto = serde_json::from_str(text).unwrap();
            assert_eq!(dto.into_backoff().unwrap(), backoff);
        }
        assert!(serde_json::from_str::<BackoffDto>(r#"{"fixed":"5s","list":[]}"#).is_err());
        assert!(
            serde_json::from_str::<BackoffDto>(r#"{"linear":{"first":1,"step":1,"max":1,"x":1}}"#)
                .is_err()
        );
    }

    #[test]
    fn preserves_body_verbatim() {
        assert_eq!(
            body_of(r#""body": { "b":1,  "a":1.50 }"#),
            Body::Json(r#"{ "b":1,  "a":1.50 }"#.into())
        );
        assert_eq!(body_of(r#""body":"tä\n""#), Body::Text("tä\n".into()));
        assert_eq!(
            body_of(r#""body_base64":"AP8=""#),
            Body::Bytes(vec![0, 255])
        );
        assert_eq!(body_of(r#""body":null"#), Body::Empty);
    }

    #[test]
    fn parses_handler_target() {
        let text = r#"{"app":"a","target":{"invoke":"demo.run('x', 2L)","params":{"n": 1},"timeout":"3s"}}"#;
        let (_, spec) = split(text).unwrap();
        assert_eq!(spec.check(), Ok(()));
        assert_eq!(spec.timeout(), Span(3_000));
        let Target::Handler(handled) = spec.target else {
            panic!("expected a handler target")
        };
        assert_eq!(handled.name(), "demo.run");
        assert_eq!(handled.params.as_deref(), Some(r#"{"n": 1}"#));
    }

    #[test]
    fn parses_follow_ups_and_reports_nested_error_path() {
        let target = r#""target":{"http":{"url":"http://a"}}"#;
        let text = format!(
            r#"{{"app":"a",{target},"on_success":{{"delay":"5s",{target},"on_failure":{{"id":"x",{target}}}}}}}"#
        );
        let (_, spec) = split(&text).unwrap();
        assert_eq!(spec.check(), Ok(()));
        let first = spec.next.on_success.as_ref().unwrap();
        assert_eq!((first.delay, &first.id), (Span(5_000), &None));
        let second = Spec::decode(&first.spec).unwrap().next.on_failure.unwrap();
        assert_eq!(second.id.as_deref(), Some("x"));
        assert_eq!(spec.count_targets(), 3);

        let text = format!(
            r#"{{"app":"a",{target},"on_failure":{{{target},"on_success":{{"target":{{}}}}}}}}"#
        );
        let problem = split(&text).unwrap_err();
        assert!(
            problem.detail.starts_with("`on_failure.on_success.target`"),
            "{}",
            problem.detail
        );
    }

    #[test]
    fn rejects_conflicting_or_invalid_fields() {
        for bad in [
            r#"{"app":"a","target":{}}"#,
            r#"{"app":"a","target":{"invoke":"a.b","http":{"url":"http://a"}}}"#,
            r#"{"app":"a","target":{"timeout":"3s","http":{"url":"http://a"}}}"#,
            r#"{"app":"a","target":{"invoke":"a.b","params":[1]}}"#,
            r#"{"app":"a","due_at":1893456000000,"delay":1,"target":{"http":{"url":"http://a"}}}"#,
            r#"{"app":"a","due_at":1893456000000,"expires_at":"2029-12-31T23:59:59Z","target":{"http":{"url":"http://a"}}}"#,
            r#"{"app":"a","expires_at":0,"target":{"http":{"url":"http://a"}}}"#,
            r#"{"app":"a","target":{"http":{"url":"http://a","body":1,"body_base64":""}}}"#,
            r#"{"app":"a","target":{"http":{"url":"http://a","body_base64":"?"}}}"#,
            r#"{"app":"a","target":{"http":{"url":"http://a","body":"\ud800"}}}"#,
            r#"{"app":"a","target":{"http":{"url":"http://a"}},"retry":{"jitter":1e300}}"#,
            r#"{"app":"a","target":{"http":{"url":"http://a"}},"retry":{"jitter":-1}}"#,
        ] {
            let problem = split(bad).unwrap_err();
            assert!([400, 422].contains(&problem.status().as_u16()), "{bad}");
        }
    }
}
