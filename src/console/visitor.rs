//! The visitor of a page, and what they may do.

use std::time::Duration;

use super::bulk_report::BulkReport;
use super::client::ConsoleClient;
use super::form_fields::FormFields;
use super::input_zone::{InputZone, ZONE_FIELD};

/// The cookie in which the browser names the time zone that the visitor has chosen.
pub const ZONE_COOKIE: &str = "horolog-zone";
/// Its value if the visitor has chosen each schedule's own zone.
const EACH_SCHEDULE: &str = "theirs";
/// The query parameter in which a schedule's page passes its zone to a form.
pub const SCHEDULE_ZONE_PARAM: &str = "schedule-zone";

/// The visitor's role. Each role includes the permissions of the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VisitorRole {
    Read,
    Manage,
    Operate,
}

/// The authenticated user of a page request.
///
/// A page shows every write acknowledged before it: the node catches up once with a linearizable
/// read, and all later reads are local. Without a leader the node cannot catch up, and the page is
/// marked as stale.
pub struct Visitor {
    pub client: ConsoleClient,
    pub name: String,
    pub role: VisitorRole,
    /// The applications that the visitor may change; empty means all.
    pub apps: Vec<String>,
    /// Whether the visitor may only read `apps`, and nothing about the cluster as a whole.
    pub is_isolated: bool,
    /// The value of [`ZONE_COOKIE`].
    pub zone: Option<String>,
    /// Path and query of the requested page.
    pub url: String,
    /// The result of the bulk action that led to this page.
    pub report: Option<BulkReport>,
    /// True if the page is the response to a posted form, so that it cannot be requested again.
    pub is_submission: bool,
    /// For an automatic refresh, the hash of the content that the browser already has.
    pub refresh_hash: Option<String>,
    /// If this node could not catch up with the leader, the reason why the page may be out of date.
    pub stale: Option<String>,
    /// When the request arrived, on the monotonic clock.
    pub started: Duration,
}

impl Visitor {
    /// Returns true if the visitor has at least the role `needs`. If `app` is given, the visitor
    /// must also be allowed to change that application.
    pub fn is_allowed(&self, needs: VisitorRole, app: Option<&str>) -> bool {
        let covered = || match app {
            Some(app) => self.apps.iter().any(|own| own == app),
            None => needs == VisitorRole::Read,
        };
        self.role >= needs && (self.apps.is_empty() || covered())
    }

    /// Returns `app`, or if that is empty, one of the applications to which the visitor is
    /// restricted. It decides whether to offer an action whose application is chosen later.
    pub fn app_or_own<'a>(&'a self, app: &'a str) -> Option<&'a str> {
        let given = Some(app).filter(|app| !app.is_empty());
        given.or(self.apps.first().map(String::as_str))
    }

    /// Returns false for a page about the whole cluster if the visitor is isolated. This only hides
    /// links; the API denies the data.
    pub fn may_open(&self, page: &str) -> bool {
        !(self.is_isolated && ["/ui/targets", "/ui/bridges", "/ui/cluster"].contains(&page))
    }

    /// Returns the zone of the times in a form: the one that its `fields` state, or else the one in
    /// which the visitor reads pages.
    pub fn input_zone(&self, fields: &FormFields) -> InputZone {
        let chosen = match self.zone.as_ref() {
            Some(zone) if zone == EACH_SCHEDULE => fields.get(SCHEDULE_ZONE_PARAM),
            zone => zone,
        };
        InputZone::named(
            fields
                .get(ZONE_FIELD)
                .or(chosen)
                .map_or("UTC", String::as_str),
        )
    }

    /// Returns the time spent on this page request so far.
    pub fn elapsed(&self) -> Duration {
        let now = self.client.site.clock.steady();
        now.saturating_sub(self.started)
    }
}
