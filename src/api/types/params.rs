//! Strict parsing of query strings and path parameters. Unknown or repeated parameters are
//! rejected, because a silently ignored filter would return the wrong tasks.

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
    /// Parses the query string, accepting only `allowed` names. An entry that ends with `.` matches
    /// as a prefix.
    pub fn read(uri: &Uri, allowed: &[impl AsRef<str>]) -> Result<Params, Problem> {
        let allowed: Vec<&str> = allowed.iter().map(AsRef::as_ref).collect();
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri)
            .map_err(|error| Problem::malformed(error.body_text()))?;
        let mut params = BTreeMap::new();
        for (name, value) in pairs {
            let matches_name = |a: &&str| *a == name || (a.ends_with('.') && name.starts_with(*a));
            if !allowed.iter().any(matches_name) {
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

    /// Returns the label filters, given as `label.KEY=VALUE`.
    pub fn labels<T: FromIterator<(String, String)>>(&self) -> T {
        let label = |(name, value): (&String, &String)| {
            Some((name.strip_prefix("label.")?.to_owned(), value.clone()))
        };
        self.0.iter().filter_map(label).collect()
    }

    pub fn time(&self, name: &str) -> Result<Option<Time>, Problem> {
        // If a client does not percent-encode the `+` of a UTC offset, it arrives as a space. Try
        // again with the `+` restored.
        let with_plus_restored = |text: &str| {
            let (local, offset) = text.rsplit_once(' ')?;
            Time::parse(&format!("{local}+{offset}")).ok()
        };
        self.parsed(name, |text| {
            Time::parse(text).or_else(|error| with_plus_restored(text).ok_or(error))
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

    /// Parses a boolean parameter such as `?dry_run=true`. Defaults to false.
    pub fn flag(&self, name: &str) -> Result<bool, Problem> {
        self.flag_or(name, false)
    }

    /// Parses a boolean parameter, returning `default` if it is absent.
    pub fn flag_or(&self, name: &str, default: bool) -> Result<bool, Problem> {
        let flag = self.parsed(name, |text| match text.parse() {
            Ok(flag) => Ok(flag),
            Err(_) => Err(format!("{text:?} is neither true nor false")),
        })?;
        Ok(flag.unwrap_or(default))
    }

    /// Returns the page size from `?limit=`, or the default.
    pub fn limit(&self) -> Result<usize, Problem> {
        let limit = self.number("limit", 1, PAGE_MAX)?;
        Ok(limit.unwrap_or(PAGE_DEFAULT))
    }

    /// Returns whether `?read=local` requests a possibly stale local read instead of a linearizable
    /// one.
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
        let to_problem = |reason| Problem::invalid(format!("`{name}`: {reason}"));
        self.get(name).map(parse).transpose().map_err(to_problem)
    }
}

/// Extracts the parameters that the middleware has already parsed and validated.
impl<S: Sync> FromRequestParts<S> for Params {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Params, Infallible> {
        Ok(parts.extensions.remove().unwrap_or_default())
    }
}

/// Extractor for path parameters that rejects with a `Problem`.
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

/// Extractor for the `{app}/{id}` path parameters of a task.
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
    fn parses_parameters_strictly() {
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
