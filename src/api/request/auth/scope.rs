//! The part of the cluster's data that a caller may see. The handlers of the routes that
//! `isolation` lists use it to filter their responses.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use std::sync::Arc;

use super::Principal;
use super::permissions::Token;
use crate::api::request::ApiState;
use crate::api::types::problem::{Kind, Problem};
use crate::model::{By, split_schedule_id};
use crate::state::TaskFilter;

/// The data that a caller may see: all of it, unless the caller has an isolated token.
#[derive(Clone, Debug, Default)]
pub struct Scope(Option<Arc<Token>>);

impl FromRequestParts<Arc<ApiState>> for Scope {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, api: &Arc<ApiState>) -> Result<Scope, Problem> {
        let Principal(by) = Principal::from_request_parts(parts, api).await?;
        api.scope(&by)
    }
}

impl ApiState {
    /// # Errors
    /// 401 if the caller's token has been revoked.
    pub(crate) fn scope(&self, by: &By) -> Result<Scope, Problem> {
        let token = self.token_of(by)?.filter(|token| token.isolated);
        Ok(Scope(token))
    }
}

impl Scope {
    pub fn is_isolated(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the applications of an isolated token.
    pub fn apps(&self) -> Option<&[String]> {
        self.0.as_ref().map(|token| &token.apps[..])
    }

    pub fn has_app(&self, app: &str) -> bool {
        self.0.as_ref().is_none_or(|token| token.covers_app(app))
    }

    pub fn has_schedule(&self, id: &str) -> bool {
        self.has_app(split_schedule_id(id).0)
    }

    pub fn has_queue(&self, queue: &str) -> bool {
        (self.0.as_ref()).is_none_or(|token| token.covers_queue(queue))
    }

    /// Fails with 403 if `app` is outside the scope.
    pub fn check_app(&self, app: &str) -> Result<(), Problem> {
        (self.0.as_ref()).map_or(Ok(()), |token| token.check_app(app))
    }

    /// Fails with 403 if `queue` is outside the scope.
    pub fn check_queue(&self, queue: &str) -> Result<(), Problem> {
        (self.0.as_ref()).map_or(Ok(()), |token| token.check_queue(queue))
    }

    /// Returns the application to filter by: the requested one, or else the scope's only one.
    ///
    /// # Errors
    /// 403 if the requested application is outside the scope.
    pub fn select_app(&self, requested: Option<String>) -> Result<Option<String>, Problem> {
        match (requested, self.apps()) {
            (Some(app), _) => self.check_app(&app).map(|()| Some(app)),
            (None, Some([only])) => Ok(Some(only.clone())),
            (None, _) => Ok(None),
        }
    }

    /// Limits a task filter to the scope.
    ///
    /// # Errors
    /// 403 if it names an application outside the scope.
    pub fn narrow(&self, filter: TaskFilter) -> Result<TaskFilter, Problem> {
        Ok(TaskFilter {
            app: self.select_app(filter.app)?,
            among_apps: (self.0.as_ref()).map(|token| token.apps.iter().cloned().collect()),
            ..filter
        })
    }

    /// Fails with 403 for an isolated token. Call it if a request lacks `parameter` and would
    /// therefore cover all applications.
    pub fn require_parameter(&self, parameter: &str) -> Result<(), Problem> {
        self.0.as_ref().map_or(Ok(()), |token| {
            let detail = format!("{}; pass `{parameter}`", token.describe_scope());
            Err(Problem::new(Kind::Forbidden, detail))
        })
    }
}
