//! The workload: clients that never repeat blindly. Each file is one kind of client.

mod bulk;
mod call;
mod distant;
mod greedy;
mod herds;
mod hot;
mod lists;
mod outside;
mod pauses;
mod reads;
mod retries;
mod schedules;
mod sets;
mod submits;

use serde_json::{Value, json};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::chance::Chance;
use crate::record::History;
use crate::sink::Sink;
use crate::site::Doors;
use crate::support::{now_ms, pass};

pub use call::{Caller, Ended, Request};
pub use lists::walk;
pub use pauses::hold;
pub use schedules::{ask, told};

/// So many of the last acknowledged tasks are remembered, for those who read.
const REMEMBERED: usize = 400;
/// Between two looks at whether it is over.
const NAP: Duration = Duration::from_millis(50);
const THROTTLED_REST_MS: u64 = 3_000;

/// How much there is to do.
#[derive(Default)]
pub struct Pressure {
    /// A multiple of the usual; 0 is 1.
    times: AtomicU64,
    /// One application sends far more than its part.
    greedy: AtomicBool,
    /// Clients rest between their rounds.
    throttled: AtomicBool,
    /// Tasks that were taken from it, and those that were refused.
    pub taken: AtomicU64,
    pub refused: AtomicU64,
}

impl Pressure {
    pub fn set(&self, times: u64) {
        self.times.store(times, Ordering::Relaxed);
    }

    pub fn throttle(&self, on: bool) {
        self.throttled.store(on, Ordering::Relaxed);
    }

    fn times(&self) -> u64 {
        self.times.load(Ordering::Relaxed).max(1)
    }

    pub fn let_greedy(&self, greedy: bool) {
        self.greedy.store(greedy, Ordering::Relaxed);
    }

    fn is_greedy(&self) -> bool {
        self.greedy.load(Ordering::Relaxed)
    }
}

/// What all clients share.
pub struct Shared {
    pub history: History,
    pub doors: Doors,
    pub sink: Arc<Sink>,
    pub pressure: Arc<Pressure>,
    /// Leases that workers have received.
    pub grants: AtomicU64,
    stop: AtomicBool,
    known: Mutex<VecDeque<(String, String)>>,
    groups: Mutex<VecDeque<String>>,
    next_id: AtomicU64,
    /// Schedules were created.
    scheduled: AtomicBool,
}

impl Shared {
    pub fn new(history: History, doors: Doors, sink: Arc<Sink>, pressure: Arc<Pressure>) -> Shared {
        Shared {
            history,
            doors,
            sink,
            pressure,
            grants: AtomicU64::new(0),
            stop: AtomicBool::new(false),
            known: Mutex::default(),
            groups: Mutex::default(),
            next_id: AtomicU64::new(1),
            scheduled: AtomicBool::new(false),
        }
    }

    pub fn stops(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Whether there is more work than usual.
    pub fn is_pressed(&self) -> bool {
        self.pressure.times() > 1
    }

    /// Lets time pass, less of it under pressure.
    pub fn pause(&self, ms: u64) {
        let end = now_ms() + ms / self.pressure.times();
        while !self.stops() && now_ms() < end {
            pass(NAP.min(Duration::from_millis(end.saturating_sub(now_ms()))));
        }
    }

    /// An id that nobody had.
    pub fn id(&self, prefix: &str) -> String {
        format!("{prefix}-{}", self.next_id.fetch_add(1, Ordering::Relaxed))
    }

    fn remember(&self, app: &str, id: &str) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() == REMEMBERED {
            known.pop_front();
        }
        known.push_back((app.into(), id.into()));
    }

    /// A label that tasks have had for a moment.
    fn remember_group(&self, group: &str) {
        let mut groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        if groups.len() == REMEMBERED {
            groups.pop_front();
        }
        groups.push_back(group.into());
    }

    fn any_group(&self, chance: &mut Chance) -> Option<String> {
        let groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        let at = chance.below(groups.len() as u64) as usize;
        groups.get(at).cloned()
    }

    fn any_known(&self, chance: &mut Chance) -> Option<(String, String)> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known
            .get(chance.below(known.len() as u64) as usize)
            .cloned()
    }
}

/// A task due at an instant, with a policy that ends soon.
pub fn task(app: &str, id: &str, due_ms: u64, url: &str) -> Value {
    json!({
        "app": app, "id": id, "due_at": due_ms,
        "target": { "http": { "url": url, "timeout": "1500ms" } },
        "retry": { "attempts": 4, "backoff": { "fixed": "300ms" }, "jitter": 0.1 },
        "accept_timeout": "1500ms",
    })
}

type Client = fn(&mut Caller);

/// Who works, and how many of each.
const CLIENTS: [(&str, usize, Client); 13] = [
    ("distant", 1, distant::run),
    ("submits", 2, submits::run),
    ("hot", 3, hot::run),
    ("outside", 1, outside::run),
    ("retries", 1, retries::run),
    ("herds", 1, herds::run),
    ("lists", 1, lists::run),
    ("bulk", 1, bulk::run),
    ("reads", 2, reads::run),
    ("schedules", 1, schedules::run),
    ("pauses", 1, pauses::run),
    ("greedy", 1, greedy::run),
    ("sets", 2, sets::run),
];

/// Clients at work.
pub struct Crew {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Crew {
    pub fn start(shared: Arc<Shared>, mut chance: Chance) -> Crew {
        let mut threads = Vec::new();
        let race = Arc::new(hot::Race::default());
        for (name, count, client) in CLIENTS {
            for _ in 0..count {
                let process = threads.len() as u64 + 1;
                let mut caller =
                    Caller::new(shared.clone(), process, chance.branch(), race.clone());
                let thread = std::thread::Builder::new().name(name.into());
                let work = move || {
                    while !caller.shared.stops() {
                        client(&mut caller);
                        if caller.shared.pressure.throttled.load(Ordering::Relaxed) {
                            caller.shared.pause(THROTTLED_REST_MS);
                        }
                    }
                };
                threads.push(thread.spawn(work).unwrap());
            }
        }
        Crew { shared, threads }
    }

    /// Lets them end what they are at.
    ///
    /// # Errors
    /// Who broke off.
    pub fn stop(self) -> Result<(), String> {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            let name = thread.thread().name().unwrap_or("?").to_owned();
            thread
                .join()
                .map_err(|_| format!("a client of {name} panicked"))?;
        }
        Ok(())
    }
}
