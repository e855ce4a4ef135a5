//! Every route, and the layers around them. Each comes with its description, so that the served
//! document cannot forget one.

use axum::extract::{Request, State};
use axum::http::Uri;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Router};
use std::pin::pin;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::base::problem::{Kind, Problem};
use super::feed;
use super::old::{self, paths};
use super::openapi;
use super::operate::{
    apps, backup, bridges, check, cluster, health, keys, lifecycle, members, sessions, shards,
    targets, tokens,
};
use super::queues::{fetch, queue, settle, workers};
use super::request::auth::Principal;
use super::request::grant::Barrier;
use super::request::query::{self, Queries};
use super::request::{Api, access, auth};
use super::schedules::{self, calendars, coming, fires, next, run, schedule};
use super::tasks::{actions, batch, bulk, explain, history, late, list, mistakes, task};

/// The whole API as one service.
pub fn router(api: impl Into<Arc<Api>>) -> Router {
    let api = api.into();
    let (routes, mut document) = documented();
    let queries = Arc::new(openapi::queries(&mut document));
    openapi::publish(&document);
    routes
        .fallback(no_route)
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn_with_state((Arc::clone(&api), queries), around))
        .with_state(api)
}

/// What every request from outside meets before its handler, and the answer after it. One layer: each
/// costs every request several allocations, and four were a sixth of what a submit takes.
async fn around(
    State((api, queries)): State<(Arc<Api>, Arc<Queries>)>,
    mut request: Request,
    next: Next,
) -> Response {
    let asked = access::begin(&api, &request);
    let old = paths::is_old(request.uri().path());
    let mut response = match auth::authenticate(&api, &mut request) {
        Ok((principal, grant)) => {
            let barrier = Barrier::for_route(request.method(), request.uri().path());
            let handler = pin!(query::read(&queries, &mut request, next));
            let mut response = match grant {
                Some(grant) => grant.guard(barrier, handler).await.into_response(),
                None => handler.await,
            };
            response.extensions_mut().insert(principal);
            response
        }
        Err(problem) => problem.into_response(),
    };
    if old {
        response = paths::envelope(&api, response);
    }
    access::end(&api, asked, &response);
    response
}

/// The same for a part of this process, whose requests the log has as those of `by`.
pub fn inner(api: Arc<Api>, by: &str) -> Router {
    let (routes, mut document) = documented();
    let queries = Arc::new(openapi::queries(&mut document));
    let read = |State(queries): State<Arc<Queries>>, mut request, next| async move {
        query::read(&queries, &mut request, next).await
    };
    routes
        .layer(from_fn_with_state(queries, read))
        .layer(Extension(Principal(by.into())))
        .with_state(api)
}

/// The one route that remembers something.
fn coming() -> OpenApiRouter<Arc<Api>> {
    let remembered = Extension(Arc::<coming::Coming>::default());
    OpenApiRouter::new()
        .routes(routes!(coming::forecast))
        .layer(remembered)
}

/// The routes with their description.
pub(super) fn documented() -> (Router<Arc<Api>>, utoipa::openapi::OpenApi) {
    let (routes, mut document) = OpenApiRouter::new()
        .routes(routes!(task::submit, list::list))
        .routes(routes!(task::read, task::cancel, task::change))
        .routes(routes!(batch::batch))
        .routes(routes!(bulk::bulk))
        .routes(routes!(actions::run))
        .routes(routes!(actions::done))
        .routes(routes!(history::events))
        .routes(routes!(history::attempts))
        .routes(routes!(history::explanation))
        .routes(routes!(explain::at::at))
        .routes(routes!(list::stats))
        .routes(routes!(late::late))
        .routes(routes!(late::lateness))
        .routes(routes!(mistakes::mistakes))
        .merge(coming())
        .routes(routes!(feed::feed))
        .routes(routes!(cluster::status))
        .routes(routes!(members::add))
        .routes(routes!(members::remove))
        .routes(routes!(members::replace))
        .routes(routes!(members::lead))
        .routes(routes!(members::drain))
        .routes(routes!(lifecycle::run))
        .routes(routes!(backup::backup))
        .routes(routes!(check::check))
        .routes(routes!(shards::sets))
        .routes(routes!(shards::set, shards::make, shards::remove))
        .routes(routes!(shards::fill))
        .routes(routes!(shards::pop))
        .routes(routes!(apps::list))
        .routes(routes!(apps::pause))
        .routes(routes!(apps::resume))
        .routes(routes!(keys::list, keys::make))
        .routes(routes!(keys::end))
        .routes(routes!(targets::list))
        .routes(routes!(fetch::fetch))
        .routes(routes!(settle::settle))
        .routes(routes!(workers::extend))
        .routes(routes!(workers::list))
        .routes(routes!(workers::leave))
        .routes(routes!(queue::list))
        .routes(routes!(queue::read, queue::put))
        .routes(routes!(queue::pause))
        .routes(routes!(queue::resume))
        .routes(routes!(bridges::list))
        .routes(routes!(bridges::forget))
        .routes(routes!(bridges::pause))
        .routes(routes!(bridges::resume))
        .routes(routes!(bridges::from))
        .routes(routes!(tokens::list, tokens::make))
        .routes(routes!(tokens::remove))
        .routes(routes!(tokens::me))
        .routes(routes!(sessions::begin))
        .routes(routes!(schedule::create, schedule::list))
        .routes(routes!(
            schedule::read,
            schedule::change,
            schedules::patch::patch,
            schedule::delete
        ))
        .routes(routes!(schedules::bulk::bulk))
        .routes(routes!(schedule::pause))
        .routes(routes!(schedule::resume))
        .routes(routes!(run::run))
        .routes(routes!(run::backfill))
        .routes(routes!(schedule::revert))
        .routes(routes!(schedule::history))
        .routes(routes!(fires::fires))
        .routes(routes!(fires::runs))
        .routes(routes!(fires::audit_ledger))
        .routes(routes!(next::next))
        .routes(routes!(next::crowds))
        .routes(routes!(calendars::list))
        .routes(routes!(calendars::read, calendars::put, calendars::delete))
        .routes(routes!(calendars::history))
        .routes(routes!(calendars::revert))
        .routes(routes!(paths::submit))
        .routes(routes!(paths::inner_submit))
        .routes(routes!(paths::uuid))
        .routes(routes!(paths::task_done))
        .routes(routes!(paths::inner_done))
        .routes(routes!(paths::execute))
        .routes(routes!(old::shards::create))
        .routes(routes!(old::shards::fill))
        .routes(routes!(old::shards::pop))
        .routes(routes!(health::livez))
        .routes(routes!(health::readyz))
        .routes(routes!(health::metrics))
        .routes(routes!(openapi::document))
        .split_for_parts();
    openapi::complete(&mut document);
    (routes, document)
}

async fn no_route(uri: Uri) -> Problem {
    Problem::new(
        Kind::NoRoute,
        format!("this API has no path {}", uri.path()),
    )
}

/// The `Allow` header is added by the router.
async fn wrong_method() -> Problem {
    Problem::new(
        Kind::Method,
        "the `Allow` header names the methods that this path has",
    )
}
