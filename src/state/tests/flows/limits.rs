//! A small cluster model with tiny capacities. Whatever the limits, every task that can run finishes,
//! ordered keys keep their order, and an application without workers stops no other.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::capacity::Sizing;
use crate::rng::SplitMix64;
use crate::state::{Checkpoint, FlowClass};

const ORDERED_QUEUE: &str = r#"{"per_key":{"ordered":true}}"#;
/// The application whose queues have no workers.
const IDLE: &str = "idle";
/// A run has stopped if no task finishes for this long.
const STOPPED_AFTER_MS: u64 = 30_000;

struct Model {
    fx: Fixture,
    rng: SplitMix64,
    checkpoint: Option<Checkpoint>,
    /// The unfinished tasks of each ordered key, by due time.
    ordered: BTreeMap<(String, String), Vec<(u64, Seq)>>,
    /// The tasks that must finish.
    unfinished: BTreeSet<Seq>,
}

impl Model {
    fn new(seed: u64, level: Level) -> Model {
        let mut fx = Fixture::at_level(level);
        for queue in ["ordered-0", "ordered-1"] {
            let name = format!("queue.{queue}");
            fx.apply(put_memo(&fx.state, &name, Some(ORDERED_QUEUE)));
        }
        Model {
            fx,
            rng: SplitMix64::new(seed),
            checkpoint: None,
            ordered: BTreeMap::new(),
            unfinished: BTreeSet::new(),
        }
    }

    /// Submits tasks that are due in about two seconds, in random order.
    fn submit_random(&mut self, count: usize) {
        for _ in 0..count {
            let key = format!("key-{}", self.rng.below(30));
            let (app, queue) = match self.rng.below(6) {
                0 | 1 => (IDLE, format!("idle-{}", self.rng.below(100))),
                2 => ("shop", format!("plain-{}", self.rng.below(8))),
                3 => ("bank", String::new()),
                n => ("shop", format!("ordered-{}", n % 2)),
            };
            let target = if queue.is_empty() {
                let url = format!("http://{key}.example/");
                Target::Http(Http {
                    url,
                    ..Http::default()
                })
            } else {
                Target::Queue(Work {
                    queue: queue.clone(),
                    key: Some(key.clone()),
                    ..Work::default()
                })
            };
            let due = self.fx.now + 2_000 + 100 * self.rng.below(5);
            let seq = Seq(self.fx.state.submitted() + 1);
            let event = Submit {
                key: Key::new(app, &format!("t{}", seq.0)).unwrap(),
                ..submit("any", When::At(Time(due)), &Spec { target, ..spec() })
            };
            self.fx.apply_unaudited(vec![event.into()]);
            self.unfinished.extend((app != IDLE).then_some(seq));
            if queue.starts_with("ordered") {
                let tasks = self.ordered.entry((queue, key)).or_default();
                tasks.push((due, seq));
                tasks.sort_unstable();
            }
            self.disturb();
        }
    }

    /// Sometimes begins or ends a checkpoint, or restarts the node.
    fn disturb(&mut self) {
        let state = &mut self.fx.state;
        match (self.rng.below(30), self.checkpoint.take()) {
            (0..3, None) => self.checkpoint = state.begin_checkpoint(Vec::new()),
            (3, None) => {
                state.checkpoint_and_evict(|_| true);
                let store =
                    std::mem::replace(&mut state.table.store, Box::new(MemoryStore::default()));
                *state = State::open(store).unwrap().0;
                state.audit();
            }
            (0..10, Some(checkpoint)) => {
                checkpoint.write().unwrap();
                state.end_checkpoint().unwrap();
            }
            (_, checkpoint) => self.checkpoint = checkpoint,
        }
    }

    /// Acts as the receivers, and as the workers of every application but [`IDLE`].
    fn work(&mut self) -> Vec<LogEvent> {
        let state = &self.fx.state;
        let open = state.table.open_after(None, usize::MAX).into_iter();
        let tasks = open.map(|(_, seq)| state.task_by_seq(seq).unwrap().unwrap());
        let mut events = Vec::new();
        for task in tasks.filter(|task| *task.key.app != *IDLE && task.at.0 <= self.fx.now) {
            let ticket = Ticket::of(&task.spec);
            let key = ticket.and_then(|t| Some((t.queue.to_owned(), t.key?.to_owned())));
            let ordered = key.and_then(|key| self.ordered.get_mut(&key));
            assert!(
                ordered.as_ref().is_none_or(|tasks| tasks[0].1 == task.seq),
                "{task:?}"
            );
            match self.rng.below(8) {
                0 if task.tries == 0 => events.push(failed(&task).into()),
                0..4 => {}
                _ => {
                    ordered.map(|tasks| tasks.remove(0));
                    self.unfinished.remove(&task.seq);
                    events.push(done(&task).into());
                }
            }
        }
        if state.is_crowded(FlowClass::Queue) && self.rng.below(8) == 0 {
            let plain = (0..8).map(|n| (format!("plain-{n}").into(), None));
            let ordered = (0..2).map(|n| (format!("ordered-{n}").into(), Some("shop".into())));
            let queues = plain.chain(ordered).collect();
            events.push(Demand { queues }.into());
        }
        events
    }

    /// Returns whether all tasks have finished that can.
    fn run(&mut self) -> bool {
        let mut last_progress = self.fx.now;
        while !self.unfinished.is_empty() && self.fx.now < last_progress + STOPPED_AFTER_MS {
            self.fx.now += 50;
            let max = 1 + self.rng.below(16) as usize;
            if let Some(event) = next_leader_event(&mut self.fx.state, self.fx.now, max) {
                self.fx.apply_unaudited(vec![event]);
            }
            let before = self.unfinished.len();
            let events = self.work();
            if !events.is_empty() {
                self.fx.apply_unaudited(events);
                self.disturb();
            }
            if self.unfinished.len() < before {
                last_progress = self.fx.now;
            }
        }
        self.fx.state.audit();
        self.unfinished.is_empty()
    }
}

#[test]
fn every_task_finishes_whatever_the_capacities() {
    for seed in 0..40 {
        let sizing = if seed == 0 {
            Sizing::Smallest
        } else {
            Sizing::Random(seed)
        };
        let _sizing = sizing.enter();
        let mut model = Model::new(seed, Level::NEWEST);
        for _ in 0..2 {
            model.submit_random(80);
            assert!(model.run(), "seed {seed}: {:?} stopped", model.unfinished);
        }
    }
}

/// Also shows that the model finds the faults of the capped flows.
#[test]
fn cluster_that_is_stuck_at_the_cap_drains_at_level_15() {
    let _sizing = Sizing::Smallest.enter();
    for seed in 0..4 {
        let mut model = Model::new(seed, Level::NOTIFICATIONS);
        model.submit_random(100);
        assert!(!model.run(), "seed {seed}");
        let level = Level::WORK_ITEMS;
        model.fx.apply(Raise { level });
        assert!(model.run(), "seed {seed}: {:?} stopped", model.unfinished);
    }
}

/// Each flow waits for an earlier task in the overflow flow, which waits for a flow to become free.
#[test]
fn ordered_keys_deadlock_only_below_level_15() {
    let _sizing = Sizing::Smallest.enter();
    let mut model = Model::new(0, Level::NOTIFICATIONS);
    let fx = &mut model.fx;
    fx.apply(put_memo(&fx.state, "queue.mail", Some(ORDERED_QUEUE)));
    let keyed = |key: String| in_queue(Some(key), 5);
    fx.submit_many("shop", 8, 900, |n| keyed(format!("key-{n}")));
    fx.apply(submit("earlier", When::At(Time(800)), &keyed("new".into())));
    model.unfinished = (1..=9).map(Seq).collect();
    assert!(!model.run());
    assert_eq!(model.unfinished.len(), 9);

    let level = Level::WORK_ITEMS;
    model.fx.apply(Raise { level });
    assert!(model.run());
}
