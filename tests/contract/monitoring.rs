//! Checks the alert rules, dashboard and Helm chart in `deploy/`: they use only metrics, labels and
//! settings that exist, and every alert is tested to fire and resolve.

use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use super::helm_helpers::{Release, has_helm};
use crate::support::node_process::shared;
use crate::support::skip;

const ALERTS: &str = include_str!("../../deploy/alerts.yaml");
const ALERT_TESTS: &str = include_str!("../../deploy/alerts.test.yaml");
const SETTINGS: &str = include_str!("../../docs/reference/settings.md");
const DASHBOARD: &str = include_str!("../../deploy/grafana/horolog.json");

/// Labels that Prometheus adds when it scrapes a node.
const SCRAPE_LABELS: [&str; 3] = ["job", "instance", "raft_cluster"];

/// A metric name and one label pair, such as `("horolog_tasks", "stage=dead")`. The pair is empty
/// for the metric itself.
type MetricRef<'a> = (&'a str, String);

/// Returns every metric that `text` mentions, alone and with each label value that it is used with.
fn metric_refs(text: &str) -> BTreeSet<MetricRef<'_>> {
    let mut found = BTreeSet::new();
    for prefix in ["horolog_", "process_"] {
        for (at, _) in text.match_indices(prefix) {
            let rest = &text[at..];
            let end = rest.find(|c: char| !c.is_ascii_lowercase() && c != '_');
            let (name, rest) = rest.split_at(end.unwrap_or(rest.len()));
            found.insert((name, String::new()));
            let labels = rest.strip_prefix('{').and_then(|rest| rest.split_once('}'));
            for label in labels.map_or("", |(labels, _)| labels).split(',') {
                let Some((label, values)) = label.split_once('=') else {
                    continue;
                };
                let label = label.trim_end_matches('!').trim();
                let values = values.trim_matches(['~', '\\', '"']);
                if !SCRAPE_LABELS.contains(&label) {
                    let values = values.split('|').map(|value| format!("{label}={value}"));
                    found.extend(values.map(|value| (name, value)));
                }
            }
        }
    }
    found
}

#[test]
fn alerts_and_dashboard_use_exported_metrics() {
    let dated = serde_json::json!({ "dates": ["2077-01-01"] });
    shared()
        .send("PUT", "/v1/calendars/alert-test", &[], &dated)
        .expect(201);
    let page = shared().get("/metrics").expect(200).text();
    let mut exported = metric_refs(&page);
    // Only a node with peer TLS exports this metric. `tests/nodes/peer_tls.rs` checks it.
    exported.insert(("horolog_peer_certificate_end_seconds", String::new()));
    // Only a node with API TLS exports this metric. `tests/nodes/credentials.rs` checks it.
    exported.insert(("horolog_api_certificate_end_seconds", String::new()));
    // Only a node with periodic backups exports this metric. `tests/nodes/backup.rs` checks it.
    exported.insert(("horolog_backup_overdue", String::new()));
    // A healthy cluster has no samples with these labels.
    exported.insert(("horolog_unready", "reason=network".into()));
    exported.insert(("horolog_node_impaired", "node=2".into()));
    exported.insert(("horolog_node_impaired", "reason=unreachable".into()));
    for (file, text) in [
        ("alerts.yaml", ALERTS),
        ("alerts.test.yaml", ALERT_TESTS),
        ("grafana/horolog.json", DASHBOARD),
    ] {
        let used = metric_refs(text);
        assert!(used.len() >= 5, "{file}: {used:?}");
        let unknown: Vec<_> = used.difference(&exported).collect();
        assert!(
            unknown.is_empty(),
            "{file} uses unknown metrics {unknown:?}"
        );
    }
}

#[test]
fn every_alert_fires_and_resolves() {
    for alert in ALERTS.split("- alert: ").skip(1) {
        let alert = alert.lines().next().unwrap();
        let name = format!("alertname: {alert}");
        let cases = ALERT_TESTS.split(&name).skip(1);
        let quiet = cases
            .clone()
            .filter(|then| then.starts_with(", exp_alerts: []"));
        assert!(
            quiet.count() == 1 && cases.count() == 2,
            "alerts.test.yaml must test that {alert} fires and resolves"
        );
    }
    assert_rule_tests_pass(ALERTS, ALERT_TESTS);
}

/// Runs Prometheus rule tests, which refer to the rules as `alerts.yaml`.
fn assert_rule_tests_pass(rules: &str, tests: &str) {
    let dir = tempfile::tempdir().unwrap();
    let tests_file = dir.path().join("alerts.test.yaml");
    fs::write(&tests_file, tests).unwrap();
    fs::write(dir.path().join("alerts.yaml"), rules).unwrap();
    let output = Command::new("promtool")
        .args(["test", "rules"])
        .arg(tests_file)
        .output();
    let Ok(output) = output else {
        skip("promtool", "apt-get install prometheus");
        return;
    };
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}");
}

/// Returns the alert tests with every input series and expected alert labelled as `cluster`'s.
fn alert_tests_for(cluster: &str) -> String {
    let label = |line: &str| {
        if line.contains("series: '") {
            line.replace("}'", &format!(r#",raft_cluster="{cluster}"}}'"#))
        } else {
            line.replace(
                "exp_labels: {",
                &format!("exp_labels: {{ raft_cluster: {cluster},"),
            )
        }
    };
    ALERT_TESTS.lines().map(|line| label(line) + "\n").collect()
}

/// Adds a second cluster with the same input series to each alert test, and no alerts for it.
fn with_other_cluster(tests: &str) -> String {
    let add_copy = |line: &str| {
        if line.contains("series: '") {
            let copy = line.replace(r#"raft_cluster=""#, r#"raft_cluster="other-"#);
            format!("{line}\n{copy}\n")
        } else {
            format!("{line}\n")
        }
    };
    tests.lines().map(add_copy).collect()
}

#[test]
fn alerts_keep_clusters_apart() {
    // An alert that aggregates over clusters lacks the expected label.
    assert_rule_tests_pass(ALERTS, &alert_tests_for("a"));
    let two_logs = json!({
        "rule_files": ["alerts.yaml"],
        "tests": [{
            "interval": "1m",
            "input_series": [
                { "series": r#"horolog_apply_index{raft_cluster="a"}"#, "values": "500000x20" },
                { "series": r#"horolog_apply_index{raft_cluster="b"}"#, "values": "1000x20" },
            ],
            "alert_rule_test": [
                { "eval_time": "10m", "alertname": "HorologDiverges", "exp_alerts": [] },
            ],
        }],
    });
    assert_rule_tests_pass(ALERTS, &two_logs.to_string());
}

#[test]
fn chart_alerts_cover_only_their_release() {
    if !has_helm() {
        return;
    }
    let release = Release::render("jobs", "monitoring: true").unwrap();
    let cluster = "default/jobs-horolog";
    let scrape = &release.object("PodMonitor")["spec"]["podMetricsEndpoints"][0];
    let label = json!({ "targetLabel": "raft_cluster", "replacement": cluster });
    assert!(scrape["relabelings"].as_array().unwrap().contains(&label));
    let rules = release.object("PrometheusRule")["spec"].to_string();
    assert_rule_tests_pass(&rules, &with_other_cluster(&alert_tests_for(cluster)));
}

#[test]
fn dashboard_shows_one_cluster() {
    for query in DASHBOARD.lines().filter(|line| line.contains(r#""expr""#)) {
        let metrics = query.matches("horolog_").count() + query.matches("process_").count();
        assert_eq!(query.matches("$raft_cluster").count(), metrics, "{query}");
    }
}

#[test]
fn every_dashboard_panel_has_query() {
    let dashboard: serde_json::Value = serde_json::from_str(DASHBOARD).unwrap();
    for panel in dashboard["panels"].as_array().unwrap() {
        let query = panel["targets"][0]["expr"].as_str();
        assert!(query.is_some_and(|q| q.contains("horolog")), "{panel}");
    }
}

#[test]
fn helm_chart_renders_with_known_settings() {
    let chart = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/helm");
    let nodes = fs::read_to_string(chart.join("templates/nodes.yaml")).unwrap();
    let set = nodes.split("HOROLOG_").skip(1);
    let set = set.map(|rest| {
        rest.split(|c: char| !c.is_ascii_uppercase() && c != '_')
            .next()
    });
    let set: BTreeSet<_> = set.flatten().filter(|name| *name != "TOKEN").collect();
    assert!(set.len() >= 7, "{set:?}");
    for name in set {
        assert!(SETTINGS.contains(&format!("`HOROLOG_{name}`")), "{name}");
    }
    let helm = |args: &[&str]| {
        let output = Command::new("helm").args(args).arg(&chart).output().ok()?;
        let text =
            String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        Some((output.status.success(), text.into_owned()))
    };
    let secret = ["--set", "existingSecret=keys", "--set", "monitoring=true"];
    let Some((passed, text)) = helm(&[&["lint", "--strict"][..], &secret].concat()) else {
        skip("helm", "see https://helm.sh/docs/intro/install/");
        return;
    };
    assert!(passed, "{text}");
    let (rendered, text) = helm(&[&["template", "jobs"][..], &secret].concat()).unwrap();
    let nodes = "1=jobs-horolog-1.jobs-horolog-nodes.default.svc:7500,2=";
    assert!(rendered && text.contains(nodes), "{text}");
    assert!(text.contains("alert: HorologDown"), "{text}");
    let (rendered, text) = helm(&["template", "jobs"]).unwrap();
    assert!(
        !rendered && text.contains("name a secret with the keys"),
        "{text}"
    );
}
