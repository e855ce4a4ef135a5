//! Full disks, tested with real nodes on small dedicated file systems.
//!
//! Each file system is an ext4 image on a loop device. Tests that need one are skipped if the
//! process may not mount it.

use crate::support::cluster::Cluster;
use crate::support::http_client::{Client, HttpResponse};
use crate::support::node_process::{Node, binary};
use crate::support::ports::closed_url;
use crate::support::task_helpers::{APP, metric, read, submit, submit_all, task};
use crate::support::{now_ms, skip, wait_for};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

const DAY_MS: u64 = 86_400_000;

/// A small ext4 file system on a loop device. Unmounted on drop.
pub struct LoopDisk {
    root: tempfile::TempDir,
    dir: PathBuf,
}

impl LoopDisk {
    /// Creates an empty file system of `mib` MiB. Returns `None` and reports a skip if that is not
    /// possible here.
    pub fn create(mib: u64) -> Option<LoopDisk> {
        let root = tempfile::tempdir().unwrap();
        let image = root.path().join("disk.img");
        let dir = root.path().join("disk");
        File::create(&image).unwrap().set_len(mib << 20).unwrap();
        fs::create_dir(&dir).unwrap();
        let mounted = run(
            "mkfs.ext4",
            &["-q", "-F", "-m", "0", "-J", "size=4"],
            &[&image],
        )
        .and_then(|()| run("mount", &["-o", "loop"], &[&image, &dir]));
        if let Err(reason) = mounted {
            skip(
                &format!("a loop device ({reason})"),
                "apt-get install e2fsprogs, and run as root",
            );
            return None;
        }
        Some(LoopDisk { root, dir })
    }

    /// Configures a node with its data directory on this disk and its log file elsewhere, without
    /// starting it.
    pub fn node(&self) -> Node {
        let mut node = Node::new(self.root.path(), 1);
        node.dir = self.dir.join("node");
        node
    }

    /// Blocks all writes until the guard is dropped.
    pub fn freeze(&self) -> Frozen<'_> {
        run("fsfreeze", &["--freeze"], &[&self.dir]).unwrap();
        Frozen(self)
    }

    /// Fills the disk except for `free_bytes`. Returns the filler file's path.
    pub fn fill_leaving(&self, free_bytes: u64) -> PathBuf {
        let spared = self.dir.join("spared");
        File::create(&spared)
            .and_then(|mut file| file.write_all(&vec![7; free_bytes as usize]))
            .unwrap();
        let path = self.fill();
        fs::remove_file(spared).unwrap();
        path
    }

    /// Uses up whatever is free beyond `free_bytes`, without ever filling the disk.
    fn limit_free_space(&self, free_bytes: u64) {
        let stat = rustix::fs::statvfs(&self.dir).unwrap();
        let excess = (stat.f_bavail * stat.f_frsize).saturating_sub(free_bytes);

        let path = self.dir.join("filler");
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(path)
            .unwrap();
        file.write_all(&vec![7; excess as usize]).unwrap();
        file.sync_data().unwrap();
    }

    /// Fills the disk completely. Returns the filler file's path.
    pub fn fill(&self) -> PathBuf {
        let path = self.dir.join("somebody-elses");
        let mut file = File::create(&path).unwrap();
        for size in [1 << 20, 4_096, 1] {
            let bytes = vec![7; size];
            let full = loop {
                if let Err(error) = file.write_all(&bytes).and_then(|()| file.sync_data()) {
                    break error;
                }
            };
            assert_eq!(full.kind(), ErrorKind::StorageFull);
        }
        path
    }
}

pub struct Frozen<'a>(&'a LoopDisk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        let _ = run("fsfreeze", &["--unfreeze"], &[&self.0.dir]);
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        // A lazy unmount works even if a node of a failed test still has files open.
        let _ = run("umount", &["-l"], &[&self.dir]);
    }
}

fn run(program: &str, options: &[&str], paths: &[&Path]) -> Result<(), String> {
    let output = Command::new(program).args(options).args(paths).output();
    let output = output.map_err(|e| format!("{program}: {e}"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

fn wait_ready(node: &Node) {
    wait_for("the node to be ready", || {
        let response = node.client().get("/readyz").ok()?;
        (response.status == 200).then_some(())
    });
}

/// Runs a maintenance job with `horolog cluster run`.
pub fn run_job(node: &Node, job: &str) {
    let server = format!("http://{}", node.http);
    let mut command = binary();
    command.args(["cluster", "run", job, "--server", &server]);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}\n{}", node.logs());
}

/// Returns text that the store cannot compress. `seed` selects it.
pub fn incompressible(seed: u64, bytes: usize) -> String {
    let mut random = vec![0; bytes];
    let mut hasher = blake3::Hasher::new();
    hasher
        .update(&seed.to_le_bytes())
        .finalize_xof()
        .fill(&mut random);
    let letter = |n: u8| {
        char::from(if n % 52 < 26 {
            b'a' + n % 52
        } else {
            b'A' + n % 52 - 26
        })
    };
    random.into_iter().map(letter).collect()
}

/// Submits large tasks until one is rejected for lack of space. Returns the number accepted and the
/// rejection.
fn fill_with_tasks(client: &mut Client) -> (usize, Value) {
    let mut accepted = 0;
    loop {
        let mut lines = String::new();
        for n in 0..200 {
            let mut task = task(
                &format!("{}-{n}", now_ms()),
                now_ms() + DAY_MS,
                closed_url(),
            );
            task["target"]["http"]["body"] = json!(incompressible((accepted + n) as u64, 3_000));
            lines.push_str(&format!("{task}\n"));
        }
        let media = "application/x-ndjson";
        let response = client.send("POST", "/v1/tasks/batch", media, lines.as_bytes());
        let lines = response.unwrap().lines();
        accepted += lines.iter().filter(|line| line["status"] == 201).count();
        let is_disk_full = |line: &&Value| line["type"] == "/problems/no-room";
        if let Some(rejected) = lines.iter().find(is_disk_full) {
            return (accepted, rejected.clone());
        }
    }
}

pub fn cancel_all(client: &mut Client) -> u64 {
    let mut changed = 0;
    let mut cursor = Value::Null;
    loop {
        let mut body = json!({ "filter": { "app": APP }, "action": "cancel" });
        if !cursor.is_null() {
            body["cursor"] = cursor;
        }
        let response = client.post("/v1/tasks/bulk", &body).unwrap();
        assert_eq!(response.status, 200, "{}", response.text());
        let response = response.json();
        changed += response["changed"].as_u64().unwrap();
        cursor = response["next"].clone();
        if cursor.is_null() {
            return changed;
        }
    }
}

fn try_submit(client: &mut Client, id: &str) -> Option<HttpResponse> {
    let response = submit(client, &task(id, now_ms() + DAY_MS, closed_url())).ok()?;
    (response.status == 201).then_some(response)
}

/// Follows the recovery procedure in `docs/guides/operating.md`.
#[test]
fn full_disk_recovers_after_cancel_and_purge() {
    let Some(disk) = LoopDisk::create(160) else {
        return;
    };
    let mut node = disk.node();
    for (name, value) in [
        ("HOROLOG_RETENTION_DONE", "1s"),
        ("HOROLOG_HISTORY_RETENTION", "1s"),
    ] {
        node.env.push((name.into(), value.into()));
    }
    node.start();
    wait_ready(&node);
    let mut client = node.client();
    let (accepted, rejected) = fill_with_tasks(&mut client);
    let detail = rejected["detail"].as_str().unwrap();
    let expected = format!("on node 1 at {}", node.http);
    assert!(detail.contains(&expected), "{detail}");
    println!("disk full after {accepted} tasks of 3 kB");
    assert!(accepted > 2_000, "only {accepted} tasks fit");

    assert_eq!(cancel_all(&mut client), accepted as u64);
    wait_for("free space", || {
        run_job(&node, "retire");
        run_job(&node, "checkpoint");
        try_submit(&mut client, "again")
    });
    // Check that the node keeps accepting tasks now that space has been freed, also after a
    // restart.
    for n in 0..100 {
        try_submit(&mut client, &format!("more-{n}")).unwrap();
    }
    node.kill();
    node.start();
    wait_ready(&node);
    assert_eq!(read(&mut client, "again").json()["stage"], "scheduled");
    try_submit(&mut client, "after-a-start").unwrap_or_else(|| panic!("{}", node.logs()));
    assert!(!node.logs().contains("cannot go on"), "{}", node.logs());
}

#[test]
fn free_pages_count_as_space_right_after_a_restart() {
    let Some(disk) = LoopDisk::create(160) else {
        return;
    };
    let mut node = disk.node();
    for name in ["HOROLOG_RETENTION_DONE", "HOROLOG_HISTORY_RETENTION"] {
        node.env.push((name.into(), "1s".into()));
    }
    node.start();
    wait_ready(&node);
    let mut client = node.client();

    // The tasks of the other application keep the store from shrinking when these are purged.
    for (batch, app) in [APP, APP, "kept"].repeat(20).into_iter().enumerate() {
        let tasks = (batch * 200..).take(200).map(|n| {
            let mut task = task(&n.to_string(), now_ms() + DAY_MS, closed_url());
            task["app"] = json!(app);
            task["target"]["http"]["body"] = json!(incompressible(n as u64, 3_000));
            task
        });
        submit_all(&mut client, &Vec::from_iter(tasks));
    }
    run_job(&node, "checkpoint");
    cancel_all(&mut client);

    // Leave a little less than the threshold, which is a tenth of the disk. The node gives some
    // space back when it purges its log, so that has to be taken again.
    let free_bytes = 14 << 20;
    wait_for("free pages in the store", || {
        run_job(&node, "retire");
        run_job(&node, "checkpoint");
        disk.limit_free_space(free_bytes);
        (metric(&mut client, "horolog_disk_reusable_bytes") > 8 << 20).then_some(())
    });
    run_job(&node, "checkpoint");

    node.kill();
    disk.limit_free_space(free_bytes);
    let alarms = |node: &Node| node.logs().matches("the disk is nearly full").count();
    let alarms_before = alarms(&node);
    node.start();
    wait_ready(&node);

    let accepted = try_submit(&mut node.client(), "after-a-start");
    assert!(accepted.is_some(), "{}", node.logs());
    assert_eq!(alarms(&node), alarms_before, "{}", node.logs());
}

#[test]
fn starts_on_full_disk_without_data_loss() {
    let Some(disk) = LoopDisk::create(64) else {
        return;
    };
    let mut node = disk.node();
    node.start();
    wait_ready(&node);
    let mut client = node.client();
    let ids: Vec<String> = (0..200).map(|n| n.to_string()).collect();
    for ids in ids.chunks(20) {
        let tasks = ids
            .iter()
            .map(|id| task(id, now_ms() + DAY_MS, closed_url()));
        submit_all(&mut client, &tasks.collect::<Vec<_>>());
    }
    let filler = disk.fill();
    for _ in 0..2 {
        node.kill();
        node.start();
        wait_for("the node to respond", || {
            node.client().get("/livez").ok().filter(HttpResponse::is_ok)
        });
    }
    fs::remove_file(filler).unwrap();
    disk.fill_leaving(2 << 20);
    wait_ready(&node);
    for id in &ids {
        assert_eq!(read(&mut client, id).json()["stage"], "scheduled", "{id}");
    }
    let path = format!("/v1/tasks/{APP}/7");
    wait_for("a cancel", || {
        client.delete(&path).ok().filter(HttpResponse::is_ok)
    });
    node.kill();
    node.start();
    wait_ready(&node);
    assert_eq!(read(&mut client, "7").json()["stage"], "cancelled");
    assert!(!node.logs().contains("cannot go on"), "{}", node.logs());
}

/// A free-space threshold of 100% simulates the full disk, because no disk is entirely free.
#[test]
fn leader_with_full_disk_transfers_leadership() {
    let mut cluster = Cluster::new(3);
    let full = ("HOROLOG_DISK_REFUSE_BELOW".to_owned(), "100%".to_owned());
    cluster.node(1).env.push(full.clone());
    let mut cluster = cluster.start();
    let mut client = cluster.client(1);
    // Even after leadership is manually transferred to the node with the full disk, submits must
    // not stay blocked.
    client
        .post("/v1/cluster/lead", &json!({ "node": 1 }))
        .unwrap();
    wait_for("a submit through the full node", || {
        try_submit(&mut client, "a")
    });
    wait_for("a leader with free space", || {
        cluster.agreed_leader().filter(|leader| *leader != 1)
    });

    // With two of three disks full there is no quorum, and the error names both nodes.
    cluster.node(2).kill();
    cluster.node(2).env.push(full);
    cluster.node(2).start();
    let rejected = wait_for("a rejection", || {
        let response = submit(&mut client, &task("b", now_ms() + DAY_MS, closed_url())).ok()?;
        let text = response.text();
        (text.contains("no-room") && text.contains("node 2 at")).then_some(text)
    });
    assert!(rejected.contains("node 1 at"), "{rejected}");
    assert!(!rejected.contains("node 3 at"), "{rejected}");
}
