//! Imports from real Quartz on MariaDB, driven by the Java programs in `tests/bridges/quartz`.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::job_imports::{differences, import};
use super::migration_guide::{blocks, run};
use super::sql::TestDatabase;
use crate::support::child_process::{Process, SpawnGuarded};
use crate::support::node_process::Node;
use crate::support::{now_ms, skip, wait_for};

/// Returns a function that builds the command for one of the programs.
fn java() -> Option<impl Fn(&[&str]) -> Command> {
    let jars = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("target/quartz");
    if !jars.join("programs.jar").exists() {
        skip(
            "Quartz in target/quartz",
            "tests/bridges/quartz/build target/quartz",
        );
        return None;
    }
    Some(move |args: &[&str]| {
        let mut command = Command::new("java");
        command
            .args([
                "-XX:TieredStopAtLevel=1",
                "-XX:+UseSerialGC",
                "-cp",
                &format!("{}/*", jars.display()),
            ])
            .args(args);
        command
    })
}

fn port(test: &TestDatabase) -> u16 {
    test.server.as_ref().unwrap().port
}

fn jdbc_url(test: &TestDatabase) -> String {
    format!("jdbc:mariadb://127.0.0.1:{}/test?user=root", port(test))
}

#[test]
fn fire_times_equal_those_of_quartz() {
    compare_with_quartz(&[(1, "Europe/Berlin"), (2, "America/New_York")], 120);
}

#[test]
#[ignore = "soak"]
fn soak_fire_times_equal_those_of_quartz() {
    compare_with_quartz(
        &[
            (3, "Europe/Berlin"),
            (4, "Australia/Lord_Howe"),
            (5, "America/Santiago"),
            (6, "Asia/Shanghai"),
        ],
        600,
    );
}

/// Lets Quartz store `count` triggers for each seed and JVM zone, and imports them.
fn compare_with_quartz(runs: &[(u32, &str)], count: usize) {
    let Some((java, test)) = java().zip(TestDatabase::mariadb()) else {
        return;
    };
    let node = Node::single(&[]);
    let mut equal = 0;
    let mut named = 0;
    let mut unexplained = Vec::new();
    for (seed, zone) in runs {
        let generated = java(&[
            &format!("-Duser.timezone={zone}"),
            "GenerateTriggers",
            &jdbc_url(&test),
            &seed.to_string(),
            &count.to_string(),
        ])
        .output()
        .unwrap();
        assert!(
            generated.status.success(),
            "{}",
            String::from_utf8_lossy(&generated.stderr)
        );
        let reports = import(
            &node,
            &[
                "--quartz",
                &test.url,
                "--group",
                &format!("seed-{seed}"),
                "--zone",
                zone,
                "--queue",
                "jobs",
            ],
        );
        let reports: BTreeMap<&str, &Value> = reports
            .iter()
            .map(|report| (report["job"].as_str().unwrap(), report))
            .collect();
        for line in String::from_utf8(generated.stdout).unwrap().lines() {
            let trigger: Value = line.parse().unwrap();
            let id = format!("seed-{seed}.{}", trigger["name"].as_str().unwrap());
            let report = reports[id.as_str()];
            let is_created = report["outcome"] == "created";
            let ours = if is_created {
                assert_changed_types_are_named(report, &trigger);
                fire_times(&node, &id, &trigger)
            } else {
                Vec::new()
            };
            let theirs: Vec<u64> = serde_json::from_value(trigger["times"].clone()).unwrap();
            // Schedules end with the year 2099.
            let theirs: Vec<u64> = theirs
                .into_iter()
                .filter(|at| *at < 4_102_358_400_000)
                .collect();
            let ours: Vec<u64> = ours
                .into_iter()
                .filter(|at| *at < 4_102_358_400_000)
                .collect();
            if is_created && ours == theirs {
                equal += 1;
            } else if !is_created || !differences(report, "times").is_empty() {
                eprintln!(
                    "{}: {}{}",
                    trigger["text"],
                    differences(report, "times"),
                    report["reason"].as_str().unwrap_or_default()
                );
                named += 1;
            } else {
                let at = ours.iter().zip(&theirs).take_while(|(a, b)| a == b).count();
                unexplained.push(format!(
                    "{id}: {}: occurrence {at} is {:?}, not {:?}",
                    trigger["text"],
                    ours.get(at),
                    theirs.get(at)
                ));
            }
        }
    }
    eprintln!("{equal} triggers are equal, and {named} differ as the dry run said");
    assert!(unexplained.is_empty(), "{}", unexplained.join("\n"));
    assert_eq!(equal + named, runs.len() * count);
    // About 95 % are equal. The triggers depend on today's date, so the bound leaves a margin.
    assert!(equal * 100 >= (equal + named) * 90);
}

fn assert_changed_types_are_named(report: &Value, trigger: &Value) {
    for (key, value) in trigger["data"].as_object().unwrap() {
        let changes = value["ordered"].is_string() || value[1] == -1;
        let is_named = differences(report, "data").contains(&format!("{key:?} changes"));
        assert_eq!(is_named, changes, "{key}: {report}");
    }
}

/// Checks a schedule's state and data against its trigger, and returns its next 50 fire times.
fn fire_times(node: &Node, id: &str, trigger: &Value) -> Vec<u64> {
    let mut schedule = node.get(&format!("/v1/schedules/{id}")).expect(200).json();
    schedule["params"]
        .as_object_mut()
        .unwrap()
        .remove("_quartz");
    assert_eq!(schedule["params"], trigger["data"], "{id}");
    assert_eq!(schedule["state"] == "paused", trigger["paused"], "{id}");
    let next = node
        .get(&format!("/v1/schedules/{id}/next?count=50"))
        .expect(200)
        .json();
    let times = next["fires"].as_array().unwrap().iter();
    times
        .map(|fire| {
            horolog::model::Time::parse(fire["planned"].as_str().unwrap())
                .unwrap()
                .0
        })
        .collect()
}

/// The jobs of the shop application, with their intervals in milliseconds and their data.
const JOBS: [(&str, u64, &str); 4] = [
    ("close-order", 3_000, "eu-17"),
    ("report", 2_000, "-"),
    ("restock", 1_000, "nails"),
    ("settle", 2_000, "-"),
];

/// Returns the planned times at which each job has run, in order.
fn runs(journal: &Path) -> BTreeMap<&'static str, Vec<u64>> {
    let text = std::fs::read_to_string(journal).unwrap_or_default();
    let complete = &text[..text.rfind('\n').unwrap_or(0)];
    let times = |(job, _, data): (&'static str, u64, &str)| {
        let lines = complete
            .lines()
            .filter_map(|line| line.strip_prefix(job)?.trim().split_once(' '));
        let mut times: Vec<u64> = lines
            .inspect(|(_, value)| assert_eq!(*value, data))
            .map(|(at, _)| at.parse().unwrap())
            .collect();
        times.sort_unstable();
        (job, times)
    };
    JOBS.into_iter().map(times).collect()
}

/// Waits until every job has run an occurrence that lies in the future now.
fn wait_for_new_runs(journal: &Path) {
    let now = now_ms();
    wait_for("new runs of every job", || {
        runs(journal)
            .values()
            .all(|times| times.last() > Some(&now))
            .then_some(())
    });
}

fn stop(mut application: Process) {
    kill_process(Pid::from_child(&application), Signal::TERM).unwrap();
    application.wait().unwrap();
}

#[test]
fn application_moves_and_rolls_back_by_the_guide() {
    let Some((java, test)) = java().zip(TestDatabase::mariadb()) else {
        return;
    };
    let node = Node::single(&[]);
    let dir = tempfile::tempdir().unwrap();
    let journal = dir.path().join("journal");
    let start = |properties: &[&str]| {
        let own = [
            format!("--spring.datasource.url={}", jdbc_url(&test)),
            format!("--shop.journal={}", journal.display()),
            format!("--horolog.addresses={}", node.url()),
        ];
        let mut command = java(&["ShopApplication"]);
        command
            .args(own)
            .args(properties.iter().map(|property| format!("--{property}")));
        // A busy test machine can take longer to restart the application than the default threshold.
        command.arg("--spring.quartz.properties.org.quartz.jobStore.misfireThreshold=600000");
        command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn_guarded()
            .unwrap()
    };
    let port = port(&test).to_string();
    let variables = [
        ("OLD_DB", &*test.url),
        ("MYSQL_HOST", "127.0.0.1"),
        ("MYSQL_TCP_PORT", &port),
    ];
    let step = |block: &String| {
        run(
            &block.replace(
                "mariadb shop",
                "mariadb --no-defaults --protocol=tcp -u root test",
            ),
            &node,
            &variables,
        )
    };
    let properties = blocks("Cut-over from Quartz", "properties").concat();
    let properties: Vec<&str> = properties
        .split_whitespace()
        .filter(|line| line.contains('=') && !line.contains("addresses"))
        .collect();
    let (quartz_off, with_worker) = properties.split_last().unwrap();
    let [dry_run, take_over] = &blocks("Cut-over from Quartz", "sh")[..] else {
        panic!("the steps have changed")
    };
    let [pause, hand_back, clean_up] = &blocks("Rollback to Quartz", "sh")[..] else {
        panic!("the steps have changed")
    };

    let quartz = start(with_worker);
    wait_for_new_runs(&journal);
    assert!(
        step(dry_run)
            .unwrap()
            .contains("4 schedules would be imported")
    );
    stop(quartz);
    let worker = start(&[with_worker, &[*quartz_off]].concat());
    // Some occurrences fall into the gap.
    crate::support::sleep_for(std::time::Duration::from_secs(3));
    step(take_over).unwrap();
    wait_for_new_runs(&journal);
    // The starter gives the job this key, and the journal records its name.
    let report = node
        .get("/v1/schedules/shop.shop.report")
        .expect(200)
        .json();
    assert_eq!(
        report["params"]["_quartz"]["job"],
        json!({ "group": "shop", "name": "report" })
    );

    step(pause).unwrap();
    wait_for("the last runs to end", || step(hand_back).ok());
    stop(worker);
    let quartz = start(with_worker);
    wait_for_new_runs(&journal);
    step(clean_up).unwrap();
    stop(quartz);

    let runs = runs(&journal);
    for (job, interval, _) in JOBS {
        assert!(
            runs[job]
                .windows(2)
                .all(|pair| pair[1] - pair[0] == interval),
            "{job} lost or repeated an occurrence: {:?}",
            runs[job]
        );
    }
}
