//! An in-memory state machine and events to apply to it: submits, or whole task lifecycles. Also
//! used by `benches/apply.rs`.

use horolog::model::limits::{BATCH_EVENTS_MAX, SHARDS_DEFAULT, TRIGGER_MAX};
use horolog::model::{
    Assign, AttemptEnd, Body, Change, Done, Http, Key, LogBatch, LogEvent, Shard, Spec, Submit,
    Target, Time, Trigger, When,
};
use horolog::state::{MemoryStore, State, StoreFault};

pub const START: Time = Time(1_790_000_000_000);
/// Tasks are due in random order within this period after `START`.
const SPREAD_MS: u64 = 60_000;

/// An in-memory state and its last applied log index.
pub struct StateFixture {
    pub state: State,
    index: u64,
}

impl StateFixture {
    pub fn new() -> Result<StateFixture, StoreFault> {
        let mut fixture = StateFixture {
            state: State::new(Box::new(MemoryStore::default())),
            index: 0,
        };
        let assign = Assign {
            shards: (0..SHARDS_DEFAULT).map(Shard).collect(),
            node: 1,
            boot: 1,
            cause: "bench".into(),
            kept: Vec::new(),
        };
        fixture.apply(START, vec![assign.into()])?;
        Ok(fixture)
    }

    fn apply(&mut self, now: Time, events: Vec<LogEvent>) -> Result<Vec<Change>, StoreFault> {
        self.index += 1;
        let batch = LogBatch {
            stamp: now,
            now,
            events,
        };
        let mut changes = Vec::new();
        self.state.prepare(&batch)?;
        std::hint::black_box(self.state.apply(self.index, batch, &mut changes));
        Ok(changes)
    }

    /// Applies batches of submits.
    pub fn apply_all(&mut self, batches: Vec<Vec<LogEvent>>) -> Result<(), StoreFault> {
        for events in batches {
            self.apply(START, events)?;
        }
        Ok(())
    }

    /// Triggers every task at its due time and completes its attempt immediately.
    pub fn run_to_completion(&mut self) -> Result<(), StoreFault> {
        for step in 1..=SPREAD_MS / 100 {
            let until = Time(START.0 + step * 100);
            loop {
                let max = TRIGGER_MAX;
                let changes = self.apply(until, vec![Trigger { until, max }.into()])?;
                let done: Vec<LogEvent> = changes
                    .iter()
                    .filter_map(|c| done_event(c, until))
                    .collect();
                for events in done.chunks(BATCH_EVENTS_MAX) {
                    self.apply(until, events.to_vec())?;
                }
                if changes.len() < max as usize {
                    break;
                }
            }
        }
        Ok(())
    }
}

fn done_event(change: &Change, now: Time) -> Option<LogEvent> {
    let Change::Triggered { seq, fence, at, .. } = *change else {
        return None;
    };
    let end = AttemptEnd {
        started: at,
        ended: now,
        status: 200,
        ..AttemptEnd::default()
    };
    let node = 1;
    let done = Done {
        seq,
        fence,
        node,
        end,
    };
    Some(done.into())
}

/// Returns `count` submits in full batches. If `labelled`, each task has a unique label value.
pub fn submit_batches(count: u64, labelled: bool) -> Vec<Vec<LogEvent>> {
    let submit = |n: u64| {
        let ms = n.wrapping_mul(0x9e37_79b9_7f4a_7c15) % (SPREAD_MS - 1);
        let when = When::At(Time(START.0 + 1 + ms));
        let label = labelled.then(|| ("order".to_owned(), n.to_string()));
        // Encode the task's definition separately for each task instead of sharing one buffer,
        // because events read from a real log do not share buffers either.
        let spec = Spec {
            target: Target::Http(Http {
                url: "http://127.0.0.1:9/".into(),
                body: Body::Json(format!("{{\"fill\":\"{}\"}}", "x".repeat(189))),
                ..Http::default()
            }),
            retry: None,
            accept_timeout: None,
            expires_at: None,
            labels: label.into_iter().collect(),
            placement: None,
            next: Default::default(),
        };
        let spec = spec.encode();
        LogEvent::from(Submit {
            key: Key {
                app: "bench".into(),
                id: format!("t-{n:010}-{}", START.0).into(),
            },
            when,
            digest: Spec::digest(&spec, when),
            spec,
            by: "bench".into(),
        })
    };
    let numbers: Vec<u64> = (0..count).collect();
    let batches = numbers.chunks(BATCH_EVENTS_MAX);
    batches
        .map(|batch| batch.iter().map(|n| submit(*n)).collect())
        .collect()
}
