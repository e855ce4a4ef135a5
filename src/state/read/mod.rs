//! Reading: by id, by list, by count. Nobody outside can walk over all tasks.

pub mod around;
pub mod check;
pub mod histories;
pub mod load;
pub mod queues;
pub mod timeline;

use std::cmp::Reverse;
use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::model::limits::PAGE_EXAMINED_MAX;
use crate::model::{
    Fence, Group, Key, Level, Mistake, NodeId, Row, Seq, Shard, Spec, Stage, Task, Time,
};
use crate::state::fold::State;
use crate::state::fold::owners::Open;
use crate::state::records::label::Label;
use crate::state::records::pace::Pace;
use crate::state::store::StoreFault;
use crate::state::table::Known;

/// A list looks at so many keys at once, and the fold goes on between: a record that lies on the
/// disk takes some 10 µs. Tests meet the ends of slices often.
const LIST_SLICE: usize = if cfg!(test) { 3 } else { 128 };

/// What the owner needs to carry out one attempt.
#[derive(Clone, Debug)]
pub struct Dispatch {
    pub seq: Seq,
    pub fence: Fence,
    pub key: Key,
    /// An encoded `Spec`.
    pub spec: Arc<[u8]>,
    pub due: Time,
    /// Not to be started before this instant.
    pub at: Time,
    /// Attempts of this series that already ended.
    pub tries: u32,
    /// Whether the task's `expires_at`, if any, applies to this attempt.
    pub may_expire: bool,
    /// What it has waited for.
    pub group: Option<Group>,
}

/// Which tasks a list shows.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub app: Option<String>,
    pub stage: Option<Stage>,
    pub labels: Vec<(String, String)>,
    /// Inclusive.
    pub due_from: Option<Time>,
    /// Exclusive.
    pub due_to: Option<Time>,
    /// Only tasks that wait for an attempt that is due before this time.
    pub next_attempt_to: Option<Time>,
    /// Only this shard of so many.
    pub part: Option<(Shard, u16)>,
    /// Only what is not final.
    pub open: bool,
    /// Only dead tasks with this mistake: [`Mistake::id`].
    pub mistake: Option<u64>,
}

/// One page of a list, in (app, id) order.
#[derive(Clone, Debug, Default)]
pub struct Page {
    pub tasks: Vec<Task>,
    /// Records looked at.
    pub examined: usize,
    /// The next page begins after this key; `None`: that was all.
    pub next: Option<Key>,
}

/// A page on its way. It is made in slices, between which the fold may go on; a task is shown as
/// it is when its slice is made, as between two pages.
#[derive(Debug)]
pub struct Listing<'a> {
    filter: &'a Filter,
    limit: usize,
    from: Option<Key>,
    /// The label to follow, chosen by the first slice.
    label: Option<Option<Label>>,
    page: Page,
}

impl<'a> Listing<'a> {
    /// A page of at most so many tasks behind a key.
    pub fn new(filter: &'a Filter, after: Option<&Key>, limit: usize) -> Listing<'a> {
        Listing {
            filter,
            limit,
            from: after.cloned().max(filter.floor()),
            label: None,
            page: Page::default(),
        }
    }

    /// The page, when the last slice said that it is complete.
    pub fn into_page(self) -> Page {
        self.page
    }
}

impl Filter {
    /// Whether a task is one of those, its application aside.
    pub fn takes(&self, task: &Task) -> bool {
        let labelled = || {
            let labels = Spec::labels_of(&task.spec);
            let has = |name: &str, value: &str| labels.contains(&(name, value));
            self.labels.iter().all(|(name, value)| has(name, value))
        };
        self.stage.is_none_or(|stage| stage == task.stage)
            && self.due_from.is_none_or(|from| from <= task.due)
            && self.due_to.is_none_or(|to| task.due < to)
            && self
                .next_attempt_to
                .is_none_or(|to| Filter::awaits_attempt_before(task, to))
            && self
                .part
                .is_none_or(|(shard, total)| task.shard(total) == shard)
            && !(self.open && task.stage.is_final())
            && (self.mistake)
                .is_none_or(|id| task.stage == Stage::Dead && Mistake::of(task).id() == id)
            && (self.labels.is_empty() || labelled())
    }

    /// Whether the task's next attempt is due before `time` and is not known to have started.
    pub(crate) fn awaits_attempt_before(task: &Task, time: Time) -> bool {
        (task.stage.is_waiting() || task.stage == Stage::Triggered) && task.at < time
    }

    fn has_app(&self, key: &Key) -> bool {
        self.app.as_deref().is_none_or(|app| app == &*key.app)
    }

    /// The key just before the first one of the wanted application.
    fn floor(&self) -> Option<Key> {
        self.app.as_deref().map(|app| Key {
            app: app.into(),
            id: "".into(),
        })
    }
}

type Found<T> = Result<T, StoreFault>;

/// What was looked for, wherever it is. An error means that the store cannot be read, and that
/// the node must stop.
impl State {
    /// The log index folded last.
    pub fn applied(&self) -> u64 {
        self.core.applied
    }

    /// The highest stamp folded.
    pub fn stamp(&self) -> Time {
        self.core.stamp
    }

    /// What every member knows how to fold; zero: nobody has led yet.
    pub fn level(&self) -> Level {
        self.core.level
    }

    /// Everything due up to here has been triggered.
    pub fn hand(&self) -> Time {
        self.core.hand
    }

    /// The earliest instant at which something may be due, and the earliest deadline.
    pub fn next(&self) -> Found<(Option<Time>, Option<Time>)> {
        let far = self.table.first_far()?;
        let due = self.table.waiting.next().into_iter().chain(far).min();
        Ok((due, self.table.deadlines.next()))
    }

    /// The earliest of those that memory knows: whatever was folded since the last checkpoint is among
    /// them.
    pub fn soonest(&self) -> Option<Time> {
        let table = &self.table;
        let far = table.dirty.far.first().map(|(at, _)| *at);
        let queued = [table.waiting.next(), table.deadlines.next()];
        queued.into_iter().flatten().chain(far).min()
    }

    /// Whether a trigger up to `until`, proposed at `now`, may find anything.
    pub fn has_due(&mut self, until: Time, now: Time) -> Found<bool> {
        if self.table.take_deadlines(now, 0).1 {
            return Ok(true);
        }
        while !self.table.take_due(until, 0).1 {
            if self.table.has_reached(until) {
                return Ok(false);
            }
            self.table.reach_piece(until)?;
        }
        Ok(true)
    }

    /// The attempt, if it is still the current one.
    pub fn dispatch(&self, seq: Seq, fence: Fence) -> Found<Option<Dispatch>> {
        let Some(task) = self.task_by_seq(seq)? else {
            return Ok(None);
        };
        if task.fence != fence || !task.stage.is_open() {
            return Ok(None);
        }
        Ok(Some(Dispatch {
            seq,
            fence,
            may_expire: task.may_expire() && !self.is_held_by_restore(&task.key.app),
            key: task.key,
            spec: task.spec,
            due: task.due,
            at: task.at,
            tries: task.tries,
            group: task.group,
        }))
    }

    /// Whether an attempt has ended, or another one has taken its place. It has not, either, while
    /// this node is behind and has not folded its beginning.
    pub fn is_over(&self, seq: Seq, fence: Fence) -> Found<bool> {
        if seq.0 >= self.core.next_seq {
            return Ok(false);
        }
        let over = |task: Task| match task.fence == fence {
            true => !task.stage.is_open(),
            false => task.fence > fence,
        };
        Ok(self.task_by_seq(seq)?.is_none_or(over))
    }

    /// Open attempts of a node that have not been reported as started, after a place in
    /// (instant, seq) order: for a queue that had overflowed.
    pub fn open_after(&self, node: NodeId, after: Option<(Time, Seq)>, limit: usize) -> Vec<Open> {
        self.open_of(node, after).take(limit).collect()
    }

    /// A task by its key.
    pub fn task(&self, key: &Key) -> Found<Option<Task>> {
        match self.seq(key)? {
            Some(seq) => self.task_by_seq(seq),
            None => Ok(None),
        }
    }

    fn seq(&self, key: &Key) -> Found<Option<Seq>> {
        match self.table.look_up(key) {
            Known::Here(seq) => Ok(Some(seq)),
            Known::Gone => Ok(None),
            Known::Unknown => self.table.store.seq(key),
        }
    }

    /// A task by its number.
    pub fn task_by_seq(&self, seq: Seq) -> Found<Option<Task>> {
        match self.table.look(seq) {
            Known::Here(record) => Ok(Some(record.task.clone())),
            Known::Gone => Ok(None),
            Known::Unknown => Ok(self.table.store.record(seq)?.map(|record| record.task)),
        }
    }

    /// A task with its history, oldest first.
    pub fn rows(&self, key: &Key) -> Found<Option<(Task, Vec<Row>)>> {
        let Some(seq) = self.seq(key)? else {
            return Ok(None);
        };
        let Some(task) = self.task_by_seq(seq)? else {
            return Ok(None);
        };
        Ok(Some((task, self.table.history(seq)?)))
    }

    /// Makes the next slice of a page of tasks, and says whether the page is complete. At most
    /// [`PAGE_EXAMINED_MAX`] records are looked at, so a page may be short, or empty, while more
    /// follow. With labels only the tasks with one of them are looked at.
    pub fn list_slice(&self, listing: &mut Listing<'_>) -> Found<bool> {
        let filter = listing.filter;
        let label = match listing.label {
            Some(label) => label,
            None => {
                let rarest = self.rarest_label(filter, listing.from.as_ref())?;
                *listing.label.insert(rarest)
            }
        };
        let page = &mut listing.page;
        let max = LIST_SLICE.min(PAGE_EXAMINED_MAX - page.examined);
        let piece = self.table.keys_after(label, listing.from.as_ref(), max)?;
        for (key, seq) in piece.keys {
            if !filter.has_app(&key) {
                return Ok(true);
            }
            page.examined += 1;
            let found = match bugs::on(Bug::ListSkipsFar) {
                true => self.table.task(seq).cloned(),
                false => self.task_by_seq(seq)?,
            };
            if let Some(task) = found.filter(|task| filter.takes(task)) {
                page.tasks.push(task);
                if page.tasks.len() == listing.limit {
                    page.next = Some(key);
                    return Ok(true);
                }
            }
        }
        let Some(next) = piece.next.filter(|next| filter.has_app(next)) else {
            return Ok(true);
        };
        if page.examined == PAGE_EXAMINED_MAX {
            page.next = Some(next);
            return Ok(true);
        }
        listing.from = Some(next);
        Ok(false)
    }

    /// One page at one moment.
    #[cfg(test)]
    pub(crate) fn list(&self, filter: &Filter, after: Option<&Key>, limit: usize) -> Found<Page> {
        let mut listing = Listing::new(filter, after, limit);
        while !self.list_slice(&mut listing)? {}
        Ok(listing.into_page())
    }

    /// Which of a filter's labels to follow: the one that the fewest tasks have from here on, as
    /// far as one piece tells; of those that fill it, the one that gets furthest with it.
    fn rarest_label(&self, filter: &Filter, from: Option<&Key>) -> Found<Option<Label>> {
        let labels = filter.labels.iter();
        let mut labels = labels.map(|(name, value)| Label::new(name, value));
        if filter.labels.len() < 2 {
            return Ok(labels.next_back());
        }
        let mut rarest = None;
        for label in labels {
            let mut piece = self.table.keys_after(Some(label), from, LIST_SLICE)?;
            let within = |(key, _): &(Key, Seq)| filter.has_app(key);
            piece.keys.truncate(piece.keys.partition_point(within));
            let next = piece.next.filter(|next| filter.has_app(next));
            let few = next.is_none().then_some(piece.keys.len());
            let rank = (few.unwrap_or(usize::MAX), Reverse(next));
            if rarest.as_ref().is_none_or(|(least, _)| rank < *least) {
                rarest = Some((rank, label));
            }
        }
        Ok(rarest.map(|(_, label)| label))
    }

    /// How many tasks there have ever been.
    pub fn submitted(&self) -> u64 {
        self.core.next_seq - 1
    }

    /// How punctual calls were lately.
    pub fn pace(&self) -> &Pace {
        &self.pace
    }

    /// The same as [`State::stats`] for each application that has tasks.
    pub fn stats_by_app(&self) -> impl Iterator<Item = (&Arc<str>, &[u64; 8])> {
        self.table.counts().iter()
    }

    /// Tasks per stage (indexed as [`Stage::ALL`]), of one application or of all.
    pub fn stats(&self, app: Option<&str>) -> [u64; 8] {
        let counts = self.table.counts();
        match app {
            Some(app) => counts.get(app).copied().unwrap_or_default(),
            None => counts.values().fold([0; 8], |mut sum, row| {
                sum.iter_mut().zip(row).for_each(|(a, b)| *a += b);
                sum
            }),
        }
    }
}
