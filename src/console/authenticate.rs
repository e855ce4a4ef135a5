//! Identifies the visitor of a page request.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use std::sync::Arc;

use super::bulk_report::BulkReport;
use super::client::{ConsoleClient, REFRESH_HEADER, cookie};
use super::error::PageResult;
use super::layout::error_page;
use super::state::ConsoleState;
use super::url::build_url;
use super::visitor::{Visitor, VisitorRole, ZONE_COOKIE};
use crate::api::response_types::{CallerView, Role};

impl FromRequestParts<Arc<ConsoleState>> for Visitor {
    type Rejection = Response;

    async fn from_request_parts(
        parts: &mut Parts,
        site: &Arc<ConsoleState>,
    ) -> Result<Visitor, Response> {
        Visitor::authenticate(site, parts, None).await
    }
}

impl Visitor {
    /// Identifies the visitor, or redirects to the sign-in page. From there they continue to
    /// `after_sign_in`, by default the requested page.
    pub async fn authenticate(
        site: &Arc<ConsoleState>,
        parts: &Parts,
        after_sign_in: Option<&str>,
    ) -> Result<Visitor, Response> {
        let started = site.clock.steady();
        let client = ConsoleClient::new(site, parts, None);
        let url = parts.uri.path_and_query();
        let (url, report) = BulkReport::split_from(url.map_or("/ui", |url| url.as_str()));
        let refresh_hash = parts.headers.get(REFRESH_HEADER).map(|hash| hash.to_str());
        let refresh_hash = refresh_hash.map(|hash| hash.unwrap_or_default().to_owned());
        let mut stale = None;
        let mut me: PageResult<CallerView> = client.get("/v1/me").await;
        if let Err(failure) = &me
            && failure.status.is_server_error()
        {
            stale = Some(failure.detail.clone());
            me = client.get_local("/v1/me").await;
        }
        let me = me.map_err(|failure| match failure.status {
            StatusCode::UNAUTHORIZED => {
                let to = build_url("/ui/sign-in", [("to", after_sign_in.unwrap_or(url))]);
                Redirect::to(&to).into_response()
            }
            _ => error_page(&failure),
        })?;
        Ok(Visitor {
            name: me.principal,
            role: match me.role.known() {
                Some(Role::Operate) => VisitorRole::Operate,
                Some(Role::Manage) => VisitorRole::Manage,
                Some(Role::Read) | None => VisitorRole::Read,
            },
            apps: me.apps,
            is_isolated: me.isolated,
            zone: cookie(&parts.headers, ZONE_COOKIE),
            client,
            url: url.to_owned(),
            report,
            is_submission: parts.method == Method::POST,
            refresh_hash,
            stale,
            started,
        })
    }
}
