//! `If-Match` preconditions (RFC 9110, 13.1.1) for optimistic concurrency control.
//!
//! The header may list several versions, but a write to the Raft log can be conditional on only
//! one. In that case, the task or schedule is read first, and the listed version that equals its
//! current one is used.

use axum::http::{HeaderMap, HeaderName, header};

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
    [(header::ETAG, version_tag(version.into()))]
}

fn version_tag(version: u64) -> String {
    format!("\"{version}\"")
}

/// The versions that a write to a resource accepts. A missing resource has version 0.
#[derive(Clone, Debug)]
pub enum Precondition {
    Any,
    Exists,
    /// The resource has one of these entity tags.
    Tags(Vec<String>),
}

impl Precondition {
    /// Parses `If-Match` as RFC 9110 defines it.
    pub fn parse(headers: &HeaderMap) -> Result<Precondition, Problem> {
        Ok(match entity_tags(headers)? {
            Some(tags) => Precondition::Tags(tags.into_iter().map(str::to_owned).collect()),
            None if headers.contains_key(header::IF_MATCH) => Precondition::Exists,
            None => Precondition::Any,
        })
    }

    /// Takes the whole first `If-Match` header as one tag, and `*` as no condition.
    pub fn single_tag(headers: &HeaderMap) -> Precondition {
        match headers
            .get(header::IF_MATCH)
            .map(|tag| tag.to_str().unwrap_or_default())
        {
            None | Some("*") => Precondition::Any,
            Some(tag) => Precondition::Tags(vec![tag.to_owned()]),
        }
    }

    /// Accepts the result of [`expected_versions`].
    pub fn versions(versions: Option<Vec<u32>>) -> Precondition {
        versions.map_or(Precondition::Any, |versions| {
            Precondition::Tags(
                versions
                    .into_iter()
                    .map(u64::from)
                    .map(version_tag)
                    .collect(),
            )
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
            Precondition::Tags(tags) => tags.contains(&version_tag(version)),
        };
        if holds {
            Ok(())
        } else {
            Err(Problem::new(kind, detail()))
        }
    }
}

/// Parses `If-Match` as schedule or calendar version numbers, with or without quotes.
pub fn expected_versions(headers: &HeaderMap) -> Result<Option<Vec<u32>>, Problem> {
    let number = |tag: &str| {
        if tag.starts_with("W/") {
            Ok(NO_MATCH.1)
        } else {
            tag.trim_matches('"').parse()
        }
    };
    let read = |tags: Vec<&str>| tags.into_iter().map(number).collect::<Result<_, _>>();
    let to_problem = |_| Problem::malformed("If-Match: expected a version from an ETag, or *");
    entity_tags(headers)?
        .map(read)
        .transpose()
        .map_err(to_problem)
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
