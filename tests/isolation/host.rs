//! What the receivers on one host share: their connections, and possibly an event loop.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use horolog::executor::ConnectionAge;
use horolog::model::NodeId;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Default)]
pub struct Host(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// Since when each of a node's open connections has been idle.
    idle: BTreeMap<NodeId, Vec<Instant>>,
    readable: Vec<Work>,
    accept_queue: VecDeque<Work>,
    is_loop_running: bool,
}

struct Work {
    latency: Duration,
    done: oneshot::Sender<()>,
}

impl Host {
    pub fn connect(&self, node: NodeId) -> ConnectionAge {
        match self.0.lock().unwrap().idle.entry(node).or_default().pop() {
            Some(since) if since.elapsed() < IDLE_TIMEOUT => ConnectionAge::Reused,
            _ => ConnectionAge::New,
        }
    }

    pub fn keep_alive(&self, node: NodeId) {
        let mut state = self.0.lock().unwrap();
        state.idle.entry(node).or_default().push(Instant::now());
    }

    /// Has the event loop process a request, which it does even if the caller gives up.
    pub async fn block_event_loop(&self, is_accepted: bool, latency: Duration) {
        let (done, response) = oneshot::channel();
        self.enqueue(is_accepted, Work { latency, done });
        response.await.unwrap();
    }

    fn enqueue(&self, is_accepted: bool, work: Work) {
        let mut state = self.0.lock().unwrap();
        if is_accepted {
            state.readable.push(work);
        } else {
            state.accept_queue.push_back(work);
        }

        if !state.is_loop_running {
            state.is_loop_running = true;
            tokio::spawn(self.clone().run_event_loop());
        }
    }

    async fn run_event_loop(self) {
        while let Some(turn) = self.next_turn() {
            for work in turn {
                sleep(work.latency).await;
                let _ = work.done.send(());
            }
        }
    }

    /// As in Node.js, each turn serves all open connections, and accepts a single new one.
    fn next_turn(&self) -> Option<Vec<Work>> {
        let mut state = self.0.lock().unwrap();
        let mut turn = std::mem::take(&mut state.readable);
        turn.extend(state.accept_queue.pop_front());
        state.is_loop_running = !turn.is_empty();
        state.is_loop_running.then_some(turn)
    }
}
