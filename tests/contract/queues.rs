//! Job queues: workers lease tasks, extend their leases and report outcomes.

use serde_json::{Value, json};

use crate::support::http_client::HttpResponse;
use crate::support::node_process::{Node, shared};
use crate::support::{now_ms, wait_for};

fn submit(queue: &str, id: &str, extra: &Value) {
    let mut target = json!({ "queue": queue, "payload": { "id": id } });
    let mut task = json!({ "app": queue, "id": id, "retry": { "attempts": 3, "backoff": { "fixed": "10ms" } } });
    for (name, value) in extra.as_object().into_iter().flatten() {
        match name.as_str() {
            "key" | "priority" | "timeout" => target[name] = value.clone(),
            _ => task[name] = value.clone(),
        }
    }
    task["target"] = target;
    shared().post("/v1/tasks", &task).expect(201);
}

fn fetch(worker: &str, queue: &str, extra: &Value) -> Vec<Value> {
    let mut request = json!({ "worker": worker, "queues": [queue], "max": 10, "wait": "30s" });
    for (name, value) in extra.as_object().into_iter().flatten() {
        request[name] = value.clone();
    }
    let response = shared().post("/v1/leases", &request).expect(200).json();
    response["tasks"].as_array().unwrap().clone()
}

fn ids(tasks: &[Value]) -> Vec<&str> {
    tasks
        .iter()
        .map(|task| task["id"].as_str().unwrap())
        .collect()
}

fn settle(task: &Value, outcome: &Value) -> Value {
    let mut entry = json!({ "lease": task["lease"] });
    for (name, value) in outcome.as_object().into_iter().flatten() {
        entry[name] = value.clone();
    }
    let request = json!({ "leases": [entry] });
    let response = shared()
        .post("/v1/leases/settle", &request)
        .expect(200)
        .json();
    response["leases"][0].clone()
}

fn stage(app: &str, id: &str) -> Value {
    shared()
        .get(&format!("/v1/tasks/{app}/{id}"))
        .expect(200)
        .json()["stage"]
        .clone()
}

#[test]
fn worker_leases_extends_and_settles_task() {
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
        let response = shared()
            .post("/v1/leases/extend", &request)
            .expect(200)
            .json();
        response["leases"][0].clone()
    };
    let extended = extend(&first["lease"], json!({ "row": 400 }));
    assert!(
        extended["until"].as_str() > first["until"].as_str(),
        "{extended}"
    );

    let failed = json!({ "ok": false, "error": "no connection", "progress": { "row": 500 } });
    let settled = settle(&first, &failed);
    assert!(
        settled["lost"].is_null() && settled["stage"] != "done",
        "{settled}"
    );
    // Extending the old worker lease must report it as lost, whether or not the task's next attempt
    // has started.
    let lost = extend(&first["lease"], Value::Null)["lost"].clone();
    assert!(
        lost == "this attempt has ended" || lost == "another attempt began",
        "{lost}"
    );

    let second = fetch("w-2", queue, &Value::Null).remove(0);
    assert_eq!(second["attempt"], 2);
    assert_eq!(second["progress"], json!({ "row": 500 }));
    let fence_of = |task: &Value| task["fence"].as_str().unwrap().parse::<u64>().unwrap();
    assert!(fence_of(&second) > fence_of(&first));
    assert_eq!(
        settle(&first, &Value::Null)["lost"],
        "another attempt began"
    );
    for _ in 0..2 {
        let done = settle(&second, &json!({ "result": "sent" }));
        assert_eq!(done["stage"], "done", "settling is idempotent: {done}");
    }
    let path = format!("/v1/tasks/{queue}/a");
    let explanation = shared().get(&format!("{path}/explain")).expect(200).text();
    for part in [
        "w-1 leased attempt 1",
        "no connection",
        r#"{\"row\":500}"#,
        "w-2 leased",
    ] {
        assert!(explanation.contains(part), "{part} in {explanation}");
    }
    let attempts = shared().get(&format!("{path}/attempts")).expect(200).json();
    assert_eq!(attempts["attempts"][1]["answer"], "sent", "{attempts}");
}

#[test]
fn long_poll_returns_task_when_due() {
    let queue = "q-instant";
    for n in 0..5 {
        let due = now_ms() + 400;
        submit(queue, &format!("t{n}"), &json!({ "due_at": due }));
        let tasks = fetch("w", queue, &Value::Null);
        assert!(now_ms() >= due, "never early");
        assert_eq!(ids(&tasks), [format!("t{n}")]);
        settle(&tasks[0], &Value::Null);
    }
    let started = now_ms();
    assert!(fetch("w", queue, &json!({ "wait": "300ms" })).is_empty());
    assert!(now_ms() - started >= 300);
}

#[test]
fn leases_round_robin_by_key_then_by_priority() {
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
fn enforces_queue_and_per_key_limits() {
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
    let detail = shared().post("/v1/tasks", &fourth).problem(429);
    assert!(
        detail.contains(r#"key "big" of queue q-limits has reached its limit of waiting tasks"#),
        "{detail}"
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
    let detail = shared()
        .send("PUT", &path, &headers, &json!({}))
        .problem(412);
    assert!(detail.contains("have changed; read them again"), "{detail}");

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
fn queue_reports_that_the_rate_of_a_key_holds_its_tasks() {
    let queue = "q-key-rate";
    let path = format!("/v1/queues/{queue}");
    let limits = json!({ "per_key": { "rate": "1/h" } });
    shared().send("PUT", &path, &[], &limits).expect(200);
    for id in ["first", "second"] {
        submit(queue, id, &json!({ "key": "slow" }));
    }
    assert_eq!(ids(&fetch("w", queue, &Value::Null)), ["first"]);

    let poll = std::thread::spawn(move || fetch("idle", queue, &Value::Null));
    let seen = wait_for("a task and an idle worker", || {
        let seen = shared().get(&path).expect(200).json();
        (seen["ready"] == 1 && seen["waiting_workers"] == 1).then_some(seen)
    });
    assert_eq!(seen["held_by"], "keys", "{seen}");
    shared().send("PUT", &path, &[], &json!({})).expect(200);
    assert_eq!(ids(&poll.join().unwrap()), ["second"]);
}

#[test]
fn released_lease_costs_no_attempt() {
    let queue = "q-back";
    for id in ["a", "b"] {
        submit(queue, id, &json!({ "retry": { "attempts": 1 } }));
    }
    let request = json!({ "request": "r-1" });
    let tasks = fetch("back-1", queue, &request);
    assert_eq!(
        fetch("back-1", queue, &request),
        tasks,
        "a repeated request returns the same leases"
    );
    assert_eq!(
        settle(&tasks[0], &json!({ "release": true }))["stage"],
        "triggered"
    );
    let gone = shared().delete("/v1/workers/back-1");
    assert_eq!(gone.expect(200).json()["released"], 1);
    let again = json!({ "worker": "back-1", "queues": [queue] });
    let detail = shared().post("/v1/leases", &again).problem(410);
    assert!(detail.contains("use a new worker name"), "{detail}");
    let tasks = fetch("w-2", queue, &Value::Null);
    assert_eq!(tasks.len(), 2);
    for task in &tasks {
        let failed = settle(task, &json!({ "ok": false }));
        assert_eq!(failed["stage"], "dead", "one attempt was allowed: {failed}");
    }
}

#[test]
fn cancel_revokes_lease() {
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
    let response = shared()
        .post("/v1/leases/extend", &request)
        .expect(200)
        .json();
    assert_eq!(response["leases"][0]["lost"], "cancelled");
    assert_eq!(settle(&tasks[0], &Value::Null)["lost"], "cancelled");
}

#[test]
fn lease_expires_without_heartbeats() {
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
    let explanation = shared().get(&path).expect(200).text();
    assert!(
        explanation.contains("w-1 stopped sending heartbeats"),
        "{explanation}"
    );
}

#[test]
fn schedule_can_target_queue_with_invoke() {
    let queue = "q-methods";
    let schedule = json!({ "id": "q-methods.nightly", "every": "1h", "params": { "n": 1 },
        "target": { "queue": queue, "invoke": "demoTask.demoMethod(\"a\", true, 2L)" } });
    let created = shared().post("/v1/schedules", &schedule).expect(201).json();
    assert_eq!(created["target"]["queue"], queue, "{created}");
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
fn rejects_invalid_requests_with_advice() {
    let node = shared();
    let post = |path: &str, body: Value| -> HttpResponse { node.post(path, &body) };
    for (response, advice) in [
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
            "either `http` or `queue`, not both",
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
            "require `queue`",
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
        let detail = response.problem(if response.status == 400 { 400 } else { 422 });
        assert!(detail.contains(advice), "{advice} in {detail}");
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
fn queue_tasks_appear_in_task_lists() {
    let queue = "q-lists";
    submit(queue, "taken", &Value::Null);
    let taken = fetch("w", queue, &Value::Null);
    submit(queue, "waits", &json!({ "due_at": now_ms() - 60_000 }));
    let listed = |path: &str| {
        let response = shared().get(path).expect(200).json();
        let tasks = response["tasks"].as_array().unwrap().clone();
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
fn paused_application_is_not_leased() {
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
fn scoped_token_leases_only_own_tasks() {
    let node = Node::single(&[("HOROLOG_API_TOKEN", "operator")]);
    let send_as = |method: &str, path: &str, token: &str, body: &Value| {
        let bearer = format!("Bearer {token}");
        node.send(method, path, &[("authorization", bearer.as_str())], body)
    };
    for app in ["shop", "bank"] {
        let task = json!({ "app": app, "id": "a", "target": { "queue": "q" } });
        send_as("POST", "/v1/tasks", "operator", &task).expect(201);
    }
    let wanted = json!({ "name": "worker", "role": "manage", "apps": ["shop"] });
    let created = send_as("POST", "/v1/tokens", "operator", &wanted)
        .expect(201)
        .json();
    let token = created["token"].as_str().unwrap();
    let request = json!({ "worker": "w", "queues": ["q"], "max": 9, "wait": "30s" });
    let tasks = send_as("POST", "/v1/leases", token, &request)
        .expect(200)
        .json();
    let tasks = tasks["tasks"].as_array().unwrap();
    assert_eq!(tasks.len(), 1);
    assert_eq!(tasks[0]["app"], "shop");
    send_as("PUT", "/v1/queues/q", token, &json!({})).problem(403);
}

#[test]
fn snoozes_spend_no_attempts_and_the_result_is_readable() {
    let queue = "q-snooze";
    submit(queue, "a", &json!({ "retry": { "attempts": 1 } }));
    for round in 0..3 {
        let task = fetch("w-snooze", queue, &Value::Null).remove(0);
        assert_eq!(task["progress"].as_i64(), (round > 0).then_some(round - 1));
        let mixed = settle(&task, &json!({ "snooze": "1s", "ok": true }));
        assert!(mixed["error"].as_str().unwrap().contains("`snooze`"));
        let settled = settle(&task, &json!({ "snooze": "10ms", "progress": round }));
        assert!(settled["stage"].is_string(), "{settled}");
    }
    let task = fetch("w-snooze", queue, &Value::Null).remove(0);
    settle(&task, &json!({ "result": { "sent": 2 } }));
    let done = shared().get("/v1/tasks/q-snooze/a").expect(200).json();
    assert_eq!(
        (&done["result"], &done["error"]),
        (&json!(r#"{"sent":2}"#), &Value::Null)
    );
    let explanation = shared()
        .get("/v1/tasks/q-snooze/a/explain")
        .expect(200)
        .json()
        .to_string();
    assert!(
        explanation.contains("snoozed for 10ms") && explanation.contains("does not count"),
        "{explanation}"
    );
}

#[test]
fn snooze_beyond_max_age_ends_the_task() {
    let queue = "q-snooze-age";
    submit(queue, "a", &json!({ "retry": { "max_age": "1h" } }));
    let task = fetch("w-snooze-age", queue, &Value::Null).remove(0);
    assert_eq!(settle(&task, &json!({ "snooze": "2h" }))["stage"], "dead");
}

#[test]
fn snooze_waits_for_feature_level_12() {
    let node = Node::single(&[("HOROLOG_CLUSTER_FEATURE_LEVEL", "11")]);
    node.post(
        "/v1/tasks",
        &json!({ "app": "a", "target": { "queue": "q" } }),
    )
    .expect(201);
    let poll = json!({ "worker": "w", "queues": ["q"], "wait": "30s" });
    let lease = node.post("/v1/leases", &poll).expect(200).json()["tasks"][0]["lease"].clone();
    let request = json!({ "leases": [{ "lease": lease, "snooze": "1s" }] });
    let settled = node.post("/v1/leases/settle", &request).expect(200).json();
    assert_eq!(
        settled["leases"][0]["error"],
        "`snooze` needs feature level 12"
    );
}

#[test]
fn external_completion_has_a_result_only_if_it_sent_one() {
    let queue = "q-external-result";
    for (id, result) in [("a", json!("paid")), ("b", Value::Null)] {
        submit(queue, id, &Value::Null);
        let path = format!("/v1/tasks/{queue}/{id}");
        shared()
            .post(&format!("{path}/done"), &json!({ "result": result }))
            .expect(200);
        assert_eq!(shared().get(&path).expect(200).json()["result"], result);
    }
}
