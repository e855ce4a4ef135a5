//! The web console: server-rendered pages under `/ui`, with all assets embedded in the binary.
//!
//! Each page calls this node's API like any other client, using the visitor's credential. A page
//! therefore cannot show or do anything that the API would not allow, and validation errors come
//! from the API.
//!
//! ```text
//! visitor         who requested a page, and what they may do
//! client          API requests on behalf of the visitor
//! layout          the page frame and shared components: tables, times, buttons
//! charts          SVG and HTML charts
//! posted_form     the origin check and authentication of posted forms
//! buttons         buttons, each of which describes one API request
//! bulk_actions    counting, running and reporting actions on many items
//! confirmation    the question before an action, with its scope and count
//! input_zone      the time zone in which forms show and read times
//! forms           the forms that create and edit resources
//! relative_urls   support for a path prefix
//! sign_in         sign-in and sign-out
//! pages           one file per page
//! ```
//!
//! An open page polls for changes, and polls less often the longer the page takes to render.

mod authenticate;
mod bulk_actions;
mod bulk_report;
mod buttons;
mod charts;
mod client;
mod confirmation;
mod counts;
mod durations;
mod error;
mod form_fields;
mod form_request;
mod forms;
mod input_zone;
mod layout;
mod pages;
mod posted_form;
mod relative_urls;
mod sign_in;
mod state;
mod url;
mod visitor;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::{HeaderValue, header};
use axum::middleware::{from_fn, map_response};
use axum::response::{Redirect, Response};
use axum::routing::get;
use std::sync::Arc;

use self::pages::{
    applications, bridges, calendars, cluster, cron_preview, dead_letters, delivery_targets,
    endpoints, live_events, notifications, overview, queues, schedule_detail, schedule_list,
    task_detail, task_list, tokens,
};
use self::state::ConsoleState;
use crate::model::Clock;
use crate::model::limits::CONSOLE_FORM_BYTES_MAX;

/// Content Security Policy: same-origin resources and forms only, and no framing.
const CSP: &str = "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'self'";

/// Adds the console's routes to the API router.
///
/// `names` are the host names that browsers may use for this node, in addition to the request's
/// `Host`. `https` is true if the port serves only HTTPS.
pub fn with_console(api: Router, clock: Arc<dyn Clock>, names: Vec<String>, https: bool) -> Router {
    let site = Arc::new(ConsoleState {
        api: api.clone(),
        clock,
        names,
        https,
    });
    let home = || get(|| async { Redirect::to("/ui") });
    let pages = Router::new()
        .route("/", home())
        .route("/ui/", home())
        .route("/ui", get(overview::show))
        .route("/ui/tasks", get(task_list::show))
        .route("/ui/tasks/{app}/{id}", get(task_detail::show))
        .route("/ui/dead", get(dead_letters::show))
        .route("/ui/schedules", get(schedule_list::show))
        .route("/ui/schedules/preview", get(cron_preview::show))
        .route("/ui/schedules/{id}", get(schedule_detail::show))
        .route("/ui/calendars", get(calendars::show))
        .route("/ui/calendars/{name}", get(calendars::show_one))
        .route(
            calendars::import::PATH,
            get(calendars::import::show).post(calendars::import::submit),
        )
        .route("/ui/applications", get(applications::show))
        .route("/ui/applications/{app}", get(applications::show_one))
        .route("/ui/endpoints", get(endpoints::show))
        .route("/ui/notifications", get(notifications::show))
        .route("/ui/forms/{name}", get(forms::show).post(forms::submit))
        .route("/ui/targets", get(delivery_targets::show))
        .route("/ui/queues", get(queues::show))
        .route("/ui/bridges", get(bridges::show))
        .route("/ui/cluster", get(cluster::show))
        .route("/ui/tokens", get(tokens::show))
        .route("/ui/events", get(live_events::show))
        .route("/ui/events/stream", get(live_events::stream))
        .route(
            "/ui/sign-in",
            get(sign_in::sign_in_page).post(sign_in::sign_in),
        )
        .route("/ui/sign-out", home().post(sign_in::sign_out))
        .route("/ui/sure", home().post(buttons::confirm))
        .route("/ui/do", home().post(buttons::execute))
        .route("/ui/assets/{version}/{file}", get(layout::asset))
        .layer(DefaultBodyLimit::max(CONSOLE_FORM_BYTES_MAX))
        .layer(from_fn(relative_urls::rewrite))
        .layer(map_response(add_security_headers))
        .with_state(site);
    api.merge(pages)
}

async fn add_security_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, CSP),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // Do not use `no-referrer`: browsers would then send forms with `Origin: null`, which fails
        // the CSRF check.
        (header::REFERRER_POLICY, "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    // Pages change constantly and are specific to the visitor, so they must not be cached.
    let no_store = HeaderValue::from_static("no-store");
    headers.entry(header::CACHE_CONTROL).or_insert(no_store);
    response
}
