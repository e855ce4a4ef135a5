//! Collects the whole log, which the checkers replay, while the nodes keep purging its beginning.
//!
//! `horolog log export` needs a stopped node, so the archive exports from a copy of a running node's
//! log. A write during the copy can leave it unreadable, and the next attempt then makes up for it.
//! Only entries that the node had applied before the copy are taken.

use serde_json::Value;
use std::fs::{self, File};
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::Pace;
use crate::access::Access;
use crate::check::Verdict;
use crate::support::node_process::binary;
use crate::test_cluster::TestCluster;

/// The checkers take the archive for the log of a node 0.
const FILE: &str = "log-0.ndjson";
/// What an export reads. The log is copied last, so that it is not older than its witness.
const COPIED_FILES: [&str; 3] = ["identity", "log.witness", "log.append"];
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Short, so that a suspended node does not hold up the archive.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

pub struct LogArchive {
    stop: Sender<()>,
    thread: JoinHandle<Archiver>,
}

impl LogArchive {
    pub fn start(cluster: &TestCluster, pace: &Pace) -> LogArchive {
        let nodes: Vec<_> = cluster
            .nodes
            .iter()
            .map(|n| (n.http, n.dir.clone()))
            .collect();
        let mut archiver = Archiver {
            access: cluster.access.clone(),
            copy: cluster.root.join("node-copy"),
            file: File::create(cluster.root.join(FILE)).unwrap(),
            batch: pace.kept_entries / 4,
            next: 1,
            gap: None,
        };
        let (stop, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            for (address, dir) in nodes.iter().cycle() {
                archiver.extend_from(*address, dir);
                if stopped.recv_timeout(POLL_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
            archiver
        });
        LogArchive { stop, thread }
    }

    /// Stops collecting. The nodes' own logs have the remaining entries.
    pub fn stop(self) -> Verdict {
        drop(self.stop);
        let archiver = self.thread.join().expect("the log archive panicked");
        let entries = archiver.next - 1;
        let violations = archiver.gap.into_iter().collect();
        Verdict::from_violations(
            "log archive",
            entries,
            violations,
            format!("{entries} entries"),
        )
    }
}

struct Archiver {
    access: Access,
    /// The directory for the copy of a node's log.
    copy: PathBuf,
    file: File,
    /// The least number of entries that is worth a copy.
    batch: u64,
    /// The first index that the archive lacks.
    next: u64,
    /// Why the last export did not continue the archive.
    gap: Option<String>,
}

impl Archiver {
    /// Appends a node's new entries. Returns `None` if it has too few or cannot be read.
    fn extend_from(&mut self, address: SocketAddr, dir: &std::path::Path) -> Option<()> {
        let mut client = self.access.client(address, REQUEST_TIMEOUT);
        let stats = client.get("/v1/stats?read=local").ok()?.json();
        let applied = stats["index"].as_u64();
        // The first batches are smaller, because a short run may never fill a whole one.
        let batch = self.batch.min(self.next);
        let applied = applied.filter(|applied| *applied >= self.next + batch)?;
        let _ = fs::remove_dir_all(&self.copy); // It does not exist the first time.
        fs::create_dir(&self.copy).unwrap();
        for name in COPIED_FILES {
            fs::copy(dir.join(name), self.copy.join(name)).ok()?;
        }
        let export = binary()
            .args(["log", "export", "--with-payloads"])
            .args([
                "--from",
                &self.next.to_string(),
                "--to",
                &applied.to_string(),
            ])
            .arg(&self.copy)
            .output()
            .unwrap();
        let text = String::from_utf8(export.stdout).unwrap();
        let index = |line: &str| serde_json::from_str::<Value>(line).ok()?["index"].as_u64();
        let first = text.lines().next().and_then(index);
        let last = text.lines().next_back().and_then(index);
        if !export.status.success() || last != Some(applied) {
            return None;
        }
        if first != Some(self.next) {
            self.gap = Some(format!("index {} was purged before it was read", self.next));
            return None;
        }
        self.file.write_all(text.as_bytes()).unwrap();
        self.next = applied + 1;
        self.gap = None;
        Some(())
    }
}
