//! More keys, queues and applications than get room or fit in memory, at the real limits.

use horolog::model::limits::{
    ACTIVE_FLOWS_MAX, FETCH_MAX, FLOWS_CACHED, QUEUES_LISTED_MAX, SEARCHED_APPS_MAX,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

use super::task_helpers::{task, with};
use super::token_client::{ADMIN_TOKEN, Caller, queue_task};
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::Node;
use crate::support::task_helpers::{APP, list, metric, submit_all, wait_stages};
use crate::support::{now_ms, wait_for, wait_for_count};

/// The number of late flows of one endpoint or queue that can be active.
const GROUP_ROOM: usize = ACTIVE_FLOWS_MAX / 8;
/// The same for all queues of one application.
const APP_ROOM: usize = ACTIVE_FLOWS_MAX / 4;
const KEYS: usize = GROUP_ROOM + 100;
/// How overdue the tasks are. A task that is on time would overtake those that wait for room.
const LATE_MS: u64 = 60_000;
const BATCH_TASKS: usize = 2_000;

fn submit_in_batches(node: &Node, tasks: impl Iterator<Item = Value>) {
    let client = &mut node.client();
    for batch in Vec::from_iter(tasks).chunks(BATCH_TASKS) {
        submit_all(client, batch);
    }
}

fn active_flows(node: &Node) -> u64 {
    metric(&mut node.client(), "horolog_flows_active")
}

/// Makes a task overdue, and lets it die if it loses an attempt.
fn overdue(task: Value, due_ms: u64) -> Value {
    with(
        task,
        json!({ "due_at": due_ms, "retry": { "attempts": 1 } }),
    )
}

/// Submits the tasks `first-N` and `second-N` for each key. `build` takes an id and a key.
fn submit_two_per_key(node: &Node, build: impl Fn(&str, &str) -> Value) {
    let due_ms = now_ms() - LATE_MS;
    let tasks = (0..KEYS).flat_map(|key| {
        [("first", due_ms), ("second", due_ms + 1)].map(|(name, due_ms)| {
            overdue(build(&format!("{name}-{key}"), &key.to_string()), due_ms)
        })
    });
    // The lines of a batch can overtake each other, so no task may start before all exist.
    node.post(&format!("/v1/apps/{APP}/pause"), &json!({}))
        .expect(200);
    submit_in_batches(node, tasks);
    node.post(&format!("/v1/apps/{APP}/resume"), &json!({}))
        .expect(200);
}

/// Asserts that the first tasks and one more are done, that all second tasks still wait, and that
/// enough of those were deferred to leave room.
fn assert_second_tasks_deferred(node: &Node) {
    let client = &mut node.client();
    let stages = [("done", KEYS + 1), ("triggered", KEYS)];
    let stages = stages.map(|(stage, count)| (stage.to_owned(), count as u64));
    wait_stages(client, &stages.into());
    wait_for("room for another key", || {
        (active_flows(node) < GROUP_ROOM as u64).then_some(())
    });

    let waiting = list(client, "&stage=triggered");
    assert_eq!(waiting.len(), KEYS);
    assert!(waiting.keys().all(|id| id.starts_with("second-")));
    let was_taken_back = |task: &Value| task["attempt"] != 0 && task["owner"].is_null();
    let deferred = waiting.iter().find(|(_, task)| was_taken_back(task));
    let (id, _) = deferred.expect("no attempt was deferred");

    let events = node.subresource(APP, id, "events");
    let last = events.as_array().unwrap().last().unwrap();
    assert_eq!(last["kind"], "redispatched", "{events}");
    assert_eq!(last["by"], "deferred", "{events}");
    let explanation = node.explanation(APP, id);
    for text in [
        "It was deferred because it could not start yet",
        "does not count towards the retry limit",
        "is deferred until",
    ] {
        assert!(explanation.contains(text), "{explanation}");
    }
}

#[test]
fn rate_limited_keys_of_an_endpoint_make_room_for_others() {
    let node = Node::single(&[]);
    let receiver = Receiver::start();
    let per_key = json!({ "label": "key", "rate": "1/h" });
    // The concurrency limit bounds the connections to the receiver.
    let settings = json!({ "url": receiver.url, "concurrency": 32, "per_key": per_key });
    node.put_endpoint(APP, &settings).expect(200);
    let build = |id: &str, key: &str| {
        let labels = json!({ "labels": { "key": key } });
        with(task(APP, id, &receiver.url), labels)
    };
    submit_two_per_key(&node, build);
    receiver.wait_tasks(KEYS);

    node.submit(&overdue(build("first-new", "new"), now_ms() - LATE_MS));
    node.wait_stage(APP, "first-new", "done");

    assert_second_tasks_deferred(&node);
    let deliveries = receiver.delivery_counts();
    assert!(deliveries.keys().all(|id| id.starts_with("first-")));
    assert_eq!(receiver.count(), KEYS + 1);
}

/// Leases tasks of `queue`, reports them as done and returns their ids.
fn work(node: &Node, queue: &str, wait: &str) -> Vec<String> {
    let poll = json!({ "worker": "w", "queues": [queue], "max": FETCH_MAX, "wait": wait });
    let response = node.post("/v1/leases", &poll).expect(200).json();
    let tasks = response["tasks"].as_array().unwrap();
    if !tasks.is_empty() {
        let done = |task: &Value| json!({ "lease": task["lease"], "ok": true });
        let leases = Vec::from_iter(tasks.iter().map(done));
        node.post("/v1/leases/settle", &json!({ "leases": leases }))
            .expect(200);
    }
    texts(&response["tasks"], "id")
}

/// Returns one field of each object in an array.
fn texts(objects: &Value, field: &str) -> Vec<String> {
    let text = |object: &Value| object[field].as_str().unwrap().to_owned();
    objects.as_array().unwrap().iter().map(text).collect()
}

#[test]
fn rate_limited_keys_of_a_queue_make_room_for_others() {
    let node = Node::single(&[]);
    let settings = json!({ "lease": "1h", "per_key": { "rate": "1/h" } });
    node.send("PUT", "/v1/queues/mail", &[], &settings)
        .expect(200);
    let build = |id: &str, key: &str| json!({ "app": APP, "id": id, "target": { "queue": "mail", "key": key } });
    submit_two_per_key(&node, build);
    let mut leased = BTreeSet::new();
    wait_for_count("leased tasks", KEYS as u64, || {
        leased.extend(work(&node, "mail", "1s"));
        leased.len() as u64
    });
    assert!(leased.iter().all(|id| id.starts_with("first-")));

    node.submit(&overdue(build("first-new", "new"), now_ms() - LATE_MS));
    let ids = wait_for("the task of the new key", || {
        Some(work(&node, "mail", "1s")).filter(|ids| !ids.is_empty())
    });
    assert_eq!(ids, ["first-new"]);

    assert_second_tasks_deferred(&node);
    assert!(work(&node, "mail", "300ms").is_empty());
}

#[test]
fn keys_keep_their_order_from_the_moment_that_ordering_is_turned_on() {
    const ORDERED_KEYS: usize = 3_000;
    let node = Node::single(&[]);
    let due_ms = now_ms() - LATE_MS;
    let tasks = (0..ORDERED_KEYS).flat_map(|key| {
        [("first", 0), ("second", 9)].map(|(name, priority)| {
            let target = json!({ "queue": "mail", "key": key.to_string(), "priority": priority });
            let task = json!({ "app": APP, "id": format!("{name}-{key}"), "target": target });
            overdue(task, due_ms + priority)
        })
    });
    submit_in_batches(&node, tasks);
    wait_for_count("active flows", GROUP_ROOM as u64, || {
        active_flows(&node).min(GROUP_ROOM as u64)
    });

    let settings = json!({ "per_key": { "ordered": true } });
    node.send("PUT", "/v1/queues/mail", &[], &settings)
        .expect(200);
    let mut done = BTreeSet::new();
    wait_for_count("finished tasks", 2 * ORDERED_KEYS as u64, || {
        let ids = work(&node, "mail", "1s");
        for key in ids.iter().filter_map(|id| id.strip_prefix("second-")) {
            assert!(done.contains(&format!("first-{key}")), "key {key}");
        }
        done.extend(ids);
        done.len() as u64
    });
}

#[test]
fn keys_of_a_paused_queue_are_not_deferred() {
    let node = Node::single(&[]);
    let due_ms = now_ms() - LATE_MS;
    let settings = json!({ "per_key": { "concurrency": 1 } });
    let pauses = [("held", json!({})), ("open", json!({ "key": "0" }))];
    for (queue, pause) in pauses {
        node.send("PUT", &format!("/v1/queues/{queue}"), &[], &settings)
            .expect(200);
        node.post(&format!("/v1/queues/{queue}/pause"), &pause)
            .expect(200);
        let tasks = (0..KEYS).map(|key| {
            let target = json!({ "queue": queue, "key": key.to_string() });
            let task = json!({ "app": queue, "id": key.to_string(), "target": target });
            overdue(task, due_ms)
        });
        submit_in_batches(&node, tasks);
    }
    let was_deferred = |app: &str| {
        let events = node.subresource(app, "0", "events");
        let mut events = events.as_array().unwrap().iter();
        events.any(|event| event["by"] == "deferred")
    };
    // The search for blocked flows gets to the older ones first.
    wait_for("the paused key's deferral", || {
        was_deferred("open").then_some(())
    });
    assert!(!was_deferred("held"));
}

/// Returns the queues on all pages of the list, as an array. All pages but the last must be full.
fn list_queues(caller: &Caller, limit: usize) -> Value {
    let mut queues = Vec::new();
    let mut after = String::new();
    loop {
        let route = format!("GET /v1/queues?limit={limit}{after}");
        let mut page = caller.call(&route).expect(200).json();
        let next = page["next"].take();
        let listed = page["queues"].as_array_mut().unwrap();
        let count = listed.len();
        queues.append(listed);
        let Some(next) = next.as_str() else {
            assert!((1..=limit).contains(&count), "{route}: {count}");
            return queues.into();
        };
        assert_eq!(count, limit, "{route}");
        after = format!("&after={next}");
    }
}

/// There are more queues than cached flows, so after the restart those without room are only on disk.
#[test]
fn idle_queues_without_room_are_listed_and_served_after_a_restart() {
    const QUEUES: usize = FLOWS_CACHED + 16;
    const { assert!(QUEUES > APP_ROOM && QUEUES > QUEUES_LISTED_MAX) };
    let mut node = Node::single(&[]);
    let names = Vec::from_iter((0..QUEUES).map(|n| format!("idle-{n:05}")));
    let due_ms = now_ms() - LATE_MS;
    let build = |name: &String| overdue(queue_task(APP, name, name), due_ms);
    submit_in_batches(&node, names.iter().map(build));
    wait_for_count("offered queues", APP_ROOM as u64, || active_flows(&node));
    node.post("/v1/lifecycle/checkpoint", &json!({}))
        .expect(200);
    node.env
        .push(("HOROLOG_API_TOKEN".into(), ADMIN_TOKEN.into()));
    node.crash_and_restart();
    let admin = Caller::admin(&node);

    let queues = list_queues(&admin, QUEUES / 3);
    assert!(texts(&queues, "queue") == names);
    let queues = queues.as_array().unwrap();
    assert!(queues.iter().all(|queue| queue["ready"] == 1));
    assert_isolated_token_pages(&admin);
    assert_clients_page(&node, &admin, &names);

    // `keys` counts only the keys whose tasks are offered or leased.
    let unoffered = queues.iter().rfind(|queue| queue["keys"] == 0);
    let name = unoffered.expect("all queues have room")["queue"].as_str();
    let name = name.unwrap();
    let queue = admin.call(&format!("GET /v1/queues/{name}"));
    let queue = queue.expect(200).json();
    assert_eq!(queue["ready"], 1, "{queue}");
    assert_eq!(queue["keys"], 0, "{queue}");
    assert_eq!(queue["held_by"], "worker", "{queue}");
    assert!(queue["oldest_at"].is_string(), "{queue}");

    let poll = json!({ "worker": "w", "queues": [name], "wait": "1s" });
    let ids = wait_for("the task of the polled queue", || {
        let response = admin.send("POST /v1/leases", &poll).expect(200).json();
        Some(texts(&response["tasks"], "id")).filter(|ids| !ids.is_empty())
    });
    assert_eq!(ids, [name]);
}

/// The token's few queues are far apart, among those with room and those without.
fn assert_isolated_token_pages(admin: &Caller) {
    let patterns = ["idle-00007", "idle-12000", "idle-1630*"];
    let body = json!({
        "name": "few", "role": "manage", "apps": [APP], "isolated": true, "queues": patterns,
    });
    let created = admin.send("POST /v1/tokens", &body).expect(201).json();
    let isolated = Caller {
        token: created["token"].as_str().unwrap().to_owned(),
        ..admin.clone()
    };
    let visible = [7, 12_000].into_iter().chain(16_300..16_310);
    let visible = Vec::from_iter(visible.map(|n| format!("idle-{n:05}")));
    assert_eq!(texts(&list_queues(&isolated, 4), "queue"), visible);
}

/// The CLI joins all pages, and the console links them.
fn assert_clients_page(node: &Node, admin: &Caller, names: &[String]) {
    let output = node.cli(&["queue", "list", "--json", "--token", ADMIN_TOKEN]);
    assert!(texts(&output.json()["queues"], "queue") == names);

    let session = admin.create_session();
    let page = |path: &str| session.call(&format!("GET {path}")).expect(200).text();
    let first = page("/ui/queues");
    let (_, link) = first.split_once("/ui/queues?after=").expect("no next page");
    let (after, _) = link.split_once('"').unwrap();
    let following = names.iter().find(|name| name.as_str() > after).unwrap();
    assert!(!first.contains(following.as_str()));
    assert!(page(&format!("/ui/queues?after={after}")).contains(following.as_str()));
    let last = page(&format!("/ui/queues?after={}", names[names.len() - 2]));
    assert!(last.contains(names.last().unwrap().as_str()) && !last.contains("Next page"));
}

#[test]
fn many_applications_limit_a_search_by_id_but_not_the_statistics() {
    /// More than the statistics read at a time.
    const APPS: usize = 2_100;
    let node = Node::single(&[]);
    let build = |app: usize, id: &str| {
        let task = queue_task(&format!("app-{app:04}"), id, "orders");
        with(task, json!({ "delay": "1h" }))
    };
    let search = |query: &str| node.get(&format!("/v1/tasks?id=order{query}"));

    let searched = (0..SEARCHED_APPS_MAX).map(|app| build(app, "order-1"));
    submit_in_batches(&node, searched);
    let found = search("&limit=2").expect(200).json();
    assert_eq!(texts(&found["tasks"], "app"), ["app-0000", "app-0001"]);

    node.submit(&build(SEARCHED_APPS_MAX, "order-1"));
    let detail = search("").problem(422);
    let reason = format!("needs `app` if more than {SEARCHED_APPS_MAX} applications");
    assert!(detail.contains(&reason), "{detail}");
    let found = search("&app=app-0500").expect(200).json();
    assert_eq!(texts(&found["tasks"], "id"), ["order-1"]);

    // The busiest application sorts last, and a checkpoint has only some of its tasks.
    let rest = (SEARCHED_APPS_MAX + 1..APPS).map(|app| build(app, "order-1"));
    submit_in_batches(&node, rest);
    node.submit(&build(500, "order-2"));
    node.post("/v1/lifecycle/checkpoint", &json!({}))
        .expect(200);
    for id in ["order-2", "order-3"] {
        node.submit(&build(APPS - 1, id));
    }
    search("").problem(422);
    let stats = node.get("/v1/stats?apps=2").expect(200).json();
    assert_eq!(stats["tasks"]["scheduled"], APPS + 3);
    assert_eq!(texts(&stats["apps"], "app"), ["app-2099", "app-0500"]);
    assert_eq!(stats["apps"][0]["tasks"]["scheduled"], 3);
}
