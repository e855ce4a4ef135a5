//! Runs the stateful clients shared with the fault harness in simulated time.
//!
//! Clients must outlive every node, so they run outside the nodes' runtimes. Each is a future that
//! is polled once per tick, in a fixed order.

use std::cell::RefCell;
use std::future::poll_fn;
use std::mem::take;
use std::rc::Rc;
use std::task::Poll;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use horolog::raft::WeakCluster;
use horolog::rng::SplitMix64;
use serde_json::{Value, json};
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::clients::backup::{self, Backup};
use crate::clients::{Env, Phase, ROLES, Request, Response};
use crate::machine::{EPOCH_US, Machine, TrueTime, exchange_bytes};
use crate::workload::Operation;

#[derive(Default)]
struct Mailbox {
    phase: Phase,
    /// Pending requests, each with a random number that selects its node.
    requests: Vec<(u64, Request, oneshot::Sender<Response>)>,
    operations: Vec<Operation>,
    records: Vec<Value>,
    granted: bool,
}

pub struct ClientDriver {
    true_time: TrueTime,
    mailbox: Rc<RefCell<Mailbox>>,
    clients: Vec<LocalBoxFuture<'static, Vec<Backup>>>,
    backups: Vec<Backup>,
}

impl ClientDriver {
    pub fn new(true_time: TrueTime) -> ClientDriver {
        ClientDriver {
            true_time,
            mailbox: Rc::default(),
            clients: Vec::new(),
            backups: Vec::new(),
        }
    }

    pub fn env(&self, rng: &mut SplitMix64) -> SimEnv {
        SimEnv {
            true_time: self.true_time.clone(),
            mailbox: self.mailbox.clone(),
            rng: SplitMix64::new(rng.next_u64()),
        }
    }

    pub fn start(&mut self, rng: &mut SplitMix64) {
        self.clients = ROLES
            .map(|role| role.run(self.env(rng)).boxed_local())
            .into();
    }

    /// Polls every client, and passes new requests to the nodes.
    pub fn tick(&mut self, machines: &[Machine]) {
        self.clients
            .retain_mut(|client| match client.now_or_never() {
                Some(backups) => {
                    self.backups.extend(backups);
                    false
                }
                None => true,
            });
        for (choice, request, reply) in self.mailbox.borrow_mut().requests.drain(..) {
            let machine = &machines[(choice % machines.len() as u64) as usize];
            dispatch(machine, request, reply);
        }
    }

    pub fn set_phase(&self, phase: Phase) {
        self.mailbox.borrow_mut().phase = phase;
    }

    pub fn is_done(&self) -> bool {
        self.clients.is_empty()
    }

    /// Whether a worker has received a lease since the last call.
    pub fn take_granted(&self) -> bool {
        take(&mut self.mailbox.borrow_mut().granted)
    }

    pub fn take_operations(&self) -> Vec<Operation> {
        take(&mut self.mailbox.borrow_mut().operations)
    }

    pub fn take_records(&self) -> Vec<Value> {
        take(&mut self.mailbox.borrow_mut().records)
    }

    pub fn take_backups(&mut self) -> Vec<Backup> {
        take(&mut self.backups)
    }
}

/// Runs `request` on the machine's node and sends the response to `reply`. As in the real HTTP
/// server, the handler is cancelled if the client disconnects.
fn dispatch(machine: &Machine, request: Request, mut reply: oneshot::Sender<Response>) {
    let node = machine.id;
    let process = machine.process.as_ref();
    let cluster = process.and_then(|process| process.handles.cluster.get().cloned());
    machine.spawn_request(move |router| async move {
        let handler = async {
            if request.path == backup::PATH {
                return Some((200, read_backup(cluster?).await?));
            }
            let parts = (request.method, request.path.as_str(), request.body.as_ref());
            let key = request.idempotency_key.as_deref();
            let (status, _, body) = exchange_bytes(&router, parts, key).await;
            Some((status, body?.to_vec()))
        };
        let response = tokio::select! {
            biased;
            () = reply.closed() => None,
            response = handler => response,
        };
        if let Some((status, body)) = response {
            let _ = reply.send(Response { node, status, body });
        }
    });
}

/// Downloads a backup directly. The HTTP route's handler is not used, because it reads on a
/// separate thread, which would break determinism.
async fn read_backup(cluster: WeakCluster) -> Option<Vec<u8>> {
    let mut backup = cluster.upgrade()?.backup("simulated").await.ok()?;
    let mut bytes = Vec::new();
    while let Some(chunk) = backup.next_chunk().ok()? {
        bytes.extend(chunk);
        #[allow(clippy::disallowed_methods)]
        // Sleep in simulated time, so that the node's state can change during the download.
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    Some(bytes)
}

pub struct SimEnv {
    true_time: TrueTime,
    mailbox: Rc<RefCell<Mailbox>>,
    rng: SplitMix64,
}

impl Env for SimEnv {
    fn phase(&self) -> Phase {
        self.mailbox.borrow().phase
    }

    fn now_us(&self) -> u64 {
        EPOCH_US + self.true_time.us()
    }

    fn url(&self, app: &str, script: &str) -> String {
        format!("http://{app}.example/{script}")
    }

    fn below(&mut self, end: u64) -> u64 {
        self.rng.below(end)
    }

    async fn sleep(&mut self, ms: u64) {
        let end_us = self.now_us() + ms * 1_000;
        let phase = self.phase();
        poll_fn(|_| {
            if self.now_us() < end_us && self.phase() == phase {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
    }

    async fn send(&mut self, request: Request) -> Option<Response> {
        let deadline_us = self.now_us() + request.timeout_ms * 1_000;
        let (reply, mut response) = oneshot::channel();
        let entry = (self.rng.next_u64(), request, reply);
        self.mailbox.borrow_mut().requests.push(entry);
        poll_fn(|_| match response.try_recv() {
            Err(TryRecvError::Empty) if self.now_us() < deadline_us => Poll::Pending,
            result => Poll::Ready(result.ok()),
        })
        .await
    }

    fn submit(&mut self, task: Value) {
        self.mailbox
            .borrow_mut()
            .operations
            .push(Operation::submit(task));
    }

    fn cancel(&mut self, app: &str, id: &str) {
        let cancel = Operation::on_task("cancel", app, id, json!({}));
        self.mailbox.borrow_mut().operations.push(cancel);
    }

    fn record(&mut self, mut record: Value) {
        record["t"] = json!(self.now_us());
        let mut mailbox = self.mailbox.borrow_mut();
        mailbox.granted |= record["type"] == "grant";
        mailbox.records.push(record);
    }
}
