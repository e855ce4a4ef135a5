//! Works out which schedules `apply --prune` deletes.

use anyhow::{Result, ensure};
use std::collections::BTreeMap;

use super::export::for_each_schedule;
use super::format::Scope;
use super::plan::{PlannedAction, PlannedChange};
use crate::cli::UsageError;
use crate::cli::client::ApiClient;
use horolog::api::response_types::ScheduleView;
use horolog::model::split_schedule_id;

/// Returns the scopes to prune, from the one `given` by flags and those `recorded` in the files.
pub fn prune_scopes(given: &Scope, recorded: &[Scope]) -> Result<Vec<Scope>> {
    let message = "--prune needs a scope: pass --group, or use a file from `schedule export`";
    ensure!(
        !given.groups.is_empty() || !recorded.is_empty(),
        UsageError(message.to_owned())
    );
    // An export by label lacks the other schedules of its groups, so its labels always apply.
    if given.groups.is_empty() {
        let narrow = |scope: &Scope| with_labels(scope.clone(), [given]);
        return recorded.iter().map(narrow).collect();
    }
    let mut scopes = Vec::new();
    for group in &given.groups {
        let scope = Scope {
            groups: [group.clone()].into(),
            labels: given.labels.clone(),
        };
        let exports = Vec::from_iter(
            recorded
                .iter()
                .filter(|export| export.groups.contains(group)),
        );
        if exports.is_empty() {
            scopes.push(with_labels(scope.clone(), recorded)?);
        }
        for export in exports {
            scopes.push(with_labels(scope.clone(), [export])?);
        }
    }
    Ok(scopes)
}

/// Narrows `scope` to the labels of `others`.
fn with_labels<'a>(mut scope: Scope, others: impl IntoIterator<Item = &'a Scope>) -> Result<Scope> {
    for (key, value) in others.into_iter().flat_map(|other| &other.labels) {
        let first = scope.labels.entry(key.clone()).or_insert(value.clone());
        ensure!(
            first == value,
            "--label conflicts with a file's `scope`: {key} has two values"
        );
    }
    Ok(scope)
}

/// Adds a deletion for each schedule in `scope` that has no entry in `changes`.
pub async fn plan_deletions(
    server: &ApiClient,
    scope: &Scope,
    changes: &mut BTreeMap<String, PlannedChange>,
) -> Result<()> {
    for group in &scope.groups {
        for_each_schedule(server, Some(group), &scope.labels, |id, text| {
            if !changes.contains_key(id) && split_schedule_id(id).0 == group {
                let version = serde_json::from_str::<ScheduleView>(text)?
                    .definition
                    .version;
                changes.insert(
                    id.to_owned(),
                    PlannedChange::new(id, PlannedAction::Delete, version),
                );
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}
