//! The health checks, OpenAPI document, metrics and cluster status that a node serves.

use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::task_helpers::{task, with};
use crate::support::mock_webhook_receiver::{Reply, receiver};
use crate::support::node_process::{Node, shared};
use crate::support::ports::closed_url;

#[test]
fn serves_health_checks_and_routing_errors() {
    for path in ["/livez", "/readyz"] {
        shared().get(path).expect(200);
    }
    shared().get("/nowhere").problem(404);
    let wrong = crate::support::http_client::send(shared().http, "DELETE", "/v1/tasks", &[], b"");
    wrong.problem(405);
    let allow = wrong.header("allow").unwrap();
    assert!(allow.contains("GET") && allow.contains("POST"), "{allow}");
}

#[test]
fn openapi_lists_every_route() {
    let document = shared().get("/openapi.json").expect(200).json();
    assert!(document["openapi"].as_str().unwrap().starts_with("3."));
    for (path, methods) in [
        ("/v1/tasks", &["get", "post"][..]),
        ("/v1/tasks/batch", &["post"]),
        ("/v1/tasks/{app}/{id}", &["get", "delete", "patch"]),
        ("/v1/tasks/{app}/{id}/run", &["post"]),
        ("/v1/tasks/{app}/{id}/done", &["post"]),
        ("/v1/tasks/{app}/{id}/events", &["get"]),
        ("/v1/tasks/{app}/{id}/attempts", &["get"]),
        ("/v1/explain", &["get"]),
        ("/v1/tasks/{app}/{id}/explain", &["get"]),
        ("/v1/stats", &["get"]),
        ("/v1/late", &["get"]),
        ("/v1/lateness", &["get"]),
        ("/v1/mistakes", &["get"]),
        ("/v1/forecast", &["get"]),
        ("/v1/sessions", &["post"]),
        ("/v1/feed", &["get"]),
        ("/v1/bridges", &["get"]),
        ("/v1/bridges/{name}", &["delete"]),
        ("/v1/bridges/{name}/pause", &["post"]),
        ("/v1/bridges/{name}/resume", &["post"]),
        ("/v1/bridges/{name}/from", &["post"]),
        ("/v1/cluster", &["get"]),
        ("/v1/cluster/nodes", &["post"]),
        ("/v1/lifecycle/{duty}", &["post"]),
        ("/v1/cluster/check", &["post"]),
        ("/v1/apps", &["get"]),
        ("/v1/apps/{app}/pause", &["post"]),
        ("/v1/apps/{app}/resume", &["post"]),
        ("/v1/apps/{app}/settings", &["get", "put"]),
        ("/v1/targets", &["get"]),
        ("/submit", &["post"]),
        ("/uuid", &["get"]),
        ("/api/task/done", &["post"]),
        ("/inner/submit", &["post"]),
        ("/execute", &["post"]),
        ("/done", &["post"]),
        ("/livez", &["get"]),
        ("/readyz", &["get"]),
        ("/metrics", &["get"]),
        ("/openapi.json", &["get"]),
    ] {
        for method in methods {
            let operation = &document["paths"][path][method];
            assert!(operation["responses"].is_object(), "{method} {path}");
        }
    }
    // Every documented route and method exists.
    for (path, methods) in document["paths"].as_object().unwrap() {
        let path = path.replace("{app}", "v-doc").replace("{id}", "nobody");
        let path = path.replace("{duty}", "load");
        for method in methods.as_object().unwrap().keys() {
            let response = crate::support::http_client::send(
                shared().http,
                &method.to_uppercase(),
                &path,
                &[],
                b"",
            );
            let text = response.text();
            assert!(
                response.status != 405 && !text.contains("no-such-path"),
                "{method} {path}: {text}"
            );
        }
    }
    assert_refs_resolve(&document, &document);
}

fn assert_refs_resolve(document: &Value, part: &Value) {
    match part {
        Value::Object(fields) => {
            if let Some(Value::String(reference)) = fields.get("$ref") {
                let pointer = reference.trim_start_matches('#');
                assert!(document.pointer(pointer).is_some(), "{reference}");
            }
            fields
                .values()
                .for_each(|v| assert_refs_resolve(document, v));
        }
        Value::Array(items) => items.iter().for_each(|v| assert_refs_resolve(document, v)),
        _ => {}
    }
}

#[test]
fn cluster_status_shows_single_node() {
    let cluster = shared().get("/v1/cluster").expect(200).json();
    assert_eq!(cluster["leader"], 1);
    assert!(cluster["term"].as_u64().unwrap() > 0);
    let node = &cluster["nodes"][0];
    assert_eq!(
        (&node["id"], &node["role"], &node["alive"]),
        (&json!(1), &json!("leader"), &json!(true))
    );
    assert_eq!(node["http"], shared().http.to_string());
    for field in ["load", "last_applied", "checkpoint", "clock_skew_ms"] {
        assert!(node[field].is_number(), "{field} in {node}");
    }
    assert!((0.0..=1.0).contains(&node["load"].as_f64().unwrap()));
    assert!(node["version"].is_string() && node["peer"].is_string());
    let hashes = node["state_hashes"].as_array().unwrap();
    assert!(
        hashes
            .iter()
            .all(|h| h["index"].is_u64() && h["hash"].is_string())
            && !hashes.is_empty()
    );
    let total = cluster["shards"]["total"].as_u64().unwrap();
    assert_eq!(cluster["shards"]["owned"], json!({ "1": total }));
    let progress = cluster["shards"]["progress"].as_array().unwrap();
    assert_eq!(progress.len() as u64, total);
    for (number, shard) in progress.iter().enumerate() {
        assert_eq!(
            (&shard["shard"], &shard["owner"]),
            (&json!(number), &json!(1))
        );
        assert!(shard["epoch"].as_u64().unwrap() > 0);
        assert!(shard["open"].is_u64() && shard["committed"].as_u64().unwrap() > 0);
    }
}

/// `/v1/cluster` reports for each shard a `committed` log index: all tasks submitted up to that
/// index have finished. An unfinished task must stop that index from advancing.
#[test]
fn unfinished_task_holds_back_committed_position() {
    let node = Node::single(&[]);
    let held_back = || {
        let cluster = node.get("/v1/cluster").expect(200).json();
        let shards = cluster["shards"]["progress"].as_array().unwrap().clone();
        let open: Vec<_> = shards.iter().filter(|s| s["open"] != 0).cloned().collect();
        let min_committed = shards
            .iter()
            .map(|s| s["committed"].as_u64().unwrap())
            .min();
        (open, min_committed.unwrap())
    };
    let far = with(
        task("progress", "far", closed_url()),
        json!({ "delay": "1h" }),
    );
    let submitted = node.post("/v1/tasks", &far).expect(201).index();
    let (open, min_committed) = held_back();
    assert_eq!(open.len(), 1, "{open:?}");
    assert_eq!(
        (&open[0]["open"], &open[0]["committed"]),
        (&json!(1), &json!(submitted - 1))
    );
    assert_eq!(min_committed, submitted - 1, "no other shard is held back");
    let status = node.cli(&["cluster", "status"]);
    let brief = format!(
        "1 unfinished task; all tasks submitted up to log index {} have finished",
        submitted - 1
    );
    assert!(status.stdout.contains(&brief), "{}", status.stdout);
    let cancelled = node.delete("/v1/tasks/progress/far").expect(200).index();
    let (open, min_committed) = held_back();
    assert!(
        open.is_empty() && min_committed >= cancelled,
        "{open:?}, {min_committed}"
    );
}

/// An OpenMetrics metric family.
#[derive(Debug, Default)]
struct Family {
    kind: String,
    has_help: bool,
    /// The name, labels and value of each sample.
    samples: Vec<(String, BTreeMap<String, String>, f64)>,
}

/// Parses OpenMetrics text strictly. Panics on any violation of the standard.
fn parse(text: &str) -> BTreeMap<String, Family> {
    let mut families: BTreeMap<String, Family> = BTreeMap::new();
    let mut current = String::new();
    let lines: Vec<&str> = text
        .strip_suffix("# EOF\n")
        .expect("the text ends with # EOF")
        .lines()
        .collect();
    for line in lines {
        if let Some(meta) = line.strip_prefix("# ") {
            let mut words = meta.splitn(3, ' ');
            let keyword = words.next().unwrap();
            let name = words.next().unwrap();
            let rest = words.next().unwrap();
            if current != name {
                assert!(!families.contains_key(name), "{name} is interleaved");
                current = name.to_owned();
            }
            let family = families.entry(current.clone()).or_default();
            assert!(family.samples.is_empty(), "metadata after samples: {line}");
            match keyword {
                "TYPE" => family.kind = rest.to_owned(),
                "HELP" => family.has_help = true,
                "UNIT" => assert!(name.ends_with(&format!("_{rest}")), "{line}"),
                _ => panic!("{line}"),
            }
            continue;
        }
        let (series, value) = line.rsplit_once(' ').unwrap();
        let (name, labels) = match series.split_once('{') {
            Some((name, rest)) => (name, rest.strip_suffix('}').unwrap()),
            None => (series, ""),
        };
        assert!(
            name.starts_with(&current),
            "{line} is outside its family {current}"
        );
        let labels = labels.split(',').filter(|l| !l.is_empty()).map(|label| {
            let (key, value) = label.split_once('=').unwrap();
            let value = value.strip_prefix('"').and_then(|v| v.strip_suffix('"'));
            (key.to_owned(), value.unwrap().to_owned())
        });
        let value: f64 = value.parse().unwrap_or_else(|_| panic!("{line}"));
        let sample = (name.to_owned(), labels.collect(), value);
        families.get_mut(&current).unwrap().samples.push(sample);
    }
    for (name, family) in &families {
        check(name, family);
    }
    families
}

fn check(name: &str, family: &Family) {
    // These have one sample per problem, calendar, queue or endpoint.
    let may_be_empty = [
        "unready",
        "node_impaired",
        "calendar_",
        "queue_",
        "endpoint_",
    ]
    .iter()
    .any(|prefix| name.starts_with(&format!("horolog_{prefix}")));
    assert!(
        family.has_help && (may_be_empty || !family.samples.is_empty()),
        "{name}: {family:?}"
    );
    let suffixes: &[&str] = match family.kind.as_str() {
        "gauge" => &[""],
        "counter" => &["_total"],
        "histogram" => &["_bucket", "_sum", "_count"],
        kind => panic!("{name}: {kind}"),
    };
    for (sample, ..) in &family.samples {
        assert!(
            suffixes.iter().any(|s| *sample == format!("{name}{s}")),
            "{sample} in a {}",
            family.kind
        );
    }
    if family.kind != "histogram" {
        return;
    }
    let named = |suffix: &'static str| {
        family
            .samples
            .iter()
            .filter(move |s| s.0 == format!("{name}{suffix}"))
    };
    let bound = |text: &str| {
        if text == "+Inf" {
            f64::INFINITY
        } else {
            text.parse().unwrap()
        }
    };
    let buckets: Vec<(f64, f64)> = named("_bucket")
        .map(|(_, l, v)| (bound(&l["le"]), *v))
        .collect();
    assert!(
        buckets
            .windows(2)
            .all(|w| w[0].0 < w[1].0 && w[0].1 <= w[1].1),
        "{name}: {buckets:?}"
    );
    let last = buckets.last().unwrap();
    let count = named("_count").next().unwrap().2;
    assert_eq!(*last, (f64::INFINITY, count), "{name}");
    assert!(named("_sum").next().unwrap().2 >= 0.0);
}

#[test]
fn metrics_are_valid_openmetrics() {
    let node = shared();
    let before = parse(&node.get("/metrics").expect(200).text());
    let url = receiver().on("/v-metrics", |n| {
        Reply::Status(if n == 0 { 500 } else { 200 })
    });
    let retry = json!({ "retry": { "backoff": { "fixed": "10ms" } } });
    node.submit(&with(task("v-metrics", "a", &url), retry));
    node.wait_stage("v-metrics", "a", "done");
    let response = node.get("/metrics").expect(200);
    let kind = response.header("content-type").unwrap();
    assert!(
        kind.starts_with("application/openmetrics-text; version=1.0.0"),
        "{kind}"
    );
    let after = parse(&response.text());
    for (name, kind) in [
        ("horolog_lateness_seconds", "histogram"),
        ("horolog_commit_seconds", "histogram"),
        ("horolog_fold_wait_seconds", "histogram"),
        ("horolog_fold_seconds", "histogram"),
        ("horolog_tasks", "gauge"),
        ("horolog_attempts", "counter"),
        ("horolog_apply_index", "gauge"),
        ("horolog_checkpoint_index", "gauge"),
        ("horolog_checkpoint_age_seconds", "gauge"),
        ("horolog_log_bytes", "gauge"),
        ("horolog_log_entries", "gauge"),
    ] {
        assert_eq!(
            (after.get(name).filter(|f| !f.samples.is_empty())).map(|f| f.kind.as_str()),
            Some(kind),
            "{name}"
        );
    }
    let sum = |families: &BTreeMap<String, Family>, family: &str, suffix: &str| -> f64 {
        let name = format!("{family}{suffix}");
        families[family]
            .samples
            .iter()
            .filter(|s| s.0 == name)
            .map(|s| s.2)
            .sum()
    };
    let grown =
        |family: &str, suffix: &str| sum(&after, family, suffix) - sum(&before, family, suffix);
    assert!(sum(&after, "horolog_log_bytes", "") > 0.0);
    assert!(grown("horolog_attempts", "_total") >= 2.0);
    assert!(grown("horolog_lateness_seconds", "_count") >= 2.0);
    assert!(grown("horolog_commit_seconds", "_count") >= 2.0);
    assert!(grown("horolog_fold_wait_seconds", "_count") >= 2.0);
    assert!(grown("horolog_fold_seconds", "_count") >= 2.0);
    assert!(grown("horolog_apply_index", "") >= 2.0);
    let stages: Vec<&str> = after["horolog_tasks"]
        .samples
        .iter()
        .map(|s| s.1["stage"].as_str())
        .collect();
    assert_eq!(
        stages,
        [
            "scheduled",
            "triggered",
            "running",
            "accepted",
            "retrying",
            "done",
            "dead",
            "cancelled"
        ]
    );
    assert!(
        after["horolog_attempts"]
            .samples
            .iter()
            .all(|s| s.1.contains_key("result"))
    );
}
