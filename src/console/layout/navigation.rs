//! The navigation: every page, in groups. On a narrow screen it is a menu.

use maud::{Markup, html};

use crate::console::forms::parent_page;
use crate::console::visitor::{Visitor, VisitorRole};

/// A page's label, path and required role.
type Page = (&'static str, &'static str, VisitorRole);

/// Each group's label and pages.
const GROUPS: [(&str, &[Page]); 5] = [
    (
        "",
        &[
            ("Overview", "/ui", VisitorRole::Read),
            ("Applications", "/ui/applications", VisitorRole::Read),
            ("Notifications", "/ui/notifications", VisitorRole::Read),
        ],
    ),
    (
        "Work",
        &[
            ("Tasks", "/ui/tasks", VisitorRole::Read),
            ("Dead letters", "/ui/dead", VisitorRole::Read),
            ("Events", "/ui/events", VisitorRole::Read),
        ],
    ),
    (
        "Timing",
        &[
            ("Schedules", "/ui/schedules", VisitorRole::Read),
            ("Calendars", "/ui/calendars", VisitorRole::Read),
        ],
    ),
    (
        "Delivery",
        &[
            ("Endpoints", "/ui/endpoints", VisitorRole::Read),
            ("Queues", "/ui/queues", VisitorRole::Read),
            ("Targets", "/ui/targets", VisitorRole::Read),
            ("Bridges", "/ui/bridges", VisitorRole::Read),
        ],
    ),
    (
        "System",
        &[
            ("Cluster", "/ui/cluster", VisitorRole::Read),
            ("Tokens", "/ui/tokens", VisitorRole::Operate),
        ],
    ),
];

/// Returns whether the visitor is on the page at `path` or on one below it.
fn is_current(visitor: &Visitor, path: &str) -> bool {
    let current = visitor.url.split('?').next().unwrap_or_default();
    let current = parent_page(current).unwrap_or(current);
    current == path || path != "/ui" && current.starts_with(path)
}

pub fn render(visitor: &Visitor) -> Markup {
    let is_allowed = |(_, path, needs): &&Page| visitor.role >= *needs && visitor.may_open(path);
    html! {
        nav aria-label="Pages" {
            @for (group, pages) in GROUPS {
                @let pages = Vec::from_iter(pages.iter().filter(is_allowed));
                @if !pages.is_empty() && !group.is_empty() { p { (group) } }
                @for (label, path, _) in pages {
                    a href=(path) aria-current=[is_current(visitor, path).then_some("page")] { (label) }
                }
            }
        }
    }
}
