//! Change-feed events, which the state machine emits for external consumers.

use bincode::{Decode, Encode};
use std::sync::Arc;

use crate::model::primitives::ids::By;
use crate::model::primitives::time::Time;
use crate::model::schedule::split_schedule_id;
use crate::model::task::Task;
use crate::model::task::history::{Row, RowKind};

/// A change-feed event.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum News {
    /// A task changed. Holds the task after the change and the event that was added to its history.
    Task(Arc<(Task, Row)>),
    /// A finished task was purged, which frees its id. Holds the task's last state and the time of
    /// the purge.
    Retired(Arc<(Task, Time)>),
    /// A schedule or an application changed.
    Notice(Arc<Notice>),
}

/// A change-feed event for a user's change to a schedule or an application.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Notice {
    pub at: Time,
    pub kind: NoticeKind,
    /// The schedule id or the application name.
    pub name: Arc<str>,
    /// The schedule version. `None` for an application.
    pub version: Option<u32>,
    pub reason: Option<Arc<str>>,
    pub by: By,
}

/// Declares `NoticeKind` together with each variant's name in the change feed.
macro_rules! notices {
    ($($kind:ident $name:literal,)*) => {
        /// The type of change that a `Notice` reports.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
        pub enum NoticeKind { $($kind,)* }

        impl NoticeKind {
            const NAMES: &'static [&'static str] = &[$($name,)*];

            const fn name(self) -> &'static str {
                match self { $(NoticeKind::$kind => $name,)* }
            }
        }
    };
}

notices! {
    ScheduleCreated "schedule.created",
    ScheduleChanged "schedule.changed",
    SchedulePaused "schedule.paused",
    ScheduleResumed "schedule.resumed",
    ScheduleDeleted "schedule.deleted",
    AppPaused "app.paused",
    AppResumed "app.resumed",
}

const RETIRED_KIND: &str = "retired";

impl News {
    /// Returns the approximate memory use in bytes, including shared allocations.
    pub fn bytes(&self) -> usize {
        let text_len =
            |text_len: &Option<Arc<str>>| text_len.as_ref().map_or(0, |text_len| text_len.len());
        let payload_bytes = match self {
            News::Task(payload) => {
                let (task, row) = &**payload;
                let end = row.end.as_deref();
                let response_bytes = end.map_or(0, |end| size_of_val(end) + text_len(&end.answer));
                size_of_val(&**payload) + task.spec.len() + response_bytes
            }
            News::Retired(payload) => size_of_val(&**payload) + payload.0.spec.len(),
            News::Notice(notice) => size_of_val(&**notice) + text_len(&notice.reason),
        };
        size_of::<News>() + payload_bytes
    }

    /// Returns the timestamp of the log entry that produced this event.
    pub fn at(&self) -> Time {
        match self {
            News::Task(payload) => payload.1.at,
            News::Retired(payload) => payload.1,
            News::Notice(notice) => notice.at,
        }
    }

    /// Returns the event type name, as used in feed filters.
    pub fn kind(&self) -> &'static str {
        match self {
            News::Task(payload) => payload.1.kind.name(),
            News::Retired(_) => RETIRED_KIND,
            News::Notice(notice) => notice.kind.name(),
        }
    }

    /// Returns the names of all change-feed event types. They omit the task history event `stale`
    /// (a late result that was ignored), which changes nothing and is not published.
    pub fn kinds() -> impl Iterator<Item = &'static str> {
        let rows = RowKind::ALL.iter().filter(|kind| **kind != RowKind::Stale);
        let rows = rows.map(|kind| kind.name());
        rows.chain([RETIRED_KIND])
            .chain(NoticeKind::NAMES.iter().copied())
    }

    /// Returns the task that this event is about, if any.
    pub fn task(&self) -> Option<&Task> {
        match self {
            News::Task(payload) => Some(&payload.0),
            News::Retired(payload) => Some(&payload.0),
            News::Notice(_) => None,
        }
    }

    /// Returns the name of the application that this event concerns. For a schedule with the id
    /// `group.name`, that is `group`, the application in which its tasks are created.
    pub fn app(&self) -> &str {
        match self {
            News::Notice(notice) => match notice.kind {
                NoticeKind::AppPaused | NoticeKind::AppResumed => &notice.name,
                _ => split_schedule_id(&notice.name).0,
            },
            News::Task(payload) => &payload.0.key.app,
            News::Retired(payload) => &payload.0.key.app,
        }
    }
}
