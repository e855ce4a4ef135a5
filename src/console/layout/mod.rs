//! The header, navigation and other HTML that surrounds every console page, and the static assets.
//!
//! The components used inside pages are in `components`.

pub mod components;
pub mod json_text;
mod navigation;
pub mod row_selection;
pub mod sentences;

use axum::extract::Path;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use maud::{DOCTYPE, Markup, html};

use self::components::error_message;
use super::error::{ApiFailure, PageResult};
use super::visitor::Visitor;
use crate::api::display_principal;
use crate::model::Time;

/// Assets are cached for a year. Their URL changes with their content.
const ASSET_CACHE_CONTROL: &str = "public, max-age=31536000, immutable";
/// Header with the content hash of a refreshed page, so that an unchanged page is not sent again.
const CONTENT_HASH_HEADER: &str = "x-seen";

/// Name, media type and content of each asset.
const ASSETS: [(&str, &str, &str); 5] = [
    ("style.css", "text/css", include_str!("../assets/style.css")),
    (
        "theme.js",
        "text/javascript",
        include_str!("../assets/theme.js"),
    ),
    (
        "live.js",
        "text/javascript",
        include_str!("../assets/live.js"),
    ),
    (
        "icon.svg",
        "image/svg+xml",
        include_str!("../assets/icon.svg"),
    ),
    (
        "marks.svg",
        "image/svg+xml",
        include_str!("../assets/marks.svg"),
    ),
];

/// Serves a static asset.
pub async fn asset(Path((_, requested)): Path<(String, String)>) -> Response {
    let found = ASSETS.iter().find(|(name, ..)| *name == requested);
    let Some((_, media, text)) = found else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let headers = [
        (header::CONTENT_TYPE, *media),
        (header::CACHE_CONTROL, ASSET_CACHE_CONTROL),
    ];
    (headers, *text).into_response()
}

/// Returns the URL of an asset, which includes a content hash.
pub fn asset_url(file: &str) -> String {
    static VERSION: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    let version = VERSION.get_or_init(|| {
        let all = ASSETS.map(|(.., text)| text).concat();
        blake3::hash(all.as_bytes()).to_hex()[..12].to_owned()
    });
    format!("/ui/assets/{version}/{file}")
}

/// Renders a full page with navigation around `body`, or around the error if `body` failed.
pub fn page(visitor: &Visitor, title: &str, body: PageResult<Markup>) -> Response {
    page_with_heading(visitor, title, &html! { (title) }, body)
}

/// Like `page`, with a heading that differs from the title.
pub fn page_with_heading(
    visitor: &Visitor,
    title: &str,
    heading: &Markup,
    body: PageResult<Markup>,
) -> Response {
    let (status, body) = match body {
        Ok(body) => (StatusCode::OK, body),
        Err(failure) => (failure.status, error_message(&failure.detail)),
    };
    let main = html! {
        h1 { (heading) }
        @if let Some(reason) = &visitor.stale {
            p.stale role="status" {
                "This page shows the node's local state, which may be out of date. " (reason) "."
            }
        }
        @if let Some(report) = &visitor.report { (report.render()) }
        (body)
    };
    let mut response = match &visitor.refresh_hash {
        Some(previous_hash) => refresh_response(status, main, previous_hash),
        None => (status, with_frame(visitor, title, &main)).into_response(),
    };
    // Measure the render time and send it to the page, whose JavaScript refreshes less often when
    // rendering takes longer.
    let elapsed = visitor.elapsed().as_secs_f64() * 1e3;
    if let Ok(elapsed) = HeaderValue::from_str(&format!("page;dur={elapsed:.1}")) {
        response.headers_mut().insert("server-timing", elapsed);
    }
    response
}

/// Responds to a page's automatic refresh with its main content, or with 204 if that still matches
/// `previous_hash`.
fn refresh_response(status: StatusCode, main: Markup, previous_hash: &str) -> Response {
    let main = main.into_string();
    let hash = blake3::hash(main.as_bytes()).to_hex()[..16].to_owned();
    if hash == previous_hash && status.is_success() {
        return StatusCode::NO_CONTENT.into_response();
    }
    let mut headers = HeaderMap::new();
    if let Ok(hash) = HeaderValue::from_str(&hash) {
        headers.insert(CONTENT_HASH_HEADER, hash);
    }
    (status, headers, Html(main)).into_response()
}

fn with_frame(visitor: &Visitor, title: &str, main: &Markup) -> Html<String> {
    let frame = html! {
        a.skip href="#main" { "Skip to content" }
        header {
            a.home href="/ui" { img src=(asset_url("icon.svg")) alt="" width="22" height="22"; span { "horolog" } }
            button #live type="button" aria-pressed="true" hidden title="This page refreshes automatically" { "Live" }
            button.open-menu type="button" popovertarget="menu" { "Menu" }
            div #menu popover {
                (navigation::render(visitor))
                div.tools {
                    select #zone hidden aria-label="Display time zone" {
                        option value="utc" { "UTC" }
                        option value="mine" { "Browser time zone" }
                        option value="theirs" { "Schedule time zone" }
                    }
                    select #theme hidden aria-label="Theme" {
                        option value="" { "Automatic theme" }
                        option value="light" { "Light theme" }
                        option value="dark" { "Dark theme" }
                    }
                    @if visitor.name != "loopback" {
                        form method="post" action="/ui/sign-out" {
                            button title={ "Signed in as " (display_principal(&visitor.name)) } { "Sign out" }
                        }
                    }
                }
            }
            p #disconnected.stale role="status" {}
        }
        main #main tabindex="-1" data-live data-submitted[visitor.is_submission] data-now=(visitor.client.now()) { (main) }
    };
    document(title, html! { div.frame { (frame) } })
}

/// Renders a page without the console's navigation.
pub fn bare_page(title: &str, body: Markup) -> Response {
    document(title, html! { main { (body) } }).into_response()
}

/// Renders an error page without the console's navigation.
pub fn error_page(failure: &ApiFailure) -> Response {
    let body = html! { h1 { "This page cannot be shown" } (error_message(&failure.detail)) };
    let mut response = bare_page("horolog", body);
    *response.status_mut() = failure.status;
    response
}

fn document(title: &str, body: Markup) -> Html<String> {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · horolog" }
                link rel="icon" href=(asset_url("icon.svg"));
                link rel="stylesheet" href=(asset_url("style.css"));
                // Load this script without `defer`, so that the colour theme applies before the
                // first paint.
                script src=(asset_url("theme.js")) {}
                script defer src=(asset_url("live.js")) {}
            }
            body { (body) }
        }
    };
    Html(page.into_string())
}

/// Formats a time in UTC. JavaScript converts it to the visitor's chosen time zone.
pub fn format_utc(at: Time) -> String {
    at.to_string()
        .get(..19)
        .unwrap_or_default()
        .replace('T', " ")
}
