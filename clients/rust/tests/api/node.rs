//! Runs a node for one test: the binary in `HOROLOG_BIN`, or the checkout's debug build.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use horolog_client::Client;
use tempfile::TempDir;

/// A generous bound for anything that a test waits for.
pub const DEADLINE: Duration = Duration::from_secs(90);

pub struct Node {
    pub url: String,
    pub client: Client,
    _process: Process,
    _directory: TempDir,
}

/// Kills the process when it is dropped.
pub struct Process(pub Child);

impl Node {
    pub fn start() -> Self {
        let default = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/debug/horolog");
        let binary = std::env::var_os("HOROLOG_BIN").unwrap_or(default.into());
        let directory = TempDir::new().unwrap();
        // The server would read every HOROLOG_* variable as a setting.
        let mut process = Command::new(&binary)
            .env_clear()
            .args([
                "serve",
                "--id",
                "1",
                "--http",
                "127.0.0.1:0",
                "--peer",
                "127.0.0.1:0",
                "--dir",
            ])
            .arg(directory.path())
            .stderr(Stdio::piped())
            .spawn()
            .map(Process)
            .unwrap_or_else(|error| panic!("cannot start {binary:?}: {error}"));
        let (sender, found) = std::sync::mpsc::channel();
        let log = BufReader::new(process.0.stderr.take().unwrap());
        std::thread::spawn(move || {
            for line in log.lines().map_while(Result::ok) {
                if let Some((_, address)) = line.split_once(" http=") {
                    let _ = sender.send(format!("http://{}", address.split(' ').next().unwrap()));
                }
            }
        });
        let url: String = found.recv_timeout(DEADLINE).expect("the node's address");
        let client = Client::builder().server(&url).token("").timeout(DEADLINE);
        Self {
            client: client.build().unwrap(),
            url,
            _process: process,
            _directory: directory,
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a URL that no other program can be listening at, and the listener that reserves it.
pub fn own_url() -> (String, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    (
        format!("http://{}/hook", listener.local_addr().unwrap()),
        listener,
    )
}
