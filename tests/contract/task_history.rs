//! The `events`, `attempts` and `explain` routes, for each way a task can finish.

use serde_json::{Value, json};

use super::task_helpers::{millis, path, task, with};
use crate::support::mock_webhook_receiver::{Receiver, Reply, receiver};
use crate::support::node_process::{Node, shared};
use crate::support::now_ms;

#[test]
fn records_on_time_delivery() {
    let node = shared();
    let url = receiver().on("/h-ontime", |_| Reply::Body(200, b"thanks".to_vec()));
    let created = node.submit(&with(
        task("h-ontime", "a", &url),
        json!({ "delay": "500ms" }),
    ));
    let due = millis(&created["due_at"]);
    let index = created["index"].clone();
    let done = node.wait_stage("h-ontime", "a", "done");
    let events = node.subresource("h-ontime", "a", "events");
    let fields = [
        "at", "attempt", "by", "error", "fence", "index", "kind", "node", "status",
    ];
    for event in events.as_array().unwrap() {
        let names: Vec<&str> = event
            .as_object()
            .unwrap()
            .keys()
            .map(String::as_str)
            .collect();
        assert_eq!(names, fields);
        assert!(millis(&event["at"]) > 0);
    }
    let kinds: Vec<&Value> = (0..3).map(|n| &events[n]["kind"]).collect();
    assert_eq!(kinds, ["submitted", "triggered", "done"]);
    assert_eq!(
        (&events[0]["by"], &events[0]["attempt"]),
        (&json!("loopback"), &json!(0))
    );
    assert_eq!(events[0]["index"], index);
    assert_eq!(
        (&events[1]["node"], &events[1]["attempt"]),
        (&json!(1), &json!(1))
    );
    assert_eq!(events[2]["status"], 200);
    assert_eq!(events[2]["index"], done["index"]);
    let fence = receiver().wait("/h-ontime", 1)[0].number("horolog-fence");
    assert_eq!(events[1]["fence"], fence);

    let attempts = node.subresource("h-ontime", "a", "attempts");
    assert_eq!(attempts.as_array().unwrap().len(), 1);
    let attempt = &attempts[0];
    assert_eq!(
        (&attempt["node"], &attempt["status"]),
        (&json!(1), &json!(200))
    );
    assert_eq!(attempt["answer"], "thanks");
    assert!(attempt["error"].is_null());
    assert!(millis(&attempt["started"]) >= due, "never early");
    assert!(millis(&attempt["ended"]) >= millis(&attempt["started"]));

    let explained = node.explanation("h-ontime", "a");
    for part in [
        "It was submitted at",
        " later, at ",
        "was triggered at log index",
        "HTTP 200",
    ] {
        assert!(explained.contains(part), "{part} in\n{explained}");
    }
}

#[test]
fn explains_retry_delay() {
    let node = shared();
    let url = receiver().on("/h-retry", |n| {
        Reply::Status(if n == 0 { 503 } else { 200 })
    });
    // The test asks for the task's state 100 ms after the failure, and the retry must not have been
    // triggered by then. A 1 s backoff ensures that, although retries are triggered up to 250 ms
    // early.
    let retry = json!({ "retry": { "backoff": { "fixed": "1s" }, "jitter": 0 },
        "labels": { "order": "h-31" } });
    node.submit(&with(task("h-retry", "a", &url), retry));
    node.wait_stage("h-retry", "a", "done");
    // Look the task up by label and ask for its state at a past time.
    let events = node.subresource("h-retry", "a", "events");
    let mut events = events.as_array().unwrap().iter();
    let failed = events.find(|event| event["kind"] == "retry").unwrap();
    let then = millis(&failed["at"]) + 100;
    let query = format!("/v1/explain?at={then}&label.order=h-31");
    let report = node.get(&query).expect(200).json();
    let [only] = &report["tasks"].as_array().unwrap()[..] else {
        panic!("one task: {report}")
    };
    assert_eq!((&only["id"], &only["stage"]), (&json!("a"), &json!("done")));
    let sentence = only["then"].as_str().unwrap();
    assert!(
        sentence.contains("it was waiting for a retry, no earlier than"),
        "{sentence}"
    );
    assert!(sentence.ends_with("HTTP 503."), "{sentence}");
    for bad in [
        "",
        "at=tomorrow",
        "at=4102444800000",
        "at=1790000000000&within=2h",
    ] {
        node.get(&format!("/v1/explain?{bad}")).problem(422);
    }
    let explained = node.explanation("h-retry", "a");
    for part in [
        "HTTP 503",
        "It will be retried no earlier than",
        "1s later",
        "Attempt 2 ended",
    ] {
        assert!(explained.contains(part), "{part} in\n{explained}");
    }
}

#[test]
fn explains_waiting_and_late_submit() {
    let node = shared();
    let url = receiver().url("/h-wait");
    node.submit(&with(task("h-wait", "a", &url), json!({ "delay": "1h" })));
    let explained = node.explanation("h-wait", "a");
    assert!(explained.contains("It is not due yet"), "{explained}");
    // If a task is submitted after its due time, the `explain` route must give the late submission
    // as the cause of the delay.
    node.submit(&with(
        task("h-wait", "b", &url),
        json!({ "due_at": now_ms() - 3_600_000 }),
    ));
    node.wait_stage("h-wait", "b", "done");
    let explained = node.explanation("h-wait", "b");
    assert!(
        explained.contains("because it was submitted late"),
        "{explained}"
    );
    assert!(explained.contains("after its due time of"), "{explained}");
}

#[test]
fn records_change_and_cancel() {
    let node = shared();
    let url = receiver().url("/h-cancel");
    node.submit(&with(task("h-cancel", "a", &url), json!({ "delay": "1h" })));
    node.patch(&path("h-cancel", "a"), &json!({ "delay": "2h" }))
        .expect(200);
    node.delete(&path("h-cancel", "a")).expect(200);
    assert_eq!(
        node.event_kinds("h-cancel", "a"),
        ["submitted", "changed", "cancelled"]
    );
    let explained = node.explanation("h-cancel", "a");
    for part in [
        "It was changed at",
        "It was cancelled at",
        "by a local client",
    ] {
        assert!(explained.contains(part), "{part} in\n{explained}");
    }
    assert_eq!(node.subresource("h-cancel", "a", "attempts"), json!([]));
}

#[test]
fn unknown_tasks_have_no_history() {
    for part in ["events", "attempts", "explain"] {
        let route = format!("/v1/tasks/h-none/nobody/{part}");
        shared().get(&route).problem(404);
        shared().get(&format!("{route}?nonsense=1")).problem(422);
    }
}

#[test]
fn redispatches_attempt_interrupted_by_crash() {
    let mut node = Node::single(&[]);
    let slow = Receiver::start();
    let url = slow.on("/h-crash", |n| {
        if n == 0 {
            Reply::Hang
        } else {
            Reply::Status(200)
        }
    });
    // Allow only one attempt. The task is still delivered again after the crash, because an attempt
    // that a crash interrupts does not count against the limit.
    let once = json!({ "retry": { "attempts": 1 } });
    node.submit(&with(task("h-crash", "open", &url), once));
    let finished = receiver().url("/h-crash-finished");
    node.submit(&task("h-crash", "finished", &finished));
    node.wait_stage("h-crash", "finished", "done");
    let later = with(
        task("h-crash", "later", &finished),
        json!({ "delay": "1h" }),
    );
    let later = node.submit(&later);
    slow.wait("/h-crash", 1);
    node.crash_and_restart();
    let done = node.wait_stage("h-crash", "open", "done");
    assert_eq!(done["attempt"], 2);
    let seen = slow.wait("/h-crash", 2);
    assert!(seen[0].number("horolog-fence") < seen[1].number("horolog-fence"));
    assert_eq!(seen[0].header("webhook-id"), seen[1].header("webhook-id"));
    let mut kinds = node.event_kinds("h-crash", "open");
    // Ignore the `started` event: it is recorded only if the attempt was in flight for a while
    // before the crash.
    kinds.retain(|kind| kind != "started");
    assert_eq!(kinds, ["submitted", "triggered", "redispatched", "done"]);
    let attempts = node.subresource("h-crash", "open", "attempts");
    assert!(
        attempts[0]["error"]
            .as_str()
            .unwrap()
            .contains("its shard moved"),
        "{attempts}"
    );
    assert_eq!(attempts[1]["status"], 200);
    let explained = node.explanation("h-crash", "open");
    for part in [
        "Its shard moved",
        "does not count towards the retry limit",
        "until its shard had moved",
    ] {
        assert!(explained.contains(part), "{part} in\n{explained}");
    }
    // The other tasks are unchanged, and the finished one was not delivered again.
    assert_eq!(node.task("h-crash", "later"), later);
    assert_eq!(receiver().seen("/h-crash-finished").len(), 1);
}
