//! Query strings and path segments, read strictly: an unknown or repeated parameter is refused,
//! because a filter that is silently ignored shows the wrong tasks.

use axum::extract::{self, FromRequestParts, Query};
use axum::http::Uri;
use axum::http::request::Parts;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::convert::Infallible;

use super::problem::Problem;
use crate::model::limits::{PAGE_DEFAULT, PAGE_MAX};
use crate::model::{Key, Span, Time};

/// The query parameters of one request.
#[derive(Clone, Debug, Default)]
pub struct Params(BTreeMap<String, String>);

impl Params {
    /// Accepts `allowed` names; one that ends with `.` allows every name that begins with it.
    pub fn read(uri: &Uri, allowed: &[impl AsRef<str>]) -> Result<Params, Problem> {
        let allowed: Vec<&str> = allowed.iter().map(AsRef::as_ref).collect();
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri)
            .map_err(|error| Problem::malformed(error.body_text()))?;
        let mut params = BTreeMap::new();
        for (name, value) in pairs {
            let fits = |a: &&str| *a == name || (a.ends_with('.') && name.starts_with(*a));
            if !allowed.iter().any(fits) {
                let detail = format!(
                    "unknown query parameter {name:?}; known: {}",
                    allowed.join(", ")
                );
                return Err(Problem::invalid(detail));
            }
            if params.insert(name.clone(), value).is_some() {
                return Err(Problem::invalid(format!(
                    "query parameter {name:?} is given twice"
                )));
            }
        }
        Ok(Params(params))
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// The labels that are asked for, as `label.KEY=VALUE`.
    pub fn labels<T: FromIterator<(String, String)>>(&self) -> T {
        let label = |(name, value): (&String, &String)| {
            Some((name.strip_prefix("label.")?.to_owned(), value.clone()))
        };
        self.0.iter().filter_map(label).collect()
    }

    pub fn time(&self, name: &str) -> Result<Option<Time>, Problem> {
        // A `+` that was not percent-encoded comes as a space.
        let mended = |text: &str| {
            let (local, offset) = text.rsplit_once(' ')?;
            Time::parse(&format!("{local}+{offset}")).ok()
        };
        self.parsed(name, |text| {
            Time::parse(text).or_else(|wrong| mended(text).ok_or(wrong))
        })
    }

    pub fn span(&self, name: &str, max: Span) -> Result<Option<Span>, Problem> {
        self.parsed(name, |text| match Span::parse(text)? {
            span if span > max => Err(format!("{span} is longer than {max}")),
            span => Ok(span),
        })
    }

    pub fn number(&self, name: &str, min: usize, max: usize) -> Result<Option<usize>, Problem> {
        self.parsed(name, |text| match text.parse() {
            Ok(number) if (min..=max).contains(&number) => Ok(number),
            _ => Err(format!("{text:?} is not a number from {min} to {max}")),
        })
    }

    /// `?dry_run=true` and its like.
    pub fn flag(&self, name: &str) -> Result<bool, Problem> {
        self.flag_or(name, false)
    }

    /// The same, with what holds if it is not given.
    pub fn flag_or(&self, name: &str, default: bool) -> Result<bool, Problem> {
        let flag = self.parsed(name, |text| match text.parse() {
            Ok(flag) => Ok(flag),
            Err(_) => Err(format!("{text:?} is neither true nor false")),
        })?;
        Ok(flag.unwrap_or(default))
    }

    /// How much one page of a list holds.
    pub fn limit(&self) -> Result<usize, Problem> {
        let limit = self.number("limit", 1, PAGE_MAX)?;
        Ok(limit.unwrap_or(PAGE_DEFAULT))
    }

    /// `?read=local` asks for what this node knows, at once.
    pub fn local_read(&self) -> Result<bool, Problem> {
        let local = self.parsed("read", |text| match text {
            "local" => Ok(true),
            "linear" => Ok(false),
            _ => Err(format!("{text:?} is neither local nor linear")),
        })?;
        Ok(local.unwrap_or(false))
    }

    fn parsed<T>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, Problem> {
        let wrong = |reason| Problem::invalid(format!("`{name}`: {reason}"));
        self.get(name).map(parse).transpose().map_err(wrong)
    }
}

/// Those that were read when the request came in.
impl<S: Sync> FromRequestParts<S> for Params {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Params, Infallible> {
        Ok(parts.extensions.remove().unwrap_or_default())
    }
}

/// The names in a path.
pub struct Path<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Path<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Path<T>, Problem> {
        match extract::Path::from_request_parts(parts, state).await {
            Ok(extract::Path(names)) => Ok(Path(names)),
            Err(error) => Err(Problem::malformed(error.body_text())),
        }
    }
}

/// `{app}/{id}` of a path.
pub struct TaskKey(pub Key);

impl<S: Send + Sync> FromRequestParts<S> for TaskKey {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<TaskKey, Problem> {
        let Path((app, id)) = Path::<(String, String)>::from_request_parts(parts, state).await?;
        Ok(TaskKey(Key::new(&app, &id)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str) -> Result<Params, Problem> {
        Params::read(
            &format!("/x?{query}").parse().unwrap(),
            &["app", "due_from", "wait", "label."],
        )
    }

    #[test]
    fn parameters_are_read_strictly() {
        let params = read("app=shop&label.order=17&due_from=2026-01-01T00:00:00%2B01:00").unwrap();
        assert_eq!(params.get("app"), Some("shop"));
        assert_eq!(
            params.labels::<Vec<_>>(),
            [("order".to_owned(), "17".to_owned())]
        );
        let due = params.time("due_from").unwrap();
        assert!(due.is_some());
        let plain = read("due_from=2026-01-01T00:00:00+01:00").unwrap();
        assert_eq!(plain.time("due_from").unwrap(), due);
        let local = read("due_from=2026-01-01+09:30").unwrap();
        assert!(local.time("due_from").is_err(), "it has no offset");
        for bad in ["ap=1", "app=1&app=2", "stage=done"] {
            assert_eq!(read(bad).unwrap_err().status().as_u16(), 422, "{bad}");
        }
        assert!(
            read("wait=1h")
                .unwrap()
                .span("wait", Span::minutes(1))
                .is_err()
        );
        assert!(read("due_from=x").unwrap().time("due_from").is_err());
        assert!(read("").unwrap().time("due_from").unwrap().is_none());
    }
}
