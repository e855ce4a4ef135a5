//! Limits and gateway behaviour that the conformance suite does not reach.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use tokio::time::sleep;

use super::builder::QUEUES_MAX;
use super::{LEASES_MAX, Worker, WorkerBuilder};
use crate::model::wire::Wire;
use crate::scripted::{Scripted, Sent, html, ok, problem};
use crate::transport::Response;
use crate::{ErrorKind, Failure, Job};

const SETTLE: &str = "/v1/leases/settle";
const EXTEND: &str = "/v1/leases/extend";
const MINUTE: Duration = Duration::from_secs(60);
const SERVER_BYTES_MAX: usize = 1 << 20;

/// A queue with `count` tasks, behind a gateway that may answer instead.
fn queue(
    count: usize,
    mut gateway: impl FnMut(&Sent) -> Option<Response> + Send + 'static,
) -> Arc<Scripted> {
    let mut waiting = 0..count;
    Scripted::new(move |sent| {
        if let Some(response) = gateway(sent) {
            return (Duration::ZERO, response);
        }
        let until = (SystemTime::now() + MINUTE).encode();
        let answers = |field: &str| -> Vec<Value> {
            let answer = |item: &Value| json!({ "lease": item["lease"], "until": until });
            sent.body[field]
                .as_array()
                .into_iter()
                .flatten()
                .map(answer)
                .collect()
        };
        let lease = |n: usize| {
            json!({
                "lease": n.to_string(), "app": "a", "id": "b", "queue": "q", "attempt": 1, "fence": "1",
                "due_at": until, "until": until,
            })
        };
        let max = sent.body["max"].as_u64().unwrap_or(0) as usize;
        let tasks: Vec<Value> = waiting.by_ref().take(max).map(lease).collect();
        let wait = sent.body["wait"].as_str().filter(|_| tasks.is_empty());
        let wait = wait.and_then(|wait| Duration::decode(wait.to_owned()));
        let body = json!({ "tasks": tasks, "settled": answers("settle"), "leases": answers("leases"), "released": 0 });
        (wait.unwrap_or_default(), ok(body))
    })
}

fn builder(cluster: &Arc<Scripted>) -> WorkerBuilder {
    Worker::builder(&cluster.client(&["node"]))
}

/// The settlements in the requests of at most `bytes_max` bytes.
fn settled(cluster: &Scripted, bytes_max: usize) -> Vec<Value> {
    let sent = [cluster.sent("/v1/leases"), cluster.sent(SETTLE)].concat();
    let accepted = sent.iter().filter(|it| it.bytes <= bytes_max);
    let lists = accepted.filter_map(|it| {
        it.body["settle"]
            .as_array()
            .or(it.body["leases"].as_array())
    });
    lists.flatten().cloned().collect()
}

#[tokio::test(start_paused = true)]
async fn requests_stay_within_the_servers_limits() {
    let count = LEASES_MAX + 1;
    let cluster = queue(count, |sent| {
        let leases = sent.body["leases"]
            .as_array()
            .or(sent.body["settle"].as_array());
        assert!(leases.map_or(0, Vec::len) <= LEASES_MAX && sent.bytes <= SERVER_BYTES_MAX);
        assert!(sent.body["max"].as_u64() <= Some(LEASES_MAX as u64));
        None
    });
    let worker = builder(&cluster)
        .slots(count)
        .handle_queue("q", |job| async move {
            assert!(job.set_progress(&"x".repeat(4095)).is_err());
            job.set_progress(&"x".repeat(4094))?;
            sleep(MINUTE / 2).await;
            Err::<(), _>(Failure::snooze(MINUTE))
        });
    worker.build().unwrap().run(sleep(MINUTE)).await.unwrap();
    let snoozed = settled(&cluster, usize::MAX)
        .into_iter()
        .filter(|it| it["snooze"].is_string());
    assert_eq!(snoozed.count(), count);
}

#[tokio::test(start_paused = true)]
async fn requests_are_split_until_a_gateway_accepts_them() {
    const GATEWAY_BYTES_MAX: usize = 2_000;
    let cluster = queue(20, |sent| {
        (sent.bytes > GATEWAY_BYTES_MAX).then(|| html(413))
    });
    let worker = builder(&cluster)
        .slots(20)
        .handle_queue("q", |job| async move {
            job.set_progress(&"x".repeat(500))?;
            sleep(2 * MINUTE).await;
            Ok("x".repeat(500))
        });
    worker
        .build()
        .unwrap()
        .run(sleep(3 * MINUTE))
        .await
        .unwrap();
    let settled = settled(&cluster, GATEWAY_BYTES_MAX);
    assert_eq!(
        settled.iter().filter(|it| it["result"].is_string()).count(),
        20
    );
    assert!(
        cluster
            .sent(EXTEND)
            .iter()
            .any(|it| it.bytes > GATEWAY_BYTES_MAX)
    );
}

#[tokio::test(start_paused = true)]
async fn outcome_that_the_server_rejects_affects_no_other() {
    let cluster = queue(4, |sent| {
        sent.body
            .to_string()
            .contains("poison")
            .then(|| problem(400))
    });
    let worker = builder(&cluster).handle_queue("q", |job| async move {
        Ok(if job.task().lease == "2" {
            "poison"
        } else {
            "fine"
        })
    });
    worker.build().unwrap().run(sleep(MINUTE)).await.unwrap();
    let accepted = cluster
        .sent(SETTLE)
        .into_iter()
        .map(|it| it.body.to_string());
    let accepted: String = accepted.filter(|body| !body.contains("poison")).collect();
    assert_eq!(accepted.matches("fine").count(), 3);
    assert_eq!(
        accepted.matches("the server rejected the outcome").count(),
        1
    );
}

async fn succeed(_: Job) -> Result<(), Failure> {
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn health_tells_a_failure_from_an_outage() {
    let cluster = queue(0, |sent| {
        Some(if sent.at < MINUTE {
            html(401)
        } else {
            problem(401)
        })
    });
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = calls.clone();
    let worker = builder(&cluster)
        .handle_queue("q", succeed)
        .on_failure(move |_| {
            counter.fetch_add(1, Ordering::Relaxed);
        });
    let worker = worker.build().unwrap();
    let running = tokio::spawn(worker.clone().run(pending::<()>()));
    sleep(MINUTE / 2).await;
    assert!(!worker.health().ok && !worker.health().failed);
    assert_eq!(
        running.await.unwrap().unwrap_err().kind(),
        ErrorKind::Denied
    );
    assert!(worker.health().failed);
    assert_eq!(calls.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn dropping_the_future_ends_handlers_and_requests() {
    let cluster = queue(1, |_| None);
    let alive = Arc::new(());
    let weak = Arc::downgrade(&alive);
    let worker = builder(&cluster).handle_queue("q", move |_| {
        let held = weak.upgrade();
        async move {
            pending::<()>().await;
            Ok(held.is_some())
        }
    });
    let worker = worker.build().unwrap();
    let running = tokio::spawn(worker.clone().run(pending::<()>()));
    sleep(MINUTE).await;
    assert!(worker.health().ok && Arc::strong_count(&alive) == 2);
    assert!(
        worker.clone().run(async {}).await.is_err(),
        "it is running already"
    );

    running.abort();
    let extensions = cluster.sent(EXTEND).len();
    sleep(MINUTE).await;
    assert!(!worker.health().ok && Arc::strong_count(&alive) == 1);
    assert_eq!(cluster.sent(EXTEND).len(), extensions);
    worker.run(async {}).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn rejected_schedules_fail_the_worker() {
    let cluster = queue(0, |sent| {
        let response = if sent.at < MINUTE {
            html(400)
        } else {
            problem(400)
        };
        sent.path.starts_with("/v1/schedules").then_some(response)
    });
    let worker = builder(&cluster)
        .handle_queue("q", succeed)
        .declare(crate::Schedules::new("a"));
    let error = worker
        .build()
        .unwrap()
        .run(pending::<()>())
        .await
        .unwrap_err();
    assert!(error.is_own(ErrorKind::Invalid), "{error}");
}

#[test]
fn invalid_configuration_is_rejected() {
    let with_queues = |count| {
        let add = |builder: WorkerBuilder, n: usize| builder.handle_queue(&n.to_string(), succeed);
        (0..count).fold(builder(&queue(0, |_| None)), add)
    };
    assert!(with_queues(QUEUES_MAX).build().is_ok());
    let unnamable = crate::Definition::<()>::new("a", "q").name("send");
    for invalid in [
        with_queues(0),
        with_queues(QUEUES_MAX + 1),
        with_queues(1).slots(0),
        with_queues(1).handle_queue("0", succeed),
        with_queues(1).handle(&unnamable, |job, ()| succeed(job)),
    ] {
        assert_eq!(invalid.build().unwrap_err().kind(), ErrorKind::Invalid);
    }
}
