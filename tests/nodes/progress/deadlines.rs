//! What happens when a wait reaches its deadline.

use serde_json::json;
use std::io::{Read, Write};
use std::net::TcpListener;

use super::disk::Disk;
use super::{BROKEN, HEALTHY};
use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::node_process::cli;
use crate::support::ports::closed_url;
use crate::support::task_helpers::{submit_until_acked, task};
use crate::support::{deadline, now_ms, wait_for};

const DAY_MS: u64 = 86_400_000;

fn write(cluster: &Cluster, node: u64) {
    submit_until_acked(
        &mut cluster.client(node),
        &task("later", now_ms() + DAY_MS, closed_url()),
    );
}

#[test]
fn connection_to_a_silent_peer_is_given_up() {
    let mut cluster = Cluster::new(2);
    let silent = TcpListener::bind(cluster.node(2).peer).unwrap();
    silent.set_nonblocking(true).unwrap();
    cluster.node(1).start();
    for _ in 0..2 {
        let (mut connection, _) = wait_for("a connection", || silent.accept().ok());
        connection.set_read_timeout(Some(deadline())).unwrap();
        let hello = connection
            .read_to_end(&mut Vec::new())
            .expect("the node closes the connection");
        assert!(hello > 0);
    }
}

#[test]
fn graceful_stops_log_no_error() {
    let mut cluster = Cluster::new(3).start();
    write(&cluster, 1);
    for node in &mut cluster.nodes {
        assert!(node.terminate().success());
        assert!(!node.logs().contains("raft stopped"), "{}", node.logs());
    }
}

#[test]
#[ignore = "waits for the stop deadlines"]
fn soak_node_with_a_hung_log_stops() {
    let mut cluster = Cluster::new(3);
    let disk = Disk::attach(&mut cluster, &[BROKEN]);
    let mut cluster = cluster.start();
    disk.delay(DAY_MS);
    write(&cluster, HEALTHY[0]);
    wait_for("a hung write", || disk.has_delayed().then_some(()));
    let node = cluster.node(BROKEN);
    node.terminate();
    assert!(
        node.logs().contains("the log did not stop in time"),
        "{}",
        node.logs()
    );
}

#[test]
#[ignore = "waits for the deadline of a job"]
fn soak_request_for_a_hung_checkpoint_ends() {
    let mut cluster = Cluster::new(1).set("SYNC_DELAY_PATH", "state.redb");
    let disk = Disk::attach(&mut cluster, &[1]);
    let mut cluster = cluster.start();
    disk.delay(DAY_MS);
    write(&cluster, 1);
    let mut client = Client::with_timeout(cluster.node(1).http, deadline() * 4);
    client
        .post("/v1/lifecycle/checkpoint", &json!({}))
        .unwrap()
        .expect(504);
    assert!(
        cluster
            .node(1)
            .logs()
            .contains("a checkpoint has been running for")
    );
}

#[test]
#[ignore = "waits for the deadline of a download"]
fn soak_backup_download_that_stops_leaves_no_file() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", server.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut connection, _) = server.accept()?;
        connection.read_exact(&mut [0])?;
        connection.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n")?;
        connection.read_to_end(&mut Vec::new())
    });
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("today.backup");
    let output = cli(
        &["backup", "save", file.to_str().unwrap(), "--server", &url],
        &[],
    );
    assert_eq!(output.code, Some(1), "{output:?}");
    assert!(
        output.stderr.contains("stopped sending the backup"),
        "{output:?}"
    );
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}
