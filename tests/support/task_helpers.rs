//! Helpers that submit tasks to a cluster and query their state.

use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::http_client::{Client, HttpResponse};
use super::{wait_for, wait_for_count};

/// The application that test tasks belong to.
pub const APP: &str = "test";

/// Builds a webhook task that is due at `due_ms`.
pub fn task(id: &str, due_ms: u64, url: &str) -> Value {
    json!({ "app": APP, "id": id, "due_at": due_ms, "target": { "http": { "url": url } } })
}

/// Submits new tasks as one batch. Resends those that were rejected, or had an unknown outcome,
/// because of an election.
#[track_caller]
pub fn submit_all(client: &mut Client, tasks: &[Value]) {
    let mut may_exist = false;
    let mut pending: Vec<&Value> = tasks.iter().collect();
    wait_for("all submits to be accepted", || {
        let body: String = pending.iter().map(|task| format!("{task}\n")).collect();
        let response = client.send(
            "POST",
            "/v1/tasks/batch",
            "application/x-ndjson",
            body.as_bytes(),
        );
        let response = response.unwrap();
        assert_eq!(response.status, 200, "{}", response.text());
        let lines = response.lines();
        assert_eq!(lines.len(), pending.len());
        let mut busy = |line: &Value| match line["status"].as_u64() {
            Some(201) => false,
            Some(200) if may_exist => false,
            Some(503) => true,
            Some(504) => {
                may_exist = true;
                true
            }
            _ => panic!("{line}"),
        };
        let mut lines = lines.iter();
        pending.retain(|_| lines.next().is_some_and(&mut busy));
        pending.is_empty().then_some(())
    });
}

/// Splits the tasks evenly among the clients and submits them concurrently.
#[track_caller]
pub fn submit_spread(clients: Vec<Client>, tasks: &[Value]) {
    let share = tasks.len().div_ceil(clients.len());
    std::thread::scope(|scope| {
        for (mut client, tasks) in clients.into_iter().zip(tasks.chunks(share)) {
            scope.spawn(move || submit_all(&mut client, tasks));
        }
    });
}

pub fn submit(client: &mut Client, task: &Value) -> std::io::Result<HttpResponse> {
    client.post("/v1/tasks", task)
}

/// Retries a submit until it is acknowledged. The task id makes this idempotent.
#[track_caller]
pub fn submit_until_acked(client: &mut Client, task: &Value) -> HttpResponse {
    wait_for("an acknowledged submit", || {
        submit(client, task).ok().filter(HttpResponse::is_ok)
    })
}

pub fn read(client: &mut Client, id: &str) -> HttpResponse {
    client.query(&format!("/v1/tasks/{APP}/{id}"))
}

/// Returns the kinds of a task's history events, oldest first.
pub fn event_kinds(client: &mut Client, id: &str) -> Vec<String> {
    let response = client.query(&format!("/v1/tasks/{APP}/{id}/events"));
    assert_eq!(response.status, 200, "{}", response.text());
    let events = response.json()["events"].as_array().cloned();
    let kind = |event: Value| event["kind"].as_str().unwrap_or_default().to_owned();
    events.unwrap_or_default().into_iter().map(kind).collect()
}

/// Returns all tasks that match `filter`, by id.
pub fn list(client: &mut Client, filter: &str) -> BTreeMap<String, Value> {
    let mut found = BTreeMap::new();
    let mut cursor = String::new();
    loop {
        let path = format!("/v1/tasks?app={APP}&limit=1000{filter}{cursor}");
        let page = client.query(&path);
        assert_eq!(page.status, 200, "{}", page.text());
        let page = page.json();
        for task in page["tasks"].as_array().unwrap() {
            let id = task["id"].as_str().unwrap().to_owned();
            let previous = found.insert(id, task.clone());
            assert!(previous.is_none(), "listed twice: {task}");
        }
        match page["next"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return found,
        }
    }
}

/// Returns the task count per stage, from the node's local state.
pub fn stages(client: &mut Client) -> BTreeMap<String, u64> {
    stages_of(client, APP)
}

/// Returns the task count per stage for `app`, from the node's local state.
pub fn stages_of(client: &mut Client, app: &str) -> BTreeMap<String, u64> {
    let Ok(response) = client.get(&format!("/v1/stats?app={app}&read=local")) else {
        return BTreeMap::new();
    };
    let tasks = response.json()["tasks"].as_object().cloned();
    let counts = tasks.unwrap_or_default().into_iter();
    let counts = counts.map(|(stage, n)| (stage, n.as_u64().unwrap_or(0)));
    counts.filter(|(_, n)| *n > 0).collect()
}

/// Waits until each node's local state has exactly `count` tasks, all of them done.
#[track_caller]
pub fn wait_all_done(clients: Vec<Client>, count: u64) {
    let done = [("done".to_owned(), count)].into();
    for mut client in clients {
        wait_for_count("completed tasks", count, || {
            stages(&mut client).get("done").copied().unwrap_or(0)
        });
        wait_stages(&mut client, &done);
    }
}

/// Waits until a node's local task counts per stage equal `expected`. An outcome is applied shortly
/// after the receiver has responded.
#[track_caller]
pub fn wait_stages(client: &mut Client, expected: &BTreeMap<String, u64>) {
    let mut last = BTreeMap::new();
    wait_for(&format!("{expected:?} and nothing else"), || {
        let now = stages(client);
        if now != last {
            last = now;
            eprintln!("    stages: {last:?}");
        }
        (last == *expected).then_some(())
    });
}

/// Returns the value of one of the node's metrics.
#[track_caller]
pub fn metric(client: &mut Client, name: &str) -> u64 {
    let page = client.get("/metrics").unwrap().text();
    let line = page
        .lines()
        .find_map(|line| line.strip_prefix(&format!("{name} ")));
    let number = line.and_then(|n| n.parse().ok());
    number.unwrap_or_else(|| panic!("{name} is not in\n{page}"))
}

/// Returns whether the node has purged over half of its log, so that a follower that needs those
/// entries gets a snapshot.
pub fn is_purged(client: &mut Client) -> bool {
    let applied = metric(client, "horolog_apply_index");
    metric(client, "horolog_log_entries") < applied / 2
}

/// Returns the tasks with more than one attempt, and the kinds of their history events.
pub fn repeated(client: &mut Client) -> BTreeMap<String, Vec<String>> {
    let is_repeated = |task: &Value| task["attempt"].as_u64().unwrap_or(0) > 1;
    let tasks = list(client, "")
        .into_iter()
        .filter(|(_, task)| is_repeated(task));
    let ids: Vec<String> = tasks.map(|(id, _)| id).collect();
    ids.into_iter()
        .map(|id| (id.clone(), event_kinds(client, &id)))
        .collect()
}
