//! API errors. This is the only place that maps invalid input, state machine rejections and an
//! unavailable cluster to HTTP statuses.
//!
//! `/v1` returns errors as RFC 9457 problem details; the legacy routes wrap the same [`Problem`] in
//! their envelope. 429 and 503 guarantee that the request had no effect; 504 means that the outcome
//! is unknown.

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

use super::wording::display_text;
use crate::model::limits::PROBLEM_DETAIL_CHARS_MAX;
use crate::model::{IdError, InvalidName, Key, Refusal, SpecError, json_line};
use crate::raft::Busy;

/// The media type of every error under `/v1`.
pub const PROBLEM_JSON: &str = "application/problem+json";
/// Response header with the log index at which a write was committed.
pub const INDEX_HEADER: &str = "horolog-index";

/// Declares each problem type with its HTTP status, stable slug and title.
macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident $status:literal $slug:literal $title:literal,)*) => {
        /// The problem type: a stable identifier that clients may match on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Kind { $($(#[$doc])* $name,)* }

        impl Kind {
            /// All error types. Used to check that the documentation lists each of them.
            pub const ALL: &'static [Kind] = &[$(Kind::$name,)*];

            /// Returns the error's HTTP status, its slug (the last segment of the `type` URI in the
            /// response), and its title.
            pub const fn parts(self) -> (u16, &'static str, &'static str) {
                match self { $(Kind::$name => ($status, $slug, $title),)* }
            }
        }
    };
}

kinds! {
    /// Invalid JSON, UTF-8 or URL.
    Malformed 400 "malformed" "Malformed request",
    Unauthorized 401 "unauthorized" "Authentication required",
    Forbidden 403 "forbidden" "Forbidden",
    NoRoute 404 "no-such-path" "Route not found",
    UnknownTask 404 "unknown-task" "Task not found",
    UnknownSet 404 "unknown-shard-set" "Shard set not found",
    NoBridge 404 "no-such-bridge" "Bridge not found",
    NoToken 404 "no-such-token" "Token not found",
    NoKey 404 "no-such-key" "Signing key not found",
    NoFeed 404 "no-feed" "Change feed is disabled on this node",
    UnknownSchedule 404 "unknown-schedule" "Schedule not found",
    UnknownCalendar 404 "unknown-calendar" "Calendar not found",
    UnknownEndpoint 404 "unknown-endpoint" "Endpoint not found",
    UnknownRule 404 "unknown-notification-rule" "Notification rule not found",
    Method 405 "method-not-allowed" "Method not allowed",
    Slow 408 "request-timeout" "Request timed out",
    Content 409 "content-differs" "Task already exists with different content",
    Stage 409 "wrong-stage" "Not allowed in the task's current stage",
    Fence 409 "stale-fence" "Stale fencing token",
    ScheduleContent 409 "schedule-differs" "Schedule already exists with a different definition",
    Group 409 "no-group" "No group is waiting for this task",
    ScheduleRuns 409 "schedule-runs" "Schedule has a run in progress",
    SchedulesFull 409 "schedules-full" "Schedule limit reached",
    CalendarUsed 409 "calendar-used" "Calendar is in use by schedules",
    TokenExists 409 "token-exists" "Token name already exists",
    KeysFull 409 "keys-full" "Signing key limit reached",
    EndpointUrl 409 "endpoint-url-in-use" "Another endpoint has this URL",
    Membership 409 "membership" "Cluster change rejected",
    Set 409 "shard-set" "Shard set operation rejected",
    FeedGone 410 "feed-gone" "Change feed position is no longer available",
    WorkerGone 410 "worker-gone" "Worker has deregistered",
    Changed 412 "changed" "Task version mismatch",
    ScheduleChanged 412 "schedule-changed" "Schedule version mismatch",
    CalendarChanged 412 "calendar-changed" "Calendar version mismatch",
    EndpointChanged 412 "endpoint-changed" "Endpoint version mismatch",
    RuleChanged 412 "notification-rule-changed" "Notification rule version mismatch",
    TooLarge 413 "too-large" "Request too large",
    MediaType 415 "media-type" "Unsupported media type",
    Invalid 422 "invalid" "Invalid value",
    Overloaded 429 "overloaded" "Server or queue at capacity",
    TooFast 429 "too-fast" "Application rate limit exceeded",
    /// Requires operator action; the node's log has the cause.
    Fault 500 "fault" "Internal error on this node",
    /// A node still runs an older release, or is pinned to a feature level that lacks the requested
    /// feature.
    Level 503 "feature-level" "Not supported by all nodes yet",
    NoRoom 503 "no-room" "Disks are nearly full",
    Connections 503 "too-many-connections" "Too many connections",
    NoLeader 503 "no-leader" "No leader available",
    Starting 503 "starting" "Node is starting",
    NotReady 503 "not-ready" "Node is not ready",
    Contended 503 "contended" "Too many concurrent updates",
    Outcome 504 "outcome-unknown" "Outcome unknown",
}

/// The return type of a route handler.
pub type ApiResult = Result<Response, Problem>;

/// An API error, convertible into an HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: Kind,
    pub detail: String,
    /// Seconds after which the same request may succeed.
    pub retry_after: Option<u64>,
    /// The affected task, if the caller may need its key to retry.
    pub key: Option<Key>,
    /// The log index at which the request was rejected.
    pub index: Option<u64>,
    /// The oldest and newest available change feed positions.
    pub feed: Option<Box<(String, String)>>,
}

/// An error response in RFC 9457 problem details format.
#[derive(Clone, Debug, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = Problem)]
pub struct ProblemView<'a> {
    /// A stable relative URI that identifies the problem type.
    #[schema(example = "/problems/unknown-task")]
    pub r#type: String,
    pub title: Cow<'a, str>,
    pub status: u16,
    pub detail: Cow<'a, str>,
    /// Seconds to wait before retrying; also sent in the `Retry-After` header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<Cow<'a, str>>,
    /// The ID of the task that the error is about. Set if the outcome of a request for that task is
    /// unknown, or if the task was one line of a batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// The oldest position from which the change feed can be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest: Option<Cow<'a, str>>,
    /// The current end position of the change feed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub now: Option<Cow<'a, str>>,
}

impl Problem {
    pub fn new(kind: Kind, detail: impl Into<String>) -> Problem {
        Problem {
            kind,
            detail: detail.into(),
            retry_after: None,
            key: None,
            index: None,
            feed: None,
        }
    }

    pub fn malformed(detail: impl Into<String>) -> Problem {
        Problem::new(Kind::Malformed, detail)
    }

    pub fn invalid(detail: impl Into<String>) -> Problem {
        Problem::new(Kind::Invalid, detail)
    }

    pub fn invalid_field(field: &str, reason: impl std::fmt::Display) -> Problem {
        Problem::invalid(format!("`{field}`: {reason}"))
    }

    /// Converts a rejection by the state machine at log `index` into a problem.
    pub fn from_refusal(refusal: &Refusal, index: u64) -> Problem {
        let kind = match refusal {
            Refusal::Unknown => Kind::UnknownTask,
            Refusal::Content | Refusal::Ended { .. } => Kind::Content,
            Refusal::Stage { .. } | Refusal::AlreadyDone => Kind::Stage,
            Refusal::Changed => Kind::Changed,
            Refusal::StaleFence { .. } => Kind::Fence,
            Refusal::NoGroup { .. } => Kind::Group,
            Refusal::NoSet => Kind::UnknownSet,
            Refusal::NotFilled | Refusal::TooManySets | Refusal::DefaultSet { .. } => Kind::Set,
            Refusal::TooManyPaused => Kind::Invalid,
            Refusal::Withdraw { .. } | Refusal::Moved | Refusal::ScheduleBusy => Kind::Contended,
            Refusal::NoSchedule => Kind::UnknownSchedule,
            Refusal::ScheduleExists => Kind::ScheduleContent,
            Refusal::ScheduleChanged { .. } => Kind::ScheduleChanged,
            Refusal::MemoChanged => Kind::Contended,
            Refusal::MemosFull => Kind::Invalid,
            Refusal::ScheduleRuns => Kind::ScheduleRuns,
            Refusal::SchedulesFull { .. } => Kind::SchedulesFull,
        };
        Problem {
            index: Some(index),
            retry_after: (kind == Kind::Contended).then_some(1),
            ..Problem::new(kind, display_text(&refusal.to_string()))
        }
    }

    /// Attaches the task key, so that the caller can identify the task in a batch or after a 504.
    pub fn with_task(mut self, key: &Key) -> Problem {
        self.key = Some(key.clone());
        self
    }

    pub fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.kind.parts().0).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// Serialises the problem as a single line of JSON.
    pub fn json(&self) -> Vec<u8> {
        let (status, slug, title) = self.kind.parts();
        let view = ProblemView {
            r#type: format!("/problems/{slug}"),
            title: title.into(),
            status,
            detail: abridge(&self.detail),
            retry_after: self.retry_after,
            app: self.key.as_ref().map(|key| Cow::Borrowed(&*key.app)),
            id: self.key.as_ref().map(|key| Cow::Borrowed(&*key.id)),
            index: self.index,
            oldest: self.feed.as_ref().map(|feed| Cow::Borrowed(&*feed.0)),
            now: self.feed.as_ref().map(|feed| Cow::Borrowed(&*feed.1)),
        };
        let json = serde_json::to_string(&view).unwrap_or_default();
        json_line(&json).into_owned().into_bytes()
    }
}

/// Leaves out the middle of a message that quotes oversized input. Its ends name the field and the
/// problem.
fn abridge(detail: &str) -> Cow<'_, str> {
    let Some(omitted) = detail
        .chars()
        .count()
        .checked_sub(PROBLEM_DETAIL_CHARS_MAX + 1)
    else {
        return Cow::Borrowed(detail);
    };
    let half = PROBLEM_DETAIL_CHARS_MAX / 2;
    let start = detail.chars().take(half);
    let end = detail.chars().skip(half + omitted + 2);
    Cow::Owned(start.chain(['…']).chain(end).collect())
}

impl From<Busy> for Problem {
    fn from(busy: Busy) -> Problem {
        let (kind, retry_after) = match &busy {
            Busy::NoLeader => (Kind::NoLeader, Some(1)),
            Busy::Overloaded { retry_after } => {
                (Kind::Overloaded, Some(retry_after.0.div_ceil(1_000).max(1)))
            }
            Busy::RateLimited { retry_after } => {
                (Kind::TooFast, Some(retry_after.0.div_ceil(1_000).max(1)))
            }
            Busy::DiskFull { retry_after, .. } => {
                (Kind::NoRoom, Some(retry_after.0.div_ceil(1_000).max(1)))
            }
            Busy::Level { .. } => (Kind::Level, None),
            Busy::Unknown => (Kind::Outcome, None),
            Busy::Fault => (Kind::Fault, None),
        };
        Problem {
            retry_after,
            ..Problem::new(kind, busy.to_string())
        }
    }
}

impl From<IdError> for Problem {
    fn from(error: IdError) -> Problem {
        Problem::invalid(error.to_string())
    }
}

impl From<InvalidName> for Problem {
    fn from(error: InvalidName) -> Problem {
        Problem::invalid(error.to_string())
    }
}

impl From<SpecError> for Problem {
    fn from(error: SpecError) -> Problem {
        Problem::invalid(error.to_string())
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = Response::new(Body::from(self.json()));
        *response.status_mut() = self.status();
        self.set_headers(&mut response);
        response
            .headers_mut()
            .insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        // Attach the problem to the response, so that the middleware can rewrap it in the legacy
        // envelope on legacy routes.
        response.extensions_mut().insert(self);
        response
    }
}

impl Problem {
    /// Sets the headers that accompany this problem, for both `/v1` and legacy responses.
    pub fn set_headers(&self, response: &mut Response) {
        let headers = response.headers_mut();
        if let Some(seconds) = self.retry_after {
            headers.insert(header::RETRY_AFTER, seconds.into());
        }
        if let Some(index) = self.index {
            headers.insert(INDEX_HEADER, index.into());
        }
        if self.kind == Kind::Unauthorized {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Span, Stage};

    #[test]
    fn maps_refusals_to_statuses() {
        let status = |refusal: Refusal| Problem::from_refusal(&refusal, 7).status().as_u16();
        assert_eq!(status(Refusal::Unknown), 404);
        assert_eq!(status(Refusal::Content), 409);
        assert_eq!(
            status(Refusal::Stage {
                stage: Stage::Running
            }),
            409
        );
        assert_eq!(status(Refusal::AlreadyDone), 409);
        assert_eq!(status(Refusal::Changed), 412);
        assert_eq!(status(Refusal::StaleFence { held: 1 }), 409);
    }

    #[test]
    fn maps_busy_to_status_and_retry_after() {
        let busy = Busy::Overloaded {
            retry_after: Span(1_200),
        };
        let problem = Problem::from(busy);
        assert_eq!(
            (problem.status().as_u16(), problem.retry_after),
            (429, Some(2))
        );
        let problem = Problem::from(Busy::NoLeader);
        assert_eq!(
            (problem.status().as_u16(), problem.retry_after),
            (503, Some(1))
        );
        let problem = Problem::from(Busy::Unknown);
        assert_eq!(
            (problem.status().as_u16(), problem.retry_after),
            (504, None)
        );
    }

    #[test]
    fn body_and_headers_agree() {
        let problem =
            Problem::from(Busy::NoLeader).with_task(&Key::new("shop", "order-17").unwrap());
        let json: serde_json::Value = serde_json::from_slice(&problem.json()).unwrap();
        assert_eq!(json["type"], "/problems/no-leader");
        assert_eq!(json["status"], 503);
        assert_eq!(json["retry_after"], 1);
        assert_eq!(json["id"], "order-17");
        let response = problem.into_response();
        assert_eq!(response.headers()["retry-after"], "1");
        assert_eq!(response.headers()["content-type"], PROBLEM_JSON);
    }

    #[test]
    fn slugs_are_unique() {
        let mut slugs: Vec<_> = Kind::ALL.iter().map(|kind| kind.parts().1).collect();
        slugs.sort_unstable();
        slugs.dedup();
        assert_eq!(slugs.len(), Kind::ALL.len());
    }
}
