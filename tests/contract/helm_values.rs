//! Checks the objects that the Helm chart renders for different release names and values.

use serde_json::json;

use super::helm_helpers::{Release, has_helm};

/// The limit on the names of Services and on label values.
const MAX_NAME: usize = 63;
/// What Kubernetes appends to a StatefulSet's name in the revision label of its pods.
const REVISION_SUFFIX: &str = "-0123456789";

fn stateful_set_name(release: &Release) -> String {
    let name = &release.object("StatefulSet")["metadata"]["name"];
    name.as_str().unwrap().to_owned()
}

#[test]
fn valid_names_and_immutable_fields_are_stable() {
    if !has_helm() {
        return;
    }
    let longest = "a".repeat(44);
    for (release_name, name) in [
        ("jobs", "jobs-horolog"),
        ("horolog-eu", "horolog-eu"),
        // YAML reads this as a boolean unless it is quoted.
        ("no", "no-horolog"),
        (&longest, &format!("{longest}-horolog")),
    ] {
        let release = Release::render(release_name, "").unwrap();
        assert_eq!(stateful_set_name(&release), name);
        let spec = &release.object("StatefulSet")["spec"];
        assert_eq!(spec["serviceName"], format!("{name}-nodes"));
        assert_eq!(spec["podManagementPolicy"], "Parallel");
        let labels = json!({
            "app.kubernetes.io/name": "horolog",
            "app.kubernetes.io/instance": release_name,
        });
        assert_eq!(spec["selector"], json!({ "matchLabels": labels }));
        let claim = json!({
            "accessModes": ["ReadWriteOnce"],
            "resources": { "requests": { "storage": "10Gi" } },
        });
        let claims = json!([{ "metadata": { "name": "data" }, "spec": claim }]);
        assert_eq!(spec["volumeClaimTemplates"], claims);
    }
    let renamed = Release::render("jobs", "fullnameOverride: timers").unwrap();
    assert_eq!(stateful_set_name(&renamed), "timers");
}

#[test]
fn long_and_dotted_release_names_give_distinct_valid_names() {
    if !has_helm() {
        return;
    }
    let mut seen = Vec::new();
    let long = [45, 50, 53].map(|length| "a".repeat(length));
    for release_name in long.iter().map(String::as_str).chain(["jobs.eu"]) {
        let release = Release::render(release_name, "").unwrap();
        let name = stateful_set_name(&release);
        assert!(name.len() + REVISION_SUFFIX.len() <= MAX_NAME, "{name}");
        for service in release.objects("Service") {
            let name = service["metadata"]["name"].as_str().unwrap();
            assert!(name.len() <= MAX_NAME && !name.contains('.'), "{name}");
        }
        assert!(!seen.contains(&name), "{name}");
        seen.push(name);
    }
}

#[test]
fn additions_reach_the_pod() {
    if !has_helm() {
        return;
    }
    let values = json!({
        "extraEnv": [{ "name": "AWS_REGION", "value": "eu-west-1" }],
        "extraEnvFrom": [{ "secretRef": { "name": "s3" } }],
        "extraVolumes": [{ "name": "tls", "secret": { "secretName": "tls" } }],
        "extraVolumeMounts": [{ "name": "tls", "mountPath": "/etc/horolog-tls" }],
        "initContainers": [{ "name": "restore", "image": "horolog" }],
        "imagePullSecrets": [{ "name": "registry" }],
        "serviceAccountName": "backups",
    });
    let plain = Release::render("jobs", "").unwrap();
    let extended = Release::render("jobs", &values.to_string()).unwrap();
    for (value, field) in [
        ("extraEnv", "/containers/0/env"),
        ("extraEnvFrom", "/containers/0/envFrom"),
        ("extraVolumes", "/volumes"),
        ("extraVolumeMounts", "/containers/0/volumeMounts"),
        ("initContainers", "/initContainers"),
        ("imagePullSecrets", "/imagePullSecrets"),
    ] {
        let defaults = plain.pod().pointer(field).and_then(|list| list.as_array());
        let mut expected = defaults.cloned().unwrap_or_default();
        expected.push(values[value][0].clone());
        let actual = extended.pod().pointer(field);
        assert_eq!(actual, Some(&json!(expected)), "{value}");
    }
    assert_eq!(extended.pod()["serviceAccountName"], "backups");
}

#[test]
fn probes_and_scrapes_follow_https() {
    if !has_helm() {
        return;
    }
    let tls = json!({ "serverName": "jobs-horolog" });
    for (https, scheme) in [(false, "http"), (true, "https")] {
        let values = json!({ "https": https, "monitoring": true, "monitoringTlsConfig": tls });
        let release = Release::render("jobs", &values.to_string()).unwrap();
        for probe in ["readinessProbe", "livenessProbe"] {
            let request = &release.pod()["containers"][0][probe]["httpGet"];
            assert_eq!(request["scheme"], scheme.to_uppercase());
        }
        let scrape = &release.object("PodMonitor")["spec"]["podMetricsEndpoints"][0];
        assert_eq!(scrape["scheme"], scheme);
        assert_eq!(scrape["tlsConfig"], tls);
    }
}

#[test]
fn invalid_node_ids_are_rejected() {
    if !has_helm() {
        return;
    }
    for (values, message) in [
        ("nodeIds: { 2: 3 }", "two pods have the id 3"),
        ("nodeIds: { 2: 0 }", "must be a number"),
        ("nodeIds: { 2: new }", "must be a number"),
    ] {
        let error = Release::render("jobs", values).err().unwrap();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn rejects_unknown_values() {
    if !has_helm() {
        return;
    }
    for (values, name) in [
        ("replicaCount: 5", "replicaCount"),
        ("storage: { class: fast }", "class"),
    ] {
        let error = Release::render("jobs", values).err().unwrap();
        assert!(error.contains(name), "{error}");
    }
}

#[test]
fn sets_affinity_and_priority_class() {
    if !has_helm() {
        return;
    }
    let values = "priorityClassName: high\naffinity: { podAntiAffinity: {} }";
    let release = Release::render("jobs", values).unwrap();
    assert_eq!(release.pod()["priorityClassName"], "high");
    assert_eq!(release.pod()["affinity"], json!({ "podAntiAffinity": {} }));
}

#[test]
fn scrapes_with_a_separate_token() {
    if !has_helm() {
        return;
    }
    let release = Release::render("jobs", "monitoring: true\nmetricsTokenKey: scrape").unwrap();
    let scrape = &release.object("PodMonitor")["spec"]["podMetricsEndpoints"][0];
    assert_eq!(scrape["authorization"]["credentials"]["key"], "scrape");
    let pod = release.pod().to_string();
    assert!(pod.contains("/etc/horolog-secret/scrape"), "{pod}");
}

#[test]
fn values_are_not_misread() {
    if !has_helm() {
        return;
    }
    for values in [
        "image: { tag: 1.10 }",
        "image: { pullPolicy: always }",
        "nodeIds: { horolog-2: 102 }",
        "storage: { size: 10 }",
        "storage: { size: 10GB }",
        "resources: { limit: { memory: 1Gi } }",
        "imagePullSecrets: [registry]",
    ] {
        assert!(Release::render("jobs", values).is_err(), "{values}");
    }
    let release = Release::render(
        "jobs",
        "{ image: { tag: 20261228 }, serviceAccountName: '123' }",
    )
    .unwrap();
    assert_eq!(release.pod()["containers"][0]["image"], "horolog:20261228");
    assert_eq!(release.pod()["serviceAccountName"], "123");
}
