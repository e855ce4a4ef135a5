//! Queues: workers fetch tasks, extend their leases and say how it ended.

use serde_json::{Value, json};

use crate::support::http::Answer;
use crate::support::node::{Node, shared};
use crate::support::now_ms;

fn submit(queue: &str, id: &str, more: &Value) {
    let mut target = json!({ "queue": queue, "payload": { "id": id } });
    let mut task = json!({ "app": queue, "id": id, "retry": { "attempts": 3, "backoff": { "fixed": "10ms" } } });
    for (name, value) in more.as_object().into_iter().flatten() {
        match name.as_str() {
            "key" | "priority" | "timeout" => target[name] = value.clone(),
            _ => task[name] = value.clone(),
        }
    }
    task["target"] = target;
    shared().post("/v1/tasks", &task).expect(201);
}

fn fetch(worker: &str, queue: &str, more: &Value) -> Vec<Value> {
    let mut request = json!({ "worker": worker, "queues": [queue], "max": 10, "wait": "30s" });
    for (name, value) in more.as_object().into_iter().flatten() {
        request[name] = value.clone();
    }
    let answer = shared().post("/v1/leases", &request).expect(200).json();
    answer["tasks"].as_array().unwrap().clone()
}

fn ids(tasks: &[Value]) -> Vec<&str> {
    tasks
        .iter()
        .map(|task| task["id"].as_str().unwrap())
        .collect()
}

fn settle(task: &Value, how: &Value) -> Value {
    let mut one = json!({ "lease": task["lease"] });
    for (name, value) in how.as_object().into_iter().flatten() {
        one[name] = value.clone();
    }
    let request = json!({ "leases": [one] });
    let answer = shared()
        .post("/v1/leases/settle", &request)
        .expect(200)
        .json();
    answer["leases"][0].clone()
}

fn stage(app: &str, id: &str) -> Value {
    shared()
        .get(&format!("/v1/tasks/{app}/{id}"))
        .expect(200)
        .json()["stage"]
        .clone()
}

#[test]
fn a_worker_fetches_a_task_and_says_how_it_ended() {
    let queue = "q-mail";
    submit(queue, "a", &json!({ "key": "customer-7" }));
    let first = fetch("w-1", queue, &Value::Null).remove(0);
    assert_eq!(first["payload"], json!({ "id": "a" }));
    assert_eq!(
        (&first["attempt"], &first["progress"]),
        (&json!(1), &Value::Null)
    );
    assert_eq!(stage(queue, "a"), "running");

    let extend = |lease: &Value, progress: Value| {
        let request =
            json!({ "worker": "w-1", "leases": [{ "lease": lease, "progress": progress }] });
        let answer = shared()
            .post("/v1/leases/extend", &request)
            .expect(200)
            .json();
        answer["leases"][0].clone()
    };
    let extended = extend(&first["lease"], json!({ "row": 400 }));
    assert!(
        extended["until"].as_str() > first["until"].as_str(),
        "{extended}"
    );

    let failed = json!({ "ok": false, "error": "no connection", "progress": { "row": 500 } });
    let told = settle(&first, &failed);
    assert!(told["lost"].is_null() && told["stage"] != "done", "{told}");
    // The next one may have begun already.
    let lost = extend(&first["lease"], Value::Null)["lost"].clone();
    assert!(
        lost == "this attempt has ended" || lost == "another attempt began",
        "{lost}"
    );

    let second = fetch("w-2", queue, &Value::Null).remove(0);
    assert_eq!(second["attempt"], 2);
    assert_eq!(second["progress"], json!({ "row": 500 }));
    let number = |task: &Value| task["fence"].as_str().unwrap().parse::<u64>().unwrap();
    assert!(number(&second) > number(&first));
    assert_eq!(
        settle(&first, &Value::Null)["lost"],
        "another attempt began"
    );
    for _ in 0..2 {
        let done = settle(&second, &json!({ "result": "sent" }));
        assert_eq!(done["stage"], "done", "also when it is said again: {done}");
    }
    let path = format!("/v1/tasks/{queue}/a");
    let told = shared().get(&format!("{path}/explain")).expect(200).text();
    for part in [
        "w-1 fetched attempt 1",
        "no connection",
        r#"{\"row\":500}"#,
        "w-2 fetched",
    ] {
        assert!(told.contains(part), "{part} in {told}");
    }
    let attempts = shared().get(&format!("{path}/attempts")).expect(200).json();
    assert_eq!(attempts["attempts"][1]["answer"], "sent", "{attempts}");
}

#[test]
fn a_worker_that_waits_has_a_task_at_its_instant_and_not_before() {
    let queue = "q-instant";
    for n in 0..5 {
        let due = now_ms() + 400;
        submit(queue, &format!("t{n}"), &json!({ "due_at": due }));
        let tasks = fetch("w", queue, &Value::Null);
        assert!(now_ms() >= due, "never early");
        assert_eq!(ids(&tasks), [format!("t{n}")]);
        settle(&tasks[0], &Value::Null);
    }
    let begun = now_ms();
    assert!(fetch("w", queue, &json!({ "wait": "300ms" })).is_empty());
    assert!(now_ms() - begun >= 300);
}

#[test]
fn keys_take_turns_and_higher_priorities_go_first() {
    let queue = "q-turns";
    for (id, key, priority) in [
        ("a1", "a", 5),
        ("a2", "a", 5),
        ("a3", "a", 9),
        ("b1", "b", 0),
        ("c1", "c", 5),
    ] {
        submit(queue, id, &json!({ "key": key, "priority": priority }));
    }
    let tasks = fetch("w", queue, &json!({ "max": 4 }));
    let got = ids(&tasks);
    assert_eq!(got, ["a3", "b1", "c1", "a1"]);
}

#[test]
fn limits_hold_for_the_queue_and_for_each_key() {
    let queue = "q-limits";
    let path = format!("/v1/queues/{queue}");
    let limits = json!({ "concurrency": 4, "per_key": {
        "concurrency": 1, "waiting": 3, "overrides": { "big": { "concurrency": 2 } } } });
    let set = shared().send("PUT", &path, &[], &limits).expect(200);
    let tag = set.header("etag").unwrap().to_owned();
    for n in 0..3 {
        submit(queue, &format!("small{n}"), &json!({ "key": "small" }));
        submit(queue, &format!("big{n}"), &json!({ "key": "big" }));
    }
    let fourth = json!({ "app": queue, "target": { "queue": queue, "key": "big" } });
    let why = shared().post("/v1/tasks", &fourth).problem(429);
    assert!(
        why.contains("as many tasks waiting as it may have"),
        "{why}"
    );

    let tasks = fetch("w", queue, &Value::Null);
    assert_eq!(ids(&tasks), ["big0", "small0", "big1"]);
    assert!(fetch("w", queue, &json!({ "wait": "0s" })).is_empty());
    let seen = shared().get(&path).expect(200).json();
    assert_eq!(
        (&seen["ready"], &seen["leased"]),
        (&json!(3), &json!(3)),
        "{seen}"
    );
    assert_eq!(seen["held_by"], "keys", "{seen}");
    settle(&tasks[1], &Value::Null);
    assert_eq!(ids(&fetch("w", queue, &Value::Null)), ["small1"]);

    let headers = [("if-match", tag.as_str())];
    shared()
        .send("PUT", &path, &headers, &json!({}))
        .expect(200);
    let why = shared()
        .send("PUT", &path, &headers, &json!({}))
        .problem(412);
    assert!(why.contains("changed since"), "{why}");

    let pause = format!("{path}/pause");
    shared()
        .post(&pause, &json!({ "key": "small", "reason": "they move" }))
        .expect(200);
    assert_eq!(ids(&fetch("w", queue, &Value::Null)), ["big2"]);
    assert!(fetch("w", queue, &json!({ "wait": "0s" })).is_empty());
    shared()
        .post(&format!("{path}/resume"), &json!({ "key": "small" }))
        .expect(200);
    assert_eq!(ids(&fetch("w", queue, &Value::Null)), ["small2"]);
}

#[test]
fn what_is_given_back_costs_no_attempt() {
    let queue = "q-back";
    for id in ["a", "b"] {
        submit(queue, id, &json!({ "retry": { "attempts": 1 } }));
    }
    let request = json!({ "request": "r-1" });
    let tasks = fetch("back-1", queue, &request);
    assert_eq!(
        fetch("back-1", queue, &request),
        tasks,
        "the answer may have been lost"
    );
    assert_eq!(
        settle(&tasks[0], &json!({ "release": true }))["stage"],
        "triggered"
    );
    let gone = shared().delete("/v1/workers/back-1");
    assert_eq!(gone.expect(200).json()["released"], 1);
    let again = json!({ "worker": "back-1", "queues": [queue] });
    let why = shared().post("/v1/leases", &again).problem(410);
    assert!(why.contains("under another name"), "{why}");
    let tasks = fetch("w-2", queue, &Value::Null);
    assert_eq!(tasks.len(), 2);
    for task in &tasks {
        let failed = settle(task, &json!({ "ok": false }));
        assert_eq!(failed["stage"], "dead", "its only attempt: {failed}");
    }
}

#[test]
fn a_cancelled_task_is_lost_to_its_worker() {
    let queue = "q-cancel";
    submit(queue, "ready", &Value::Null);
    submit(queue, "running", &Value::Null);
    let cancel = |id: &str| {
        let path = format!("/v1/tasks/{queue}/{id}");
        shared().delete(&path).expect(200)
    };
    cancel("ready");
    let tasks = fetch("w", queue, &Value::Null);
    assert_eq!(ids(&tasks), ["running"]);
    cancel("running");
    let request = json!({ "worker": "w", "leases": [{ "lease": tasks[0]["lease"] }] });
    let answer = shared()
        .post("/v1/leases/extend", &request)
        .expect(200)
        .json();
    assert_eq!(answer["leases"][0]["lost"], "cancelled");
    assert_eq!(settle(&tasks[0], &Value::Null)["lost"], "cancelled");
}

#[test]
fn a_worker_that_falls_silent_loses_its_task() {
    let queue = "q-silent";
    submit(queue, "a", &Value::Null);
    submit(
        queue,
        "expires",
        &json!({ "expires_at": now_ms() + 1_500, "key": "k" }),
    );
    let pause = format!("/v1/queues/{queue}/pause");
    shared().post(&pause, &json!({ "key": "k" })).expect(200);
    let first = fetch("w-1", queue, &Value::Null);
    assert_eq!(ids(&first), ["a"]);
    let second = fetch("w-2", queue, &json!({ "wait": "30s" }));
    assert_eq!(
        (ids(&second), &second[0]["attempt"]),
        (vec!["a"], &json!(2))
    );
    shared().wait_stage(queue, "expires", "dead");
    let path = format!("/v1/tasks/{queue}/a/explain");
    let told = shared().get(&path).expect(200).text();
    assert!(told.contains("w-1 has fallen silent"), "{told}");
}

#[test]
fn a_schedule_and_a_method_can_be_for_workers() {
    let queue = "q-methods";
    let schedule = json!({ "id": "q-methods.nightly", "every": "1h", "params": { "n": 1 },
        "target": { "queue": queue, "invoke": "demoTask.demoMethod(\"a\", true, 2L)" } });
    let made = shared().post("/v1/schedules", &schedule).expect(201).json();
    assert_eq!(made["target"]["queue"], queue, "{made}");
    shared()
        .post("/v1/schedules/q-methods.nightly/run", &json!({}))
        .expect(200);
    let task = fetch("w", queue, &Value::Null).remove(0);
    assert_eq!(task["invoke"]["name"], "demoTask.demoMethod");
    let arguments = json!([{ "type": "text", "value": "a" }, { "type": "bool", "value": true },
        { "type": "long", "value": "2" }]);
    assert_eq!(task["invoke"]["arguments"], arguments);
    assert_eq!(task["payload"], json!({ "n": 1 }));
    assert_eq!(task["run_of"]["schedule"], "q-methods.nightly", "{task}");
}

#[test]
fn bad_requests_say_what_to_change() {
    let node = shared();
    let post = |path: &str, body: Value| -> Answer { node.post(path, &body) };
    for (answer, advice) in [
        (
            post("/v1/leases", json!({ "worker": "", "queues": ["a"] })),
            "`worker`",
        ),
        (
            post("/v1/leases", json!({ "worker": "w", "queues": [] })),
            "`queues`",
        ),
        (
            post("/v1/leases", json!({ "worker": "w", "queues": ["a b"] })),
            "`queues`",
        ),
        (
            post(
                "/v1/leases",
                json!({ "worker": "w", "queues": ["a"], "max": 0 }),
            ),
            "`max`",
        ),
        (
            post(
                "/v1/leases",
                json!({ "worker": "w", "queues": ["a"], "wait": "1h" }),
            ),
            "`wait`",
        ),
        (
            post(
                "/v1/tasks",
                json!({ "app": "a", "target": { "queue": "q", "http": { "url": "http://a/" } } }),
            ),
            "one of them",
        ),
        (
            post(
                "/v1/tasks",
                json!({ "app": "a", "target": { "queue": "q", "priority": 10 } }),
            ),
            "`target.priority`",
        ),
        (
            post(
                "/v1/tasks",
                json!({ "app": "a", "target": { "invoke": "a.b", "key": "k" } }),
            ),
            "go with `queue`",
        ),
        (
            node.send("PUT", "/v1/queues/a", &[], &json!({ "rate": "5" })),
            "500/s",
        ),
        (
            node.send("PUT", "/v1/queues/a", &[], &json!({ "lease": "1s" })),
            "`lease`",
        ),
    ] {
        let why = answer.problem(if answer.status == 400 { 400 } else { 422 });
        assert!(why.contains(advice), "{advice} in {why}");
    }
    let settled = node.post(
        "/v1/leases/settle",
        &json!({ "leases": [{ "lease": "x" }] }),
    );
    assert_eq!(
        settled.expect(200).json()["leases"][0]["lost"],
        "this was never a lease"
    );
}

#[test]
fn tasks_of_queues_stand_in_every_list() {
    let queue = "q-lists";
    submit(queue, "taken", &Value::Null);
    let taken = fetch("w", queue, &Value::Null);
    submit(queue, "waits", &json!({ "due_at": now_ms() - 60_000 }));
    let listed = |path: &str| {
        let answer = shared().get(path).expect(200).json();
        let tasks = answer["tasks"].as_array().unwrap().clone();
        let own = tasks.iter().filter(|task| task["app"] == queue);
        own.map(|task| task["id"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    let by_time = |stage: &str| listed(&format!("/v1/tasks?order=time&stage={stage}&app={queue}"));
    assert_eq!(by_time("triggered"), ["waits"]);
    assert_eq!(by_time("running"), ["taken"]);
    assert_eq!(listed("/v1/late?limit=1000"), ["waits"]);
    settle(&taken[0], &Value::Null);
}

#[test]
fn a_paused_application_keeps_its_tasks_from_workers() {
    let queue = "q-paused";
    submit(queue, "a", &Value::Null);
    let app = |verb: &str| {
        let path = format!("/v1/apps/{queue}/{verb}");
        shared().post(&path, &json!({})).expect(200)
    };
    app("pause");
    assert!(fetch("w", queue, &json!({ "wait": "0s" })).is_empty());
    app("resume");
    assert_eq!(ids(&fetch("w", queue, &Value::Null)), ["a"]);
}

#[test]
fn a_token_for_an_application_has_only_its_tasks() {
    let node = Node::single(&[("HOROLOG_API_TOKEN", "operator")]);
    let ask = |method: &str, path: &str, token: &str, body: &Value| {
        let bearer = format!("Bearer {token}");
        node.send(method, path, &[("authorization", bearer.as_str())], body)
    };
    for app in ["shop", "bank"] {
        let task = json!({ "app": app, "id": "a", "target": { "queue": "q" } });
        ask("POST", "/v1/tasks", "operator", &task).expect(201);
    }
    let wanted = json!({ "name": "worker", "role": "manage", "apps": ["shop"] });
    let made = ask("POST", "/v1/tokens", "operator", &wanted)
        .expect(201)
        .json();
    let token = made["token"].as_str().unwrap();
    let request = json!({ "worker": "w", "queues": ["q"], "max": 9, "wait": "30s" });
    let tasks = ask("POST", "/v1/leases", token, &request)
        .expect(200)
        .json();
    let tasks = tasks["tasks"].as_array().unwrap();
    assert_eq!(tasks.len(), 1);
    assert_eq!(tasks[0]["app"], "shop");
    ask("PUT", "/v1/queues/q", token, &json!({})).problem(403);
}
