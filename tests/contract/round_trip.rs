//! Every response can be read into its type in `api::response_types` without losing anything.

use horolog::api::response_types::*;
use horolog::model::Span;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::support::http_client::{self, HttpResponse};
use crate::support::node_process::Node;
use crate::support::ports::closed_url;
use crate::support::wait_for;

const UNKNOWN: &str = "added_later";
/// Names of the JSON fields that hold maps, whose keys are arbitrary data rather than struct field
/// names.
const MAPS: [&str; 14] = [
    "health",
    "messages",
    "histogram",
    "labels",
    "headers",
    "totals",
    "tasks",
    "owned",
    "outcomes",
    "skipped",
    "refused",
    "changed",
    "paused_keys",
    "overrides",
];

/// Adds an unknown field to every object that is not a map or a single-key enum.
fn add_unknown(json: &mut Value) {
    match json {
        Value::Array(items) => items.iter_mut().for_each(add_unknown),
        Value::Object(fields) => {
            for (name, value) in fields.iter_mut() {
                match (name.as_str(), value) {
                    (name, Value::Object(_)) if MAPS.contains(&name) => {}
                    ("backoff", Value::Object(variant)) => {
                        variant.values_mut().for_each(add_unknown)
                    }
                    (_, value) => add_unknown(value),
                }
            }
            fields.insert(UNKNOWN.into(), json!(1));
        }
        _ => {}
    }
}

/// Removes the fields inserted by `add_unknown`. They survive deserialization wherever a response
/// type keeps raw JSON.
fn remove_unknown(json: &mut Value) {
    match json {
        Value::Array(items) => items.iter_mut().for_each(remove_unknown),
        Value::Object(fields) => {
            fields.remove(UNKNOWN);
            fields.values_mut().for_each(remove_unknown);
        }
        _ => {}
    }
}

#[track_caller]
fn parse<T: DeserializeOwned>(text: &str) -> T {
    match serde_json::from_str(text) {
        Ok(model) => model,
        Err(error) => panic!("{error}: {text}"),
    }
}

#[track_caller]
fn check_text<T: Serialize + DeserializeOwned>(text: &str) -> T {
    let model: T = parse(text);
    let expected: Value = parse(text);
    let reparse = |model: &T| parse::<Value>(&serde_json::to_string(model).unwrap());
    assert_eq!(reparse(&model), expected);

    let mut newer = expected.clone();
    add_unknown(&mut newer);
    let mut actual = reparse(&parse(&newer.to_string()));
    remove_unknown(&mut actual);
    assert_eq!(actual, expected, "with unknown fields");
    model
}

#[track_caller]
fn check<T: Serialize + DeserializeOwned>(response: HttpResponse) -> T {
    check_text(&response.text())
}

fn start() -> Node {
    Node::single(&[
        ("HOROLOG_CALLBACKS_PRIVATE", "true"),
        ("HOROLOG_FEED_KEEP", "1d"),
    ])
}

fn targets() -> [Value; 3] {
    [
        json!({ "http": { "url": closed_url(), "headers": { "X": "y" }, "body": { "n": 1 } } }),
        json!({ "queue": "mail", "key": "k", "payload": [1] }),
        json!({ "invoke": "report.send(3)" }),
    ]
}

#[test]
fn task_and_queue_responses_round_trip() {
    let node = start();
    let settings = json!({ "concurrency": 2, "per_key": { "concurrency": 1 } });
    check::<QueueView>(node.send("PUT", "/v1/queues/mail", &[], &settings));
    for (n, target) in targets().into_iter().enumerate() {
        let task = json!({
            "app": "shop", "id": format!("t{n}"), "target": target, "labels": { "a": "b" },
            "retry": { "attempts": 1 }, "on_success": { "target": target },
        });
        check::<TaskView>(node.post("/v1/tasks", &task));
    }
    wait_for("the HTTP task to fail", || {
        (check::<TaskView>(node.get("/v1/tasks/shop/t0")).stage == "dead").then_some(())
    });
    let fetch = json!({ "worker": "w", "queues": ["mail"], "wait": "10s" });
    check::<FetchResponse>(node.post("/v1/leases", &fetch));
    check::<Workers>(node.get("/v1/workers"));
    check::<QueueView>(node.post("/v1/queues/mail/pause", &json!({})));
    check::<Queues>(node.get("/v1/queues"));
    check::<TaskPage>(node.get("/v1/tasks?app=shop"));
    check::<TaskEvents>(node.get("/v1/tasks/shop/t0/events"));
    check::<TaskAttempts>(node.get("/v1/tasks/shop/t0/attempts"));
    check::<Explanation>(node.get("/v1/tasks/shop/t0/explain"));
    let at = check::<TaskView>(node.get("/v1/tasks/shop/t0")).created_at;
    check::<WindowExplanation>(node.get(&format!("/v1/explain?at={at}")));
    check::<TaskStats>(node.get("/v1/stats"));
    check::<OverdueTasks>(node.get("/v1/late"));
    check::<LatenessHistogram>(node.get("/v1/lateness"));
    check::<ErrorGroupList>(node.get("/v1/mistakes"));
    check::<Targets>(node.get("/v1/targets"));
    check::<ProblemView<'static>>(node.get("/v1/tasks/shop/missing"));
    let bulk = json!({ "filter": { "app": "shop" }, "action": "run", "dry_run": true });
    check::<BulkProgress>(node.post("/v1/tasks/bulk", &bulk));

    let lines = b"{\"app\":\"shop\",\"target\":{\"queue\":\"mail\"}}\n{}\n";
    let ndjson = [("content-type", "application/x-ndjson")];
    let batch = http_client::send(node.http, "POST", "/v1/tasks/batch", &ndjson, lines).text();
    let results: Vec<BatchResult> = batch.lines().map(check_text).collect();
    assert!(matches!(
        results[..],
        [BatchResult::Accepted(_), BatchResult::Rejected(_)]
    ));

    let feed = node.get("/v1/feed?from=oldest&follow=false&payload=true");
    for event in feed.expect(200).lines() {
        check_text::<FeedEvent>(&event.to_string());
    }
}

#[test]
fn schedule_responses_round_trip() {
    let node = start();
    let freeze = json!({ "from": "2020-01-01T00:00:00Z", "to": "2020-01-02T00:00:00Z" });
    let calendar = json!({ "zone": "UTC", "dates": ["2030-12-25"], "freezes": [freeze] });
    check::<CalendarView>(node.send("PUT", "/v1/calendars/holidays", &[], &calendar));
    for (n, target) in targets().into_iter().enumerate() {
        let schedule = json!({
            "id": format!("shop.s{n}"), "crons": ["30 2 * * *"], "zone": "Europe/Berlin",
            "calendars": { "except": ["holidays"] }, "target": target,
        });
        let view = check::<ScheduleView>(node.post("/v1/schedules", &schedule));
        assert_eq!(view.definition.plan_spec().zone, "Europe/Berlin");
        assert_eq!(view.definition.calendars().unwrap().except, ["holidays"]);
    }
    let route = |rest: &str| format!("/v1/schedules/shop.s0{rest}");
    check::<NextOccurrences>(node.get(&route("/next")));
    let change = json!({ "crons": ["@daily"] });
    check::<ScheduleDryRun>(node.patch(&route("?dry_run=true"), &change));
    check::<ScheduleView>(node.patch(&route(""), &change));
    check::<CreatedRuns>(node.post(&route("/run"), &json!({})));
    check::<ScheduleView>(node.post(&route("/pause"), &json!({})));
    check::<VersionList>(node.get(&route("/history")));
    check::<RunHistoryPage>(node.get(&route("/fires")));
    check::<SchedulePage>(node.get("/v1/schedules?fires=1"));
    check::<ScheduleRuns>(node.get("/v1/runs"));
    check::<AuditView>(node.get("/v1/audit"));
    check::<ForecastView>(node.get("/v1/forecast"));
    check::<OccurrencePeaks>(node.get("/v1/schedules/forecast"));
    check::<CalendarList>(node.get("/v1/calendars"));
}

#[test]
fn admin_responses_round_trip() {
    let node = start();
    check::<Readiness>(node.get("/readyz"));
    check::<ClusterDto>(node.get("/v1/cluster"));
    check::<AppView>(node.post("/v1/apps/shop/pause", &json!({})));
    check::<Apps>(node.get("/v1/apps"));
    check::<ShardSetList>(node.get("/v1/shards"));
    check::<Bridges>(node.get("/v1/bridges"));
    check::<CallerView>(node.get("/v1/me"));

    let node = Node::single(&[("HOROLOG_API_TOKEN", "0123456789abcdef0123456789abcdef")]);
    let bearer = [("authorization", "Bearer 0123456789abcdef0123456789abcdef")];
    let token = json!({ "name": "ci", "role": "read" });
    check::<CreatedToken>(node.send("POST", "/v1/tokens", &bearer, &token));
    check::<Tokens>(http_client::send(
        node.http,
        "GET",
        "/v1/tokens",
        &bearer,
        b"",
    ));
}

#[test]
fn user_json_stays_raw() {
    let node = start();
    let payload = format!(r#"{}1e400,"\ud800"{}"#, "[".repeat(200), "]".repeat(200));
    let target = format!(r#""target":{{"queue":"mail","payload":{payload}}}"#);
    let post = |path, fields| {
        let body = format!("{{{fields},{target}}}");
        let headers = [("content-type", "application/json")];
        http_client::send(node.http, "POST", path, &headers, body.as_bytes())
            .expect(201)
            .text()
    };
    let task = post("/v1/tasks", r#""app":"shop""#);
    assert_eq!(
        serde_json::to_string(&parse::<TaskView>(&task)).unwrap(),
        task.trim_end()
    );
    let schedule = post("/v1/schedules", r#""id":"shop.s","crons":["@daily"]"#);
    assert_eq!(
        serde_json::to_string(&parse::<ScheduleView>(&schedule)).unwrap(),
        schedule.trim_end()
    );
}

#[test]
fn unknown_values_are_readable() {
    let caller: CallerView = parse(r#"{"principal":"a","role":"audit","apps":[]}"#);
    assert_eq!(caller.role.to_string(), "audit");
    let incident: IncidentView = check_text(
        r#"{"trouble":"new","target":"a","cause":"b","attempts":1,"worst":"99999d1ms",
            "first":"1970-01-01T00:00:00.000Z","last":"9999-12-30T22:00:00.000Z","examples":[]}"#,
    );
    assert_eq!(incident.worst, Some(Span(Span::days(99_999).0 + 1)));
}
