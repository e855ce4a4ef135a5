//! Tests that the status, the console and the metrics say why a node or a cluster does no work.

use crate::support::cluster::Cluster;
use crate::support::node_process::Node;
use crate::support::ports::closed_url;
use crate::support::task_helpers::task;
use crate::support::{now_ms, wait_for};
use serde_json::json;

const OLDEST: &str = "horolog_oldest_runnable_task_age_seconds";

fn sample(node: &Node, series: &str) -> Option<f64> {
    let page = node.get("/metrics").text();
    page.lines()
        .find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
}

fn wait_for_problem(observer: &Node, id: u64, problem: &str) {
    let sentence = format!("ode {id} {problem}");
    wait_for(problem, || {
        let status = observer.cli(&["cluster", "status"]).stdout;
        let console = observer.get("/ui/cluster").text();
        (status.contains(&sentence) && console.contains(&sentence)).then_some(())
    });
}

#[test]
fn status_console_and_metrics_name_the_problem_of_a_node() {
    let mut cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    let follower = leader % 3 + 1;
    cluster.operate(leader, &["drain", &follower.to_string()]);
    wait_for_problem(cluster.node(leader), follower, "is drained");
    cluster.node(follower).kill();
    wait_for_problem(cluster.node(leader), follower, "does not respond");
    let series = format!(r#"horolog_node_impaired{{node="{follower}",reason="unreachable"}}"#);
    wait_for(&series, || {
        let leader = cluster.wait_ready();
        sample(cluster.node(leader), &series)
    });
}

#[test]
fn metrics_show_tasks_that_wait_for_a_leader_but_not_paused_ones() {
    let mut cluster = Cluster::new(3).start();
    let node = cluster.node(1);
    node.post("/v1/apps/paused/pause", &json!({})).expect(200);
    let mut paused = task("old", now_ms() - 3_600_000, closed_url());
    paused["app"] = json!("paused");
    node.post("/v1/tasks", &paused).expect(201);
    wait_for("no runnable task", || {
        sample(node, OLDEST).filter(|age| *age == 0.0)
    });
    assert_eq!(sample(node, "horolog_ready"), Some(1.0));
    for n in (1..30).rev() {
        node.post(
            "/v1/tasks",
            &task(&n.to_string(), now_ms() + n * 2_000, closed_url()),
        )
        .expect(201);
    }
    cluster.node(2).kill();
    cluster.node(3).kill();
    let node = cluster.node(1);
    wait_for("the reason", || {
        sample(node, r#"horolog_unready{reason="no_leader"}"#)
    });
    assert_eq!(sample(node, "horolog_ready"), Some(0.0));
    let age = wait_for("an overdue task", || {
        sample(node, OLDEST).filter(|age| *age > 1.0)
    });
    assert!(age < 3_600.0, "the paused task was counted");
}
