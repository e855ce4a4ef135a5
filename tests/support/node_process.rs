//! Runs the `horolog` binary, as a node process or as a CLI command.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::fs::{self, File};
use std::io::PipeWriter;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::Duration;
use tempfile::TempDir;

use super::child_process::{Process, SpawnGuarded};
use super::http_client::{self, Client, HttpResponse};
use super::ports::free_address;
use super::wait_for;

/// Environment variable that overrides the binary under test, for example with a fixed copy or a
/// build with a seeded bug.
pub const BINARY_VAR: &str = "TEST_BINARY";

/// The environment variable of the `raft.timing` setting.
pub const TIMING: &str = "HOROLOG_RAFT_TIMING";

/// Returns a command that runs the binary under test.
pub fn binary() -> Command {
    without_settings(Command::new(program()))
}

/// Returns the path of the binary under test.
pub fn program() -> PathBuf {
    let variables = [BINARY_VAR, "CARGO_BIN_EXE_horolog"];
    if let Some(path) = variables.into_iter().find_map(std::env::var_os) {
        return path.into();
    }

    // Older versions of cargo do not set their variable at run time. The test is in `deps`, which
    // is beside the binary.
    let test = std::env::current_exe().unwrap();
    test.parent().unwrap().with_file_name("horolog")
}

/// Removes inherited `HOROLOG_*` variables, so that the developer's environment does not configure
/// the command.
pub fn without_settings(mut command: Command) -> Command {
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("HOROLOG_") {
            command.env_remove(name);
        }
    }
    command
}

/// The exit code and output of a CLI command.
#[derive(Debug)]
pub struct CliOutput {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl CliOutput {
    #[track_caller]
    pub fn json(&self) -> Value {
        assert_eq!(self.code, Some(0), "{self:?}");
        serde_json::from_str(&self.stdout).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }
}

/// Runs `horolog` to completion.
pub fn cli(args: &[&str], env: &[(&str, &str)]) -> CliOutput {
    let output = binary()
        .args(args)
        .envs(env.iter().copied())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    CliOutput {
        code: output.status.code(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Returns the node shared by all tests that need no special settings. Its circuit breaker is
/// disabled: the shared receiver fails on purpose for many tests, and an open breaker would delay
/// the others.
pub fn shared() -> &'static Node {
    static SHARED: OnceLock<Node> = OnceLock::new();
    SHARED.get_or_init(|| Node::single(&[("HOROLOG_CALLBACKS_BREAKER_PERCENT", "0")]))
}

/// A node process. Dropping the value kills the process.
pub struct Node {
    pub id: u64,
    pub http: SocketAddr,
    pub peer: SocketAddr,
    pub dir: PathBuf,
    /// Extra arguments after `serve --id … --dir … --http … --peer …`.
    pub args: Vec<String>,
    pub env: Vec<(String, String)>,
    /// Overrides the binary under test, for example with another release.
    pub binary: Option<PathBuf>,
    /// If set, builds the command to run instead of `horolog serve`, such as a program that embeds
    /// a node as a library.
    pub embedded: Option<fn(&Node) -> Command>,
    /// The network namespace to run in, if not the test's own.
    pub net: Option<PathBuf>,
    /// The group id to run with, if not the test's own.
    pub group: Option<u32>,
    /// Receives standard error instead of the log file.
    pub stderr: Option<PipeWriter>,
    log: PathBuf,
    child: Option<Process>,
    /// The IP address that the API binds, if it differs from the one in `http`.
    listen: Option<IpAddr>,
    /// The temporary directory of a standalone node. `None` for a node in a `Cluster`, which owns
    /// the directory instead.
    root: Option<TempDir>,
}

impl Node {
    /// Configures a node with its data directory and log file under `root`, without starting it.
    pub fn new(root: &Path, id: u64) -> Node {
        Node {
            id,
            http: free_address(),
            peer: free_address(),
            dir: root.join(format!("node-{id}")),
            args: Vec::new(),
            // A busy machine can stop a process for a second, which would cause an election with the
            // default timing.
            env: vec![(TIMING.into(), "steady".into())],
            binary: None,
            embedded: None,
            net: None,
            group: None,
            stderr: None,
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
        // The shared node is never dropped, so make it exit when the test process closes its stdin.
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
        if self.uses_tls() {
            self.cli(&["cluster", "status"]).code == Some(0)
        } else {
            self.client().get("/readyz").is_ok_and(|a| a.is_ok())
        }
    }

    fn uses_tls(&self) -> bool {
        let tls = |name: &String| name == "HOROLOG_API_TLS_CERT";
        self.env.iter().any(|(name, _)| tls(name))
    }

    pub fn url(&self) -> String {
        let scheme = if self.uses_tls() { "https" } else { "http" };
        format!("{scheme}://{}", self.http)
    }

    pub fn get(&self, path: &str) -> HttpResponse {
        http_client::send(self.http, "GET", path, &[], b"")
    }

    pub fn delete(&self, path: &str) -> HttpResponse {
        http_client::send(self.http, "DELETE", path, &[], b"")
    }

    pub fn post(&self, path: &str, body: &Value) -> HttpResponse {
        self.send("POST", path, &[], body)
    }

    pub fn patch(&self, path: &str, body: &Value) -> HttpResponse {
        self.send("PATCH", path, &[], body)
    }

    pub fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &Value,
    ) -> HttpResponse {
        let mut all = vec![("content-type", "application/json")];
        all.extend_from_slice(headers);
        http_client::send(self.http, method, path, &all, body.to_string().as_bytes())
    }

    /// Runs a `horolog` command against this node, passing on its CA certificate if it has one.
    pub fn cli(&self, args: &[&str]) -> CliOutput {
        let url = self.url();
        let mut env = vec![("HOROLOG_SERVER", url.as_str())];
        let client = |name: &str| name == "HOROLOG_CA";
        let client_env = self.env.iter().filter(|(name, _)| client(name));
        env.extend(client_env.map(|(name, value)| (name.as_str(), value.as_str())));
        cli(args, &env)
    }

    pub fn client(&self) -> Client {
        Client::new(self.http)
    }

    /// Starts the process, with the same arguments each time.
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "node {} is already running", self.id);
        let mut command = self
            .embedded
            .map_or_else(|| self.serve(), |command| command(self));
        command
            .envs(self.env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stdout(self.open_log())
            .stderr(self.open_log());
        if let Some(pipe) = &self.stderr {
            command.stderr(pipe.try_clone().unwrap());
        }
        if let Some(group) = self.group {
            command.gid(group);
        }
        self.child = Some(command.spawn_guarded().unwrap());
    }

    /// Opens the node's log file for appending.
    pub fn open_log(&self) -> File {
        let log = File::options().create(true).append(true).open(&self.log);
        log.unwrap()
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
        // nsenter execs the program, so the child's PID is the node's.
        let mut command = without_settings(Command::new("nsenter"));
        command.arg(format!("--net={}", net.display())).arg(program);
        command
    }

    pub fn is_started(&self) -> bool {
        self.child.is_some()
    }

    /// Returns whether the process exists and is not a zombie.
    pub fn is_alive(&self) -> bool {
        let stat = match fs::read_to_string(format!("/proc/{}/stat", self.pid())) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return false,
            result => result.expect("cannot read the process's state"),
        };
        stat.rsplit_once(") ")
            .is_some_and(|(_, after)| !after.starts_with('Z'))
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the node is not running").id()
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.child.as_ref().unwrap()), signal).unwrap();
    }

    /// Sends SIGKILL and waits for the process to exit.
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

    /// Sends SIGSTOP.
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

    /// Sends SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends SIGTERM and returns the exit status.
    #[track_caller]
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait_exit()
    }

    /// Waits for the process to exit.
    #[track_caller]
    pub fn wait_exit(&mut self) -> ExitStatus {
        let id = self.id;
        let child = self.child.as_mut().unwrap();
        let status = wait_for(&format!("node {id} to exit"), || child.try_wait().unwrap());
        self.child = None;
        status
    }

    /// Deletes the data directory.
    pub fn wipe(&self) {
        assert!(self.child.is_none());
        fs::remove_dir_all(&self.dir).unwrap();
    }

    /// Returns the node's stdout and stderr so far, across all restarts.
    pub fn logs(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the CPU time that the process has used.
    pub fn cpu_time(&self) -> Duration {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid())).unwrap();
        let after_name = stat.rsplit_once(')').unwrap().1;
        let fields: Vec<&str> = after_name.split_whitespace().collect();
        let ticks: u64 = fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap();
        Duration::from_millis(ticks * 10) // Linux always reports these times in 10 ms ticks.
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may already have exited.
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            let logs = self.logs();
            let lines: Vec<&str> = logs.lines().collect();
            let tail = &lines[lines.len().saturating_sub(15)..];
            eprintln!(
                "--- last log lines of node {}:\n{}",
                self.id,
                tail.join("\n")
            );
            if let Some(root) = self.root.take() {
                eprintln!("--- its files are kept in {}", root.keep().display());
            }
        }
    }
}
