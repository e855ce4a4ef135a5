//! A background load generator. It submits tasks until the test stops it, so that a fault always
//! hits pending work, however slow the machine is.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::JoinHandle;

use super::cluster::Cluster;
use super::http_client::Client;
use super::mock_webhook_receiver::Receiver;
use super::node_process::Node;
use super::redelivery_checks::{Redeliveries, assert_redeliveries_explained};
use super::replica_consistency::assert_same_state;
use super::task_helpers::{task, wait_all_done};
use super::{now_ms, seconds, sleep_until, wait_for, wait_for_count};

const BATCH_INTERVAL_MS: u64 = 200;
/// How long after its submission a task is due.
const DELAY_MS: u64 = 500;

#[derive(Clone, Copy)]
pub struct LoadSize {
    /// Tasks per request.
    batch: u64,
    /// Number of additional tasks that each call of [`Load::advance`] waits for.
    phase: u64,
}

pub const SMALL: LoadSize = LoadSize {
    batch: 8,
    phase: 40,
};
pub const FULL: LoadSize = LoadSize {
    batch: 100,
    phase: 3_500,
};

pub struct Load<'a> {
    receiver: &'a Receiver,
    size: LoadSize,
    progress: Arc<Progress>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Progress {
    acknowledged: AtomicU64,
    stop: AtomicBool,
}

impl<'a> Load<'a> {
    /// Starts submitting through all nodes in turn, including stopped ones. Returns once the first
    /// tasks have been delivered.
    #[track_caller]
    pub fn start(cluster: &Cluster, receiver: &'a Receiver, size: LoadSize) -> Load<'a> {
        // Use a short timeout: a paused node never responds, and the batch must then go to the next
        // node.
        let client = |node: &Node| Client::with_timeout(node.http, seconds(3));
        let clients = cluster.nodes.iter().map(client).collect();
        let progress = Arc::new(Progress::default());
        let shared = progress.clone();
        let url = receiver.url.clone();
        let thread = Some(std::thread::spawn(move || {
            submit(clients, &url, size.batch, &shared)
        }));
        let load = Load {
            receiver,
            size,
            progress,
            thread,
        };
        load.advance();
        load
    }

    /// Waits until more tasks have been submitted, and they and all earlier ones are delivered.
    #[track_caller]
    pub fn advance(&self) {
        let target = self.progress.acknowledged.load(SeqCst) + self.size.phase;
        wait_for_count("delivered tasks", target, || {
            self.receiver.delivery_counts().range(..id(target)).count() as u64
        });
    }

    /// Stops the load. Asserts that every task completes, none was early, every redelivery has a
    /// reason in the log, and all nodes reach the same state.
    #[track_caller]
    pub fn finish(mut self, cluster: &Cluster) -> Redeliveries {
        self.progress.stop.store(true, SeqCst);
        self.thread.take().unwrap().join().unwrap();
        let count = self.progress.acknowledged.load(SeqCst);
        self.receiver.wait_tasks(count as usize);
        wait_all_done(cluster.clients(), count);
        self.receiver.assert_never_early();
        assert_same_state(cluster);
        println!(
            "{count} tasks; lateness p50, p99, max: {:?} ms",
            self.receiver.lateness_ms()
        );
        assert_redeliveries_explained(cluster, self.receiver)
    }
}

impl Drop for Load<'_> {
    fn drop(&mut self) {
        self.progress.stop.store(true, SeqCst);
    }
}

/// Sets a stop flag even when the test panics, so that its scoped threads end.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

fn id(n: u64) -> String {
    format!("t-{n:07}")
}

fn submit(mut clients: Vec<Client>, url: &str, batch: u64, progress: &Progress) {
    let mut next = 0;
    while !progress.stop.load(SeqCst) {
        let first = progress.acknowledged.load(SeqCst);
        let now = now_ms();
        let line = |n| {
            let due = now + DELAY_MS + n * BATCH_INTERVAL_MS / batch;
            task(&id(first + n), due, url).to_string() + "\n"
        };
        let body: String = (0..batch).map(line).collect();
        wait_for("a node to acknowledge a batch", || {
            next = (next + 1) % clients.len();
            let response = clients[next].send(
                "POST",
                "/v1/tasks/batch",
                "application/x-ndjson",
                body.as_bytes(),
            );
            let mut lines = response.ok()?.lines();
            lines.retain(|line| line["status"] == 200 || line["status"] == 201);
            (lines.len() as u64 == batch).then_some(())
        });
        progress.acknowledged.fetch_add(batch, SeqCst);
        sleep_until(now + BATCH_INTERVAL_MS);
    }
}
