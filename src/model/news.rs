//! What the fold tells those who follow the log from outside: the events of the change feed.

use bincode::{Decode, Encode};
use std::sync::Arc;

use crate::model::base::ids::By;
use crate::model::base::time::Time;
use crate::model::schedules::schedule::split_schedule_id;
use crate::model::tasks::history::{Row, RowKind};
use crate::model::tasks::task::Task;

/// One thing that happened.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum News {
    /// To a task, which is as it was after that.
    Task(Arc<(Task, Row)>),
    /// A finished task has left, which was like this last: its id is free.
    Retired(Arc<(Task, Time)>),
    /// To a schedule or an application.
    Notice(Arc<Notice>),
}

/// What somebody did to a schedule or an application.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Notice {
    pub at: Time,
    pub kind: NoticeKind,
    /// The schedule's id, or the application.
    pub name: Arc<str>,
    /// Of the schedule.
    pub version: Option<u32>,
    pub reason: Option<Arc<str>>,
    pub by: By,
}

/// Declares the kinds with the names that the feed uses.
macro_rules! notices {
    ($($kind:ident $name:literal,)*) => {
        /// The kinds of notices.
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

const RETIRED: &str = "retired";

impl News {
    /// Bytes it takes in memory, about; what it shares with others included.
    pub fn bytes(&self) -> usize {
        let text = |text: &Option<Arc<str>>| text.as_ref().map_or(0, |text| text.len());
        let more = match self {
            News::Task(told) => {
                let (task, row) = &**told;
                let end = row.end.as_deref();
                let answer = end.map_or(0, |end| size_of_val(end) + text(&end.answer));
                size_of_val(&**told) + task.spec.len() + answer
            }
            News::Retired(told) => size_of_val(&**told) + told.0.spec.len(),
            News::Notice(notice) => size_of_val(&**notice) + text(&notice.reason),
        };
        size_of::<News>() + more
    }

    /// When, by the stamp of its entry.
    pub fn at(&self) -> Time {
        match self {
            News::Task(told) => told.1.at,
            News::Retired(told) => told.1,
            News::Notice(notice) => notice.at,
        }
    }

    /// Its kind, as one asks for it.
    pub fn kind(&self) -> &'static str {
        match self {
            News::Task(told) => told.1.kind.name(),
            News::Retired(_) => RETIRED,
            News::Notice(notice) => notice.kind.name(),
        }
    }

    /// Every kind that there is. A result that came too late changes nothing, and is no news.
    pub fn kinds() -> impl Iterator<Item = &'static str> {
        let rows = RowKind::ALL.iter().filter(|kind| **kind != RowKind::Stale);
        let rows = rows.map(|kind| kind.name());
        rows.chain([RETIRED])
            .chain(NoticeKind::NAMES.iter().copied())
    }

    /// The task, if it is about one.
    pub fn task(&self) -> Option<&Task> {
        match self {
            News::Task(told) => Some(&told.0),
            News::Retired(told) => Some(&told.0),
            News::Notice(_) => None,
        }
    }

    /// The application; of a schedule its group, in which its tasks are.
    pub fn app(&self) -> &str {
        match self {
            News::Notice(notice) => match notice.kind {
                NoticeKind::AppPaused | NoticeKind::AppResumed => &notice.name,
                _ => split_schedule_id(&notice.name).0,
            },
            News::Task(told) => &told.0.key.app,
            News::Retired(told) => &told.0.key.app,
        }
    }
}
