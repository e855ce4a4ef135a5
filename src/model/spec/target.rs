//! Task targets: an HTTP request, an embedded handler or a worker queue.

use bincode::{Decode, Encode};
use serde::Serialize;

use super::SpecError;
use super::http::Http;
use super::invoke::Invoke;
use super::run_of::RunOf;
use super::timeout::check_timeout;
use super::work::Work;
use crate::model::primitives::limits::TIMEOUT_DEFAULT;
use crate::model::primitives::span::Span;

/// The action to perform when a task is due.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    Http(Http),
    Handler(Handled),
    /// The task is put in a queue for a worker to fetch.
    Queue(Work),
}

impl Target {
    /// Returns the HTTP request, if this is an HTTP target.
    pub fn http(&self) -> Option<&Http> {
        match self {
            Target::Http(http) => Some(http),
            _ => None,
        }
    }

    /// Returns the handler name, if this is a handler target.
    pub fn handler(&self) -> Option<&str> {
        match self {
            Target::Handler(handled) => Some(handled.name()),
            _ => None,
        }
    }

    /// Returns the work item, if this is a queue target.
    pub fn work(&self) -> Option<&Work> {
        match self {
            Target::Queue(work) => Some(work),
            _ => None,
        }
    }

    /// Returns the timeout of one attempt.
    pub fn timeout(&self) -> Span {
        let given = match self {
            Target::Http(http) => http.timeout,
            Target::Handler(handled) => handled.timeout,
            Target::Queue(work) => return work.timeout(),
        };
        given.unwrap_or(TIMEOUT_DEFAULT)
    }

    /// Validates the target and returns its parsed URL, if it has one.
    pub(super) fn check(&self) -> Result<Option<http::Uri>, SpecError> {
        match self {
            Target::Http(http) => http.check().map(Some),
            Target::Handler(handled) => handled.check().map(|()| None),
            Target::Queue(work) => work.check().map(|()| None),
        }
    }
}

/// A handler target: a function registered by a program that embeds a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Handled {
    /// The call as submitted, such as `bean.method("a", 2L)`. See [`Invoke`].
    pub invoke: String,
    /// A JSON object passed to the handler.
    pub params: Option<String>,
    pub timeout: Option<Span>,
    /// The schedule occurrence that created this task, if any.
    pub run_of: Option<RunOf>,
}

impl Handled {
    /// Returns the name that the handler is registered under: `invoke` without its arguments.
    pub fn name(&self) -> &str {
        self.invoke.split('(').next().unwrap_or_default().trim()
    }

    fn check(&self) -> Result<(), SpecError> {
        let invalid = |field: &str, reason: String| SpecError::new(field, reason);
        let parsed = self.invoke.parse::<Invoke>();
        parsed.map_err(|e| invalid("target.invoke", e.to_string()))?;
        check_timeout(self.timeout).map_err(|e| invalid("target.timeout", e.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::limits::TIMEOUT_MAX;

    #[test]
    fn handler_name_excludes_arguments() {
        let handler_target = |invoke: &str, timeout| {
            Target::Handler(Handled {
                invoke: invoke.into(),
                timeout,
                ..Handled::default()
            })
        };
        for (invoke, name) in [
            ("demo.run", "demo.run"),
            (" demo.run ( ) ", "demo.run"),
            ("a.b.c('(', 2L)", "a.b.c"),
        ] {
            let target = handler_target(invoke, None);
            assert_eq!(target.check().map(drop), Ok(()), "{invoke}");
            assert_eq!(target.handler(), Some(name));
            assert_eq!(invoke.parse::<Invoke>().unwrap().name(), name);
        }
        let error_text = |target: Target| target.check().unwrap_err().to_string();
        assert!(
            error_text(handler_target("run(1)", None))
                .starts_with("`target.invoke`: column 1: run has no method name")
        );
        let long = handler_target("a.b", Some(Span(TIMEOUT_MAX.0 + 1)));
        assert!(error_text(long).starts_with("`target.timeout`: "));
    }
}
