//! Many clients that want something at the same moment, through all nodes.

use crate::support::cluster::Cluster;
use crate::support::http::Client;
use crate::support::receiver::Receiver;
use crate::support::work::{self, APP, kinds, task};
use crate::support::{now_ms, pass_until, wait_for};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Barrier;

#[test]
fn a_hundred_submits_of_one_task() {
    let receiver = Receiver::start();
    let cluster = Cluster::new(3).fast().start();
    let together = Barrier::new(100);
    let body = json!({
        "app": APP, "id": "same", "delay": "1s", "target": { "http": { "url": receiver.url } }
    });
    let statuses: Vec<u16> = std::thread::scope(|scope| {
        let submits = (0..100).map(|n| {
            let mut client = cluster.client(n % 3 + 1);
            let (together, body) = (&together, &body);
            scope.spawn(move || {
                together.wait();
                work::submit(&mut client, body).unwrap().status
            })
        });
        let submits: Vec<_> = submits.collect();
        submits.into_iter().map(|s| s.join().unwrap()).collect()
    });
    let count = |status: u16| statuses.iter().filter(|s| **s == status).count();
    assert_eq!((count(201), count(200)), (1, 99), "I-3: {statuses:?}");
    receiver.wait_tasks(1);
    work::wait_all_done(cluster.clients(), 1);
    assert_eq!(receiver.count(), 1);
    receiver.assert_sound();
}

/// Submits a task, and cancels it around its due instant. How far ahead of that follows from what came
/// of the one before: so both win, on every machine.
fn race(client: &mut Client, url: &str, id: &str, ahead: &mut u64) -> u16 {
    let due = now_ms() + 100 + *ahead * 2;
    work::submit_surely(client, &task(id, due, url));
    pass_until(due.saturating_sub(*ahead));
    let status = client.delete(&format!("/v1/tasks/{APP}/{id}"));
    let status = status.unwrap().status;
    *ahead = match status {
        200 => *ahead * 2 / 3,
        _ => *ahead * 3 / 2 + 2,
    };
    status
}

#[test]
fn a_thousand_cancels_at_the_due_instant() {
    const COUNT: u64 = 1_000;
    const WORKERS: u64 = 24;
    let receiver = Receiver::start();
    let cluster = Cluster::new(3).fast().start();
    let id = |n: u64| format!("c-{n:04}");
    let answers: BTreeMap<u64, u16> = std::thread::scope(|scope| {
        let workers = (0..WORKERS).map(|worker| {
            let (mut client, url) = (cluster.client(worker % 3 + 1), &receiver.url);
            scope.spawn(move || {
                let mut ahead = 16;
                let own = (worker..COUNT).step_by(WORKERS as usize);
                own.map(|n| (n, race(&mut client, url, &id(n), &mut ahead)))
                    .collect::<Vec<_>>()
            })
        });
        let workers: Vec<_> = workers.collect();
        workers
            .into_iter()
            .flat_map(|w| w.join().unwrap())
            .collect()
    });
    let cancelled = answers.values().filter(|s| **s == 200).count();
    let late = answers.values().filter(|s| **s == 409).count();
    println!("cancelled {cancelled}, too late {late}");
    assert_eq!(cancelled + late, COUNT as usize, "{answers:?}");
    assert!(cancelled > 50 && late > 50, "there was no race");

    let mut client = cluster.client(1);
    wait_for("every task in a final stage", || {
        let stages = work::stages(&mut client);
        let is_final = |stage: &String| stage == "done" || stage == "cancelled";
        stages.keys().all(is_final).then_some(())
    });
    let times = receiver.times();
    for (n, status) in answers {
        let times = times.get(&id(n)).copied().unwrap_or(0);
        let expected = usize::from(status == 409);
        assert_eq!(
            times,
            expected,
            "I-18: {} was answered {status}: {:?}",
            id(n),
            kinds(&mut client, &id(n))
        );
    }
    receiver.assert_sound();
}
