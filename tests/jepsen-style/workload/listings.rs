//! Workload: lists tasks from the first page to the last, all from the same node.

use serde_json::{Value, json};
use std::net::SocketAddr;

use super::WorkloadClient;
use super::recording_http_client::{Request, checked_fields, classify};
use crate::history_recorder::{Completion, OpInfo};

const FILTERS: [(&str, &str); 5] = [
    ("plain", ""),
    ("hot", ""),
    ("outside", ""),
    ("herd", "&stage=scheduled"),
    ("retry", "&stage=dead"),
];
/// How many listings filtered by label the client makes after each long listing of tasks.
const LABEL_LISTINGS: u32 = 3;
/// Maximum number of pages in one listing.
const PAGES_MAX: usize = 2_000;

pub fn run(client: &mut WorkloadClient) {
    let (app, query) = *client.rng.pick(&FILTERS);
    let limit = *client.rng.pick(&[50, 200, 1_000]);
    let endpoint = client.random_endpoint();
    list_all(
        client,
        endpoint,
        Some(app),
        &format!("&limit={limit}{query}"),
    );
    let shared = client.shared.clone();
    for _ in 0..LABEL_LISTINGS {
        if let Some(group) = shared.random_group(&mut client.rng) {
            let endpoint = client.random_endpoint();
            list_all(
                client,
                endpoint,
                Some("bulk"),
                &format!("&limit=3&label.group={group}"),
            );
        }
    }
    let pause = client.rng.between(500, 1_200);
    client.shared.sleep(pause);
}

/// Reads all pages of a listing as one operation. Returns whether it reached the last page.
pub fn list_all(
    client: &mut WorkloadClient,
    (node, endpoint): (u64, SocketAddr),
    app: Option<&str>,
    query: &str,
) -> bool {
    let op = OpInfo {
        process: client.process,
        node,
        f: "list",
        app: app.map(str::to_owned),
        id: None,
    };
    let shared = client.shared.clone();
    let invocation = query_to_json(app, query);
    let number = shared.history.invoke(&op, &invocation);
    let mut tasks: Vec<Value> = Vec::new();
    let mut cursor = String::new();
    let app_param = app.map_or(String::new(), |app| format!("&app={app}"));
    for pages in 1..=PAGES_MAX {
        let path = format!(
            "/v1/tasks?{}",
            format!("{app_param}{query}{cursor}").trim_start_matches('&')
        );
        let received = client.exchange(endpoint, &Request::new("GET", path));
        let (end, mut value, _) =
            classify(received.as_ref().map(Clone::clone).map_err(clone_error));
        let page = received.map(|response| response.json()).unwrap_or_default();
        let page_tasks = page["tasks"].as_array().filter(|_| end == Completion::Ok);
        let Some(page_tasks) = page_tasks else {
            value["pages"] = json!(pages);
            shared.history.end(number, &op, end, &value);
            if end == Completion::Unknown {
                client.next_process();
            }
            return false;
        };
        tasks.extend(page_tasks.iter().map(checked_fields));
        match page["next"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => {
                let value = json!({ "status": 200, "pages": pages, "tasks": tasks });
                shared.history.end(number, &op, Completion::Ok, &value);
                return true;
            }
        }
    }
    let value = json!({ "error": "too many pages" });
    shared.history.end(number, &op, Completion::Unknown, &value);
    false
}

fn clone_error(error: &std::io::Error) -> std::io::Error {
    std::io::Error::new(error.kind(), error.to_string())
}

/// Converts the query string to a JSON object for the history.
fn query_to_json(app: Option<&str>, query: &str) -> Value {
    let mut object = json!({});
    if let Some(app) = app {
        object["app"] = json!(app);
    }
    for (name, value) in query.split('&').filter_map(|part| part.split_once('=')) {
        object[name] = match value.parse::<u64>() {
            Ok(number) => json!(number),
            Err(_) => json!(value),
        };
    }
    object
}
