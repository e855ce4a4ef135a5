//! No page of the console looks healthy while something is wrong.

use serde_json::json;

use super::recovery::{die, failure};
use super::schedule_health::run_to_end;
use super::web_console::get_page;
use super::web_console_helpers::page;
use crate::support::mock_webhook_receiver::receiver;
use crate::support::node_process::{Node, shared};
use crate::support::wait_for;

const ALL_CLEAR: &str = "Nothing needs attention";

#[test]
fn failing_schedule_is_healthy_on_no_page() {
    let node = Node::single(&[]);
    assert!(page(&node, "/ui").contains("Schedule your first task"));
    let url = receiver().on("/ui-failing", |_| failure("ledger is locked"));
    let schedule = json!({ "id": "shop.report", "crons": ["30 9 1 1 *"], "retry": { "attempts": 1 },
        "target": { "http": { "url": url } } });
    node.post("/v1/schedules", &schedule).expect(201);
    assert!(page(&node, "/ui").contains(ALL_CLEAR));

    run_to_end(&node, "shop.report");
    for path in [
        "/ui",
        "/ui/applications/shop",
        "/ui/schedules",
        "/ui/schedules/shop.report",
        "/ui/dead",
    ] {
        let html = page(&node, path);
        assert!(html.contains("ledger is locked"), "{path}: {html}");
        assert!(
            !html.contains("state good") && !html.contains(ALL_CLEAR),
            "{path}: {html}"
        );
    }
    assert!(page(&node, "/ui/applications").contains("1 failing schedule"));
}

#[test]
fn firing_alert_marks_a_schedule_whose_runs_succeeded() {
    let node = Node::single(&[]);
    let url = receiver().url("/ui-alert");
    let schedule =
        json!({ "id": "shop.report", "crons": ["@yearly"], "target": { "http": { "url": url } } });
    node.post("/v1/schedules", &schedule).expect(201);
    run_to_end(&node, "shop.report");
    assert!(page(&node, "/ui/schedules").contains("state good"));

    let rule = [
        "notification",
        "set",
        "shop",
        "late",
        "--url",
        &url,
        "--schedule",
        "report",
        "--no-success-for",
        "1s",
    ];
    assert_eq!(node.cli(&rule).code, Some(0));
    wait_for("the alert", || {
        page(&node, "/ui")
            .contains("Alert: shop.report had no success")
            .then_some(())
    });
    for path in [
        "/ui/applications/shop",
        "/ui/schedules",
        "/ui/schedules/shop.report",
    ] {
        let html = page(&node, path);
        assert!(
            html.contains("alert firing") && !html.contains("healthy<"),
            "{path}: {html}"
        );
    }
    assert!(page(&node, "/ui/applications").contains("1 alert"));
}

#[test]
fn receivers_message_stays_text() {
    let script = "<script>alert(1)</script>";
    die(
        "ui-said",
        "a",
        "a",
        failure(&format!("no such order {script}")),
    );
    for path in [
        "/ui/applications/ui-said",
        "/ui/dead?app=ui-said",
        "/ui/tasks?app=ui-said&find=such",
        "/ui/tasks/ui-said/a",
    ] {
        let html = get_page(shared(), path, "").expect(200).text();
        assert!(
            html.contains("no such order &lt;script&gt;") && !html.contains(script),
            "{path}: {html}"
        );
    }
}
