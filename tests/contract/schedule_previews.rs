//! The offline `horolog schedule next` command, and the placement of schedule runs on nodes.

use serde_json::{Value, json};

use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::{Node, cli};
use crate::support::{now_ms, wait_for};

/// Arguments for `horolog schedule next` that select a period containing Berlin's spring change to
/// daylight saving time.
const SPRING: [&str; 6] = [
    "schedule",
    "next",
    "30 2 * * *",
    "--zone=Europe/Berlin",
    "--from=2027-03-27T12:00:00Z",
    "--count=2",
];

#[test]
fn next_shows_dst_effects() {
    let output = cli(&SPRING, &[]);
    assert_eq!(output.code, Some(0), "{output:?}");
    for expected in [
        "2027-03-29T00:30:00.000Z",
        "2027-03-29T02:30:00+02:00[Europe/Berlin]",
    ] {
        assert!(output.stdout.contains(expected), "{output:?}");
    }
    for expected in [
        "at 2027-03-28T01:00:00.000Z the clock skips 2027-03-28T02:00:00 to 2027-03-28T03:00:00, \
         so 2027-03-28T02:30:00 (crons[0]) will be skipped",
        "will fire only once",
        "time zone data 20",
    ] {
        assert!(output.stderr.contains(expected), "{expected}: {output:?}");
    }
    let after = cli(
        &[&SPRING[..], &["--dst=gap=after,overlap=twice", "--json"]].concat(),
        &[],
    )
    .json();
    assert_eq!(
        after["fires"][0],
        json!({ "at": "2027-03-28T01:00:00.000Z", "local": "2027-03-28T03:00:00+02:00[Europe/Berlin]",
            "weekday": "Sun" })
    );
    assert_eq!(after["dst"], json!({ "gap": "after", "overlap": "twice" }));
    assert_eq!(after["dialects"], json!(["unix"]));
    assert_eq!(after["jumps"][0]["effect"], "moved_to_end");
    assert_eq!(after["jumps"][1]["effect"], "fires_twice");
}

#[test]
fn next_handles_finite_and_hashed_expressions() {
    let args = [
        "schedule",
        "next",
        "0 0 0 1 1 ? 2027",
        "0 0 0 2 1 ? 2027",
        "--from=2026-12-31T00:00:00Z",
    ];
    let output = cli(&args, &[]);
    assert!(
        output.stdout.contains("2027-01-02") && output.stderr.contains("no further occurrences"),
        "{output:?}"
    );
    let spread = |name: &str| {
        let args = [
            "schedule",
            "next",
            "H H * * *",
            "--from=2027-01-01T00:00:00Z",
            "--json",
            name,
        ];
        cli(&args, &[]).json()["fires"].clone()
    };
    assert_eq!(spread("--name=shop.report"), spread("--name=shop.report"));
    assert_ne!(spread("--name=shop.report"), spread("--name=shop.other"));
}

#[test]
fn next_rejects_bad_input_with_position() {
    for (args, expected) in [
        (
            &["0 25 * * *"][..],
            "error: crons[0], hour field, column 3: found \"25\"; expected 0-23",
        ),
        (&["0 0 30 2 *"], "expected a day that exists"),
        (
            &["@daily", "--zone=Europe/Berln"],
            "zone: found \"Europe/Berln\"; expected an IANA name",
        ),
        (
            &["@daily", "nonsense"],
            "crons[1]: found \"nonsense\"; expected 5 fields",
        ),
        (&["H * * * *"], "H is derived from the schedule name"),
        (
            &["@daily", "--dst=gap=maybe"],
            "expected gap=skip, gap=after",
        ),
        (&["@daily", "--from=soon"], "\"soon\" is not a timestamp"),
        (&["@daily", "--count=0"], "0 is not in 1..=1000"),
        (&[], "EXPR"),
    ] {
        let output = cli(&[&["schedule", "next"], args].concat(), &[]);
        assert_eq!(
            (output.code, output.stdout.as_str()),
            (Some(2), ""),
            "{output:?}"
        );
        assert!(output.stderr.contains(expected), "{expected}: {output:?}");
    }
}

/// Creates a schedule that starts in an hour, runs it manually and returns the run's task id.
#[track_caller]
fn run_with_placement(node: &Node, name: &str, url: &str, placement: &Value) -> String {
    let id = format!("place.{name}");
    let definition = json!({
        "id": id, "every": "1h", "start": now_ms() + 3_600_000,
        "target": { "http": { "url": url } }, "placement": placement,
    });
    let created = node.post("/v1/schedules", &definition).expect(201).json();
    assert_eq!(created["placement"], *placement, "{created}");
    node.post(&format!("/v1/schedules/{id}/run"), &json!({}))
        .expect(200);
    let run = wait_for("the run's task to be created", || {
        let fires = node.get(&format!("/v1/schedules/{id}/fires")).expect(200);
        let run = fires.json()["fires"][0]["task"]["id"].clone();
        run.as_str().map(str::to_owned)
    });
    assert_eq!(node.task("place", &run)["placement"], *placement);
    run
}

#[test]
fn runs_follow_schedule_placement() {
    let node = Node::single(&[("HOROLOG_NODE_LABELS", "gpu=yes")]);
    let receiver = Receiver::start();
    let waits = json!({ "label": "gpu=no" });
    let waits = run_with_placement(&node, "waits", &receiver.url("/waits"), &waits);
    for (name, placement) in [
        ("labelled", json!({ "label": "gpu=yes" })),
        ("lead", json!("leader")),
    ] {
        let path = format!("/{name}");
        let run = run_with_placement(&node, name, &receiver.url(&path), &placement);
        node.wait_stage("place", &run, "done");
        assert_eq!(receiver.seen(&path).len(), 1);
    }
    let explanation = wait_for("the task to be due", || {
        let explanation = node.explanation("place", &waits);
        explanation
            .contains("has been due on node")
            .then_some(explanation)
    });
    assert!(
        explanation.contains("it is waiting for a live node with the label `gpu=no`"),
        "{explanation}"
    );
    assert_eq!(receiver.seen("/waits").len(), 0);

    node.post(
        "/v1/schedules/place.lead/pause",
        &json!({ "reason": "a test" }),
    )
    .expect(200);
    let metrics = node.get("/metrics").expect(200).text();
    for line in [
        "horolog_schedules{state=\"active\"} 2",
        "horolog_schedules{state=\"paused\"} 1",
        "horolog_schedule_runs 1",
        "horolog_schedule_waiting 0",
        "horolog_schedule_occurrences{outcome=\"skipped\",why=\"overlap\"} 0",
        "horolog_schedules_behind_seconds 0.0",
    ] {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }

    let wrong = json!({
        "id": "place.wrong", "every": "1h", "target": { "http": { "url": receiver.url("/") } },
        "placement": "master",
    });
    let detail = node.post("/v1/schedules", &wrong).problem(422);
    assert!(
        detail.contains("placement") && detail.contains("round_robin"),
        "{detail}"
    );
}
