//! Follows the recovery procedures in `deploy/README.md` with real nodes, which get the arguments,
//! environment and files of the rendered Helm chart.

use serde_json::Value;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;

use super::helm_helpers::{Release, has_helm};
use crate::support::child_process::{Process, SpawnGuarded};
use crate::support::http_client::Client;
use crate::support::node_process::{binary, cli};
use crate::support::ports::free_address;
use crate::support::wait_for;

const TOKEN: &str = "a-token-for-the-chart-tests";
const PODS: [usize; 3] = [1, 2, 3];

struct Pod {
    http: SocketAddr,
    peer: SocketAddr,
    process: Option<Process>,
}

/// Stands in for a StatefulSet: each pod is a process with its own directory and loopback ports.
struct StatefulSet {
    pods: [Pod; 3],
    release: Release,
    root: tempfile::TempDir,
}

impl StatefulSet {
    fn new(values: &str) -> StatefulSet {
        StatefulSet {
            pods: PODS.map(|_| Pod {
                http: free_address(),
                peer: free_address(),
                process: None,
            }),
            release: Release::render("horolog", values).unwrap(),
            root: tempfile::tempdir().unwrap(),
        }
    }

    /// Changes the values. As in Kubernetes, running pods are not restarted.
    fn upgrade(&mut self, values: &str) {
        self.release = Release::render("horolog", values).unwrap();
    }

    fn path(&self, pod: usize, path: &str) -> PathBuf {
        self.root.path().join(format!("{pod}{path}"))
    }

    /// Expands an argument or a variable's value, and maps its paths and addresses to local ones.
    fn localize(&self, pod: usize, text: &str) -> String {
        let mut text = text
            .replace("$(POD_INDEX)", &pod.to_string())
            .replace("0.0.0.0:7400", &self.pods[pod - 1].http.to_string())
            .replace("0.0.0.0:7500", &self.pods[pod - 1].peer.to_string());
        for (number, other) in PODS.iter().zip(&self.pods) {
            let name = format!("horolog-{number}.horolog-nodes.default.svc:7500");
            text = text.replace(&name, &other.peer.to_string());
        }
        if text.starts_with('/') {
            self.path(pod, &text).display().to_string()
        } else {
            text
        }
    }

    /// Kills the pod's process, if any, and starts one from the current release.
    fn recreate(&mut self, pod: usize) {
        self.pods[pod - 1].process = None;
        let write = |path: &str, text: &str| {
            let path = self.path(pod, path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("/etc/horolog-secret/api-token", TOKEN);
        write(
            "/etc/horolog-secret/cluster-secret",
            "what-nodes-say-to-each-other",
        );
        let files = &self.release.object("ConfigMap")["data"];
        for (name, text) in files.as_object().unwrap() {
            write(&format!("/etc/horolog/{name}"), text.as_str().unwrap());
        }
        let container = &self.release.pod()["containers"][0];
        let mut command = binary();
        for arg in container["args"].as_array().unwrap() {
            command.arg(self.localize(pod, arg.as_str().unwrap()));
        }
        for variable in container["env"].as_array().unwrap() {
            let value = match &variable["value"] {
                Value::String(value) => self.localize(pod, value),
                _ if variable["valueFrom"]["fieldRef"].is_object() => pod.to_string(),
                _ => TOKEN.to_owned(),
            };
            command.env(variable["name"].as_str().unwrap(), value);
        }
        let log = File::create(self.path(pod, "/log")).unwrap();
        command.stdout(Stdio::null()).stderr(log);
        self.pods[pod - 1].process = Some(command.spawn_guarded().unwrap());
    }

    fn delete_volume(&mut self, pod: usize) {
        self.pods[pod - 1].process = None;
        fs::remove_dir_all(self.path(pod, "/data")).unwrap();
    }

    fn log(&self, pod: usize) -> String {
        fs::read_to_string(self.path(pod, "/log")).unwrap()
    }

    fn has_exited(&mut self, pod: usize) -> bool {
        let process = self.pods[pod - 1].process.as_mut().unwrap();
        process.try_wait().unwrap().is_some()
    }

    fn wait_ready(&mut self, pod: usize) {
        wait_for("a ready pod", || {
            assert!(!self.has_exited(pod), "{}", self.log(pod));
            let response = Client::new(self.pods[pod - 1].http).get("/readyz");
            response.ok().filter(|response| response.is_ok())
        });
    }

    /// Runs a CLI command against a pod, and repeats it until it succeeds.
    fn exec(&self, pod: usize, command: &str) -> String {
        let args = command.split(' ').map(|arg| self.localize(pod, arg));
        let args: Vec<String> = args.collect();
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        let server = format!("http://{}", self.pods[pod - 1].http);
        let env = [("HOROLOG_SERVER", &*server), ("HOROLOG_TOKEN", TOKEN)];
        wait_for(command, || {
            let output = cli(&args, &env);
            (output.code == Some(0)).then_some(output.stdout)
        })
    }

    fn start_with_task(&mut self) {
        PODS.into_iter().for_each(|pod| self.recreate(pod));
        PODS.into_iter().for_each(|pod| self.wait_ready(pod));
        self.exec(1, "task submit --app shop --id a --delay 1h --queue mail");
    }

    /// Checks that pods 2 and 3 form a quorum that has the task.
    fn assert_survives_loss_of_first_pod(&mut self) {
        // An added node is ready before it is promoted.
        wait_for("all nodes to vote", || {
            let status = self.exec(1, "cluster status --json");
            let status: Value = serde_json::from_str(&status).unwrap();
            let nodes = status["nodes"].as_array().unwrap();
            let voters = nodes.iter().filter(|node| node["role"] != "learner");
            (voters.count() == PODS.len()).then_some(())
        });
        self.pods[0].process = None;
        self.exec(2, "task cancel shop a");
    }
}

#[test]
fn pod_without_volume_rejoins_with_new_id() {
    if !has_helm() {
        return;
    }
    let mut set = StatefulSet::new("");
    set.start_with_task();
    set.delete_volume(2);
    set.recreate(2);
    wait_for("the old id to be rejected", || {
        set.has_exited(2).then_some(())
    });
    assert!(set.log(2).contains("must not vote"), "{}", set.log(2));

    set.upgrade("nodeIds: { 2: 102 }");
    set.delete_volume(2);
    set.recreate(2);
    set.exec(
        1,
        "cluster replace 2 102 horolog-2.horolog-nodes.default.svc:7500",
    );
    set.wait_ready(2);

    // The id is also added to a configuration that has its own `node` table.
    set.upgrade("nodeIds: { 2: 102 }\nconfig: \"[node] # all pods\\ntimeout = '1m'\"");
    for pod in PODS {
        set.recreate(pod);
        set.wait_ready(pod);
    }
    set.assert_survives_loss_of_first_pod();
}

#[test]
fn restored_pod_grows_into_cluster() {
    if !has_helm() {
        return;
    }
    let mut set = StatefulSet::new("");
    set.start_with_task();
    set.exec(1, "backup save /today.backup");
    PODS.into_iter().for_each(|pod| set.delete_volume(pod));

    set.upgrade("replicas: 1");
    set.exec(1, "backup restore /today.backup --dir /data/node");
    set.recreate(1);
    set.wait_ready(1);

    set.upgrade("");
    PODS.into_iter().for_each(|pod| set.recreate(pod));
    for pod in [2, 3] {
        let peer = format!("horolog-{pod}.horolog-nodes.default.svc:7500");
        set.exec(1, &format!("cluster add {pod} {peer}"));
        set.wait_ready(pod);
    }
    set.exec(1, "backup resume");
    set.assert_survives_loss_of_first_pod();
}
