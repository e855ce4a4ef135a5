//! A request that one node cannot send is sent by another, and spends no retry.

use serde_json::{Value, json};

use super::fault::{Fault, Injector, limit_descriptors};
use super::network::{DIALLED, Network};
use super::trial::Role;
use super::workload::incompressible;
use super::{BROKEN, HEALTHY, wait_balanced};
use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::{Receiver, Reply};
use crate::support::task_helpers::{APP, metric, submit_all, task};
use crate::support::{now_ms, wait_for};

/// Enough tasks for every node to own some.
const TASKS: u64 = 24;

/// Runs [`TASKS`] large tasks with one attempt each, and returns how many tasks are dead afterwards.
fn run(cluster: &Cluster, name: &str, url: impl Fn(u64) -> String, placement: Value) -> u64 {
    let build = |n| {
        let mut task = task(&format!("{name}-{n}"), now_ms(), &url(n));
        task["retry"] = json!({ "attempts": 1 });
        task["placement"] = placement.clone();
        task["target"]["http"]["body"] = json!({ "data": incompressible(name).repeat(10) });
        task
    };
    let client = &mut cluster.client(HEALTHY[0]);
    submit_all(client, &Vec::from_iter((0..TASKS).map(build)));
    wait_for("the tasks to finish", || {
        // A local read could be from before the submit.
        let stats = client.get(&format!("/v1/stats?app={APP}")).ok()?.json();
        let mut stages = stats["tasks"].as_object()?.clone();
        stages.remove("done");
        let dead = stages.remove("dead")?.as_u64()?;
        stages.values().all(|count| *count == 0).then_some(dead)
    })
}

/// Filters the packets to the receiver while connections to it are pooled.
fn assert_dead_after_filter(packets: &str, verdict: &str, placement: &str, dead: u64) {
    let mut cluster = Cluster::new(3).set("HOROLOG_CALLBACKS_BREAKER_CALLS", 1_000);
    let Some(network) = Network::enter() else {
        return;
    };
    network.mark(cluster.node(BROKEN));
    let receiver = Receiver::start();
    let cluster = cluster.start();
    wait_balanced(&cluster);
    let url = |_| receiver.url.clone();
    assert_eq!(run(&cluster, "before", url, json!(placement)), 0);
    network.filter(
        &format!("{packets} tcp dport {}", receiver.address.port()),
        verdict,
    );
    assert_eq!(run(&cluster, "after", url, json!(placement)), dead);
    assert!(network.has_filtered());
}

#[test]
fn reset_by_a_firewall_spends_no_retry() {
    // Let bare acknowledgements pass, so that it is a request that gets the reset.
    let packets = format!("{DIALLED} tcp flags != ack");
    assert_dead_after_filter(&packets, "reject with tcp reset", "owner", 0);
}

#[test]
fn icmp_rejection_spends_no_retry() {
    assert_dead_after_filter(DIALLED, "reject", "owner", 0);
}

#[test]
fn request_lost_on_behalf_of_another_node_spends_no_retry() {
    assert_dead_after_filter(&format!("{DIALLED} meta length > 1400"), "drop", "hash", 0);
}

#[test]
fn request_that_every_node_loses_is_not_repeated_forever() {
    assert_dead_after_filter("meta length > 1400", "drop", "round_robin", TASKS);
}

#[test]
fn only_nodes_with_the_label_stand_in() {
    let mut cluster = Cluster::new(3);
    Injector::attach(&mut cluster, &[Fault::StaleAllowList]).unwrap();
    for id in [BROKEN, HEALTHY[0]] {
        cluster
            .node(id)
            .env
            .push(("HOROLOG_NODE_LABELS".into(), "zone=a".into()));
    }
    let receiver = Receiver::start();
    let mut cluster = cluster.start();
    wait_balanced(&cluster);
    wait_for("all nodes to know the labels", || {
        let knows = |id| {
            cluster.view(id)["nodes"]
                .to_string()
                .matches("zone")
                .count()
                == 2
        };
        (1..=3).all(knows).then_some(())
    });
    assert_eq!(
        run(
            &cluster,
            "zoned",
            |_| receiver.url.clone(),
            json!({ "label": "zone=a" })
        ),
        0
    );
    assert!(
        receiver
            .arrivals()
            .iter()
            .all(|arrival| arrival.node == HEALTHY[0])
    );
    wait_for("a warning with the cause", || {
        let logs = cluster.node(BROKEN).logs();
        let mut warnings = logs
            .lines()
            .filter(|line| line.contains("other nodes send its requests"));
        warnings
            .any(|line| line.contains("callbacks.allow"))
            .then_some(())
    });
}

#[test]
fn node_that_waits_for_an_access_token_has_others_deliver() {
    let mut cluster = Cluster::new(3);
    let Some(network) = Network::enter() else {
        return;
    };
    network.mark(cluster.node(BROKEN));
    let receiver = Receiver::start();
    let provider = Receiver::start();
    network.filter(
        &format!("{DIALLED} tcp dport {}", provider.address.port()),
        "drop",
    );
    let token = br#"{"access_token":"token-1","token_type":"Bearer"}"#;
    let token_url = provider.on("/token", |_| Reply::Body(200, token.to_vec()));
    let mut cluster = cluster.start();
    wait_balanced(&cluster);
    let url = |n| receiver.url(&format!("/{n}/"));
    for n in 0..TASKS {
        let client = json!({ "token_url": token_url, "client_id": "a", "client_secret": "s3cret" });
        let endpoint = json!({ "url": url(n), "credentials": { "oauth2": client } });
        let path = format!("/v1/apps/{APP}/endpoints/api-{n}");
        wait_for("the feature level of endpoints", || {
            cluster
                .node(HEALTHY[0])
                .send("PUT", &path, &[], &endpoint)
                .is_ok()
                .then_some(())
        });
    }
    assert_eq!(run(&cluster, "oauth", url, json!("owner")), 0);
    wait_for("the warning", || {
        cluster
            .node(BROKEN)
            .logs()
            .contains("other nodes send its requests")
            .then_some(())
    });
}

/// Takes a node's descriptors before it has ever handed an attempt to a peer, so that it lacks the
/// connection for that.
fn assert_others_deliver_without_descriptors(role: Role) {
    let (before, receiver) = (Receiver::start(), Receiver::start());
    let mut cluster = Cluster::new(3).start();
    role.assign(&cluster);
    assert_eq!(
        run(&cluster, "before", |_| before.url.clone(), json!("owner")),
        0
    );
    let mut scraper = cluster.client(BROKEN);
    assert!(metric(&mut scraper, "process_open_fds") > 3);

    limit_descriptors(cluster.node(BROKEN), Some(3));
    assert!(metric(&mut scraper, "process_open_fds") >= metric(&mut scraper, "process_max_fds"));
    for placement in ["owner", "leader", "round_robin"] {
        let url = |_| receiver.url.clone();
        assert_eq!(
            run(&cluster, placement, url, json!(placement)),
            0,
            "{placement}"
        );
    }
    assert!(
        receiver
            .arrivals()
            .iter()
            .all(|arrival| arrival.node != BROKEN)
    );
    wait_for("a peer to report the cause", || {
        let view = cluster.view(HEALTHY[0]).to_string();
        view.contains("out of file descriptors").then_some(())
    });

    limit_descriptors(cluster.node(BROKEN), None);
    wait_balanced(&cluster);
}

#[test]
fn leader_without_descriptors_has_others_deliver() {
    assert_others_deliver_without_descriptors(Role::Leader);
}

#[test]
fn follower_without_descriptors_has_others_deliver() {
    assert_others_deliver_without_descriptors(Role::Follower);
}
