//! Sort orders and cursors for paginated task lists.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::api::wire_format::error_response::Problem;
use crate::model::{Key, Seq, Task, Time};
use crate::raft::Cluster;
use crate::state::{TaskFilter, TimelinePosition, TimelineScan};

/// The sort order of a task list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ListOrder {
    /// By application and id.
    #[default]
    Name,
    /// By time: finished tasks are listed most recently finished first, and unfinished tasks
    /// earliest due first.
    Time,
}

/// The position after which a task list continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListCursor {
    Name(Key),
    Time(TimelinePosition),
}

/// One page of a task list.
#[derive(Debug)]
pub struct ListPage {
    pub tasks: Vec<Task>,
    pub examined: usize,
    pub next: Option<ListCursor>,
}

/// Prefix of cursors for lists sorted by time. It distinguishes them from `app/id` cursors, because
/// no application name starts with it.
const TIME_CURSOR_PREFIX: char = '@';

impl ListCursor {
    /// Returns the cursor that points just after `task`.
    pub fn after_task(order: ListOrder, task: &Task) -> ListCursor {
        match order {
            ListOrder::Name => ListCursor::Name(task.key.clone()),
            ListOrder::Time => ListCursor::Time((task.at, task.seq)),
        }
    }

    pub fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(match self {
            ListCursor::Name(key) => key.to_string(),
            ListCursor::Time((at, seq)) => format!("{TIME_CURSOR_PREFIX}{}.{}", at.0, seq.0),
        })
    }

    /// Decodes a cursor for a list in the given order.
    pub fn decode(order: ListOrder, text: &str) -> Result<ListCursor, Problem> {
        let decoded = URL_SAFE_NO_PAD.decode(text).ok();
        let decoded = decoded.and_then(|bytes| String::from_utf8(bytes).ok());
        let cursor = decoded.and_then(|text| match order {
            ListOrder::Name => {
                let (app, id) = text.split_once('/')?;
                Key::new(app, id).ok().map(ListCursor::Name)
            }
            ListOrder::Time => {
                let (at, seq) = text.strip_prefix(TIME_CURSOR_PREFIX)?.split_once('.')?;
                Some(ListCursor::Time((
                    Time(at.parse().ok()?),
                    Seq(seq.parse().ok()?),
                )))
            }
        });
        let detail = "invalid `cursor`; pass the `next` value of the previous page unchanged";
        cursor.ok_or_else(|| Problem::invalid(detail))
    }
}

/// Returns the page of matching tasks after the cursor.
pub fn list_page(
    cluster: &Cluster,
    filter: &TaskFilter,
    order: ListOrder,
    after: Option<&ListCursor>,
    limit: usize,
) -> Result<ListPage, Problem> {
    if order == ListOrder::Name {
        let after = match after {
            Some(ListCursor::Name(key)) => Some(key),
            _ => None,
        };
        let page = cluster.list(filter, after, limit)?;
        return Ok(ListPage {
            tasks: page.tasks,
            examined: page.examined,
            next: page.next.map(ListCursor::Name),
        });
    }
    let after = match after {
        Some(ListCursor::Time(position)) => Some(*position),
        _ => None,
    };
    let timeline = TimelineScan::new(filter, after, Time(u64::MAX), limit).ok_or_else(|| {
        let detail = "`order`: `time` requires a `stage` other than accepted";
        Problem::invalid(detail)
    })?;
    let page = cluster.timeline(timeline)?;
    Ok(ListPage {
        tasks: page.tasks,
        examined: page.examined,
        next: page.next.map(ListCursor::Time),
    })
}
