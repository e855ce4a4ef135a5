//! Prints what `apply` changes.

use anyhow::{Context as _, Result};
use serde::Serialize;

use super::plan::{PlannedAction, PlannedChange, compact, is_reformatted};
use crate::cli::client::ApiClient;
use crate::cli::output::{escape_inline, print_data, print_line, print_note};
use crate::cli::unitless::with_units;

pub fn print_change(change: &PlannedChange) {
    let id = &change.id;
    match change.action {
        PlannedAction::Create => print_line(&format!("+ {id}")),
        PlannedAction::Update => print_line(&format!("~ {id}")),
        PlannedAction::Delete => print_line(&format!("- {id}")),
        PlannedAction::Skip => print_line(&format!(
            "! {id} is not created: it has no future occurrences"
        )),
        PlannedAction::Keep => {}
    }
    let changed = Vec::from_iter(
        change
            .changed
            .iter()
            .filter(|(_, values)| !is_reformatted(values)),
    );
    for &(field, values) in &changed {
        for (sign, value) in ['-', '+'].iter().zip(values) {
            if let Some(value) = value {
                print_line(&format!(
                    "    {sign} {field}: {}",
                    escape_inline(&compact(&with_units(field, value)))
                ));
            }
        }
    }
    if change.action == PlannedAction::Update && change.body.is_some() && changed.is_empty() {
        print_line("    ~ secret headers");
    }
    if let Some(paused) = change.paused {
        print_line(&format!(
            "    - paused: {}\n    + paused: {paused}",
            !paused
        ));
    }
}

pub fn print_summary(server: &ApiClient, changes: &[PlannedChange], dry_run: bool) -> Result<()> {
    #[derive(Serialize)]
    struct Summary<'a> {
        dry_run: bool,
        unchanged: usize,
        changes: Vec<&'a PlannedChange>,
    }
    let count = |action| {
        changes
            .iter()
            .filter(|change| change.action == action)
            .count()
    };
    let unchanged = count(PlannedAction::Keep);
    if server.as_json {
        let changes = changes
            .iter()
            .filter(|change| change.action != PlannedAction::Keep)
            .collect();
        let summary = serde_json::to_string(&Summary {
            dry_run,
            unchanged,
            changes,
        });
        print_data(&summary.context("cannot encode the changes")?);
        return Ok(());
    }
    let [created, updated, deleted] = [
        PlannedAction::Create,
        PlannedAction::Update,
        PlannedAction::Delete,
    ]
    .map(count);
    print_line(&if dry_run {
        format!(
            "{created} to create, {updated} to update, {deleted} to delete, {unchanged} unchanged"
        )
    } else {
        format!("{created} created, {updated} updated, {deleted} deleted, {unchanged} unchanged")
    });
    if dry_run {
        print_note("nothing was changed; leave out --dry-run to apply");
    }
    Ok(())
}
