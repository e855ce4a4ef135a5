//! `If-Match` preconditions (RFC 9110, 13.1.1) for optimistic concurrency control.
//!
//! The header may list several versions, but a write to the Raft log can be conditional on only
//! one. In that case, the task or schedule is read first, and the listed version that equals its
//! current one is used.

use axum::http::{HeaderMap, HeaderName, header};
use std::str::FromStr;

use super::ApiState;
use crate::api::types::problem::{Kind, Problem};
use crate::model::{IfMatch, Key, Seq, SubmitCondition, Task};

/// A version that never matches any task or schedule.
const NO_MATCH: (Seq, u32) = (Seq(u64::MAX), u32::MAX);

/// Returns the entity tags of all `If-Match` headers, or `None` if any version is acceptable.
pub fn entity_tags(headers: &HeaderMap) -> Result<Option<Vec<&str>>, Problem> {
    let mut tags = Vec::new();
    for value in headers.get_all(header::IF_MATCH) {
        let text = value.to_str().unwrap_or_default();
        tags.extend(text.split(',').map(str::trim).filter(|tag| !tag.is_empty()));
    }
    match tags[..] {
        _ if !headers.contains_key(header::IF_MATCH) => Ok(None),
        ["*"] => Ok(None),
        [] => Err(Problem::malformed("If-Match: expected an entity tag or *")),
        _ if tags.contains(&"*") => Err(Problem::malformed(
            "If-Match: * cannot be combined with entity tags",
        )),
        _ => Ok(Some(tags)),
    }
}

/// Parses the `If-Match` of a submit, which names one version or `*`.
pub fn submit_condition(headers: &HeaderMap) -> Result<SubmitCondition, Problem> {
    match entity_tags(headers)?.as_deref() {
        None => Ok(SubmitCondition::Exists),
        Some([tag]) => {
            let (seq, version) = Task::parse_etag(tag).unwrap_or(NO_MATCH);
            Ok(SubmitCondition::Version(seq, version))
        }
        Some(_) => Err(Problem::malformed(
            "If-Match: a submit takes one entity tag, or *",
        )),
    }
}

/// Returns the `ETag` header of a resource with a version number.
pub fn etag_header(version: impl Into<u64>) -> [(HeaderName, String); 1] {
    [(header::ETAG, format!("\"{}\"", version.into()))]
}

/// Parses a version's entity tag, with or without quotes. A weak tag names no version.
fn parse_version<T: FromStr>(tag: &str) -> Option<T> {
    tag.trim_matches('"').parse().ok()
}

/// The versions that a write to a resource accepts. A missing resource has version 0.
#[derive(Clone, Debug)]
pub enum Precondition {
    Any,
    Exists,
    /// The resource has one of these versions.
    Versions(Vec<u64>),
}

impl Precondition {
    /// Parses `If-Match`. An entity tag that names no version matches nothing.
    pub fn parse(headers: &HeaderMap) -> Result<Precondition, Problem> {
        if !headers.contains_key(header::IF_MATCH) {
            return Ok(Precondition::Any);
        }
        if headers
            .get_all(header::IF_MATCH)
            .iter()
            .any(|value| value == "*")
        {
            return Ok(Precondition::Exists);
        }

        Ok(match entity_tags(headers)? {
            Some(tags) => {
                Precondition::Versions(tags.into_iter().filter_map(parse_version).collect())
            }
            None => Precondition::Exists,
        })
    }

    /// Accepts the result of [`expected_versions`].
    pub fn versions(versions: Option<Vec<u32>>) -> Precondition {
        versions.map_or(Precondition::Any, |versions| {
            Precondition::Versions(versions.into_iter().map(u64::from).collect())
        })
    }

    /// Fails with `kind` and the message from `detail` unless `version` is accepted.
    pub fn check(
        &self,
        version: u64,
        kind: Kind,
        detail: impl FnOnce() -> String,
    ) -> Result<(), Problem> {
        let holds = match self {
            Precondition::Any => true,
            Precondition::Exists => version > 0,
            Precondition::Versions(versions) => versions.contains(&version),
        };
        if holds {
            Ok(())
        } else {
            Err(Problem::new(kind, detail()))
        }
    }
}

/// Parses `If-Match` for a schedule or calendar, whose routes reject a tag that is not a number.
pub fn expected_versions(headers: &HeaderMap) -> Result<Option<Vec<u32>>, Problem> {
    let Some(tags) = entity_tags(headers)? else {
        return Ok(None);
    };

    let parse = |tag: &str| match parse_version(tag) {
        Some(version) => Ok(version),
        None if tag.starts_with("W/") => Ok(NO_MATCH.1),
        None => Err(Problem::malformed(
            "If-Match: expected a version from an ETag, or *",
        )),
    };
    tags.into_iter()
        .map(parse)
        .collect::<Result<_, _>>()
        .map(Some)
}

impl ApiState {
    /// Returns the version that the task must have according to the `If-Match` header. An invalid
    /// or weak entity tag yields a version that never matches.
    pub(crate) async fn expected_task_version(
        &self,
        headers: &HeaderMap,
        key: &Key,
    ) -> Result<IfMatch, Problem> {
        let Some(tags) = entity_tags(headers)? else {
            return Ok(None);
        };
        let mut versions = tags
            .into_iter()
            .map(|tag| Task::parse_etag(tag).unwrap_or(NO_MATCH));
        if versions.len() == 1 {
            return Ok(versions.next());
        }
        let task = self.task(key, false).await?;
        Ok(versions
            .find(|version| *version == (task.seq, task.version))
            .or(Some(NO_MATCH)))
    }

    /// Returns the version that the schedule must have according to the `If-Match` header, or
    /// `None` if any version is acceptable.
    pub(crate) async fn expected_schedule_version(
        &self,
        headers: &HeaderMap,
        id: &str,
    ) -> Result<Option<u32>, Problem> {
        let Some(versions) = expected_versions(headers)? else {
            return Ok(None);
        };
        if let [version] = versions[..] {
            return Ok(Some(version));
        }
        let schedule = self.schedule(id, false).await?;
        let current = schedule.version().map(|version| version.number);
        Ok(current
            .filter(|current| versions.contains(current))
            .or(Some(NO_MATCH.1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_lists_and_repeated_headers() {
        let read = |values: &[&str]| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(header::IF_MATCH, value.parse().unwrap());
            }
            entity_tags(&headers).map(|tags| tags.map(|tags| tags.join(" ")))
        };
        assert_eq!(read(&[]).unwrap(), None);
        assert_eq!(read(&[" * "]).unwrap(), None);
        assert_eq!(read(&["\"7-2\""]).unwrap().unwrap(), "\"7-2\"");
        let two = read(&["\"7-2\", W/\"7-3\",", "\"7-4\""]).unwrap().unwrap();
        assert_eq!(two, "\"7-2\" W/\"7-3\" \"7-4\"");
        for bad in ["\"7-2\", *", "", " , "] {
            assert_eq!(read(&[bad]).unwrap_err().status().as_u16(), 400, "{bad}");
        }
    }
}
