//! JSON Merge Patch (RFC 7396) on raw JSON text. Values that the patch does not mention are
//! preserved byte for byte, including number formatting and field order.
//!
//! Setting one of several mutually exclusive fields (`http` and `invoke`, `fixed` and
//! `exponential`) removes the others.

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;

use super::problem::Problem;

/// Maximum nesting depth of merged objects.
const DEPTH_MAX: usize = 128;

/// The kind of object being merged. Determines which fields are replaced whole and which are
/// mutually exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeScope {
    /// The top level of a task. A patch replaces a task's HTTP body and handler parameters
    /// entirely, whereas it merges into those of a schedule.
    Task,
    TaskTarget,
    TaskHttp,
    Schedule,
    Target,
    Http,
    Retry,
    Backoff,
    /// Arbitrary user data, with no special rules.
    Any,
}

impl MergeScope {
    /// Returns which merge rules apply inside the field `name`, or `None` if a patch replaces that
    /// field entirely instead of merging into it.
    fn field_scope(self, name: &str) -> Option<MergeScope> {
        Some(match (self, name) {
            (MergeScope::TaskTarget, "params" | "payload") | (MergeScope::TaskHttp, "body") => {
                return None;
            }
            (MergeScope::Task | MergeScope::Schedule, "placement") => return None,
            (MergeScope::Task | MergeScope::Schedule, "retry") => MergeScope::Retry,
            (MergeScope::Task, "target") => MergeScope::TaskTarget,
            (MergeScope::TaskTarget, "http") => MergeScope::TaskHttp,
            (MergeScope::Schedule, "on_success" | "on_failure") => MergeScope::Schedule,
            (MergeScope::Schedule, "target") => MergeScope::Target,
            (MergeScope::Target, "http") => MergeScope::Http,
            (MergeScope::Retry, "backoff") => MergeScope::Backoff,
            _ => MergeScope::Any,
        })
    }

    /// Returns whether the field is required. A `null` in a patch leaves such a field unchanged
    /// instead of removing it, because some clients send `null` for every field that they do not
    /// set.
    fn is_required(self, name: &str) -> bool {
        matches!(
            (self, name),
            (MergeScope::Task, "target")
                | (MergeScope::TaskTarget, "invoke" | "queue")
                | (MergeScope::TaskHttp, "url")
        )
    }

    /// Returns the fields to remove when `name` is set.
    fn exclusive_with(self, name: &str) -> &'static [&'static str] {
        match (self, name) {
            (MergeScope::TaskTarget | MergeScope::Target, "http") => &[
                "invoke", "url", "headers", "params", "timeout", "queue", "key", "priority",
                "payload",
            ],
            (MergeScope::TaskTarget | MergeScope::Target, "invoke") => &["http", "payload"],
            (MergeScope::TaskTarget | MergeScope::Target, "queue") => &["http", "url", "headers"],
            (MergeScope::TaskHttp | MergeScope::Http, "body") => &["body_base64"],
            (MergeScope::TaskHttp | MergeScope::Http, "body_base64") => &["body"],
            (MergeScope::Backoff, "fixed") => &["exponential", "linear", "list"],
            (MergeScope::Backoff, "exponential") => &["fixed", "linear", "list"],
            (MergeScope::Backoff, "linear") => &["exponential", "fixed", "list"],
            (MergeScope::Backoff, "list") => &["exponential", "fixed", "linear"],
            _ => &[],
        }
    }
}

/// The fields of a JSON object, with names and values kept as raw text.
#[derive(Default)]
pub struct RawObject<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl<'de: 'a, 'a> Deserialize<'de> for RawObject<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RawObject<'a>, D::Error> {
        struct FieldVisitor;
        impl<'de> Visitor<'de> for FieldVisitor {
            type Value = RawObject<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<RawObject<'de>, A::Error> {
                let mut fields = Vec::new();
                while let Some((name, value)) = map.next_entry::<&RawValue, &RawValue>()? {
                    fields.push((name.get().into(), value.get().into()));
                }
                Ok(RawObject(fields))
            }
        }
        deserializer.deserialize_map(FieldVisitor)
    }
}

impl<'a> RawObject<'a> {
    /// Parses a JSON object.
    ///
    /// # Errors
    /// Fails if `text` is not a JSON object.
    pub fn read(text: &'a str) -> Result<RawObject<'a>, Problem> {
        let to_problem = |e| Problem::malformed(format!("not a JSON object: {e}"));
        serde_json::from_str(text).map_err(to_problem)
    }

    /// Removes all fields whose value is null.
    pub fn without_nulls(mut self) -> RawObject<'a> {
        self.0.retain(|(_, value)| value != "null");
        self
    }

    /// Returns the raw JSON value of a field.
    pub fn get(&self, name: &str) -> Option<&str> {
        let found = self
            .0
            .iter()
            .rev()
            .find(|(existing, _)| name_matches(existing, name));
        found.map(|(_, value)| &**value)
    }

    /// Sets a field to the raw JSON `value`. `name` must not need escaping.
    pub fn put(&mut self, name: &str, value: String) {
        self.set(format!("\"{name}\"").into(), name, value.into());
    }

    /// Removes a field, if it exists.
    pub fn remove(&mut self, name: &str) {
        self.0.retain(|(existing, _)| !name_matches(existing, name));
    }

    /// Replaces the field in place, or appends it if it does not exist.
    fn set(&mut self, raw_name: Cow<'a, str>, name: &str, value: Cow<'a, str>) {
        let at = self
            .0
            .iter()
            .position(|(existing, _)| name_matches(existing, name));
        self.remove(name);
        let at = at.unwrap_or(self.0.len()).min(self.0.len());
        self.0.insert(at, (raw_name, value));
    }
}

impl fmt::Display for RawObject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (n, (name, value)) in self.0.iter().enumerate() {
            let comma = if n > 0 { "," } else { "" };
            write!(f, "{comma}{name}:{value}")?;
        }
        f.write_str("}")
    }
}

/// Unquotes and unescapes a field name. A name that is not a valid string is returned unchanged.
fn unquote(raw_name: &str) -> Cow<'_, str> {
    match serde_json::from_str(raw_name) {
        Ok(name) => Cow::Owned(name),
        Err(_) => Cow::Borrowed(raw_name),
    }
}

fn name_matches(raw_name: &str, name: &str) -> bool {
    if raw_name.contains('\\') {
        unquote(raw_name) == name
    } else {
        raw_name.get(1..raw_name.len() - 1) == Some(name)
    }
}

/// Applies the merge patch `patch` to `onto` and returns the result.
///
/// # Errors
/// Fails if either is invalid JSON, or if the patch is nested too deeply.
pub fn merge(onto: &str, patch: &str, scope: MergeScope) -> Result<String, Problem> {
    merge_value(Some(onto), patch, scope, DEPTH_MAX).map(Cow::into_owned)
}

fn merge_value<'a>(
    onto: Option<&str>,
    patch: &'a str,
    scope: MergeScope,
    depth: usize,
) -> Result<Cow<'a, str>, Problem> {
    let is_object = |text: &str| text.trim_start().starts_with('{');
    if !is_object(patch) {
        return Ok(patch.into());
    }
    if depth == 0 {
        let text = format!(
            "the patch is nested more than {DEPTH_MAX} levels deep; send the whole resource with \
             PUT"
        );
        return Err(Problem::invalid(text));
    }
    let onto = onto.filter(|text| is_object(text)).unwrap_or("{}");
    let mut fields = RawObject::read(onto)?;
    let patch = RawObject::read(patch)?;
    for (name, _) in patch.0.iter().filter(|(_, value)| value != "null") {
        let others = scope.exclusive_with(&unquote(name)).iter();
        others.for_each(|other| fields.remove(other));
    }
    for (raw_name, value) in patch.0 {
        let name = unquote(&raw_name).into_owned();
        if value == "null" {
            if !scope.is_required(&name) {
                fields.remove(&name);
            }
            continue;
        }
        let value = match scope.field_scope(&name) {
            Some(inner) => merge_value(fields.get(&name), &value, inner, depth - 1)?.into_owned(),
            None => value.into_owned(),
        };
        fields.set(raw_name.into_owned().into(), &name, value.into());
    }
    Ok(fields.to_string().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(scope: MergeScope, onto: &str, patch: &str) -> String {
        merge(onto, patch, scope).unwrap()
    }

    /// The examples of RFC 7396, appendix A.
    #[test]
    fn matches_rfc_7396_examples() {
        for (onto, patch, result) in [
            (r#"{"a":"b"}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
            (r#"{"a":"b"}"#, r#"{"b":"c"}"#, r#"{"a":"b","b":"c"}"#),
            (r#"{"a":"b"}"#, r#"{"a":null}"#, "{}"),
            (r#"{"a":"b","b":"c"}"#, r#"{"a":null}"#, r#"{"b":"c"}"#),
            (r#"{"a":["b"]}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
            (r#"{"a":"c"}"#, r#"{"a":["b"]}"#, r#"{"a":["b"]}"#),
            (
                r#"{"a":{"b":"c"}}"#,
                r#"{"a":{"b":"d","c":null}}"#,
                r#"{"a":{"b":"d"}}"#,
            ),
            (r#"{"a":[{"b":"c"}]}"#, r#"{"a":[1]}"#, r#"{"a":[1]}"#),
            (r#"["a","b"]"#, r#"["c","d"]"#, r#"["c","d"]"#),
            (r#"{"a":"b"}"#, r#"["c"]"#, r#"["c"]"#),
            (r#"{"a":"foo"}"#, "null", "null"),
            (r#"{"a":"foo"}"#, r#""bar""#, r#""bar""#),
            (r#"{"e":null}"#, r#"{"a":1}"#, r#"{"e":null,"a":1}"#),
            ("[1,2]", r#"{"a":"b","c":null}"#, r#"{"a":"b"}"#),
            ("{}", r#"{"a":{"bb":{"ccc":null}}}"#, r#"{"a":{"bb":{}}}"#),
        ] {
            assert_eq!(
                apply(MergeScope::Any, onto, patch),
                result,
                "{onto} {patch}"
            );
        }
    }

    #[test]
    fn preserves_unpatched_fields_verbatim() {
        let kept =
            r#""n":12345678901234567890123,"m":10.00,"b":"\ud83d","a":1e400,"\ud83d":{ "x" : 1}"#;
        let onto = format!(r#"{{{kept},"o":1}}"#);
        assert_eq!(
            apply(MergeScope::Any, &onto, r#"{"\u006f":{"y":2.50}}"#),
            format!(r#"{{{kept},"\u006f":{{"y":2.50}}}}"#)
        );
        let deep = format!("{}1{}", "[".repeat(9_000), "]".repeat(9_000));
        let onto = format!(r#"{{"deep":{deep}}}"#);
        assert_eq!(
            apply(MergeScope::Any, &onto, r#"{"a":1}"#),
            format!(r#"{{"deep":{deep},"a":1}}"#)
        );
        let deep = format!("{}1{}", r#"{"a":"#.repeat(9_000), "}".repeat(9_000));
        let problem = merge("{}", &deep, MergeScope::Any).unwrap_err();
        assert!(
            problem.detail.contains("128 levels deep"),
            "{}",
            problem.detail
        );
    }

    #[test]
    fn setting_exclusive_field_removes_alternatives() {
        let backoff =
            r#"{"retry":{"attempts":5,"backoff":{"exponential":{"first":"1s","max":"1m"}}}}"#;
        for (patch, result) in [
            (r#"{"fixed":"5s"}"#, r#"{"fixed":"5s"}"#),
            (
                r#"{"exponential":{"max":"2m"}}"#,
                r#"{"exponential":{"first":"1s","max":"2m"}}"#,
            ),
        ] {
            let patch = format!(r#"{{"retry":{{"backoff":{patch}}}}}"#);
            let result = format!(r#"{{"retry":{{"attempts":5,"backoff":{result}}}}}"#);
            assert_eq!(apply(MergeScope::Task, backoff, &patch), result);
            assert_eq!(apply(MergeScope::Schedule, backoff, &patch), result);
        }
        let http = r#"{"target":{"http":{"url":"http://a","body":{"a":1}}}}"#;
        let invoke = r#"{"target":{"invoke":"a.b"}}"#;
        for scope in [MergeScope::Task, MergeScope::Schedule] {
            assert_eq!(apply(scope, http, invoke), invoke);
            assert_eq!(apply(scope, invoke, http), http);
            let bytes = r#"{"target":{"http":{"body_base64":"AA=="}}}"#;
            let result = r#"{"target":{"http":{"url":"http://a","body_base64":"AA=="}}}"#;
            assert_eq!(apply(scope, http, bytes), result);
        }
        let unset = r#"{"target":{"http":{"url":null}}}"#;
        assert_eq!(
            apply(MergeScope::Task, http, unset),
            http,
            "null must not remove a required field"
        );
        let body = r#"{"target":{"http":{"body":{"b":null}}}}"#;
        assert!(apply(MergeScope::Task, http, body).contains(r#""body":{"b":null}"#));
        assert!(apply(MergeScope::Schedule, http, body).contains(r#""body":{"a":1}"#));
        // `http` and `invoke` exclude each other in a target, but inside user data such as `params`
        // they are ordinary names, and both must be kept.
        let params = r#"{"params":{"http":1,"invoke":2}}"#;
        assert_eq!(
            apply(MergeScope::Schedule, params, r#"{"params":{"http":3}}"#),
            r#"{"params":{"http":3,"invoke":2}}"#
        );
    }
}
