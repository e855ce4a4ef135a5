//! One node: a process of the real binary, and what can be done to it.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::Duration;
use tempfile::TempDir;

use super::http::{self, Answer, Client};
use super::ports::free_address;
use super::process::{Process, SpawnGuarded};
use super::wait_for;

/// Another binary to test than the one that was built with the tests: a copy that stays as it is
/// while the tree goes on, or a build that is broken on purpose.
pub const BINARY: &str = "TEST_BINARY";

/// The binary under test.
pub fn binary() -> Command {
    without_settings(Command::new(program()))
}

/// The path of the binary under test.
pub fn program() -> PathBuf {
    std::env::var_os(BINARY).map_or_else(|| env!("CARGO_BIN_EXE_horolog").into(), PathBuf::from)
}

/// A command that no setting of this process's environment reaches.
pub fn without_settings(mut command: Command) -> Command {
    // Settings of whoever runs the tests are not settings of the nodes.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("HOROLOG_") {
            command.env_remove(name);
        }
    }
    command
}

/// How a command ended.
#[derive(Debug)]
pub struct Ran {
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
}

impl Ran {
    #[track_caller]
    pub fn json(&self) -> Value {
        assert_eq!(self.code, Some(0), "{self:?}");
        serde_json::from_str(&self.out).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }
}

/// Runs `horolog` to its end.
pub fn cli(words: &[&str], variables: &[(&str, &str)]) -> Ran {
    let output = binary()
        .args(words)
        .envs(variables.iter().copied())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    Ran {
        code: output.status.code(),
        out: String::from_utf8(output.stdout).unwrap(),
        err: String::from_utf8(output.stderr).unwrap(),
    }
}

/// The node that cases share when they need no settings of their own. They share a receiver, too,
/// which fails for many of them on purpose: its breaker would make the others wait.
pub fn shared() -> &'static Node {
    static SHARED: OnceLock<Node> = OnceLock::new();
    SHARED.get_or_init(|| Node::single(&[("HOROLOG_CALLBACKS_BREAKER_PERCENT", "0")]))
}

/// See the module. Dropping it kills the process.
pub struct Node {
    pub id: u64,
    pub http: SocketAddr,
    pub peer: SocketAddr,
    pub dir: PathBuf,
    /// What follows `serve --id … --dir … --http … --peer …`.
    pub args: Vec<String>,
    pub env: Vec<(String, String)>,
    /// The binary that it runs, if not the one under test: another version's.
    pub binary: Option<PathBuf>,
    /// Another program than the binary, with a node inside.
    pub embedded: Option<fn(&Node) -> Command>,
    /// The network namespace it runs in, if not this one.
    pub net: Option<PathBuf>,
    log: PathBuf,
    child: Option<Process>,
    /// The IP that the API binds, if not that of `http`.
    listen: Option<IpAddr>,
    /// The directory of a node that belongs to no `Cluster`.
    root: Option<TempDir>,
}

impl Node {
    /// A node that is not started yet, with its directory and its log under `root`.
    pub fn new(root: &Path, id: u64) -> Node {
        Node {
            id,
            http: free_address(),
            peer: free_address(),
            dir: root.join(format!("node-{id}")),
            args: Vec::new(),
            env: Vec::new(),
            binary: None,
            embedded: None,
            net: None,
            log: root.join(format!("node-{id}.log")),
            child: None,
            listen: None,
            root: None,
        }
    }

    /// Starts a single-node cluster with these environment variables and waits until it is ready.
    pub fn single(settings: &[(&str, &str)]) -> Node {
        Node::listening("127.0.0.1", settings)
    }

    /// Like [`Node::single`], with the API bound to `ip`.
    pub fn listening(ip: &str, settings: &[(&str, &str)]) -> Node {
        let root = TempDir::with_prefix("horolog-test-").unwrap();
        let mut node = Node::new(root.path(), 1);
        node.root = Some(root);
        node.listen = Some(ip.parse().unwrap());
        // The shared node is never dropped: this stops it when the tests exit.
        node.args.push("--stop-with-stdin".into());
        node.env.extend(
            settings
                .iter()
                .map(|&(name, value)| (name.into(), value.into())),
        );
        node.start();
        node.wait_ready();
        node
    }

    #[track_caller]
    pub fn wait_ready(&self) {
        wait_for(&format!("node {} to be ready", self.id), || {
            assert!(self.is_alive(), "node {} has exited", self.id);
            TcpStream::connect(self.http).ok()?;
            self.is_ready().then_some(())
        });
    }

    fn is_ready(&self) -> bool {
        match self.speaks_tls() {
            true => self.cli(&["cluster", "status"]).code == Some(0),
            false => self.client().get("/readyz").is_ok_and(|a| a.is_ok()),
        }
    }

    fn speaks_tls(&self) -> bool {
        let tls = |name: &String| name == "HOROLOG_API_TLS_CERT";
        self.env.iter().any(|(name, _)| tls(name))
    }

    pub fn url(&self) -> String {
        let scheme = if self.speaks_tls() { "https" } else { "http" };
        format!("{scheme}://{}", self.http)
    }

    pub fn get(&self, path: &str) -> Answer {
        http::send(self.http, "GET", path, &[], b"")
    }

    pub fn delete(&self, path: &str) -> Answer {
        http::send(self.http, "DELETE", path, &[], b"")
    }

    pub fn post(&self, path: &str, body: &Value) -> Answer {
        self.send("POST", path, &[], body)
    }

    pub fn patch(&self, path: &str, body: &Value) -> Answer {
        self.send("PATCH", path, &[], body)
    }

    pub fn send(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &Value) -> Answer {
        let mut all = vec![("content-type", "application/json")];
        all.extend_from_slice(headers);
        http::send(self.http, method, path, &all, body.to_string().as_bytes())
    }

    /// Runs `horolog` with these words against this node, with what clients are to know.
    pub fn cli(&self, words: &[&str]) -> Ran {
        let url = self.url();
        let mut variables = vec![("HOROLOG_SERVER", url.as_str())];
        let client = |name: &str| name == "HOROLOG_CA";
        let told = self.env.iter().filter(|(name, _)| client(name));
        variables.extend(told.map(|(name, value)| (name.as_str(), value.as_str())));
        cli(words, &variables)
    }

    pub fn client(&self) -> Client {
        Client::new(self.http)
    }

    /// Starts the process, with the same arguments each time.
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "node {} runs already", self.id);
        let log = File::options().create(true).append(true).open(&self.log);
        let log = log.unwrap();
        let child = self
            .embedded
            .map_or_else(|| self.serve(), |command| command(self))
            .envs(self.env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn_guarded();
        self.child = Some(child.unwrap());
    }

    fn serve(&self) -> Command {
        let http = SocketAddr::new(self.listen.unwrap_or(self.http.ip()), self.http.port());
        let mut command = self.program();
        command
            .args(["serve", "--id", &self.id.to_string()])
            .arg("--dir")
            .arg(&self.dir)
            .args(["--http", &http.to_string()])
            .args(["--peer", &self.peer.to_string()])
            .args(&self.args);
        command
    }

    fn program(&self) -> Command {
        let program = self.binary.clone().unwrap_or_else(program);
        let Some(net) = &self.net else {
            return without_settings(Command::new(program));
        };
        // It becomes the program: the process is the node's.
        let mut command = without_settings(Command::new("nsenter"));
        command.arg(format!("--net={}", net.display())).arg(program);
        command
    }

    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// Whether the process is there and no zombie.
    pub fn is_alive(&self) -> bool {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid())).unwrap_or_default();
        stat.rsplit_once(") ")
            .is_some_and(|(_, after)| !after.starts_with('Z'))
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the node runs").id()
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.child.as_ref().unwrap()), signal).unwrap();
    }

    /// `kill -9`; returns when the process is gone.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.reap();
    }

    /// Kills the node and returns its data directory.
    pub fn crash(&mut self) -> PathBuf {
        self.kill();
        self.dir.clone()
    }

    /// Kills the node, restarts it and waits until it is ready.
    pub fn crash_and_restart(&mut self) {
        self.kill();
        self.start();
        self.wait_ready();
    }

    /// Waits for a process that was killed.
    pub fn reap(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.wait().unwrap();
        }
    }

    /// SIGSTOP.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Sends SIGSTOP and waits until every thread has stopped.
    pub fn freeze(&self) {
        self.pause();
        let is_stopped = |thread: fs::DirEntry| {
            let stat = fs::read_to_string(thread.path().join("stat"));
            stat.ok().is_none_or(|stat| stat.contains(") T "))
        };
        wait_for("all threads to stop", || {
            let threads = fs::read_dir(format!("/proc/{}/task", self.pid())).unwrap();
            threads.flatten().all(is_stopped).then_some(())
        });
    }

    /// SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// SIGTERM; returns the exit status.
    #[track_caller]
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.exits()
    }

    /// Waits until the process ends by itself.
    #[track_caller]
    pub fn exits(&mut self) -> ExitStatus {
        let id = self.id;
        let child = self.child.as_mut().unwrap();
        let status = wait_for(&format!("the end of node {id}"), || {
            child.try_wait().unwrap()
        });
        self.child = None;
        status
    }

    /// Empties the data directory.
    pub fn wipe(&self) {
        assert!(self.child.is_none());
        fs::remove_dir_all(&self.dir).unwrap();
    }

    /// All that the node has said so far, over all its starts.
    pub fn said(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Processor time used so far.
    pub fn cpu(&self) -> Duration {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid())).unwrap();
        let after_name = stat.rsplit_once(')').unwrap().1;
        let fields: Vec<&str> = after_name.split_whitespace().collect();
        let ticks: u64 = fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap();
        Duration::from_millis(ticks * 10) // Linux counts hundredths of a second here, always.
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may have ended by itself; what matters is that it is gone.
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            let said = self.said();
            let lines: Vec<&str> = said.lines().collect();
            let tail = &lines[lines.len().saturating_sub(15)..];
            eprintln!(
                "--- the last words of node {}:\n{}",
                self.id,
                tail.join("\n")
            );
            if let Some(root) = self.root.take() {
                eprintln!("--- its files are kept in {}", root.keep().display());
            }
        }
    }
}
