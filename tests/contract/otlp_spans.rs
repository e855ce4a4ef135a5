//! Export of attempts as OpenTelemetry spans to an OTLP collector.

use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::task_helpers::{task, with};
use crate::support::mock_webhook_receiver::{Receiver, Reply, receiver};
use crate::support::node_process::Node;
use crate::support::wait_for;

const TRACES: &str = "/v1/traces";
const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const UNRECORDED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00";

/// Waits until the collector has received at least `count` spans and returns them.
#[track_caller]
fn spans(collector: &Receiver, count: usize) -> Vec<Value> {
    wait_for("the spans", || {
        let mut spans = Vec::new();
        for request in collector.seen(TRACES) {
            assert_eq!(request.header("content-type"), "application/json");
            assert_eq!(request.header("x-team"), "s3cret");
            let body: Value = serde_json::from_slice(&request.body).unwrap();
            let resource_spans = &body["resourceSpans"][0];
            let attrs = attributes(&resource_spans["resource"]);
            assert_eq!(attrs["service.name"], "horolog");
            let exported = resource_spans["scopeSpans"][0]["spans"].as_array().unwrap();
            spans.extend(exported.iter().cloned());
        }
        (spans.len() >= count).then_some(spans)
    })
}

fn attributes(item: &Value) -> BTreeMap<String, String> {
    let all = item["attributes"].as_array().unwrap().iter();
    all.map(|attribute| {
        let value = attribute["value"].as_object().unwrap().values().next();
        let value = value.unwrap().as_str().unwrap().to_owned();
        (attribute["key"].as_str().unwrap().to_owned(), value)
    })
    .collect()
}

fn node(collector: &Receiver, extra: &[(&str, &str)]) -> Node {
    let url = format!("http://{}", collector.address);
    let own = [
        ("HOROLOG_TELEMETRY_OTLP_URL", url.as_str()),
        ("HOROLOG_TELEMETRY_OTLP_HEADERS", "x-team=s3cret"),
    ];
    Node::single(&[&own, extra].concat())
}

#[test]
fn attempt_span_links_submitter_and_receiver() {
    let collector = Receiver::start();
    let node = node(&collector, &[]);
    let fails = |n| Reply::Status(if n == 0 { 500 } else { 200 });
    const PATH: &str = "/p-traced?key=s3cret";
    let url = receiver().on(PATH, fails);
    let quick = json!({ "retry": { "backoff": { "fixed": "10ms" }, "jitter": 0 } });
    let sent = with(task("shop", "a", &url), quick);
    let headers = [("traceparent", PARENT), ("tracestate", "congo=1")];
    node.send("POST", "/v1/tasks", &headers, &sent).expect(201);
    let calls = receiver().wait(PATH, 2);
    let spans = spans(&collector, 2);
    for (n, (call, span)) in calls.iter().zip(&spans).enumerate() {
        let own = span["spanId"].as_str().unwrap();
        let traceparent = format!("00-0af7651916cd43dd8448eb211c80319c-{own}-01");
        assert_eq!(call.header("traceparent"), traceparent);
        assert_eq!(call.header("tracestate"), "congo=1");
        assert_eq!(span["traceId"], "0af7651916cd43dd8448eb211c80319c");
        assert_eq!(span["parentSpanId"], "b7ad6b7169203331");
        assert_eq!((&span["name"], &span["kind"]), (&json!("POST"), &json!(3)));
        let nanos = |name: &str| span[name].as_str().unwrap().parse::<u64>().unwrap();
        let start = nanos("startTimeUnixNano");
        let end = nanos("endTimeUnixNano");
        assert!(start <= end && (start / 1_000_000).abs_diff(call.at_ms) < 60_000);
        let attrs = attributes(span);
        assert_eq!(attrs["horolog.task"], "a");
        assert_eq!(attrs["horolog.attempt"], (n + 1).to_string());
        assert!(attrs["url.full"].ends_with("/p-traced"), "{attrs:?}");
        let (status, code) = [("500", json!(2)), ("200", Value::Null)][n].clone();
        assert_eq!(attrs["http.response.status_code"], status);
        assert_eq!(span["status"]["code"], code);
        assert_eq!(span["traceState"], "congo=1");
        assert_eq!(
            attrs.get("error.type").map(String::as_str),
            [Some("500"), None][n]
        );
    }
}

#[test]
fn starts_trace_if_missing_and_respects_unsampled() {
    let collector = Receiver::start();
    let node = node(&collector, &[]);
    let fails = |n| Reply::Status(if n == 0 { 500 } else { 200 });
    let quick = json!({ "retry": { "backoff": { "fixed": "10ms" }, "jitter": 0 } });
    let sent = task("shop", "a", &receiver().on("/p-own", fails));
    node.submit(&with(sent, quick));
    let quiet = task("shop", "b", &receiver().url("/p-quiet"));
    let headers = [("traceparent", UNRECORDED)];
    node.send("POST", "/v1/tasks", &headers, &quiet).expect(201);
    let seen = receiver().wait("/p-quiet", 1);
    assert_eq!(seen[0].header("traceparent"), UNRECORDED);
    let exported = spans(&collector, 2);
    assert_eq!(exported.len(), 2, "{exported:?}");
    assert_eq!(exported[0]["traceId"], exported[1]["traceId"]);
    assert_ne!(exported[0]["spanId"], exported[1]["spanId"]);
    assert_eq!(exported[0]["parentSpanId"], Value::Null);
}

#[test]
fn stuck_collector_does_not_delay_deliveries() {
    const TASKS: usize = 200;
    let collector = Receiver::start();
    collector.on(TRACES, |_| Reply::Hang);
    let node = node(&collector, &[]);
    node.submit(&task("shop", "first", &receiver().url("/p-first")));
    collector.wait(TRACES, 1);
    let lines: String = (0..TASKS)
        .map(|n| {
            format!(
                "{}\n",
                task("shop", &n.to_string(), &receiver().url("/p-many"))
            )
        })
        .collect();
    let headers = [("content-type", "application/x-ndjson")];
    crate::support::http_client::send(
        node.http,
        "POST",
        "/v1/tasks/batch",
        &headers,
        lines.as_bytes(),
    )
    .expect(200);
    receiver().wait("/p-many", TASKS);
    for n in 0..TASKS {
        node.wait_stage("shop", &n.to_string(), "done");
    }
}

#[test]
fn counts_rejected_spans() {
    const TASKS: usize = 20;
    let collector = Receiver::start();
    collector.on(TRACES, |_| Reply::Status(400));
    let node = node(&collector, &[]);
    for n in 0..TASKS {
        node.submit(&task(
            "shop",
            &n.to_string(),
            &receiver().url("/p-rejected"),
        ));
    }
    let dropped = format!("horolog_spans_total{{result=\"dropped\"}} {TASKS}");
    wait_for("the dropped spans to be counted", || {
        let metrics = node.get("/metrics").expect(200);
        metrics.text().contains(&dropped).then_some(())
    });
}

#[test]
fn queue_attempts_have_spans() {
    let collector = Receiver::start();
    let url = collector.url(TRACES);
    let node = node(&collector, &[("HOROLOG_TELEMETRY_OTLP_URL", &url)]);
    let sent = json!({
        "app": "shop", "id": "a", "target": { "queue": "mail" },
        "retry": { "backoff": { "fixed": "10ms" }, "jitter": 0 },
    });
    node.send("POST", "/v1/tasks", &[("traceparent", PARENT)], &sent)
        .expect(201);
    let contexts = [json!({ "ok": false, "error": "mailbox full" }), json!({})].map(|outcome| {
        let poll = json!({ "worker": "w", "queues": ["mail"], "wait": "30s" });
        let leased = node.post("/v1/leases", &poll).expect(200).json()["tasks"][0].clone();
        let outcome = with(outcome, json!({ "lease": leased["lease"] }));
        node.post("/v1/leases/settle", &json!({ "leases": [outcome] }))
            .expect(200);
        leased["traceparent"].clone()
    });
    for (n, (span, context)) in spans(&collector, 2).iter().zip(contexts).enumerate() {
        let own = span["spanId"].as_str().unwrap();
        assert_eq!(
            context,
            format!("00-0af7651916cd43dd8448eb211c80319c-{own}-01")
        );
        assert_eq!(span["parentSpanId"], "b7ad6b7169203331");
        let attrs = attributes(span);
        assert_eq!(attrs["messaging.destination.name"], "mail");
        assert_eq!(attrs.contains_key("error.type"), n == 0);
        assert_eq!(
            span["status"]["message"],
            [json!("mailbox full"), Value::Null][n]
        );
    }
}

#[test]
fn logs_the_reason_for_a_partial_rejection() {
    let collector = Receiver::start();
    let partial =
        json!({ "partialSuccess": { "rejectedSpans": "1", "errorMessage": "span too old" } });
    collector.on(TRACES, move |_| {
        Reply::Body(200, partial.to_string().into())
    });
    let node = node(&collector, &[]);
    node.submit(&task("shop", "a", &receiver().url("/p-partial")));
    wait_for("the reason", || {
        node.logs().contains("span too old").then_some(())
    });
}
