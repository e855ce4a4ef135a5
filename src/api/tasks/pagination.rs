//! Sort orders and cursors for paginated task lists.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::api::types::problem::Problem;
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
    /// Finished tasks in the order in which they finished. It lists only those that have not changed
    /// after the log index `as_of`, so it ends even if they are run and finish again meanwhile.
    Replay { as_of: u64 },
}

/// The position after which a task list continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListCursor {
    Name(Key),
    Time(TimelinePosition),
    /// With the `as_of` of its order.
    Replay(TimelinePosition, u64),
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
            ListOrder::Replay { as_of } => ListCursor::Replay((task.at, task.seq), as_of),
        }
    }

    pub fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(match self {
            ListCursor::Name(key) => key.to_string(),
            ListCursor::Time((at, seq)) => format!("{TIME_CURSOR_PREFIX}{}.{}", at.0, seq.0),
            ListCursor::Replay((at, seq), as_of) => {
                format!("{TIME_CURSOR_PREFIX}{}.{}.{as_of}", at.0, seq.0)
            }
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
            ListOrder::Replay { .. } => {
                let (at, rest) = text.strip_prefix(TIME_CURSOR_PREFIX)?.split_once('.')?;
                let (seq, as_of) = rest.split_once('.')?;
                let position = (Time(at.parse().ok()?), Seq(seq.parse().ok()?));
                Some(ListCursor::Replay(position, as_of.parse().ok()?))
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
        Some(ListCursor::Time(position) | ListCursor::Replay(position, _)) => Some(*position),
        _ => None,
    };
    let as_of = match order {
        ListOrder::Replay { as_of } => Some(as_of),
        _ => None,
    };
    let filter = TaskFilter {
        unchanged_since: as_of,
        ..filter.clone()
    };
    let mut timeline =
        TimelineScan::new(&filter, after, Time(u64::MAX), limit).ok_or_else(|| {
            let detail = "`order`: `time` requires a `stage` other than accepted";
            Problem::invalid(detail)
        })?;
    if as_of.is_some() {
        timeline = timeline.oldest_first();
    }
    let page = cluster.timeline(timeline)?;
    let to_cursor = |at| as_of.map_or(ListCursor::Time(at), |as_of| ListCursor::Replay(at, as_of));
    Ok(ListPage {
        tasks: page.tasks,
        examined: page.examined,
        next: page.next.map(to_cursor),
    })
}
