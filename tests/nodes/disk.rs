//! Disks that fill up: real nodes on small file systems of their own.
//!
//! Such a disk is an ext4 in a file, on a loop device. Where this process may not mount one, the tests
//! that need it say that they are skipped.

use crate::support::cluster::Cluster;
use crate::support::http::{Answer, Client};
use crate::support::node::{Node, binary};
use crate::support::ports::closed_url;
use crate::support::work::{APP, read, submit, submit_all, task};
use crate::support::{now_ms, skip, wait_for};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

const DAY_MS: u64 = 86_400_000;

/// See the module. It is unmounted when this goes.
pub struct Disk {
    root: tempfile::TempDir,
    dir: PathBuf,
}

impl Disk {
    /// An empty one of so many MiB, or `None` where there can be none.
    pub fn make(mib: u64) -> Option<Disk> {
        let root = tempfile::tempdir().unwrap();
        let (image, dir) = (root.path().join("disk.img"), root.path().join("disk"));
        File::create(&image).unwrap().set_len(mib << 20).unwrap();
        fs::create_dir(&dir).unwrap();
        let made = run(
            "mkfs.ext4",
            &["-q", "-F", "-m", "0", "-J", "size=4"],
            &[&image],
        )
        .and_then(|()| run("mount", &["-o", "loop"], &[&image, &dir]));
        if let Err(why) = made {
            skip(
                &format!("a loop device ({why})"),
                "apt-get install e2fsprogs, and run as root",
            );
            return None;
        }
        Some(Disk { root, dir })
    }

    /// A node that lives there, not started yet; its log is elsewhere.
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

    /// Takes every byte that is left, but so many.
    pub fn fill_but(&self, left: u64) -> PathBuf {
        let spared = self.dir.join("spared");
        File::create(&spared)
            .and_then(|mut file| file.write_all(&vec![7; left as usize]))
            .unwrap();
        let path = self.fill();
        fs::remove_file(spared).unwrap();
        path
    }

    /// Takes every byte that is left.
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

pub struct Frozen<'a>(&'a Disk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        let _ = run("fsfreeze", &["--unfreeze"], &[&self.0.dir]);
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Also while a process that failed the test still has files there.
        let _ = run("umount", &["-l"], &[&self.dir]);
    }
}

fn run(program: &str, options: &[&str], paths: &[&Path]) -> Result<(), String> {
    let output = Command::new(program).args(options).args(paths).output();
    let output = output.map_err(|e| format!("{program}: {e}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

fn ready(node: &Node) {
    wait_for("the node to be ready", || {
        let answer = node.client().get("/readyz").ok()?;
        (answer.status == 200).then_some(())
    });
}

/// `horolog cluster run DUTY`.
fn duty(node: &Node, duty: &str) {
    let server = format!("http://{}", node.http);
    let mut command = binary();
    command.args(["cluster", "run", duty, "--server", &server]);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}\n{}", node.said());
}

/// Submits large tasks until one is refused; returns how many were taken, and the refusal.
fn fill_with_tasks(client: &mut Client) -> (usize, Value) {
    let mut taken = 0;
    let body = "x".repeat(3_000);
    loop {
        let mut lines = String::new();
        for n in 0..200 {
            let mut task = task(
                &format!("{}-{n}", now_ms()),
                now_ms() + DAY_MS,
                closed_url(),
            );
            task["target"]["http"]["body"] = json!(body);
            lines.push_str(&format!("{task}\n"));
        }
        let media = "application/x-ndjson";
        let answer = client.send("POST", "/v1/tasks/batch", media, lines.as_bytes());
        let lines = answer.unwrap().lines();
        taken += lines.iter().filter(|line| line["status"] == 201).count();
        let no_room = |line: &&Value| line["type"] == "/problems/no-room";
        if let Some(refused) = lines.iter().find(no_room) {
            return (taken, refused.clone());
        }
    }
}

fn cancel_all(client: &mut Client) -> u64 {
    let (mut changed, mut cursor) = (0, Value::Null);
    loop {
        let mut body = json!({ "filter": { "app": APP }, "action": "cancel" });
        if !cursor.is_null() {
            body["cursor"] = cursor;
        }
        let answer = client.post("/v1/tasks/bulk", &body).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
        let answer = answer.json();
        changed += answer["changed"].as_u64().unwrap();
        cursor = answer["next"].clone();
        if cursor.is_null() {
            return changed;
        }
    }
}

fn submitted(client: &mut Client, id: &str) -> Option<Answer> {
    let answer = submit(client, &task(id, now_ms() + DAY_MS, closed_url())).ok()?;
    (answer.status == 201).then_some(answer)
}

/// As an operator does it who has read `docs/operating.md`.
#[test]
fn a_full_disk_takes_tasks_again_when_the_old_ones_are_cancelled_and_retired() {
    let Some(disk) = Disk::make(160) else { return };
    let mut node = disk.node();
    for (name, value) in [
        ("HOROLOG_RETENTION_DONE", "1s"),
        ("HOROLOG_HISTORY_RETENTION", "1s"),
    ] {
        node.env.push((name.into(), value.into()));
    }
    node.start();
    ready(&node);
    let mut client = node.client();
    let (taken, refused) = fill_with_tasks(&mut client);
    let detail = refused["detail"].as_str().unwrap();
    let named = format!("of node 1 at {}", node.http);
    assert!(detail.contains(&named), "{detail}");
    println!("no room after {taken} tasks of 3 kB");
    assert!(taken > 2_000, "room for {taken} tasks only");

    assert_eq!(cancel_all(&mut client), taken as u64);
    wait_for("room", || {
        duty(&node, "retire");
        duty(&node, "checkpoint");
        submitted(&mut client, "again")
    });
    // Not for a moment only, and a start changes nothing.
    for n in 0..100 {
        submitted(&mut client, &format!("more-{n}")).unwrap();
    }
    node.kill();
    node.start();
    ready(&node);
    assert_eq!(read(&mut client, "again").json()["stage"], "scheduled");
    submitted(&mut client, "after-a-start").unwrap_or_else(|| panic!("{}", node.said()));
    assert!(!node.said().contains("cannot go on"), "{}", node.said());
}

#[test]
fn a_node_starts_on_a_disk_without_a_free_byte_and_has_all_it_acknowledged() {
    let Some(disk) = Disk::make(64) else { return };
    let mut node = disk.node();
    node.start();
    ready(&node);
    let mut client = node.client();
    let ids: Vec<String> = (0..200).map(|n| n.to_string()).collect();
    for ids in ids.chunks(20) {
        let tasks = ids
            .iter()
            .map(|id| task(id, now_ms() + DAY_MS, closed_url()));
        submit_all(&mut client, &tasks.collect::<Vec<_>>());
    }
    let others = disk.fill();
    for _ in 0..2 {
        node.kill();
        node.start();
        wait_for("an answer", || {
            node.client().get("/livez").ok().filter(Answer::is_ok)
        });
    }
    fs::remove_file(others).unwrap();
    disk.fill_but(2 << 20);
    ready(&node);
    for id in &ids {
        assert_eq!(read(&mut client, id).json()["stage"], "scheduled", "{id}");
    }
    let path = format!("/v1/tasks/{APP}/7");
    wait_for("a cancel", || {
        client.delete(&path).ok().filter(Answer::is_ok)
    });
    node.kill();
    node.start();
    ready(&node);
    assert_eq!(read(&mut client, "7").json()["stage"], "cancelled");
    assert!(!node.said().contains("cannot go on"), "{}", node.said());
}

/// That its disk is nearly full is said by its setting: nothing is ever entirely free.
#[test]
fn a_leader_without_room_gives_the_lead_to_a_node_that_has_some() {
    let mut cluster = Cluster::new(3);
    let full = ("HOROLOG_DISK_REFUSE_BELOW".to_owned(), "100%".to_owned());
    cluster.node(1).env.push(full.clone());
    let mut cluster = cluster.start();
    let mut client = cluster.client(1);
    // Even one that was told to lead does not keep others from submitting.
    client
        .post("/v1/cluster/lead", &json!({ "node": 1 }))
        .unwrap();
    wait_for("a submit through the full node", || {
        submitted(&mut client, "a")
    });
    wait_for("a leader with free space", || {
        cluster.agreed_leader().filter(|leader| *leader != 1)
    });

    // With two of three there is no majority, and the answer names both.
    cluster.node(2).kill();
    cluster.node(2).env.push(full);
    cluster.node(2).start();
    let refused = wait_for("a refusal", || {
        let answer = submit(&mut client, &task("b", now_ms() + DAY_MS, closed_url())).ok()?;
        let text = answer.text();
        (text.contains("no-room") && text.contains("node 2 at")).then_some(text)
    });
    assert!(refused.contains("node 1 at"), "{refused}");
    assert!(!refused.contains("node 3 at"), "{refused}");
}
