//! The console's buttons: bulk actions, selected rows and single tasks.

use serde_json::{Value, json};

use super::task_helpers::{task, with};
use super::web_console::post_form;
use super::web_console_helpers::{HtmlForm, page};
use crate::support::libfaketime::{faketime, stopped_clock};
use crate::support::node_process::{Node, shared};
use crate::support::ports::closed_url;

fn submit_later(node: &Node, app: &str, id: &str, labels: Value) {
    let fields = json!({ "delay": "1h", "labels": labels });
    node.submit(&with(task(app, id, closed_url()), fields));
}

/// Presses a button that asks first. Returns the question and the form that confirms it.
fn ask(node: &Node, path: &str, button: &str) -> (String, HtmlForm) {
    let question = HtmlForm::open(node, path, button).submit(node);
    let question = question.expect(200).text();
    let form = HtmlForm::find(&question, "Confirm");
    (question, form)
}

#[test]
fn bulk_action_affects_only_what_was_confirmed() {
    let node = shared();
    let app = "ui-bound";
    let submit = |ids: std::ops::Range<u32>| {
        ids.for_each(|id| submit_later(node, app, &id.to_string(), json!({})));
    };
    submit(0..2);
    let (question, confirm) = ask(node, "/ui/tasks?app=ui-bound", "Cancel all…");
    assert!(question.contains("<strong>2 tasks<"), "{question}");
    submit(2..7);
    let result = confirm.follow(node);
    assert!(result.contains("2 changed.</strong> 5 skipped"), "{result}");
    let stats = node.get("/v1/stats?app=ui-bound").json();
    assert_eq!(stats["tasks"]["cancelled"], 2, "{stats}");

    create_schedule(node, "ui-bound.early");
    let (_, confirm) = ask(node, "/ui/schedules?group=ui-bound", "Pause all…");
    create_schedule(node, "ui-bound.late");
    assert!(confirm.follow(node).contains("1 changed."));
    assert_eq!(schedule_state(node, "ui-bound.late"), "active");
}

fn create_schedule(node: &Node, id: &str) {
    let schedule = json!({ "id": id, "crons": ["@yearly"], "target": { "queue": "ui-yearly" } });
    node.post("/v1/schedules", &schedule).expect(201);
}

fn schedule_state(node: &Node, id: &str) -> Value {
    node.get(&format!("/v1/schedules/{id}")).json()["state"].take()
}

/// Pauses an application's schedules, and returns the path of the page that can resume them.
fn pause_all(node: &Node, app: &str) -> String {
    let (question, confirm) = ask(node, &format!("/ui/schedules?group={app}"), "Pause all…");
    let scope = format!("<dt>Application</dt><dd>{app}<");
    assert!(question.contains(&scope), "{question}");
    let response = confirm.submit(node).expect(303);
    let location = response.header("location").unwrap();
    format!("/{}", location.trim_start_matches(['.', '/']))
}

#[test]
fn bulk_resume_undoes_one_bulk_pause() {
    let node = shared();
    let ids = ["ui-undo.a", "ui-undo.b", "ui-undo.retired"];
    for id in ids {
        create_schedule(node, id);
    }
    node.post("/v1/schedules/ui-undo.retired/pause", &json!({}))
        .expect(200);
    let paused = pause_all(node, "ui-undo");
    let result = ask(node, &paused, "Resume all…").1.follow(node);
    assert!(result.contains("2 changed."), "{result}");
    let states = ids.map(|id| schedule_state(node, id));
    assert_eq!(states, ["active", "active", "paused"]);
}

#[test]
fn simultaneous_bulk_pauses_are_undone_separately() {
    let Some(library) = faketime() else { return };
    let node = Node::single(&stopped_clock(&library));
    let ids = ["shop.a", "billing.a"];
    for id in ids {
        create_schedule(&node, id);
    }
    let paused = pause_all(&node, "shop");
    pause_all(&node, "billing");
    ask(&node, &paused, "Resume all…").1.follow(&node);
    let states = ids.map(|id| schedule_state(&node, id));
    assert_eq!(states, ["active", "paused"]);
}

#[test]
fn label_with_empty_value_filters_list_and_bulk_action() {
    let node = shared();
    submit_later(node, "ui-label", "marked", json!({ "urgent": "" }));
    submit_later(node, "ui-label", "plain", json!({}));
    let path = "/ui/tasks?app=ui-label&stage=scheduled&find=urgent%3D";
    let list = page(node, path);
    assert!(list.contains("ui-label/marked") && !list.contains("ui-label/plain"));
    assert!(ask(node, path, "Cancel all…").0.contains("<strong>1 task<"));
}

#[test]
fn done_task_runs_again() {
    let node = shared();
    let queued =
        json!({ "app": "ui-again", "id": "a", "delay": "1h", "target": { "queue": "ui-again" } });
    node.submit(&queued);
    node.post("/v1/tasks/ui-again/a/done", &json!({}))
        .expect(200);
    ask(node, "/ui/tasks/ui-again/a", "Run again…")
        .1
        .follow(node);
    assert_ne!(node.task("ui-again", "a")["stage"], "done");
}

#[test]
fn selected_rows_are_changed_and_failures_named() {
    let node = shared();
    for id in ["a", "b", "c"] {
        submit_later(node, "ui-rows", id, json!({}));
    }
    let url = "/ui/sure?call=DELETE+%2Fv1%2Ftasks%2F%7Brow%7D&what=Cancel";
    let select = |rows| {
        post_form(node, url, "", Some(&node.url()), rows)
            .expect(200)
            .text()
    };
    assert!(!select("").contains("Confirm"));
    let question = select("row.ui-rows%2Fa=on&row.ui-rows%2Fc=on&row.ui-rows%2Fgone=on");
    let result = HtmlForm::find(&question, "Confirm").submit(node);
    let result = result.expect(404).text();
    assert!(result.contains("2 changed.") && result.contains("ui-rows/gone: "));
    let stages = ["a", "b", "c"].map(|id| node.task("ui-rows", id)["stage"].clone());
    assert_eq!(stages, ["cancelled", "scheduled", "cancelled"]);
}
