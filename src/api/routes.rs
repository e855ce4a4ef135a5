//! The route table and its middleware. Routes are registered together with their OpenAPI
//! description, so the served document cannot miss one.

use axum::extract::{Request, State};
use axum::http::Uri;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Router};
use std::pin::pin;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::request::auth::Principal;
use super::request::auth::revocation::RevocationBarrier;
use super::request::query_validation::{self, AllowedQueryParams};
use super::request::{access_log, auth, first_level};
use super::types::problem::{Kind, Problem};
use super::{
    app_settings, apps, bridges, cluster, endpoints, feed, legacy, notifications, openapi, queues,
    schedules, sessions, shard_sets, signing_keys, targets, tasks, tokens,
};
use crate::api::request::ApiState;

/// Builds the router for the whole API.
pub fn router(api: impl Into<Arc<ApiState>>) -> Router {
    let api = api.into();
    let (routes, mut document) = routes_with_openapi();
    let queries = Arc::new(openapi::allowed_query_params(&mut document));
    openapi::publish(&document);
    routes
        .fallback(route_not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(from_fn_with_state((Arc::clone(&api), queries), middleware))
        .with_state(api)
}

/// Middleware for external requests: access log, authentication, query validation and the legacy
/// error envelope.
///
/// These share one layer because each layer costs several allocations per request; four layers took
/// a sixth of the time of a submit.
async fn middleware(
    State((api, queries)): State<(Arc<ApiState>, Arc<AllowedQueryParams>)>,
    mut request: Request,
    next: Next,
) -> Response {
    let log_entry = access_log::begin(&api, &request);
    let is_legacy = legacy::envelope::is_legacy_route(request.uri().path());

    let mut admitted = auth::authenticate(&api, &mut request).await;
    let is_early = first_level::is_early(&api, &request);
    if let Some(cluster) = first_level::awaited_by(&api, &request)
        && admitted.is_ok()
    {
        // Boxing keeps this rare wait from enlarging the future of every request.
        let learned = Box::pin(cluster.wait_for_level()).await;
        admitted = learned.map_err(Problem::from).and(admitted);
    }

    let mut response = match admitted {
        Ok((principal, grant)) => {
            let barrier = RevocationBarrier::for_route(request.method(), request.uri().path());
            let handler = pin!(first_level::scope(
                is_early,
                query_validation::validate(&queries, &mut request, next)
            ));
            let mut response = match grant {
                Some(grant) => grant.guard(barrier, handler).await.into_response(),
                None => handler.await,
            };
            response.extensions_mut().insert(principal);
            response
        }
        Err(problem) => problem.into_response(),
    };
    if is_legacy {
        response = legacy::envelope::wrap_error(&api, response);
    }
    access_log::end(&api, log_entry, &response);
    response
}

/// Builds a router for in-process callers. It skips authentication and records `by` as the
/// principal of every request.
pub fn internal_router(api: Arc<ApiState>, by: &str) -> Router {
    let (routes, mut document) = routes_with_openapi();
    let queries = Arc::new(openapi::allowed_query_params(&mut document));
    routes
        .layer(from_fn_with_state((api.clone(), queries), admit_internal))
        .layer(Extension(Principal(by.into())))
        .with_state(api)
}

async fn admit_internal(
    State((api, queries)): State<(Arc<ApiState>, Arc<AllowedQueryParams>)>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_early = first_level::is_early(&api, &request);
    if let Some(cluster) = first_level::awaited_by(&api, &request)
        && let Err(error) = Box::pin(cluster.wait_for_level()).await
    {
        return Problem::from(error).into_response();
    }

    let handler = query_validation::validate(&queries, &mut request, next);
    first_level::scope(is_early, handler).await
}

/// Builds the forecast route, the only route with a cache of its own.
fn forecast_route() -> OpenApiRouter<Arc<ApiState>> {
    let cache = Extension(Arc::<schedules::forecast::ForecastCache>::default());
    OpenApiRouter::new()
        .routes(routes!(schedules::forecast::forecast))
        .layer(cache)
}

/// Returns all routes and their OpenAPI document.
pub(super) fn routes_with_openapi() -> (Router<Arc<ApiState>>, utoipa::openapi::OpenApi) {
    let (routes, mut document) = OpenApiRouter::new()
        .routes(routes!(tasks::crud::submit, tasks::list::list))
        .routes(routes!(
            tasks::crud::read,
            tasks::crud::cancel,
            tasks::crud::update
        ))
        .routes(routes!(tasks::submits::submit_each))
        .routes(routes!(tasks::batch::batch))
        .routes(routes!(tasks::bulk::bulk))
        .routes(routes!(tasks::actions::run))
        .routes(routes!(tasks::actions::done))
        .routes(routes!(tasks::dead_letters::retry))
        .routes(routes!(tasks::dead_letters::purge))
        .routes(routes!(tasks::history::events))
        .routes(routes!(tasks::history::attempts))
        .routes(routes!(tasks::history::explanation))
        .routes(routes!(tasks::explain::time_window::explain_at))
        .routes(routes!(tasks::stats::stats))
        .routes(routes!(tasks::lateness::late))
        .routes(routes!(tasks::lateness::lateness))
        .routes(routes!(tasks::error_groups::list))
        .merge(forecast_route())
        .routes(routes!(feed::feed))
        .routes(routes!(cluster::status::status))
        .routes(routes!(cluster::timing::put))
        .routes(routes!(schedules::limits::read, schedules::limits::change))
        .routes(routes!(cluster::membership::add))
        .routes(routes!(cluster::membership::remove))
        .routes(routes!(cluster::membership::replace))
        .routes(routes!(cluster::membership::transfer_leadership))
        .routes(routes!(cluster::membership::drain))
        .routes(routes!(cluster::maintenance::run))
        .routes(routes!(cluster::backup::backup))
        .routes(routes!(cluster::check::check))
        .routes(routes!(shard_sets::list))
        .routes(routes!(
            shard_sets::get,
            shard_sets::put,
            shard_sets::remove
        ))
        .routes(routes!(shard_sets::fill))
        .routes(routes!(shard_sets::pop))
        .routes(routes!(apps::list))
        .routes(routes!(apps::pause))
        .routes(routes!(apps::resume))
        .routes(routes!(app_settings::get, app_settings::put))
        .routes(routes!(signing_keys::list, signing_keys::create))
        .routes(routes!(signing_keys::revoke))
        .routes(routes!(endpoints::list))
        .routes(routes!(endpoints::read, endpoints::put, endpoints::delete))
        .routes(routes!(endpoints::pause))
        .routes(routes!(endpoints::resume))
        .routes(routes!(notifications::list))
        .routes(routes!(
            notifications::read,
            notifications::put,
            notifications::delete
        ))
        .routes(routes!(notifications::send_test))
        .routes(routes!(targets::list))
        .routes(routes!(queues::fetch::fetch))
        .routes(routes!(queues::settle::settle))
        .routes(routes!(queues::extend::extend))
        .routes(routes!(queues::workers::list))
        .routes(routes!(queues::workers::deregister))
        .routes(routes!(queues::manage::list))
        .routes(routes!(queues::manage::read, queues::manage::put))
        .routes(routes!(queues::manage::pause))
        .routes(routes!(queues::manage::resume))
        .routes(routes!(bridges::list))
        .routes(routes!(bridges::delete))
        .routes(routes!(bridges::pause))
        .routes(routes!(bridges::resume))
        .routes(routes!(bridges::seek))
        .routes(routes!(tokens::list, tokens::create))
        .routes(routes!(tokens::revoke))
        .routes(routes!(tokens::me))
        .routes(routes!(sessions::create))
        .routes(routes!(schedules::crud::create, schedules::list::list))
        .routes(routes!(
            schedules::crud::read,
            schedules::crud::update,
            schedules::patch::patch,
            schedules::crud::delete
        ))
        .routes(routes!(schedules::bulk::bulk))
        .routes(routes!(schedules::crud::pause))
        .routes(routes!(schedules::crud::resume))
        .routes(routes!(schedules::manual_runs::run))
        .routes(routes!(schedules::manual_runs::backfill))
        .routes(routes!(schedules::crud::revert))
        .routes(routes!(schedules::crud::history))
        .routes(routes!(schedules::history::list_occurrences))
        .routes(routes!(schedules::history::list_runs))
        .routes(routes!(schedules::history::audit_run_history))
        .routes(routes!(schedules::occurrences::next))
        .routes(routes!(schedules::occurrences::peaks))
        .routes(routes!(schedules::calendars::list))
        .routes(routes!(
            schedules::calendars::read,
            schedules::calendars::put,
            schedules::calendars::delete
        ))
        .routes(routes!(schedules::calendars::history))
        .routes(routes!(schedules::calendars::revert))
        .routes(routes!(legacy::tasks::submit))
        .routes(routes!(legacy::tasks::inner_submit))
        .routes(routes!(legacy::tasks::uuid))
        .routes(routes!(legacy::tasks::task_done))
        .routes(routes!(legacy::tasks::inner_done))
        .routes(routes!(legacy::tasks::execute))
        .routes(routes!(legacy::shard_sets::create))
        .routes(routes!(legacy::shard_sets::fill))
        .routes(routes!(legacy::shard_sets::pop))
        .routes(routes!(cluster::health::livez))
        .routes(routes!(cluster::health::readyz))
        .routes(routes!(cluster::health::metrics))
        .routes(routes!(openapi::document))
        .split_for_parts();
    openapi::complete(&mut document);
    (routes, document)
}

async fn route_not_found(uri: Uri) -> Problem {
    Problem::new(Kind::NoRoute, format!("no route matches {}", uri.path()))
}

/// Responds with 405. The router adds the `Allow` header that the message refers to.
async fn method_not_allowed() -> Problem {
    Problem::new(
        Kind::Method,
        "the `Allow` header lists the methods that this route supports",
    )
}
