//! Receivers that turn requests away because their queue is full, and others that only look like it.

use horolog::model::Stage;

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::workload::*;

/// Offers a pool a little more than its capacity, so that it still serves most first attempts.
pub fn check_mild_overload(case: &mut Case) -> Verdict {
    let nodes = case.pick(&[1, 3]);
    let workers = nodes * case.pick(&[4, 6]);
    let latency = case.pick(&[400, 2 * SECOND]);
    let offered_percent = case.pick(&[120, 150]);
    let round_trips = 150;

    let jobs = Stream {
        period: SECOND..round_trips * latency,
        interval: 100 * latency / workers / offered_percent,
        attempts: 3,
        timeout: 30 * SECOND,
        latency: Latency::Between {
            shortest: latency / 2,
            longest: 3 * latency / 2,
        },
        capacity: Some(case.pick(&[
            Capacity::Pool {
                workers,
                queue: 3 * workers,
            },
            Capacity::DroppingPool {
                workers,
                patience: 3 * latency,
            },
        ])),
        ..Stream::healthy(FOREVER)
    };
    let tasks = run(case, nodes, jobs);

    let capacity = workers * round_trips;
    let count = |stage| tasks.iter().filter(|task| task.stage == stage).count() as u64;
    let (done, dead) = (count(Stage::Done), count(Stage::Dead));
    let sent: u64 = tasks.iter().map(|task| task.requests.len() as u64).sum();
    require!(
        10 * done >= 9 * capacity && 10 * sent <= 16 * capacity,
        "{done} of {sent} requests succeeded, and the capacity is {capacity}"
    );
    require!(25 * dead <= done, "{dead} tasks died, and {done} are done");
    Ok(())
}

/// Breaks some backends of a receiver whose jobs vary in length.
pub fn check_broken_backends(case: &mut Case) -> Verdict {
    let longest = case.pick(&[200, 3 * SECOND]);
    let latency = case.pick(&[
        Latency::Uniform(longest),
        Latency::HeavyTailed(longest),
        Latency::Between {
            shortest: longest / 3,
            longest,
        },
    ]);
    let percent = case.pick(&[30, 50]);

    let wait = longest_wait_beside_errors(case, latency, percent);
    require!(wait <= SECOND, "a first attempt waited for {wait} ms");
    Ok(())
}

/// Slows down a receiver that has no queue, and fails a few of its requests.
pub fn check_slowdown_with_rare_errors(case: &mut Case) -> Verdict {
    let latency = slowdown(case);
    let percent = case.pick(&[2, 5]);

    let wait = longest_wait_beside_errors(case, latency, percent);
    require!(wait <= SECOND, "a first attempt waited for {wait} ms");
    Ok(())
}

/// The same with so many errors that only sending less can tell it from a full queue.
pub fn check_slowdown_with_many_errors(case: &mut Case) -> Verdict {
    let latency = slowdown(case);
    let percent = case.pick(&[15, 30, 50]);

    let wait = longest_wait_beside_errors(case, latency, percent);
    require!(wait <= 15 * SECOND, "a first attempt waited for {wait} ms");
    Ok(())
}

fn slowdown(case: &mut Case) -> Latency {
    Latency::Degrading {
        from: 20 * SECOND + case.below(10 * SECOND),
        longest: case.pick(&[300, SECOND]),
    }
}

/// Fails `percent` of the requests at random, and returns the longest wait for a first attempt.
fn longest_wait_beside_errors(case: &mut Case, latency: Latency, percent: u64) -> u64 {
    let end = 2 * MINUTE;
    let stream = Stream {
        interval: case.pick(&[100, 250]),
        paths: 0..case.pick(&[1, 1, 5]),
        latency,
        fault: Some(Fault {
            failure: Failure::Status(case.pick(&[502, 503])),
            affects: Affected::Requests(percent),
            period: case.below(30 * SECOND)..u64::MAX,
        }),
        ..Stream::healthy(SECOND..end)
    };
    let nodes = case.pick(&[1, 3]);
    let tasks = run(case, nodes, stream);

    let wait =
        |task: &TaskReport| task.requests.first().map_or(end, |first| first.start) - task.due;
    tasks.iter().map(wait).max().unwrap()
}

fn run(case: &mut Case, nodes: u64, stream: Stream) -> Vec<TaskReport> {
    let workload = Workload {
        nodes,
        duration: stream.period.end,
        streams: vec![stream],
        endpoint: None,
    };
    case.run(&workload).remove(0)
}
