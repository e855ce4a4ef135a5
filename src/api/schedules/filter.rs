//! Finds the schedules that match a filter, for listings and bulk actions.
//!
//! Most criteria are decided from the schedule index. One request does a bounded amount of work, so
//! with many schedules its page can be short, or empty, although more follow.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;
use utoipa::ToSchema;

use super::health::ScheduleHealth;
use super::scans::ENTRIES_PER_BATCH;
use super::view::schedule_state;
use crate::api::request::auth::scope::Scope;
use crate::api::types::problem::Problem;
use crate::model::limits::{SCHEDULE_SEARCH_TIME_MAX, SCHEDULES_READ_MAX, SCHEDULES_SEARCHED_MAX};
use crate::model::{Schedule, Time, split_schedule_id};
use crate::raft::Cluster;
use crate::state::ScheduleListing;

/// Number of schedules read before yielding to the runtime.
const YIELD_EVERY: usize = 64;

/// A schedule filter. All given criteria must match.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ScheduleFilter {
    pub group: Option<String>,
    /// `active`, `paused`, `finished`, `deleted`, or `failing` for the schedules in any state whose
    /// latest result is a dead run. By default, all but deleted schedules match.
    pub state: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// A substring of the schedule ID.
    pub id: Option<String>,
    /// A substring of the ID, the description or a label's value, in either case.
    pub search: Option<String>,
    /// Only schedules that were paused with exactly this reason, such as those of one bulk pause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause_reason: Option<String>,
    #[serde(skip)]
    pub scope: Scope,
}

/// The matching schedules that one request has found, by ID.
#[derive(Default)]
pub struct FilteredSchedules {
    pub schedules: Vec<Arc<Schedule>>,
    /// The cursor for the next request, if there may be more.
    pub next: Option<Arc<str>>,
}

impl ScheduleFilter {
    /// Limits the filter to `scope`. Fails with 403 if it names a group outside of it.
    pub fn within(self, scope: Scope) -> Result<ScheduleFilter, Problem> {
        let group = scope.select_app(self.group)?;
        Ok(ScheduleFilter {
            group,
            scope,
            ..self
        })
    }

    /// Rejects a blank substring, with which an unset variable would select every schedule. Any
    /// other criterion matches nothing if it is empty.
    pub fn reject_blank_substrings(&self) -> Result<(), Problem> {
        for (name, text) in [("id", &self.id), ("search", &self.search)] {
            if text.as_ref().is_some_and(|text| text.trim().is_empty()) {
                return Err(Problem::invalid(format!(
                    "`filter.{name}` is empty; give a value or leave it out"
                )));
            }
        }
        Ok(())
    }

    /// Finds up to `limit` matching schedules after `cursor`.
    pub async fn select(
        &self,
        cluster: &Cluster,
        cursor: Option<&str>,
        limit: usize,
        now: Time,
    ) -> Result<FilteredSchedules, Problem> {
        let search = self.search.as_deref().map(str::to_lowercase);
        let mut found = FilteredSchedules::default();
        let mut after = cursor.map(str::to_owned);
        let mut searched = 0;
        let mut read = 0;
        let counts = cluster.state().read(|state| state.schedule_stats().counts);
        let is_large = counts.live + counts.deleted > SCHEDULES_READ_MAX as u64;
        let deadline = Instant::now() + SCHEDULE_SEARCH_TIME_MAX.std();
        let is_out_of_time = || is_large && Instant::now() >= deadline;
        let only_failing = self.state.as_deref() == Some(ScheduleHealth::FAILING);
        // Each entry of the index of failing schedules takes a further lookup.
        let batch = if only_failing {
            YIELD_EVERY
        } else {
            ENTRIES_PER_BATCH
        };
        loop {
            let group = self.group.as_deref();
            let from = after.as_deref();
            let may_match = |id: &str, listing: &ScheduleListing<'_>| {
                self.may_match(id, listing, search.as_deref())
            };
            let page = cluster.read(|state| {
                if only_failing {
                    state.search_failing_schedules(group, from, batch, may_match)
                } else {
                    state.search_schedules(group, from, batch, may_match)
                }
            })?;
            for id in &page.items {
                let schedule = cluster.read(|state| state.schedule(id))?;
                if let Some(schedule) = schedule.filter(|s| self.has_state(s, now)) {
                    if found.schedules.len() == limit {
                        found.next = found.schedules.last().map(|last| last.id.clone());
                        return Ok(found);
                    }
                    found.schedules.push(schedule);
                }
                read += 1;
                if read > SCHEDULES_READ_MAX || read > limit && is_out_of_time() {
                    found.next = Some(id.as_str().into());
                    return Ok(found);
                }
                if read % YIELD_EVERY == 0 {
                    tokio::task::yield_now().await;
                }
            }
            searched += batch;
            after = page.next;
            if after.is_none() || searched >= SCHEDULES_SEARCHED_MAX || is_out_of_time() {
                found.next = after.map(Arc::from);
                return Ok(found);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Decides what the index can. `search` is in lower case.
    fn may_match(&self, id: &str, listing: &ScheduleListing<'_>, search: Option<&str>) -> bool {
        let (group, _) = split_schedule_id(id);
        let has_state = match self.state.as_deref() {
            None | Some(ScheduleHealth::FAILING) => !listing.deleted,
            Some("deleted") => listing.deleted,
            Some("paused") => listing.paused,
            Some(_) => !listing.deleted && !listing.paused,
        };
        let has_label = |(key, value): (&String, &String)| {
            listing.labels.contains(&(key.as_str(), value.as_str()))
        };
        let values = listing.labels.iter().map(|(_, value)| *value);
        let mut texts = [id, listing.description].into_iter().chain(values);
        has_state
            && (self.pause_reason.is_none() || listing.paused)
            && self.scope.has_app(group)
            && self.group.as_deref().is_none_or(|wanted| wanted == group)
            && self.id.as_deref().is_none_or(|part| id.contains(part))
            && self.labels.iter().all(has_label)
            && search.is_none_or(|part| texts.any(|text| text.to_lowercase().contains(part)))
    }

    fn has_state(&self, s: &Schedule, now: Time) -> bool {
        let reason = s.paused.as_ref().and_then(|pause| pause.reason.as_deref());
        (self.pause_reason.is_none() || self.pause_reason.as_deref() == reason)
            && match self.state.as_deref() {
                Some(ScheduleHealth::FAILING) => s.is_failing(),
                Some(state) => schedule_state(s, now) == state,
                None => s.deleted.is_none(),
            }
    }
}
