//! How the group and name of another scheduler's job map to a schedule.

use super::error::RecordError;
use super::record::id::to_id_within;
use crate::model::limits::{APP_BYTES_MAX, LABEL_BYTES_MAX, SCHEDULE_NAME_BYTES_MAX};
use crate::model::{schedule_id, split_schedule_id};
use crate::raft::{Busy, Cluster};
use crate::state::ScheduleListing;

/// The label that holds an imported job's original name.
pub const NAME_LABEL: &str = "name";
/// Number of index entries read each time the state lock is taken.
const BATCH_SIZE: usize = 1_024;

/// Builds a schedule id from a job's group and name, keeping both recognisable.
pub fn imported_schedule_id(group: &str, name: &str) -> String {
    let name = to_id_within(name.as_bytes(), SCHEDULE_NAME_BYTES_MAX);
    format!("{}.{name}", imported_group(group))
}

fn imported_group(group: &str) -> String {
    // A schedule id is split at its first dot, so dots within the group are escaped too.
    let escaped = to_id_within(group.as_bytes(), usize::MAX).replace('.', "~2e");
    if escaped.len() <= APP_BYTES_MAX {
        escaped
    } else {
        to_id_within(group.replace('.', "\0").as_bytes(), APP_BYTES_MAX).replace("~00", "~2e")
    }
}

/// Returns the value of the [`NAME_LABEL`] for a job, which is truncated if necessary.
pub fn name_label(name: &str) -> &str {
    let mut ends = (0..=name.len().min(LABEL_BYTES_MAX)).rev();
    ends.find_map(|end| name.get(..end)).unwrap_or_default()
}

/// Returns the id of the schedule that `job` refers to: by that id, or else as `group.name` of an
/// imported job.
pub(super) fn find_schedule(
    cluster: &Cluster,
    job: &str,
) -> Result<Result<String, RecordError>, Busy> {
    let id = schedule_id(job).ok();
    if let Some(id) = &id
        && cluster
            .read(|state| state.schedule(id))?
            .is_some_and(|s| s.deleted.is_none())
    {
        return Ok(Ok(job.to_owned()));
    }
    let (group, name) = job.split_once('.').unwrap_or_default();
    let group = imported_group(group);
    let label = (NAME_LABEL, name_label(name));
    let mut ids = Vec::new();
    let mut after = None;
    let has_name = |id: &str, listing: &ScheduleListing<'_>| {
        listing.labels.contains(&label) && !listing.deleted && split_schedule_id(id).0 == group
    };
    loop {
        let page = cluster.read(|state| {
            state.search_schedules(Some(&group), after.as_deref(), BATCH_SIZE, has_name)
        })?;
        ids.extend(page.items);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    Ok(match ids.len() {
        // The API knows further ways to read an id, and explains it if there is no such schedule.
        0 if id.is_some() => Ok(job.to_owned()),
        0 => Err(RecordError::NoSchedule {
            excerpt: job.chars().take(60).collect(),
        }),
        1 => Ok(ids.remove(0)),
        _ => Err(RecordError::AmbiguousJob {
            job: job.to_owned(),
            ids,
        }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_group_gives_a_valid_and_distinct_id() {
        let long = |end: &str| "com.example.".repeat(9) + end;
        let groups = [
            "订单系统".into(),
            "订单系统管理平台甲".into(),
            "订单系统管理平台乙".into(),
            "a".repeat(33),
            "a.b".into(),
            long("a"),
            long("b"),
        ];
        let ids = groups
            .each_ref()
            .map(|group| imported_schedule_id(group, "job-1"));
        for id in &ids {
            assert_eq!(*schedule_id(id).unwrap(), **id);
            assert_eq!(split_schedule_id(id).1, "job-1");
            assert_eq!(ids.iter().filter(|other| *other == id).count(), 1);
        }
        assert_eq!(ids[4], "a~2eb.job-1");
    }
}
