//! The actions on many tasks: all that match a filter, those with one error, or selected rows.

use maud::{Markup, html};
use serde_json::{Value, json};

use crate::api::response_types::ErrorGroupView;
use crate::console::forms::form_link;
use crate::console::layout::components::ActionButton;
use crate::console::layout::row_selection::RowAction;
use crate::console::url::build_url;
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::{Stage, split_schedule_id};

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

/// A bulk button's label, its action in the API, and what happens to the tasks.
type BulkAction = (&'static str, &'static str, &'static str);

const RUN_ALL: BulkAction = ("Run all now", "run", "run now");
const CANCEL_ALL: BulkAction = ("Cancel all", "cancel", "be cancelled and will not run");
const RETRY_ALL: BulkAction = ("Retry all", "run", "run again, unchanged");
const PURGE_ALL: BulkAction = (
    "Purge all",
    "purge",
    "be deleted with their payloads and history",
);
const DONE_ALL: BulkAction = ("Mark all as done", "done", "be marked as done");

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
    let actions: &[BulkAction] = match stage {
        "scheduled" | "retrying" => &[RUN_ALL, CANCEL_ALL],
        "dead" | "cancelled" => &[RETRY_ALL, PURGE_ALL],
        "accepted" => &[DONE_ALL],
        _ => &[],
    };
    html! {
        @if matches!(stage, "scheduled" | "retrying" | "dead") { (correct_link(visitor, filter, app, "")) }
        @for action in actions { (bulk_button(visitor, filter, app, *action)) }
    }
}

fn bulk_button(
    visitor: &Visitor,
    filter: &Value,
    app: &str,
    (name, action, effect): BulkAction,
) -> Markup {
    let button = ActionButton {
        name,
        call: "POST /v1/tasks/bulk".into(),
        body: &[("filter", &filter.to_string()), ("action", action)],
        confirm: Some(format!("These tasks will {effect}")),
        needs: VisitorRole::Manage,
        app: visitor.app_or_own(app),
    };
    button.render(visitor)
}

/// Links to the form that corrects the matching tasks. `url` is the pattern of their URLs, if known.
fn correct_link(visitor: &Visitor, filter: &Value, app: &str, url: &str) -> Markup {
    let (form, action) = if filter["stage"] == Stage::Dead.name() {
        (("Correct and retry…", "retry-tasks"), "retry")
    } else {
        (("Correct…", "edit-tasks"), "change")
    };
    let filter = filter.to_string();
    let query = [
        ("filter", &*filter),
        ("action", action),
        ("rewrite_url.from", url),
        ("rewrite_url.to", url),
        ("back", &visitor.url),
    ];
    form_link(visitor, form, visitor.app_or_own(app), &query)
}

/// Returns the URL of the list of an error group's tasks.
pub fn group_url(group: &ErrorGroupView, stage: Stage) -> String {
    build_url(
        "/ui/tasks",
        [
            ("app", &*group.app),
            ("stage", stage.name()),
            ("mistake", &group.id),
        ],
    )
}

/// Renders the buttons that repair the tasks of an error group.
pub fn group_actions(visitor: &Visitor, group: &ErrorGroupView, stage: Stage) -> Markup {
    let app = &*group.app;
    let filter = json!({ "app": app, "stage": stage.name(), "mistake": group.id });
    let retry = if stage == Stage::Dead {
        RETRY_ALL
    } else {
        RUN_ALL
    };
    html! {
        @if group.schedule.is_some() && stage == Stage::Dead {
            (current_definition_button(visitor, &filter, app))
        } @else if group.is_url {
            (correct_link(visitor, &filter, app, &group.target.replace('…', "*")))
        }
        (bulk_button(visitor, &filter, app, retry))
    }
}

/// Renders the button that retries all dead runs of a schedule.
pub fn retry_runs_button(visitor: &Visitor, id: &str) -> Markup {
    let filter = json!({ "schedule": id, "stage": Stage::Dead.name() });
    current_definition_button(visitor, &filter, split_schedule_id(id).0)
}

fn current_definition_button(visitor: &Visitor, filter: &Value, app: &str) -> Markup {
    let button = ActionButton {
        name: "Retry with current definition",
        call: "POST /v1/tasks/bulk".into(),
        body: &[
            ("filter", &filter.to_string()),
            ("action", "retry"),
            ("current_definition", "true"),
        ],
        confirm: Some(
            "These runs will be retried with the target and settings that their schedule has now"
                .into(),
        ),
        needs: VisitorRole::Manage,
        app: Some(app),
    };
    button.render(visitor)
}
