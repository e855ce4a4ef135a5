//! A rolling upgrade: three nodes of an earlier version are replaced one after the other by the binary
//! under test, on the same directories, while tasks are submitted and schedules fire.
//!
//! `just upgrade` runs it against the released version; `just upgrade REVISION` against another one,
//! which it builds, or `just upgrade PATH` against a binary.

use crate::support::agree::assert_same_state;
use crate::support::cluster::Cluster;
use crate::support::explained::assert_explained;
use crate::support::http::Client;
use crate::support::ledger::{counts, create, definition, lines, ok, proven};
use crate::support::load::StopOnDrop;
use crate::support::node::binary;
use crate::support::ports::closed_url;
use crate::support::receiver::Receiver;
use crate::support::work::{list, metric, submit, task, wait_all_done};
use crate::support::{deadline, now_ms, pass, pass_until, seconds, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Names the earlier version: a binary, or a revision to build.
const FROM: &str = "UPGRADE_FROM";
/// The released version.
const RELEASED: &str = "7edfc26";
/// Submits a second, and who sends them.
const RATE: u64 = 200;
const WORKERS: u64 = 16;
/// How long every mixture of versions is under load.
const EACH: Duration = seconds(8);
/// The version of time-zone data that was made up.
const OTHER_DATA: &str = "2099a";
const SCHEDULES: [(&str, &str); 3] = [
    ("jobs.allow", "allow"),
    ("jobs.skip", "skip"),
    ("jobs.queue", "queue_one"),
];

/// Both builds write the same file below `target/upgrade`.
static BUILD: std::sync::Mutex<()> = std::sync::Mutex::new(());

/// The binary to begin with.
fn earlier() -> PathBuf {
    #[allow(clippy::disallowed_methods)] // a test asks its caller
    let from = std::env::var(FROM).unwrap_or_else(|_| RELEASED.into());
    match Path::new(&from) {
        path if path.is_file() => path.into(),
        _ => built(&from),
    }
}

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

/// This program with time-zone data of next year, in which Berlin has no summer time any more.
fn with_other_time_zones() -> PathBuf {
    let _building = BUILD.lock();
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let target = root.join("target/upgrade");
    let (data, lock) = (target.join("jiff-tzdb"), root.join("Cargo.lock"));
    let mut metadata = Command::new(env!("CARGO"));
    let metadata = metadata.args(["metadata", "--format-version", "1", "--manifest-path"]);
    let metadata = metadata.arg(root.join("Cargo.toml")).output().unwrap();
    let metadata: Value = serde_json::from_slice(&metadata.stdout).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    let jiff = packages
        .iter()
        .find(|package| package["name"] == "jiff-tzdb");
    let manifest = Path::new(jiff.unwrap()["manifest_path"].as_str().unwrap());
    fs::create_dir_all(&data).unwrap();
    for file in ["Cargo.toml", "lib.rs", "concatenated-zoneinfo.dat"] {
        fs::copy(manifest.with_file_name(file), data.join(file)).unwrap();
    }
    let names = fs::read_to_string(manifest.with_file_name("tzname.rs")).unwrap();
    let of = |zone: &str| {
        let entry = format!(r#"(r"{zone}", "#);
        let (_, range) = names.split_once(&entry).unwrap();
        format!("{entry}{}", range.split_once(')').unwrap().0)
    };
    let (berlin, lagos) = (of("Europe/Berlin"), of("Africa/Lagos"));
    let names = names.replace(&berlin, &lagos.replace("Africa/Lagos", "Europe/Berlin"));
    let begin = names.find(r#"r""#).unwrap() + 2;
    let end = begin + names[begin..].find('"').unwrap();
    let names = format!("{}{OTHER_DATA}{}", &names[..begin], &names[end..]);
    fs::write(data.join("tzname.rs"), names).unwrap();

    // The patch is noted in the lock file.
    let locked = fs::read(&lock).unwrap();
    let patch = format!("patch.crates-io.jiff-tzdb.path={data:?}");
    let mut build = Command::new(env!("CARGO"));
    let build = build
        .current_dir(root)
        .args(["build", "--bin", "horolog", "--config", &patch]);
    let built = build
        .arg("--target-dir")
        .arg(target.join("target"))
        .status();
    fs::write(&lock, locked).unwrap();
    assert!(built.unwrap().success());
    let binary = target.join("other-time-zones");
    fs::copy(target.join("target/debug/horolog"), &binary).unwrap();
    binary
}

/// Builds a revision in a folder of its own below `target`; the next run finds it there.
fn built(revision: &str) -> PathBuf {
    let _building = BUILD.lock();
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folder = root.join("target/upgrade").join(revision);
    if !folder.exists() {
        let add = ["worktree", "add", "--force", "--detach"];
        run(Command::new("git")
            .current_dir(root)
            .args(add)
            .arg(&folder)
            .arg(revision));
    }
    let target = root.join("target/upgrade/target");
    let mut build = Command::new(env!("CARGO"));
    build
        .current_dir(&folder)
        .args(["build", "--locked", "--bin", "horolog"]);
    run(build.arg("--target-dir").arg(&target));
    let binary = folder.join("horolog");
    fs::copy(target.join("debug/horolog"), &binary).unwrap();
    binary
}

/// What a worker has sent.
#[derive(Default)]
struct Sent {
    acknowledged: BTreeSet<String>,
    /// The longest that one submit was refused by every node.
    refused: Duration,
}

/// Sends each task until it is acknowledged, through one node after the other.
fn worker(number: u64, mut clients: Vec<Client>, stop: &AtomicBool, url: &str) -> Sent {
    let mut sent = Sent::default();
    let begun = now_ms();
    for n in 0.. {
        if stop.load(Ordering::SeqCst) {
            break;
        }
        let id = format!("w{number}-{n}");
        let at = now_ms();
        // Some are due soon, some when the next version runs.
        let later = if n % 10 == 0 { 15_000 } else { n * 37 % 3_000 };
        let task = task(&id, at + later, url);
        for turn in number + n.. {
            let count = clients.len() as u64;
            let client = &mut clients[(turn % count) as usize];
            if submit(client, &task).is_ok_and(|answer| answer.is_ok()) {
                break;
            }
            assert!(
                now_ms() < at + deadline().as_millis() as u64,
                "nobody takes {task}"
            );
            pass(Duration::from_millis(20));
        }
        let took = Duration::from_millis(now_ms() - at);
        sent.refused = sent.refused.max(took);
        sent.acknowledged.insert(id);
        pass_until(begun + (n + 1) * 1_000 * WORKERS / RATE);
    }
    sent
}

fn level(view: &Value) -> u64 {
    view["feature_level"].as_u64().unwrap()
}

/// What the node itself knows.
fn own_level(cluster: &Cluster, id: u64) -> u64 {
    let view = cluster.view(id);
    let nodes = view["nodes"].as_array().unwrap();
    level(nodes.iter().find(|node| node["id"] == id).unwrap())
}

/// Stops a node for so long that it needs a snapshot when it is back, which the leader makes.
fn is_away_for_long(cluster: &mut Cluster, id: u64) {
    assert!(cluster.node(id).terminate().success());
    let leader = cluster.wait_ready();
    let client = &mut cluster.client(leader);
    let stopped = metric(client, "horolog_apply_index");
    wait_for("a log without what it needs", || {
        let folded = metric(client, "horolog_apply_index");
        (folded > stopped + metric(client, "horolog_log_entries")).then_some(())
    });
}

#[track_caller]
fn is_back_by_snapshot(cluster: &mut Cluster, id: u64) {
    cluster.node(id).start();
    let node = cluster.node(id);
    wait_for("a snapshot taken in", || {
        node.said().contains("took in a snapshot").then_some(())
    });
}

/// While an older node is a member, nothing is written that it could not fold.
fn refuses_what_not_all_know(cluster: &Cluster) {
    if level(&cluster.view(1)) >= 7 {
        return leases_follow_level_7(cluster);
    }
    let fetched = json!({ "app": "newer", "id": "fetched", "target": { "queue": "jobs" } });
    let answer = submit(&mut cluster.client(1), &fetched).unwrap().json();
    assert_eq!(answer["type"], "/problems/feature-level", "{answer}");
}

/// Old and new nodes serve each other's polls, and a cancel frees its slot on all of them.
fn leases_follow_level_7(cluster: &Cluster) {
    for (n, node) in cluster.nodes.iter().cycle().take(12).enumerate() {
        let queue = format!("jobs-{n}");
        node.post(
            "/v1/tasks",
            &json!({ "app": "mixed", "target": { "queue": queue } }),
        )
        .expect(201);
        let poll = json!({ "worker": "w", "queues": [queue], "wait": "1s" });
        let task = wait_for("a lease", || {
            node.post("/v1/leases", &poll).json()["tasks"]
                .get(0)
                .cloned()
        });
        node.delete(&format!("/v1/tasks/mixed/{}", task["id"].as_str().unwrap()))
            .expect(200);
        assert_eq!(node.get(&format!("/v1/queues/{queue}")).json()["leased"], 0);
    }
}

/// Replaces the version of each node, as `docs/operating.md` says.
fn upgrade(cluster: &mut Cluster) {
    let before = level(&cluster.view(1));
    for id in 1..=3 {
        cluster.operate(1, &["drain", &id.to_string()]);
        if id == 1 {
            is_away_for_long(cluster, id);
            cluster.node(id).binary = None;
            is_back_by_snapshot(cluster, id);
            // The older ones fold what the new one writes, and one takes its snapshot.
            cluster.operate(1, &["lead", "1"]);
            is_away_for_long(cluster, 3);
            is_back_by_snapshot(cluster, 3);
        } else {
            assert!(cluster.node(id).terminate().success());
            cluster.node(id).binary = None;
            cluster.node(id).start();
        }
        cluster.wait_ready();
        pass(EACH);
        let leader = cluster.wait_ready();
        let compared = assert_same_state(cluster);
        println!("node {id} is new, node {leader} leads, hashes equal at {compared} indexes");
        if id < 3 {
            refuses_what_not_all_know(cluster);
        }
        let wanted = if id < 3 {
            before
        } else {
            own_level(cluster, 1)
        };
        wait_for(&format!("feature level {wanted}"), || {
            (level(&cluster.view(leader)) == wanted).then_some(())
        });
    }
    println!("feature level {before}, then {}", level(&cluster.view(1)));
}

#[test]
#[ignore = "soak"]
fn soak_nodes_of_an_earlier_version_are_replaced_one_by_one() {
    let earlier = earlier();
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3)
        .set("HOROLOG_RAFT_SNAPSHOT_ENTRIES", 200)
        .set("HOROLOG_RAFT_KEPT_ENTRIES", 20);
    for node in &mut cluster.nodes {
        node.binary = Some(earlier.clone());
    }
    cluster = cluster.start();
    for (id, overlap) in SCHEDULES {
        let more = json!({ "overlap": overlap });
        create(
            &mut cluster.client(1),
            &definition(id, "1s", &receiver.url, more),
        );
    }

    let stop = AtomicBool::new(false);
    let sent: Vec<Sent> = std::thread::scope(|scope| {
        let workers = (0..WORKERS).map(|number| {
            let (clients, stop, url) = (cluster.clients(), &stop, &receiver.url);
            scope.spawn(move || worker(number, clients, stop, url))
        });
        let workers: Vec<_> = workers.collect();
        let ends = StopOnDrop(&stop);
        pass(EACH);
        upgrade(&mut cluster);
        drop(ends);
        workers
            .into_iter()
            .map(|worker| worker.join().unwrap())
            .collect()
    });
    let refused = sent.iter().map(|sent| sent.refused).max().unwrap();
    let acknowledged: BTreeSet<String> = sent.into_iter().flat_map(|s| s.acknowledged).collect();
    let leader = cluster.wait_ready();
    let client = &mut cluster.client(leader);
    for (id, _) in SCHEDULES {
        ok(client.post(&format!("/v1/schedules/{id}/pause"), &json!({})));
    }
    let paused = now_ms();

    let known = list(client, "");
    let lost: Vec<_> = acknowledged
        .iter()
        .filter(|id| !known.contains_key(*id))
        .collect();
    assert!(lost.is_empty(), "I-1: acknowledged and lost: {lost:?}");
    wait_all_done(cluster.clients(), known.len() as u64);
    receiver.assert_sound();
    let times = receiver.times();
    let missing: Vec<_> = acknowledged
        .iter()
        .filter(|id| !times.contains_key(*id))
        .collect();
    assert!(missing.is_empty(), "done, and never called: {missing:?}");
    proven(cluster.nodes[0].http, paused);
    for (id, _) in SCHEDULES {
        println!("{id}: {:?}", counts(&lines(client, id)));
    }
    let second = assert_explained(&cluster, &receiver).second;
    assert_same_state(&cluster);
    println!(
        "{} tasks, none lost, none early, second deliveries {second}, the longest submit {refused:?}, \
         lateness p50, p99, max {:?} ms",
        acknowledged.len(),
        receiver.lateness_ms()
    );
}

#[test]
#[ignore = "soak"]
fn soak_new_time_zone_data_say_first_which_schedules_move() {
    let newer = with_other_time_zones();
    let mut cluster = Cluster::new(3).start();
    for (id, cron, zone) in [
        ("jobs.morning", "0 9 * * *", "Europe/Berlin"),
        ("jobs.often", "* * * * * ?", "Europe/Berlin"),
        ("jobs.winter", "0 9 * 1 *", "Europe/Berlin"),
        ("jobs.tokyo", "0 9 * * *", "Asia/Tokyo"),
    ] {
        let mut body = json!({ "id": id, "crons": [cron], "zone": zone });
        body["target"] = json!({ "http": { "url": closed_url() } });
        ok(cluster.client(1).post("/v1/schedules", &body));
    }
    let moves = |program: &mut Command, cluster: &Cluster| {
        let server = format!("http://{}", cluster.nodes[0].http);
        let asked = program.args(["schedule", "moves", "--json", "--server", &server]);
        let told: Value = serde_json::from_slice(&asked.output().unwrap().stdout).unwrap();
        let moved = told["moved"].as_array().unwrap().iter();
        let moved: Vec<String> = moved.map(|m| m["id"].as_str().unwrap().into()).collect();
        (told["here"].clone(), moved)
    };
    let (_, moved) = moves(&mut binary(), &cluster);
    assert!(moved.is_empty(), "{moved:?}");
    let (data, moved) = moves(&mut Command::new(&newer), &cluster);
    assert_eq!(data, OTHER_DATA);
    assert_eq!(moved, ["jobs.morning", "jobs.often"]);

    // Nodes with both work side by side, whoever leads.
    wait_for("occurrences under the old data", || {
        (!lines(&mut cluster.client(1), "jobs.often").is_empty()).then_some(())
    });
    assert!(cluster.node(3).terminate().success());
    cluster.node(3).binary = Some(newer);
    cluster.node(3).start();
    cluster.wait_ready();
    cluster.operate(1, &["lead", "3"]);
    let node = cluster.node(3);
    wait_for("a word about its data", || {
        node.said().contains("other time-zone data").then_some(())
    });
    assert_same_state(&cluster);
}
