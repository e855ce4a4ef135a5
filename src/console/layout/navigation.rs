//! The navigation: one line of sections, and below it the pages of the current section.

use maud::{Markup, html};

use crate::console::forms::parent_page;
use crate::console::visitor::{Visitor, VisitorRole};

/// A page's label, path and required role.
type Page = (&'static str, &'static str, VisitorRole);

/// Each section's label and pages. A section links to its first page.
const SECTIONS: [(&str, &[Page]); 5] = [
    ("Overview", &[("Overview", "/ui", VisitorRole::Read)]),
    (
        "Tasks",
        &[
            ("Tasks", "/ui/tasks", VisitorRole::Read),
            ("Dead letters", "/ui/dead", VisitorRole::Read),
            ("Applications", "/ui/applications", VisitorRole::Read),
            ("Events", "/ui/events", VisitorRole::Read),
        ],
    ),
    (
        "Schedules",
        &[
            ("Schedules", "/ui/schedules", VisitorRole::Read),
            ("Calendars", "/ui/calendars", VisitorRole::Read),
            ("Notifications", "/ui/notifications", VisitorRole::Read),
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
        "Cluster",
        &[
            ("Cluster", "/ui/cluster", VisitorRole::Read),
            ("Tokens", "/ui/tokens", VisitorRole::Operate),
        ],
    ),
];

/// Returns whether the visitor is on `page` or on a page below it.
fn is_current(visitor: &Visitor, (_, path, _): &Page) -> bool {
    let current = visitor.url.split('?').next().unwrap_or_default();
    let current = parent_page(current).unwrap_or(current);
    current == *path || *path != "/ui" && current.starts_with(path)
}

pub fn sections(visitor: &Visitor) -> Markup {
    html! {
        nav aria-label="Sections" {
            @for (name, pages) in SECTIONS.into_iter().filter(|(_, pages)| visitor.may_open(pages[0].1)) {
                @let is_open = pages.iter().any(|page| is_current(visitor, page));
                a href=(pages[0].1) aria-current=[is_open.then_some("true")] { (name) }
            }
        }
    }
}

/// Renders the pages of the current section, if the visitor may see more than one.
pub fn pages(visitor: &Visitor) -> Markup {
    let mut sections = SECTIONS.into_iter().map(|(_, pages)| pages);
    let section = sections.find(|pages| pages.iter().any(|page| is_current(visitor, page)));
    let pages = section.unwrap_or_default().iter();
    let pages: Vec<&Page> = pages
        .filter(|(_, path, needs)| visitor.role >= *needs && visitor.may_open(path))
        .collect();
    html! {
        @if pages.len() > 1 {
            nav.pages aria-label="Pages" {
                @for page in pages {
                    a href=(page.1) aria-current=[is_current(visitor, page).then_some("page")] { (page.0) }
                }
            }
        }
    }
}
