//! Backups: made from a running cluster, and the beginning of another one.

use crate::support::agree::assert_same_state;
use crate::support::cluster::Cluster;
use crate::support::http::Client;
use crate::support::ledger::{create, definition};
use crate::support::node::{Node, binary};
use crate::support::receiver::Receiver;
use crate::support::work::{
    APP, list, metric, read, spread, stages, stages_of, submit_surely, task,
};
use crate::support::{now_ms, wait_for};
use serde_json::{Value, json};
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

/// A command line of `horolog backup`.
fn backup(args: &[&str]) -> Output {
    binary().arg("backup").args(args).output().unwrap()
}

#[track_caller]
fn done(output: &Output) -> String {
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}{error}");
    said
}

#[track_caller]
fn arrives(receiver: &Receiver, id: &str) {
    wait_for(id, || receiver.times().get(id).copied());
}

/// A backup of a cluster with one task, and the folder it is in.
fn small() -> (Cluster, PathBuf) {
    let cluster = Cluster::new(1).fast().start();
    let mut client = cluster.client(1);
    let one = task("one", now_ms() + 3_600_000, "http://127.0.0.1:9/");
    submit_surely(&mut client, &one);
    let file = cluster.root().join("backup");
    let server = format!("http://{}", cluster.nodes[0].http);
    done(&backup(&[
        "save",
        file.to_str().unwrap(),
        "--server",
        &server,
    ]));
    (cluster, file)
}

#[test]
fn a_backup_begins_a_cluster_in_which_nothing_runs_until_it_may() {
    moves_to_another_cluster(0);
}

#[test]
#[ignore = "takes minutes: `just backup`"]
fn so_does_one_of_a_million_tasks_under_load() {
    moves_to_another_cluster(1_000_000);
}

/// Waiting tasks of another application, in batches.
fn fill(cluster: &Cluster, far: u64) {
    const BATCH: u64 = 20_000;
    for begin in (0..far).step_by(BATCH as usize) {
        let tasks = (begin..far.min(begin + BATCH)).map(|n| {
            let due = now_ms() + 86_400_000 + n;
            let mut far = task(&format!("far-{n}"), due, "http://127.0.0.1:9/");
            far["app"] = "far".into();
            far
        });
        spread(cluster.clients(), &tasks.collect::<Vec<_>>());
    }
}

/// Submits 200 tasks a second, for later, until told to stop; how many were acknowledged.
fn load(mut client: Client, acknowledged: &AtomicU64, stop: &AtomicBool) {
    let begun = now_ms();
    for n in 0.. {
        if stop.load(SeqCst) {
            return;
        }
        let mut one = task(
            &format!("load-{n}"),
            now_ms() + 86_400_000,
            "http://127.0.0.1:9/",
        );
        one["app"] = "load".into();
        submit_surely(&mut client, &one);
        acknowledged.fetch_add(1, SeqCst);
        crate::support::pass_until(begun + n * 5);
    }
}

/// The same server, behind a line on which each request takes a third of a second.
fn slow(server: &str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, server) = (listener.local_addr().unwrap(), server.to_owned());
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(&server).unwrap();
            let (mut answers, mut to_client) =
                (server.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut answers, &mut to_client));
            std::thread::spawn(move || {
                let (mut client, mut server, mut piece) = (client, server, [0; 1 << 16]);
                while let Ok(length @ 1..) = client.read(&mut piece) {
                    crate::support::pass_until(now_ms() + 333);
                    if server.write_all(&piece[..length]).is_err() {
                        return;
                    }
                }
            });
        }
    });
    address
}

fn moves_to_another_cluster(far: u64) {
    const WAITING: u64 = 40;
    let receiver = Receiver::start();
    let url = &receiver.url;
    let mut old = Cluster::new(3).fast().start();
    submit_surely(&mut old.client(1), &task("called", now_ms(), url));
    arrives(&receiver, "called");
    create(
        &mut old.client(1),
        &definition("test.tick", "1s", url, json!({})),
    );
    fill(&old, far);
    let due = now_ms() + 4_000 + far / 20;
    let tasks: Vec<_> = (0..WAITING)
        .map(|n| task(&format!("due-{n}"), due + n, url))
        .collect();
    spread(old.clients(), &tasks);
    let later = task("later", due + 3_600_000, url);
    submit_surely(&mut old.client(2), &later);

    let file = old.root().join("backup");
    let file = file.to_str().unwrap();
    let follower = (1..=3).find(|id| Some(*id) != old.agreed_leader()).unwrap();
    let server = format!("http://{}", old.node(follower).http);
    let (acknowledged, stop) = (AtomicU64::new(0), AtomicBool::new(false));
    let known = std::thread::scope(|scope| {
        scope.spawn(|| load(old.client(3), &acknowledged, &stop));
        wait_for("load", || (acknowledged.load(SeqCst) > 10).then_some(()));
        let known = acknowledged.load(SeqCst);
        let saved = backup(&["save", file, "--server", &server]);
        stop.store(true, SeqCst);
        done(&saved);
        known
    });
    assert!(now_ms() < due, "saved too late for this test");
    done(&backup(&["check", file, "--deep"]));
    let before = list(&mut old.client(1), "");
    old.nodes.iter_mut().for_each(Node::kill);
    let called = receiver.arrivals().len();
    crate::support::pass_until(due + WAITING);

    let mut new = Cluster::new(0);
    let mut first = Node::new(new.root(), 7);
    let dir = first.dir.to_str().unwrap().to_owned();
    let told = done(&backup(&[
        "restore", file, "--dir", &dir, "--id", "7", "--json",
    ]));
    let told: Value = serde_json::from_str(&told).unwrap();
    assert!(
        told["overdue"][0]["tasks"].as_u64() >= Some(WAITING),
        "{told}"
    );
    assert_eq!(told["missed"][0]["schedule"], "test.tick", "{told}");
    first.env = vec![("HOROLOG_RAFT_TIMING".into(), "fast".into())];
    first.start();
    for id in 1..=2 {
        let mut node = Node::new(new.root(), id);
        node.args = vec!["--join".into(), first.peer.to_string()];
        node.env = first.env.clone();
        node.start();
        new.nodes.push(node);
    }
    new.nodes.push(first);
    wait_for("nodes that have it all", || new.agreed_leader());
    new.wait_ready();

    // What is due falls due, and is not called.
    let mut client = new.client(7);
    wait_for("what is overdue", || {
        (stages(&mut client).get("triggered") >= Some(&WAITING)).then_some(())
    });
    let after = list(&mut client, "");
    assert!(
        before
            .keys()
            .filter(|id| !id.starts_with("tick"))
            .all(|id| after.contains_key(id))
    );
    assert_eq!(after["called"]["stage"], "done");
    let scheduled = |client: &mut Client, app| {
        let stages = stages_of(client, app);
        stages.get("scheduled").copied().unwrap_or_default()
    };
    assert_eq!(scheduled(&mut client, "far"), far);
    assert!(scheduled(&mut client, "load") >= known);
    let mut other = task("other", now_ms(), url);
    other["app"] = "other".into();
    submit_surely(&mut client, &other);
    arrives(&receiver, "other");
    assert_eq!(
        receiver.arrivals().len(),
        called + 1,
        "only the one of another application"
    );

    let server = format!("http://{}", slow(&new.nodes[0].http.to_string()));
    let said = done(&backup(&["resume", "--pace", "100/s", "--server", &server]));
    assert!(said.contains("test runs again, with 1 schedules"), "{said}");
    wait_for("every overdue task", || {
        let times = receiver.times();
        (0..WAITING)
            .all(|n| times.contains_key(&format!("due-{n}")))
            .then_some(())
    });
    let due = receiver
        .arrivals()
        .into_iter()
        .filter(|a| a.id.starts_with("due-"));
    let mut due: Vec<_> = due.collect();
    assert_eq!(due.len() as u64, WAITING, "each once");
    due.sort_by_key(|arrival| arrival.at_us);
    let took = due[due.len() - 1].at_us - due[0].at_us;
    assert!(
        took >= (WAITING - 1) * 9_000,
        "at the pace that was said: {took} µs"
    );
    let old_fences = receiver
        .arrivals()
        .into_iter()
        .take(called)
        .map(|a| a.fence);
    let highest = old_fences.max().unwrap();
    assert!(
        due.iter().all(|a| a.fence > highest),
        "the old cluster can be told apart"
    );
    assert_eq!(read(&mut client, "later").json()["stage"], "scheduled");
    wait_for("its schedule", || {
        let again = receiver.arrivals().into_iter().skip(called);
        again
            .filter(|a| a.id.starts_with("tick"))
            .count()
            .checked_sub(1)
    });
    assert_same_state(&new);
}

#[test]
fn what_is_overdue_can_be_left_out() {
    let receiver = Receiver::start();
    let (mut old, file) = small();
    let due = now_ms() + 500;
    submit_surely(&mut old.client(1), &task("due", due, "http://127.0.0.1:9/"));
    let server = format!("http://{}", old.nodes[0].http);
    let file = file.to_str().unwrap();
    done(&backup(&["save", file, "--server", &server]));
    old.node(1).kill();
    crate::support::pass_until(due);
    let mut new = Cluster::new(1).fast();
    let dir = new.nodes[0].dir.to_str().unwrap().to_owned();
    let said = done(&backup(&["restore", file, "--dir", &dir]));
    assert!(said.contains("due since then"), "{said}");
    new = new.start();
    let server = format!("http://{}", new.nodes[0].http);
    let refused = backup(&["resume", "nobody", "--server", &server]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("nobody is not one of those"));
    done(&backup(&[
        "resume",
        APP,
        "--overdue",
        "skip",
        "--server",
        &server,
    ]));
    let mut client = new.client(1);
    assert_eq!(read(&mut client, "due").json()["stage"], "cancelled");
    submit_surely(&mut client, &task("new", now_ms(), &receiver.url));
    arrives(&receiver, "new");
}

#[test]
fn a_node_that_is_told_where_makes_them_by_itself() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("backups");
    let cluster = Cluster::new(1).set("HOROLOG_BACKUP_DIR", dir.display());
    let cluster = cluster.start();
    let file = wait_for("a backup", || {
        let names = fs::read_dir(&dir).ok()?.map(|entry| entry.unwrap().path());
        names
            .into_iter()
            .find(|path| path.extension().is_some_and(|end| end == "backup"))
    });
    done(&backup(&["check", file.to_str().unwrap(), "--deep"]));
    let mut client = cluster.client(1);
    assert_eq!(metric(&mut client, "horolog_backup_overdue"), 0);
    assert!(metric(&mut client, "horolog_backup_last_seconds") + 60 > now_ms() / 1_000);
}

#[test]
fn half_a_backup_is_none() {
    let (cluster, file) = small();
    let whole = fs::read(&file).unwrap();
    let (root, name) = (cluster.root(), |path: &Path| {
        path.to_str().unwrap().to_owned()
    });
    let bad = root.join("bad");
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 1;
    for (bytes, why) in [
        (&whole[..whole.len() - 8], "its end is missing"),
        (&whole[..whole.len() / 2], "its end is missing"),
        (&flipped[..], "is damaged"),
        (&b"something else"[..], "no backup of horolog"),
    ] {
        fs::write(&bad, bytes).unwrap();
        let dir = root.join("restored");
        for args in [
            &["check", &name(&bad)][..],
            &["restore", &name(&bad), "--dir", &name(&dir)],
        ] {
            let output = backup(args);
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(
                !output.status.success() && said.contains(why),
                "{args:?}: {said}"
            );
        }
        assert!(!dir.exists());
    }

    // A server that is gone in the middle of it: the backup from before stays.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    let half = whole[..whole.len() / 2].to_vec();
    let served = std::thread::spawn(move || {
        let (mut connection, _) = listener.accept().unwrap();
        let mut request = [0; 1_024];
        assert!(connection.read(&mut request).unwrap() > 0);
        connection
            .write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n")
            .unwrap();
        connection.write_all(&half).unwrap();
    });
    let output = backup(&["save", &name(&file), "--server", &server]);
    served.join().unwrap();
    assert!(!output.status.success());
    assert_eq!(fs::read(&file).unwrap(), whole);
    assert!(!root.join("backup.part").exists());
}

#[test]
fn a_restore_that_is_killed_can_be_repeated() {
    let (mut cluster, file) = small();
    let whole = fs::read(&file).unwrap();
    let dir = cluster.root().join("restored");
    let dir = dir.to_str().unwrap().to_owned();
    let mut command = binary();
    command.args(["backup", "restore", "-", "--dir", &dir]);
    let mut half = command.stdin(Stdio::piped()).spawn().unwrap();
    let mut input = half.stdin.take().unwrap();
    input.write_all(&whole[..whole.len() - 8]).unwrap();
    input.flush().unwrap();
    wait_for("a store that is begun", || {
        Path::new(&format!("{dir}.restoring/state/state.redb"))
            .exists()
            .then_some(())
    });
    half.kill().unwrap();
    half.wait().unwrap();
    assert!(!Path::new(&dir).exists());
    done(&backup(&["restore", file.to_str().unwrap(), "--dir", &dir]));
    let again = backup(&["restore", file.to_str().unwrap(), "--dir", &dir]);
    let said = String::from_utf8_lossy(&again.stderr).into_owned();
    assert!(said.contains("has something in it"), "{said}");

    cluster.node(1).kill();
    cluster.node(1).dir = dir.into();
    cluster.node(1).start();
    cluster.wait_ready();
    assert_eq!(
        read(&mut cluster.client(1), "one").json()["stage"],
        "scheduled"
    );
}
