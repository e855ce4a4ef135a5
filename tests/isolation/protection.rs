//! What flow control owes to a receiver that is really overloaded or down, and to its tasks. Without
//! these checks, sending everything at once would satisfy the isolation rule.

use std::ops::Range;

use horolog::model::Stage;

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::neighbours::any_failure;
use crate::receiver::Request;
use crate::workload::*;

/// Offers a receiver ten times its capacity.
pub fn check_overload(case: &mut Case) -> Verdict {
    let per_second = case.pick(&[5, 10, 20]);
    let latency = case.pick(&[200, SECOND]);
    let workers = per_second * latency / SECOND;
    let capacity = case.pick(&[
        Capacity::Rate {
            per_second,
            status: 429,
        },
        Capacity::Rate {
            per_second,
            status: 503,
        },
        Capacity::Quota { per_second },
        Capacity::Pool {
            workers,
            queue: per_second,
        },
        Capacity::Pool {
            workers,
            queue: u64::MAX,
        },
    ]);

    let mut stream = Stream::healthy(SECOND..25 * SECOND);
    stream.interval = 100;
    stream.batch = per_second;
    stream.latency = Latency::Fixed(latency);
    stream.timeout = case.pick(&[5 * SECOND, 10 * SECOND]);
    stream.capacity = Some(capacity);
    let workload = spread_out(case, stream, 3 * MINUTE);
    let tasks = case.run(&workload).remove(0);

    // A pool first has to work off the requests that were sent before any of them timed out.
    let measured = 90 * SECOND..workload.duration;
    let possible = per_second * (measured.end - measured.start) / SECOND;
    let ended = Vec::from_iter(requests(&tasks).filter(|request| measured.contains(&request.end)));
    let sent = ended.len() as u64;
    let completed = ended.iter().filter(|request| request.succeeded).count() as u64;
    require!(
        completed * 100 >= possible * 90,
        "the receiver completed {completed} requests, but has the capacity for {possible}"
    );
    require!(
        sent <= 2 * possible,
        "the receiver got {sent} requests, but has the capacity for {possible}"
    );
    require_none_dead(&tasks)
}

/// Lets a receiver fail everything for a while.
pub fn check_outage(case: &mut Case) -> Verdict {
    let (interval, length) = case.pick(&[
        (10 * SECOND, 12 * MINUTE),
        (3 * SECOND, 12 * MINUTE),
        (SECOND, 12 * MINUTE),
        (50, 90 * SECOND),
    ]);
    let start = case.pick(&[0, 20 * SECOND]);
    let outage = start..start + length + case.below(15 * SECOND);
    let end = outage.end + 40 * SECOND;

    let mut stream = Stream::healthy(SECOND..end);
    stream.interval = interval;
    stream.latency = Latency::Fixed(case.pick(&[5, 50, 200]));
    stream.fault = Some(total_failure(case, outage.clone()));
    let per_second = stream.per_second();
    let workload = spread_out(case, stream, end);
    let tasks = case.run(&workload).remove(0);

    let known = outage.start + MINUTE..outage.end;
    let rate = request_rate(&tasks, known);
    require!(
        rate <= 10.0,
        "the receiver got {rate:.1} requests a second while it was down"
    );

    // Either the backlog has gone, or it shrinks.
    let recovered = outage.end + 20 * SECOND..outage.end + 25 * SECOND;
    let is_waiting = |task: &TaskReport| {
        let first = task.requests.first();
        task.due < recovered.start && first.is_none_or(|first| first.start > recovered.end)
    };
    let rate = request_rate(&tasks, recovered.clone());
    require!(
        !tasks.iter().any(is_waiting) || rate >= 2.0 * per_second,
        "20 s after its recovery, the receiver got only {rate:.1} requests a second"
    );
    require_none_dead(&tasks)
}

/// Sends a few tasks to a receiver that never recovers.
pub fn check_gone(case: &mut Case) -> Verdict {
    let mut stream = Stream::healthy(SECOND..31 * SECOND);
    stream.attempts = case.pick(&[1, 3, 10]);
    stream.fault = Some(total_failure(case, FOREVER));
    let workload = spread_out(case, stream, 90 * MINUTE);
    let tasks = case.run(&workload).remove(0);

    let left = tasks
        .iter()
        .filter(|task| task.stage != Stage::Dead)
        .count();
    require!(left == 0, "{left} tasks have not ended");
    Ok(())
}

/// Lets a receiver refuse one node of three.
pub fn check_refused_node(case: &mut Case) -> Verdict {
    let refused = 1 + case.below(3);
    let mut stream = Stream::healthy(SECOND..MINUTE);
    (stream.interval, stream.batch) = case.pick(&[(SECOND, 1), (100, 1), (MINUTE, 200)]);
    stream.attempts = 3;
    let failure = any_failure(case);
    stream.fault = Some(Fault {
        failure: case.pick(&[Failure::Status(403), failure]),
        affects: Affected::Node(refused),
        period: FOREVER,
    });
    let mut workload = spread_out(case, stream, 3 * MINUTE);
    workload.nodes = 3;
    let tasks = case.run(&workload).remove(0);

    let left = tasks
        .iter()
        .filter(|task| task.stage != Stage::Done)
        .count();
    require!(left == 0, "{left} tasks are not done");

    let is_late_refusal =
        |request: &&Request| request.node == refused && request.start > 40 * SECOND;
    let refusals = requests(&tasks).filter(is_late_refusal).count();
    require!(
        workload.streams[0].path_count() > 1 || refusals <= 30,
        "the refused node went on to send {refusals} requests"
    );
    Ok(())
}

/// Spreads a stream over a random number of nodes, paths and keys.
fn spread_out(case: &mut Case, mut stream: Stream, duration: u64) -> Workload {
    let mut endpoint = None;
    match case.below(4) {
        0 => stream.paths = 0..case.pick(&[2, 10, 100]),
        1 => {
            stream.keys = 0..case.pick(&[2, 10, 100_000]);
            endpoint = Some(KeyPolicy::RatePerSecond(1_000));
        }
        _ => {}
    }
    Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![stream],
        endpoint,
        duration,
    }
}

fn total_failure(case: &mut Case, period: Range<u64>) -> Fault {
    let failure = any_failure(case);
    Fault {
        failure: case.pick(&[failure, failure, failure, Failure::Unreachable]),
        affects: Affected::All,
        period,
    }
}

fn requests(tasks: &[TaskReport]) -> impl Iterator<Item = &Request> {
    tasks.iter().flat_map(|task| &task.requests)
}

/// Returns the requests per second. Requests of one task that follow each other at once are tries to
/// connect from different nodes, which the receiver does not see, and count as one.
fn request_rate(tasks: &[TaskReport], period: Range<u64>) -> f64 {
    let attempts = tasks
        .iter()
        .flat_map(|task| task.requests.chunk_by(|a, b| a.end == b.start));
    let count = attempts
        .filter(|tries| period.contains(&tries[0].start))
        .count();
    (count as u64 * SECOND) as f64 / (period.end - period.start) as f64
}

fn require_none_dead(tasks: &[TaskReport]) -> Verdict {
    let dead = tasks
        .iter()
        .filter(|task| task.stage == Stage::Dead)
        .count();
    require!(dead == 0, "{dead} tasks died");
    Ok(())
}
