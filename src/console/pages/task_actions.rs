//! The actions that the task list offers in each stage, for all matching tasks or for selected ones.

use maud::{Markup, html};
use serde_json::Value;

use crate::console::layout::components::ActionButton;
use crate::console::layout::row_selection::RowAction;
use crate::console::visitor::{Visitor, VisitorRole};

const RUN: RowAction = (
    "Run selected",
    "POST /v1/tasks/{row}/run",
    "The selected tasks will run now",
);
const CANCEL: RowAction = (
    "Cancel selected",
    "DELETE /v1/tasks/{row}",
    "The selected tasks will be cancelled and will not run",
);
const DONE: RowAction = (
    "Mark selected as done",
    "POST /v1/tasks/{row}/done",
    "The selected tasks will be marked as done",
);
const PURGE: RowAction = (
    "Purge selected",
    "POST /v1/tasks/{row}/purge",
    "The selected tasks will be deleted with their payloads and history",
);

/// Returns the actions for selected rows on the tab `stage`.
pub fn row_actions(stage: &str) -> &'static [RowAction] {
    match stage {
        "scheduled" | "retrying" => &[RUN, CANCEL],
        "triggered" | "late" => &[CANCEL],
        "accepted" => &[DONE],
        "dead" | "cancelled" => &[RUN, PURGE],
        "done" => &[PURGE],
        "any" => &[RUN, CANCEL, PURGE],
        _ => &[],
    }
}

/// Renders the buttons for all tasks that match `filter`.
pub fn bulk_buttons(visitor: &Visitor, filter: &Value, app: &str, stage: &str) -> Markup {
    let actions: &[(&str, &str, &str)] = match stage {
        "scheduled" | "retrying" => &[
            ("Run all now", "run", "run now"),
            ("Cancel all", "cancel", "be cancelled and will not run"),
        ],
        "dead" | "cancelled" => &[
            ("Retry all", "run", "run again"),
            (
                "Purge all",
                "purge",
                "be deleted with their payloads and history",
            ),
        ],
        "accepted" => &[("Mark all as done", "done", "be marked as done")],
        _ => &[],
    };
    let filter = filter.to_string();
    html! {
        @for (name, action, effect) in actions {
            (ActionButton {
                name,
                call: "POST /v1/tasks/bulk".into(),
                body: &[("filter", &filter), ("action", action)],
                confirm: Some(format!("All tasks that match this filter, on any page, will {effect}")),
                needs: VisitorRole::Manage,
                app: Some(app).filter(|app| !app.is_empty()),
            }.render(visitor))
        }
    }
}
