//! Tests of the maintenance jobs on a running node whose executor drops some attempts.

use super::watchdog::CAUSE;
use crate::model::{Definition, FireSchedules, PutSchedule, Span, Stage, Stretch};
use crate::raft::{Cadence, MaintenanceJob, ProposalClass, Retention, Watch};
use crate::test_node::{TestNode, manual_only};

const COUNT: u64 = 30;

fn id(n: u64) -> String {
    format!("t-{n}")
}

/// Submits tasks and waits until all are triggered. The executor drops every third attempt.
async fn submit_with_losses(node: &TestNode) {
    *node.executor.drop_every.lock().unwrap() = 3;
    for n in 0..COUNT {
        node.submit(&id(n)).await;
    }
    let triggered = |node: &TestNode| {
        let stage = |n: u64| node.task(&id(n)).unwrap().stage;
        (0..COUNT).all(|n| stage(n) == Stage::Triggered)
    };
    node.wait_until("all are triggered", triggered).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watchdog_redispatches_only_lost_attempts() {
    let (watchdog, retention) = manual_only();
    let node = TestNode::start(watchdog, retention, Cadence::default()).await;
    submit_with_losses(&node).await;
    let before = node.executor.held();
    let lost: Vec<u64> = (0..COUNT)
        .filter(|n| node.task(&id(*n)).unwrap().seq.0 % 3 == 0)
        .collect();
    assert_eq!((before.len(), lost.len()), (20, 10));

    let result = node
        .cluster
        .run_job(MaintenanceJob::Watchdog)
        .await
        .unwrap();
    assert_eq!(
        (result.node, result.examined, result.processed),
        (1, COUNT, 10)
    );
    let arrived = |node: &TestNode| node.executor.held().len() == COUNT as usize;
    node.wait_until("the executor holds all attempts", arrived)
        .await;
    assert!(
        node.executor.held().is_superset(&before),
        "attempts that were not lost are unchanged"
    );
    for n in 0..COUNT {
        let task = node.task(&id(n)).unwrap();
        let redispatches = node.redispatches(&id(n));
        let expected = usize::from(lost.contains(&n));
        assert_eq!((redispatches.len(), task.tries), (expected, 0), "{n}");
        assert_eq!(task.fence.attempt as usize, 1 + expected);
        assert!(
            redispatches
                .iter()
                .all(|row| row.by.as_deref() == Some(CAUSE))
        );
    }

    let index = node.applied();
    let result = node
        .cluster
        .run_job(MaintenanceJob::Watchdog)
        .await
        .unwrap();
    assert_eq!((result.examined, result.processed), (COUNT, 0));
    assert_eq!(
        node.applied(),
        index,
        "no log entry is written when nothing is lost"
    );
    let stats = node.cluster.job_stats(MaintenanceJob::Watchdog);
    assert!(stats.runs >= 3 && stats.processed == 10, "{stats:?}");
    // Redispatched attempts complete normally.
    for n in 0..COUNT {
        node.complete(&id(n)).await;
    }
    assert_eq!(
        node.cluster
            .run_job(MaintenanceJob::Watchdog)
            .await
            .unwrap()
            .examined,
        0
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watchdog_runs_periodically_after_grace_period() {
    let (_, retention) = manual_only();
    let watchdog = Watch {
        period: Span::millis(20),
        after: Span::millis(400),
    };
    let node = TestNode::start(watchdog, retention, Cadence::default()).await;
    submit_with_losses(&node).await;
    let all = |node: &TestNode| node.executor.held().len() == COUNT as usize;
    node.wait_until("the lost attempts are redispatched", all)
        .await;
    for n in 0..COUNT {
        let due = node.task(&id(n)).unwrap().due;
        for row in node.redispatches(&id(n)) {
            assert!(row.at.since(due) >= watchdog.after, "{n}: {row:?}");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_only_purges_successful_tasks() {
    let (watchdog, retention) = manual_only();
    let retention = Retention {
        finished: Span::ZERO,
        failures_only: true,
        period: Span::millis(20),
        ..retention
    };
    let node = TestNode::start(watchdog, retention, Cadence::default()).await;
    node.submit("a").await;
    node.submit("b").await;
    let triggered = |node: &TestNode| node.executor.held().len() == 2;
    node.wait_until("both are triggered", triggered).await;
    node.complete("a").await;
    node.wait_until("the task is purged", |node| node.task("a").is_none())
        .await;
    assert!(node.task("b").is_some());
    node.wait_until("the purge is counted", |node| {
        node.cluster.job_stats(MaintenanceJob::Retire).processed == 1
    })
    .await;
    node.stop().await;
}

#[test]
fn failures_only_caps_retention_at_one_minute() {
    let (_, retention) = manual_only();
    assert_eq!(retention.finished(), Span::hours(1));
    let only = |finished| Retention {
        finished,
        failures_only: true,
        ..retention
    };
    assert_eq!(only(Span::hours(1)).finished(), Span::minutes(1));
    assert_eq!(only(Span::seconds(3)).finished(), Span::seconds(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_checkpoint_covers_applied_entries() {
    let (watchdog, retention) = manual_only();
    let node = TestNode::start(watchdog, retention, Cadence::default()).await;
    submit_with_losses(&node).await;
    let index = node.applied();
    assert!(node.cluster.checkpoint() < index);
    let result = node
        .cluster
        .run_job(MaintenanceJob::Checkpoint)
        .await
        .unwrap();
    assert!(result.index >= index, "{result:?}");
    assert_eq!(result.processed, COUNT);
    assert_eq!(node.cluster.job_stats(MaintenanceJob::Checkpoint).runs, 1);
    let second = node
        .cluster
        .run_job(MaintenanceJob::Checkpoint)
        .await
        .unwrap();
    assert!(
        second.processed < COUNT,
        "only changed tasks are written: {second:?}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_with_new_time_zone_data_corrects_next_occurrences() {
    let (watchdog, retention) = manual_only();
    let node = TestNode::start(watchdog, retention, Cadence::default()).await;
    let schedule = |node: &TestNode| {
        node.cluster
            .read(|state| state.schedule("a.b"))
            .unwrap()
            .unwrap()
    };
    let put = PutSchedule {
        id: "a.b".into(),
        create: true,
        if_version: None,
        definition: Definition {
            plan: r#"{"crons":["0 0 9 1 1 ? 2090"],"zone":"Europe/Berlin"}"#.into(),
            task: Vec::new().into(),
            invoke: None,
            params: None,
            overlap: Default::default(),
            queue_max: 1,
            catch_up: Default::default(),
            misfire: Span(0),
            max_runs: None,
        },
        why: "created".into(),
        by: "test".into(),
    };
    node.commit(ProposalClass::Submit, put.into()).await;
    node.wait_until("it is planned", |node| schedule(node).next.is_some())
        .await;
    let planned = schedule(&node);
    let by_old_rules = Stretch {
        id: planned.id.clone(),
        born: planned.born,
        version: 1,
        after: planned.watermark,
        until: planned.watermark,
        occurrences: Vec::new(),
        next: planned.next.map(|next| next.plus(Span::hours(1))),
    };
    let fire = FireSchedules {
        now: planned.watermark,
        tz: "2001a".into(),
        stretches: vec![by_old_rules],
    };
    node.commit(ProposalClass::Trigger, fire.into()).await;
    assert!(schedule(&node).next > planned.next);
    let node = node.restart().await;
    node.wait_until("it is corrected", |node| {
        schedule(node).next == planned.next
    })
    .await;
    node.stop().await;
}
