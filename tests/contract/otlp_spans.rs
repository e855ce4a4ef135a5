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
        let (start, end) = (nanos("startTimeUnixNano"), nanos("endTimeUnixNano"));
        assert!(start <= end && (start / 1_000_000).abs_diff(call.at_ms) < 60_000);
        let attrs = attributes(span);
        assert_eq!(attrs["horolog.task"], "a");
        assert_eq!(attrs["horolog.attempt"], (n + 1).to_string());
        assert!(attrs["url.full"].ends_with("/p-traced"), "{attrs:?}");
        let (status, code) = [("500", json!(2)), ("200", Value::Null)][n].clone();
        assert_eq!(attrs["http.response.status_code"], status);
        assert_eq!(span["status"]["code"], code);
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
