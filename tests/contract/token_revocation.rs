//! Requests and streams end when their credential becomes invalid.

use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Instant;

use super::token_client::{Caller, SETTINGS, queue_task};
use crate::support::cluster::Cluster;
use crate::support::http_client::read;
use crate::support::libfaketime::{faketime, set_fake_clock};
use crate::support::node_process::Node;
use crate::support::{deadline, wait_for};

const FEED: &str = "GET /v1/feed?payload=true";
/// The id of a task that is submitted after an API token is revoked. It must never appear in a
/// response to the revoked token.
const SECRET: &str = "after-revocation";

/// Reads until `marker` has arrived or the connection is closed.
fn read_until(stream: &mut TcpStream, marker: &str) -> String {
    let mut text = String::new();
    let mut buffer = vec![0; 1 << 20];
    let start = Instant::now();
    while !text.contains(marker) {
        assert!(start.elapsed() < deadline(), "the stream is still open");
        match stream.read(&mut buffer) {
            Ok(0) => break,
            Ok(count) => text += &String::from_utf8_lossy(&buffer[..count]),
            Err(error) if error.kind() == ErrorKind::ConnectionReset => break,
            Err(error) => panic!("the stream is still open: {error}"),
        }
    }
    text
}

#[track_caller]
fn assert_receives(stream: &mut TcpStream, marker: &str) {
    let text = read_until(stream, marker);
    assert!(text.contains(marker), "no {marker} in {text}");
}

#[track_caller]
fn assert_ends(mut stream: TcpStream) {
    let rest = read_until(&mut stream, SECRET);
    assert!(!rest.contains(SECRET), "leaked: {rest}");
}

fn follow(caller: &Caller, route: &str) -> TcpStream {
    let mut stream = caller.start(route, &Value::Null);
    assert_receives(&mut stream, "bookmark");
    stream
}

fn submit_secret(admin: &Caller) {
    admin
        .send("POST /v1/tasks", &queue_task("shop", SECRET, "mail"))
        .expect(201);
}

fn configured(nodes: u64) -> Cluster {
    SETTINGS
        .iter()
        .fold(Cluster::new(nodes), |cluster, (name, value)| {
            cluster.set(name, value)
        })
}

fn start(mut cluster: Cluster) -> Cluster {
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(Node::wait_ready);
    cluster
}

/// Returns a client that sends `caller`'s API token to `node`, after waiting for the token to be
/// replicated there.
fn on_node(caller: &Caller, node: &Node) -> Caller {
    let caller = Caller::new(node, &caller.token);
    wait_for("the token to replicate", || {
        caller.call("GET /v1/me").is_ok().then_some(())
    });
    caller
}

#[test]
fn removing_a_token_ends_its_streams_and_polls_on_every_node() {
    let cluster = start(configured(3));
    let admin = Caller::admin(&cluster.nodes[0]);
    let token = admin.create_token("ci", "manage", &[]);
    let session = token.create_session();
    // Use long worker leases. If the long poll with the revoked token wrongly receives a task, the
    // task then stays leased until the test ends.
    admin
        .send("PUT /v1/queues/mail", &json!({ "lease": "10m" }))
        .expect(200);
    let bystander = admin.create_token("other", "read", &[]);
    let mut unaffected = follow(&on_node(&bystander, &cluster.nodes[1]), FEED);
    let mut streams = Vec::new();
    let mut polls = Vec::new();
    for node in &cluster.nodes {
        let token = on_node(&token, node);
        let session = on_node(&session, node);
        streams.push(follow(&token, FEED));
        streams.push(follow(&session, "GET /ui/events/stream"));
        let poll = json!({ "worker": node.id.to_string(), "queues": ["mail"], "wait": "30s" });
        polls.push(token.start("POST /v1/leases", &poll));
    }
    wait_for("three long polls", || {
        (admin.call("GET /v1/queues/mail").json()["waiting_workers"] == 3).then_some(())
    });

    admin.call("DELETE /v1/tokens/ci").expect(200);
    submit_secret(&admin);

    streams.into_iter().for_each(assert_ends);
    for mut poll in polls {
        read(&mut poll).unwrap().problem(401);
    }
    assert_receives(&mut unaffected, SECRET);
    let poll = json!({ "worker": "next", "queues": ["mail"], "wait": "30s" });
    assert_eq!(
        admin.send("POST /v1/leases", &poll).json()["tasks"][0]["id"],
        SECRET
    );
}

#[test]
fn lagging_node_forwards_no_write_of_a_removed_token() {
    let cluster = start(configured(3));
    let leader = wait_for("a leader", || {
        Caller::admin(&cluster.nodes[0])
            .call("GET /v1/cluster")
            .json()["leader"]
            .as_u64()
    }) as usize;
    let admin = Caller::admin(&cluster.nodes[leader - 1]);
    let follower = &cluster.nodes[leader % 3];
    let token = on_node(&admin.create_token("ci", "manage", &[]), follower);

    follower.pause();
    admin.call("DELETE /v1/tokens/ci").expect(200);
    let mut write = token.start("POST /v1/tasks", &queue_task("shop", "late", "mail"));
    follower.resume();

    let response = read(&mut write).unwrap();
    assert!([401, 503].contains(&response.status), "{}", response.text());
}

#[test]
fn replacing_a_token_ends_its_uploads_and_waits() {
    let node = Node::single(&SETTINGS);
    let admin = Caller::admin(&node);
    let token = admin.create_token("ci", "manage", &[]);
    let mut first = queue_task("shop", "first", "mail");
    first["delay"] = "1h".into();
    let first = format!("{first}\n");
    let second = format!("{}\n", queue_task("shop", "second", "mail"));
    let mut single = token.start_upload("POST /v1/tasks", "", second.len());
    let mut batch = token.start_upload("POST /v1/tasks/batch", &first, first.len() + second.len());
    assert_receives(&mut batch, r#""status":201"#);
    let mut wait = token.start("POST /v1/tasks/shop/first/run?wait=1m", &json!({}));
    wait_for("the task to be ready", || {
        (admin.call("GET /v1/queues/mail").json()["ready"] == 1).then_some(())
    });

    admin.call("DELETE /v1/tokens/ci").expect(200);
    admin.create_token("ci", "manage", &[]);

    // The node may have closed these connections already.
    let _ = batch.write_all(second.as_bytes());
    let _ = single.write_all(second.as_bytes());
    assert_ends(batch);
    assert_ends(single);
    admin.call("GET /v1/tasks/shop/second").expect(404);
    read(&mut wait).unwrap().problem(401);
}

#[test]
fn submit_that_gets_401_was_not_stored() {
    let node = Node::single(&SETTINGS);
    let admin = Caller::admin(&node);
    for round in 0..10 {
        let token = admin.create_token("ci", "manage", &[]);
        let submit_until_refused = |caller: usize| {
            for n in 0.. {
                let id = format!("{round}-{caller}-{n}");
                let task = queue_task("shop", &id, "mail");
                let response = if caller.is_multiple_of(2) {
                    token.send("POST /v1/tasks", &task)
                } else {
                    let submits = json!({ "submits": [{ "task": task }] });
                    token.send("POST /v1/tasks/submits", &submits)
                };
                if response.status == 401 {
                    admin.call(&format!("GET /v1/tasks/shop/{id}")).expect(404);
                    return;
                }
                assert!(response.is_ok() || response.status == 504);
            }
        };
        std::thread::scope(|threads| {
            for caller in 0..8 {
                threads.spawn(move || submit_until_refused(caller));
            }
            let submitted = format!("GET /v1/tasks/shop/{round}-7-1");
            wait_for("submits", || admin.call(&submitted).is_ok().then_some(()));
            admin.call("DELETE /v1/tokens/ci").expect(200);
        });
    }
}

#[test]
fn removing_a_token_aborts_its_backup_download() {
    let node = Node::single(&SETTINGS);
    let admin = Caller::admin(&node);
    let token = admin.create_token("backup", "operate", &[]);
    // Store more incompressible data than the socket buffers hold, so that the backup download is
    // still in progress when its token is deleted.
    let hashes = (0..14_000_u32).map(|n| blake3::hash(&n.to_le_bytes()).to_string());
    let payload: String = hashes.collect();
    for id in 0..16 {
        let mut task = queue_task("shop", &id.to_string(), "mail");
        task["target"]["payload"] = payload.as_str().into();
        admin.send("POST /v1/tasks", &task).expect(201);
    }
    let mut download = token.start("GET /v1/backup", &Value::Null);
    let mut status = [0; 12];
    download.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");

    // A request that deletes the very token it was authenticated with still gets a successful
    // response.
    token.call("DELETE /v1/tokens/backup").expect(200);

    let mut rest = Vec::new();
    download.read_to_end(&mut rest).unwrap();
    assert!(!rest.ends_with(b"\r\n0\r\n\r\n"), "the download completed");
}

#[test]
fn reloading_the_token_file_ends_streams_of_removed_values_only() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "old\nnew\n").unwrap();
    let node = Node::single(&[
        ("HOROLOG_API_TOKEN_FILE", file.path().to_str().unwrap()),
        ("HOROLOG_FEED_KEEP", "1h"),
    ]);
    let old = Caller::new(&node, "old");
    let new = Caller::new(&node, "new");
    let revoked = [follow(&old, FEED), follow(&old.create_session(), FEED)];
    let mut kept = follow(&new, FEED);

    fs::write(&file, "new\n").unwrap();
    node.signal(Signal::HUP);
    wait_for("the reload", || {
        (old.call("GET /v1/me").status == 401).then_some(())
    });
    submit_secret(&new);

    revoked.into_iter().for_each(assert_ends);
    assert_receives(&mut kept, SECRET);
}

#[test]
fn session_expiry_ends_its_streams() {
    let Some(library) = faketime() else { return };
    let mut cluster = configured(1);
    let clock = cluster.root().join("clock");
    let next = cluster.root().join("clock.next");
    fs::write(&clock, "+0h\n").unwrap();
    let settings = [
        ("FAKETIME_TIMESTAMP_FILE", clock.to_str().unwrap()),
        ("FAKETIME_CACHE_DURATION", "1"),
    ];
    set_fake_clock(cluster.node(1), &library, &settings);
    let cluster = start(cluster);
    let session = Caller::admin(&cluster.nodes[0]).create_session();
    let stream = follow(&session, FEED);

    fs::write(&next, "+13h\n").unwrap();
    fs::rename(&next, &clock).unwrap();

    assert_ends(stream);
    session.call("GET /v1/me").problem(401);
}

#[test]
fn session_cannot_extend_itself() {
    let node = Node::single(&SETTINGS);
    let first = Caller::admin(&node).call("POST /v1/sessions").json();
    wait_for("the clock to advance", || {
        (Caller::admin(&node).call("POST /v1/sessions").json()["until"] != first["until"])
            .then_some(())
    });
    let session = Caller::new(&node, first["session"].as_str().unwrap());
    let derived = session
        .create_session()
        .call("POST /v1/sessions")
        .expect(201);
    assert_eq!(derived.json()["until"], first["until"]);
}

#[test]
fn concurrent_requests_create_one_token_per_name() {
    let node = Node::single(&SETTINGS);
    let admin = Caller::admin(&node);
    let body = json!({ "name": "ci", "role": "read" });
    let requests = [(); 8].map(|()| admin.start("POST /v1/tokens", &body));
    let mut statuses = requests.map(|mut request| read(&mut request).unwrap().status);
    statuses.sort_unstable();
    assert_eq!(statuses, [201, 409, 409, 409, 409, 409, 409, 409]);
    let listed = admin.call("GET /v1/tokens").json();
    assert_eq!(listed["tokens"].as_array().unwrap().len(), 1);
}
