//! Runs the commands of `docs/tutorial.md` in one shell, as a reader does, and checks the results
//! that the page promises.

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process};
use serde_json::Value;
use std::fs;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use tempfile::TempDir;

use super::dev_cluster::{DevCluster, port};
use super::doc_examples::{blocks, with_ports};
use crate::support::child_process::{Process, SpawnGuarded};
use crate::support::node_process::{program, without_settings};
use crate::support::{deadline, has_program, wait_for};

const PAGE: &str = include_str!("../../docs/tutorial.md");

/// Makes the shell exit at the first command that fails, including an HTTP error.
const PRELUDE: &str = r#"
set -Eo pipefail
trap 'echo "this failed: $BASH_COMMAND" >&2; exit 1' ERR
curl() { command curl -f "$@"; }
"#;

/// The reader's second terminal. Dropping it kills the shell and the nodes that it started.
struct Terminal {
    shell: Process,
    dir: TempDir,
    /// The page's shell blocks that have not run yet.
    steps: std::vec::IntoIter<String>,
}

impl Terminal {
    fn open(port: u16) -> Terminal {
        let dir = tempfile::tempdir().unwrap();
        let path = format!(
            "{}:{}",
            program().parent().unwrap().display(),
            std::env::var("PATH").unwrap()
        );
        let shell = without_settings(Command::new("bash"))
            .current_dir(&dir)
            .env("PATH", path)
            .env("HOROLOG_SERVER", format!("http://127.0.0.1:{port}"))
            .env("no_proxy", "*")
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn_guarded()
            .unwrap();
        let steps: Vec<String> = blocks(PAGE, "sh")
            .iter()
            .map(|block| with_ports(block, port))
            .collect();
        let mut terminal = Terminal {
            shell,
            dir,
            steps: steps.into_iter(),
        };
        terminal.run(PRELUDE);
        terminal
    }

    /// Runs the page's next block, which must contain `command`, and returns its output.
    #[track_caller]
    fn step(&mut self, command: &str) -> String {
        let block = self.steps.next().expect(command);
        assert!(block.contains(command), "expected `{command}` in {block}");
        self.run(&block)
    }

    /// Runs `script` in the shell, and returns its standard output.
    #[track_caller]
    fn run(&mut self, script: &str) -> String {
        let finished = self.dir.path().join(".finished");
        let stdin = self.shell.stdin.as_mut().unwrap();
        writeln!(stdin, "{{ {script}\n}} </dev/null >.stdout 2>.stderr").unwrap();
        writeln!(stdin, ": >.finished").unwrap();
        wait_for(script, || {
            let has_exited = self.shell.try_wait().unwrap().is_some();
            assert!(!has_exited, "{script}\n{}", self.read(".stderr"));
            fs::remove_file(&finished).ok()
        });
        self.read(".stdout")
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.path().join(file)).unwrap()
    }

    /// Waits until the shop's task `id` is in `stage`.
    #[track_caller]
    fn wait_for_stage(&mut self, id: &str, stage: &str) {
        let command = format!("horolog task get shop {id} --json || true");
        wait_for(&format!("{id} to be {stage}"), || {
            let task: Value = serde_json::from_str(&self.run(&command)).ok()?;
            (task["stage"] == stage).then_some(())
        });
    }

    /// Returns the HTTP status of a `GET` that trusts the tutorial's CA, or `000` without a response.
    fn status(&mut self, url: &str, token_file: &str) -> String {
        self.run(&format!(
            "command curl -s -o /dev/null -w '%{{http_code}}' --cacert certs/ca.pem \
             -H \"authorization: Bearer $(cat {token_file})\" '{url}' || true"
        ))
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.shell), Signal::KILL);
    }
}

/// Waits until the receiver of `horolog dev` prints a line that contains `request`.
#[track_caller]
fn wait_for_request(dev: &DevCluster, request: &str) {
    let mut lines = std::iter::from_fn(|| dev.lines.recv_timeout(deadline()).ok());
    assert!(lines.any(|line| line.contains(request)), "no {request}");
}

fn time_out_orders(terminal: &mut Terminal, dev: &DevCluster) {
    terminal.step("--id timeout-17");
    wait_for_request(dev, "POST /cancel-order  shop/timeout-17");
    terminal.wait_for_stage("timeout-17", "done");
    let explanation = terminal.step("task explain");
    let last_line = explanation.lines().last().unwrap();
    assert!(last_line.contains("HTTP 200"), "{explanation}");
    terminal.step("-X DELETE");
    terminal.wait_for_stage("timeout-18", "cancelled");
}

fn run_nightly_job(terminal: &mut Terminal, dev: &DevCluster) {
    terminal.step("schedule create");
    wait_for_request(dev, "POST /report  shop/nightly:run:");
    let history = terminal.run("horolog schedule fires shop.nightly");
    assert!(history.contains(" fired "), "{history}");
}

fn run_worker(terminal: &mut Terminal) {
    terminal.step("--queue mail");
    let output = terminal.step("/v1/leases/settle");
    assert!(output.contains("mail to ada@example.org"), "{output}");
    terminal.wait_for_stage("receipt-18", "done");
}

/// `api` is the address of node 1.
fn start_secured_cluster(terminal: &mut Terminal, api: &str) {
    terminal.step("cluster certs");
    terminal.step("horolog serve");
    let status = terminal.step("cluster status");
    assert_eq!(status.matches(" follower ").count(), 2, "{status}");
    terminal.step("token create");

    let tasks = |app: &str| format!("https://{api}/v1/tasks?app={app}");
    assert_eq!(terminal.status(&tasks("shop"), "shop-token"), "200");
    assert_eq!(terminal.status(&tasks("billing"), "shop-token"), "403");
    assert_eq!(terminal.status(&tasks("shop"), "/dev/null"), "401");
    let plaintext = format!("http://{api}/v1/tasks");
    assert_ne!(terminal.status(&plaintext, "admin-token"), "200");
    let keys = terminal.run("horolog app key list shop --json | jq '.keys[0].encrypted'");
    assert_eq!(keys, "true\n");
}

/// `api_port` is the port on which every node serves the API.
fn lose_leader(terminal: &mut Terminal, dev: &DevCluster, api_port: u16) {
    terminal.step("kill -9");
    wait_for_request(dev, "POST /cancel-order  shop/timeout-19");
    terminal.wait_for_stage("timeout-19", "done");
    terminal.step("horolog serve");
    let ready = format!("https://127.0.0.'$leader':{api_port}/readyz");
    wait_for("the old leader to catch up", || {
        (terminal.status(&ready, "/dev/null") == "200").then_some(())
    });
    let explanation = terminal.step("task explain");
    assert!(explanation.contains("HTTP 200"), "{explanation}");
}

fn stop_cluster(terminal: &mut Terminal) {
    terminal.step("kill ");
    terminal.run("wait");
    for node in 1..=3 {
        let pid = terminal.read(&format!("node-{node}.pid"));
        let pid = Pid::from_raw(pid.trim().parse().unwrap()).unwrap();
        assert!(test_kill_process(pid).is_err(), "node {node} still runs");
    }
}

#[test]
fn tutorial_works() {
    if !["curl", "jq", "openssl"].into_iter().all(has_program) {
        return;
    }
    let port = port();
    // The page uses port 7400 for `horolog dev`, and 7410 for the secured cluster.
    let api_port = port + 10;
    let dev = DevCluster::start(port, &[]);
    let mut terminal = Terminal::open(port);
    time_out_orders(&mut terminal, &dev);
    run_nightly_job(&mut terminal, &dev);
    run_worker(&mut terminal);
    start_secured_cluster(&mut terminal, &format!("127.0.0.1:{api_port}"));
    lose_leader(&mut terminal, &dev, api_port);
    stop_cluster(&mut terminal);
    assert_eq!(terminal.steps.next(), None, "every block has run");
}
