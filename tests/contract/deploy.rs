//! The files for operators name only metrics that a node shows, with labels that it gives them, and
//! every alert fires and stops.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use crate::support::node::shared;
use crate::support::skip;

const ALERTS: &str = include_str!("../../deploy/alerts.yaml");
const PROOFS: &str = include_str!("../../deploy/alerts.test.yaml");
const SETTINGS: &str = include_str!("../../docs/settings.md");
const DASHBOARD: &str = include_str!("../../deploy/grafana/horolog.json");

/// Given by Prometheus, not by a node.
const OF_THE_SCRAPE: [&str; 2] = ["job", "instance"];

/// A metric, and a value that one of its labels has: `("horolog_tasks", "stage=dead")`, or nothing.
type Named<'a> = (&'a str, String);

/// Every metric in a text, once for each value of a label that is named with it.
fn named(text: &str) -> BTreeSet<Named<'_>> {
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
                if !OF_THE_SCRAPE.contains(&label) {
                    let values = values.split('|').map(|value| format!("{label}={value}"));
                    found.extend(values.map(|value| (name, value)));
                }
            }
        }
    }
    found
}

#[test]
fn alerts_their_proofs_and_the_dashboard_name_what_a_node_shows() {
    let page = shared().get("/metrics").expect(200).text();
    let mut shown = named(&page);
    // Only a node with TLS shows it: `tests/nodes/tls.rs` sees that it does.
    shown.insert(("horolog_peer_certificate_end_seconds", String::new()));
    // The same for a node that makes backups, in `tests/nodes/backup.rs`.
    shown.insert(("horolog_backup_overdue", String::new()));
    for (file, text) in [
        ("alerts.yaml", ALERTS),
        ("alerts.test.yaml", PROOFS),
        ("grafana/horolog.json", DASHBOARD),
    ] {
        let named = named(text);
        assert!(named.len() >= 5, "{file}: {named:?}");
        let unknown: Vec<_> = named.difference(&shown).collect();
        assert!(unknown.is_empty(), "{file} names {unknown:?}");
    }
}

#[test]
fn every_alert_fires_and_stops() {
    for alert in ALERTS.split("- alert: ").skip(1) {
        let alert = alert.lines().next().unwrap();
        let name = format!("alertname: {alert}");
        let asked = PROOFS.split(&name).skip(1);
        let quiet = asked
            .clone()
            .filter(|then| then.starts_with(", exp_alerts: []"));
        assert!(
            quiet.count() == 1 && asked.count() == 2,
            "alerts.test.yaml must make {alert} fire, and stop"
        );
    }
    let proofs = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/alerts.test.yaml");
    let ran = Command::new("promtool")
        .args(["test", "rules"])
        .arg(proofs)
        .output();
    let Ok(ran) = ran else {
        skip("promtool", "apt-get install prometheus");
        return;
    };
    let said = String::from_utf8_lossy(&ran.stdout) + String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{said}");
}

#[test]
fn the_dashboard_is_json_with_a_question_in_each_panel() {
    let dashboard: serde_json::Value = serde_json::from_str(DASHBOARD).unwrap();
    for panel in dashboard["panels"].as_array().unwrap() {
        let asks = panel["targets"][0]["expr"].as_str();
        assert!(asks.is_some_and(|q| q.contains("horolog")), "{panel}");
    }
}

#[test]
fn the_chart_renders_and_sets_what_there_is_to_set() {
    let chart = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/helm");
    let nodes = std::fs::read_to_string(chart.join("templates/nodes.yaml")).unwrap();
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
        let ran = Command::new("helm").args(args).arg(&chart).output().ok()?;
        let said = String::from_utf8_lossy(&ran.stdout) + String::from_utf8_lossy(&ran.stderr);
        Some((ran.status.success(), said.into_owned()))
    };
    let secret = ["--set", "existingSecret=keys", "--set", "monitoring=true"];
    let Some((sound, said)) = helm(&[&["lint", "--strict"][..], &secret].concat()) else {
        skip("helm", "see https://helm.sh/docs/intro/install/");
        return;
    };
    assert!(sound, "{said}");
    let (rendered, said) = helm(&[&["template", "jobs"][..], &secret].concat()).unwrap();
    let nodes = "1=jobs-horolog-1.jobs-horolog-nodes.default.svc:7500,2=";
    assert!(rendered && said.contains(nodes), "{said}");
    assert!(said.contains("alert: HorologDown"), "{said}");
    let (rendered, said) = helm(&["template", "jobs"]).unwrap();
    assert!(
        !rendered && said.contains("name a secret with the keys"),
        "{said}"
    );
}
