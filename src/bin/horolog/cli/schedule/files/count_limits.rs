//! Fits the changes of `apply` within the limits on the number of schedules.

use anyhow::{Context as _, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};

use super::plan::{PlannedAction, PlannedChange};
use crate::cli::client::ApiClient;
use horolog::api::response_types::SchedulePage;
use horolog::model::split_schedule_id;

/// Returns the ids of the fewest deletions that must precede the creations.
///
/// # Errors
/// Fails if the creations exceed a limit even after all deletions.
pub async fn early_deletions(
    server: &ApiClient,
    changes: &[PlannedChange],
) -> Result<BTreeSet<String>> {
    let mut creations = BTreeMap::<&str, i64>::new();
    let mut deletions = Vec::new();
    for change in changes {
        match change.action {
            PlannedAction::Create => {
                *creations
                    .entry(split_schedule_id(&change.id).0)
                    .or_default() += 1
            }
            PlannedAction::Delete => deletions.push(change.id.clone()),
            _ => {}
        }
    }
    let total: i64 = creations.values().sum();
    let mut early = BTreeSet::<String>::new();
    let mut cluster_headroom = None;
    for (group, count) in creations {
        let request = server
            .get("/v1/schedules")
            .query("group", Some(group))
            .query("limit", Some(1_u16))
            .query("headroom", Some(true));
        let page: SchedulePage = request.await?.parse()?;
        let headroom = page
            .headroom
            .context("the server did not report its schedule limits")?;
        let own = deletions
            .iter()
            .filter(|id| split_schedule_id(id).0 == group);
        let subject = format!("the application {group}");
        early.extend(take_excess(own, count - headroom.group, &subject)?);
        cluster_headroom = headroom.cluster;
    }
    if let Some(headroom) = cluster_headroom {
        deletions.retain(|id| !early.contains(id));
        let excess = (total - early.len() as i64).saturating_sub(headroom);
        early.extend(take_excess(deletions.iter(), excess, "the cluster")?);
    }
    Ok(early)
}

fn take_excess<'a>(
    deletions: impl Iterator<Item = &'a String>,
    excess: i64,
    subject: &str,
) -> Result<Vec<String>> {
    let excess = usize::try_from(excess).unwrap_or(0);
    let taken = Vec::from_iter(deletions.take(excess).cloned());
    ensure!(
        taken.len() == excess,
        "the file exceeds the schedule limit of {subject} by {}; delete schedules, or raise it \
         with `horolog cluster schedule-limits`; nothing was changed",
        excess - taken.len()
    );
    Ok(taken)
}
