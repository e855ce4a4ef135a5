//! Full receivers whose rejections take so long that they fail only some of a backlog's requests.

use std::ops::Range;

use horolog::model::NodeId;

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::handover::{MAILING_TIME, mailing_and_orders, run};
use crate::workload::*;

/// Returns the percentage of the requests in a period that were rejected.
fn percent_rejected(tasks: &[TaskReport], period: Range<u64>) -> usize {
    let requests = tasks.iter().flat_map(|task| &task.requests);
    let requests = Vec::from_iter(requests.filter(|request| period.contains(&request.start)));

    100 * requests.iter().filter(|request| !request.succeeded).count() / requests.len()
}

/// Requires that a mailing is soon limited to a pool whose responses `delay` has slowed down.
fn require_relief(
    case: &mut Case,
    nodes: NodeId,
    workers: u64,
    delay: impl Fn(Stream) -> Stream,
) -> Verdict {
    let streams = mailing_and_orders(workers, 300).map(|stream| Stream {
        latency: Latency::Between {
            shortest: 210,
            longest: 390,
        },
        ..delay(stream)
    });
    let tasks = run(case, streams, nodes);

    let rejected = percent_rejected(&tasks[0], 12 * SECOND..16 * SECOND);
    require!(
        rejected <= 30,
        "{rejected} % were rejected after the first trial"
    );

    let rejected = percent_rejected(&tasks[0], 10 * SECOND..u64::MAX);
    require!(rejected <= 15, "{rejected} % of the requests were rejected");

    let late = tasks[1].iter().filter(|task| task.lateness() > SECOND);
    let late = 100 * late.count() / tasks[1].len();
    require!(late <= 20, "{late} % of the orders were over a second late");
    Ok(())
}

/// The server parses each request on its only thread, before it looks for a worker.
pub fn check_busy_thread(case: &mut Case) -> Verdict {
    let (workers, blocks_for) = case.pick(&[(8, 10), (8, 20), (16, 8)]);

    require_relief(case, 1, workers, |stream| Stream {
        blocks_for,
        accepts_slowly: true,
        ..stream
    })
}

/// One node alone can keep the thread busy, so a trial helps only if all of them make it.
pub fn check_busy_thread_in_a_cluster(case: &mut Case) -> Verdict {
    let (workers, blocks_for) = case.pick(&[(30, 5), (20, 7)]);

    require_relief(case, 3, workers, |stream| Stream {
        blocks_for,
        ..stream
    })
}

pub fn check_distant_pool(case: &mut Case) -> Verdict {
    let nodes = case.pick(&[1, 3]);
    let workers = nodes * case.pick(&[25, 30, 35]);

    require_relief(case, nodes, workers, |stream| Stream {
        transit: 200,
        ..stream
    })
}

/// Slowing down does not help here, so the trials must cost the mailing little.
pub fn check_broken_backends(case: &mut Case) -> Verdict {
    let nodes = case.pick(&[1, 3]);
    let [mut mailing, _] = mailing_and_orders(nodes * PER_TARGET * 3 / 2, 300);
    mailing.attempts = 10;
    mailing.capacity = None;
    mailing.fault = Some(Fault {
        failure: Failure::Status(503),
        affects: Affected::Requests(case.pick(&[35, 50])),
        period: FOREVER,
    });
    let tasks = run(case, [mailing], nodes).remove(0);

    let requests = tasks.iter().flat_map(|task| &task.requests);
    let done = requests.filter(|request| request.succeeded && request.end <= MAILING_TIME);
    let used = 100 * done.count() as u64 * 300 / (nodes * PER_TARGET * MAILING_TIME);

    // The nodes of a cluster also try a lower concurrency, and for longer.
    let least = if nodes == 1 { 80 } else { 70 };
    require!(used >= least, "the mailing used {used} % of its slots");
    Ok(())
}

/// Returns the longest wait for a first attempt.
fn longest_wait(tasks: &[TaskReport]) -> u64 {
    let wait = |task: &TaskReport| {
        let first = task.requests.first();
        first.map_or(u64::MAX, |request| request.start - task.due)
    };
    tasks.iter().map(wait).max().unwrap()
}

/// Each burst waits for slots, but for only about a second.
pub fn check_bursts_to_broken_backends(case: &mut Case) -> Verdict {
    let bursts = Stream {
        interval: 5 * SECOND,
        batch: case.pick(&[300, 330]),
        latency: Latency::Between {
            shortest: 200,
            longest: 400,
        },
        fault: Some(Fault {
            failure: Failure::Status(503),
            affects: Affected::Requests(case.pick(&[35, 40])),
            period: FOREVER,
        }),
        ..Stream::healthy(SECOND..MINUTE)
    };

    let wait = longest_wait(&run(case, [bursts], 1)[0]);
    require!(wait <= 2 * SECOND, "a first attempt waited for {wait} ms");
    Ok(())
}
