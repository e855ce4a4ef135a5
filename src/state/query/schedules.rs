//! Reads schedules: by id, in order, and through the schedule index.

use std::sync::Arc;

use crate::model::{Schedule, ScheduleLimits, Time, decode_borrowed, join_schedule_id};
use crate::state::apply::State;
use crate::state::record::schedule_index::{
    IndexSection, PlanFields, ScheduleDue, ScheduleListing, decode_due, indexed_id,
};
use crate::state::record::schedule_stats::ScheduleStats;
use crate::state::store::StoreFault;
use crate::state::table::schedule_scans::ScheduleScanPage;

/// A batch of schedules, or of their index entries, that continues after an opaque position.
pub type IndexPage<T> = ScheduleScanPage<T, Vec<u8>>;

/// A set of schedules whose ids the index lists.
#[derive(Clone, Copy, Debug)]
pub enum ScheduleSet<'a> {
    /// Those that need the planner now.
    Ready,
    /// Those that have run, the most recent first.
    RecentlyRun,
    /// Those that use the named calendar, by id.
    UsingCalendar(&'a str),
    /// Those that are neither paused nor deleted, in an order that is unrelated to their ids.
    Active,
}

/// Every method fails only if the store cannot be read, and the node must then stop.
impl State {
    /// Returns a schedule, including a deleted one whose run history is still kept.
    pub(crate) fn schedule(&self, id: &str) -> Result<Option<Arc<Schedule>>, StoreFault> {
        self.table.read_schedule(id)
    }

    /// Returns a schedule's description, if it has one.
    pub(crate) fn schedule_description(&self, id: &str) -> Result<Option<String>, StoreFault> {
        let schedule = self.schedule(id)?;
        let version = schedule.as_ref().and_then(|schedule| schedule.version());
        let fields = version.map(|version| PlanFields::of(&version.definition.plan));
        Ok(fields
            .map(|fields| fields.description)
            .filter(|text| !text.is_empty()))
    }

    /// Returns about `max` schedules after the id `after`, in order.
    pub(crate) fn schedules_after(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> Result<ScheduleScanPage<Arc<Schedule>, Arc<str>>, StoreFault> {
        self.table.schedules_after(after, max)
    }

    /// Examines the listings of about `max` schedules after the id `after`, and returns the ids of
    /// those that match, in order. With `group`, skips most of the schedules of other groups.
    pub(crate) fn search_schedules(
        &self,
        group: Option<&str>,
        after: Option<&str>,
        max: usize,
        matches: impl Fn(&str, &ScheduleListing<'_>) -> bool,
    ) -> Result<ScheduleScanPage<String, String>, StoreFault> {
        let prefix = group.map(|group| join_schedule_id(group, ""));
        let prefix = IndexSection::Listing.key(&[prefix.unwrap_or_default().as_bytes()]);
        let after = after.map(|id| IndexSection::Listing.key(&[id.as_bytes()]));
        let page = (self.table).schedule_index((&prefix, &prefix), after.as_deref(), max)?;
        let mut items = Vec::new();
        for (key, value) in &page.items {
            let id = indexed_id(key);
            let invalid = || StoreFault(format!("invalid index entry of schedule {id}"));
            if matches(id, &decode_borrowed(value).ok_or_else(invalid)?) {
                items.push(id.to_owned());
            }
        }
        let next = page.next.map(|key| indexed_id(&key).to_owned());
        Ok(ScheduleScanPage { items, next })
    }

    /// Like [`State::search_schedules`], but returns only schedules that may be failing. Below feature
    /// level 15 there is no index of those, and all are examined.
    pub(crate) fn search_failing_schedules(
        &self,
        group: Option<&str>,
        after: Option<&str>,
        max: usize,
        matches: impl Fn(&str, &ScheduleListing<'_>) -> bool,
    ) -> Result<ScheduleScanPage<String, String>, StoreFault> {
        if !self.table.has_work_items {
            return self.search_schedules(group, after, max, matches);
        }
        let prefix = group.map(|group| join_schedule_id(group, ""));
        let prefix = IndexSection::Failing.key(&[prefix.unwrap_or_default().as_bytes()]);
        let after = after.map(|id| IndexSection::Failing.key(&[id.as_bytes()]));
        let page = (self.table).schedule_index((&prefix, &prefix), after.as_deref(), max)?;
        let mut items = Vec::new();
        for id in page.items.iter().map(|(key, _)| indexed_id(key)) {
            let key = IndexSection::Listing.key(&[id.as_bytes()]);
            // The range also covers longer ids, which sort after this one.
            let listings = (self.table).schedule_index((&key, &key), None, 1)?;
            let listing = listings.items.first();
            let listing = listing.and_then(|(_, value)| decode_borrowed(value));
            if listing.is_some_and(|listing| matches(id, &listing)) {
                items.push(id.to_owned());
            }
        }
        let next = page.next.map(|key| indexed_id(&key).to_owned());
        Ok(ScheduleScanPage { items, next })
    }

    /// Returns the ids of about `max` schedules of a set.
    pub(crate) fn schedule_ids(
        &self,
        set: ScheduleSet<'_>,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<IndexPage<Arc<str>>, StoreFault> {
        let prefix = match set {
            ScheduleSet::Ready => IndexSection::Ready.key(&[]),
            ScheduleSet::RecentlyRun => IndexSection::LastRun.key(&[]),
            ScheduleSet::UsingCalendar(name) => {
                IndexSection::Calendar.key(&[name.as_bytes(), &[0]])
            }
            ScheduleSet::Active => IndexSection::Sample.key(&[]),
        };
        let page = self.table.schedule_index((&prefix, &prefix), after, max)?;
        Ok(page.map(|(key, _)| indexed_id(&key).into()))
    }

    /// Returns about `max` of the schedules that are due from `from` to `until`, earliest first.
    pub(crate) fn due_schedules(
        &self,
        (from, until): (Time, Time),
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<IndexPage<(ScheduleDue, Arc<str>)>, StoreFault> {
        let first = &self.table.schedules.first_due;
        let key = |at: Time| IndexSection::Due.key(&[&at.0.to_be_bytes()]);
        let range = (key(from.max(first.get())), key(until));
        let page = (self.table).schedule_index((&range.0, &range.1), after, max)?;
        if after.is_none() && from <= first.get() {
            let end = page.next.clone().map(|key| (key, Vec::new()));
            let found = page.items.first().or(end.as_ref());
            first.set(
                first
                    .get()
                    .max(found.map_or(until, |row| decode_due(row).at)),
            );
        }
        Ok(page.map(|row| (decode_due(&row), indexed_id(&row.0).into())))
    }

    /// Returns the earliest time up to `now` at which a schedule is due.
    pub(crate) fn first_due_schedule(&self, now: Time) -> Result<Option<Time>, StoreFault> {
        let mut after = None;
        loop {
            let page = self.due_schedules((Time(0), now), after.as_deref(), 256)?;
            if !page.items.is_empty() || page.next.is_none() {
                return Ok(page.items.first().map(|(due, _)| due.at));
            }
            after = page.next;
        }
    }

    pub(crate) fn schedule_stats(&self) -> &ScheduleStats {
        &self.table.schedules.stats
    }

    pub(crate) fn schedule_limits(&self) -> &ScheduleLimits {
        &self.table.schedules.limits
    }

    /// Returns the version of the time-zone database with which the schedules' next occurrences were
    /// computed, or an empty string if there is none.
    pub fn tz_version(&self) -> &str {
        &self.core.tz
    }

    /// Returns all schedules, sorted by id. For tests, which have few.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn all_schedules(&self) -> Result<Vec<Arc<Schedule>>, StoreFault> {
        Ok(self.schedules_after(None, usize::MAX)?.items)
    }
}
