//! Compares the state machine with a model of what a client and a deduplicating receiver observe,
//! over random sequences in which features meet (invariant I-48 in docs/internals/testing.md).
//!
//! `WORK_MODEL_SEQUENCES=100000 cargo test --lib work_model` runs more sequences.

mod cluster;
mod model;
mod operations;

use std::collections::{BTreeMap, BTreeSet};

use crate::model::Level;
use cluster::{Cluster, WebhookId};
use model::{Model, Status};
use operations::{Operation, Scenario, Topic, topic_of};

const SEQUENCES: u64 = 1_500;

/// How the state machine differs from the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// The receiver drops new work as a duplicate, or repeats work that it has done.
    WebhookId,
    FenceFell,
    HistoryAfterPurge,
    SecondEffect,
    Backoff,
    Stage,
    FollowUp,
    Order,
    Group,
    Streak,
}

/// What a receiver has seen.
#[derive(Default)]
struct Receiver {
    work: BTreeMap<WebhookId, u64>,
    webhook_ids: BTreeMap<u64, WebhookId>,
    fences: BTreeMap<&'static str, u64>,
}

impl Receiver {
    fn receive(
        &mut self,
        id: &'static str,
        work: u64,
        webhook_id: WebhookId,
        fence: u64,
    ) -> Result<(), Fault> {
        if *self.work.entry(webhook_id).or_insert(work) != work
            || *self.webhook_ids.entry(work).or_insert(webhook_id) != webhook_id
        {
            return Err(Fault::WebhookId);
        }
        match self.fences.insert(id, fence) {
            Some(earlier) if earlier >= fence => Err(Fault::FenceFell),
            _ => Ok(()),
        }
    }
}

fn compare(model: &Model, cluster: &Cluster, last: &Operation) -> Result<(), Fault> {
    for id in operations::IDS {
        let expected = model.observe(id);
        let actual = cluster.observe(id);
        if expected == actual {
            continue;
        }
        let is_waiting =
            |seen: Option<(Status, u64)>| matches!(seen, Some((Status::Waiting(_), _)));
        return Err(match topic_of(id) {
            _ if matches!(last, Operation::Repeat(_)) => Fault::SecondEffect,
            Topic::FollowUp => Fault::FollowUp,
            Topic::Ordered => Fault::Order,
            Topic::Group => Fault::Group,
            Topic::Plain if is_waiting(expected) && is_waiting(actual) => Fault::Backoff,
            Topic::Plain => Fault::Stage,
        });
    }
    if let Operation::Purge(id) = last
        && model.observe(id).is_none()
        && cluster.has_history(id)
    {
        return Err(Fault::HistoryAfterPurge);
    }
    (model.streaks() == cluster.streaks())
        .then_some(())
        .ok_or(Fault::Streak)
}

/// Runs the sequence `seed`. Returns the first fault with the operations that led to it.
fn run(seed: u64, level: Level) -> Result<(), (Fault, Scenario)> {
    let mut scenario = Scenario::generate(seed, level);
    let mut model = Model::new(scenario.options);
    let mut cluster = Cluster::new(scenario.options, level);
    let mut receiver = Receiver::default();
    for (step, operation) in scenario.operations.clone().iter().enumerate() {
        model.apply(operation);
        let deliveries = cluster.apply(operation);
        let result = compare(&model, &cluster, operation).and_then(|()| {
            let mut deliveries = deliveries.into_iter();
            deliveries.try_for_each(|(id, webhook_id, fence)| {
                receiver.receive(id, model.work_number(id), webhook_id, fence)
            })
        });
        if let Err(fault) = result {
            scenario.operations.truncate(step + 1);
            return Err((fault, scenario));
        }
    }
    Ok(())
}

#[test]
fn state_machine_agrees_with_the_model() {
    #[allow(clippy::disallowed_methods)] // The test is sized through the environment.
    let sequences = std::env::var("WORK_MODEL_SEQUENCES").map_or(SEQUENCES, |n| n.parse().unwrap());
    for seed in 0..sequences {
        if let Err((fault, scenario)) = run(seed, Level::NEWEST) {
            panic!("seed {seed}: {fault:?} after {scenario:?}");
        }
    }
}

/// The rules of feature level 14 have each of these faults, so this shows that the model finds them.
#[test]
fn model_finds_the_faults_of_level_14() {
    use Fault::*;
    let mut missing = BTreeSet::from([
        WebhookId,
        FenceFell,
        HistoryAfterPurge,
        SecondEffect,
        Backoff,
        FollowUp,
        Order,
        Group,
        Streak,
    ]);
    for seed in 0..4 * SEQUENCES {
        if let Err((fault, _)) = run(seed, Level::NOTIFICATIONS) {
            missing.remove(&fault);
        }
        if missing.is_empty() {
            return;
        }
    }
    panic!("not found: {missing:?}");
}
