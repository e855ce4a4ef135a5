//! Checks for a pool of workers whose jobs take so much of the timeout that any queue is too long.

use crate::case::{Case, Verdict, require};
use crate::workload::*;

/// The latency gives no warning here: a request either finds a free worker, or times out.
pub fn check_capacity(case: &mut Case) -> Verdict {
    let workers = case.pick(&[4, 8, 20]);
    let latency = case.pick(&[3, 4, 6, 8]) * SECOND + case.below(SECOND / 2);
    let nodes = case.pick(&[1, 3]);

    // The pool first has to work off the requests that were sent before any timed out.
    let settled = 3 * nodes * PER_TARGET * latency / workers + MINUTE;
    let measured = settled..settled + 100 * latency;

    let stream = Stream {
        interval: latency,
        batch: 10 * workers,
        latency: Latency::Fixed(latency),
        capacity: Some(Capacity::Pool {
            workers,
            queue: u64::MAX,
        }),
        ..Stream::healthy(SECOND..measured.end / 8)
    };
    let workload = Workload {
        nodes,
        streams: vec![stream],
        endpoint: None,
        duration: measured.end,
    };
    let tasks = case.run(&workload).remove(0);

    let requests = tasks.iter().flat_map(|task| &task.requests);
    let completed = requests.filter(|request| request.succeeded && measured.contains(&request.end));
    let percent = completed.count() as u64 / workers;

    // Nodes do not coordinate, so each one's search for a higher limit costs the others timeouts too.
    let required = match nodes {
        1 => 90,
        _ if latency < 5 * SECOND => 75,
        _ => 55,
    };
    require!(
        percent >= required,
        "the pool worked at {percent} % of its capacity"
    );
    Ok(())
}

/// After an outage, a few of the slow jobs keep hanging, although the receiver has no limit.
pub fn check_random_hangs(case: &mut Case) -> Verdict {
    let percent = case.pick(&[2, 5, 10]);
    let peak = case.pick(&[80, 100]);
    let stream = Stream {
        interval: 250,
        latency: Latency::Fixed(3 * SECOND + case.below(4 * SECOND)),
        fault: Some(Fault {
            failure: Failure::Hang,
            affects: Affected::RequestsAfterSpike {
                peak,
                until: MINUTE,
                percent,
            },
            period: FOREVER,
        }),
        ..Stream::healthy(SECOND..6 * MINUTE)
    };
    let workload = Workload {
        nodes: 1,
        streams: vec![stream],
        endpoint: None,
        duration: 6 * MINUTE,
    };
    let tasks = case.run(&workload).remove(0);

    let tried = tasks
        .iter()
        .filter(|task| !task.requests.is_empty())
        .count()
        * 100
        / tasks.len();
    require!(tried >= 60, "only {tried} % of the tasks were tried");
    Ok(())
}

/// A receiver without a limit hangs again while its concurrency is rising, which looks like a full pool.
pub fn check_second_hang(case: &mut Case) -> Verdict {
    const HANG: u64 = 12 * SECOND;
    let shortest = 3 * SECOND;
    let longest = case.pick(&[5, 7, 8]) * SECOND;
    let second_hang = MINUTE + case.below(MINUTE);
    let measured = 8 * MINUTE..10 * MINUTE;

    let stream = Stream {
        batch: 20,
        latency: Latency::Between { shortest, longest },
        fault: Some(Fault {
            failure: Failure::Hang,
            affects: Affected::AllExcept {
                from: HANG,
                until: second_hang,
            },
            period: 0..second_hang + HANG,
        }),
        ..Stream::healthy(SECOND..measured.end)
    };
    let workload = Workload {
        nodes: 1,
        streams: vec![stream],
        endpoint: None,
        duration: measured.end,
    };
    let tasks = case.run(&workload).remove(0);

    let requests = tasks.iter().flat_map(|task| &task.requests);
    let busy_time: u64 = requests
        .filter(|request| measured.contains(&request.start))
        .map(|request| request.end - request.start)
        .sum();
    let concurrency = busy_time / (measured.end - measured.start);
    require!(
        concurrency >= PER_TARGET * 3 / 4,
        "only {concurrency} jobs ran at once"
    );
    Ok(())
}

/// Overloads a pool with an endless queue for so long that its latency without a queue is forgotten.
pub fn check_lasting_overload(case: &mut Case) -> Verdict {
    let workers = 5;
    let measured = 4 * MINUTE..10 * MINUTE;

    let jobs = Stream {
        interval: 120 + case.below(20),
        timeout: 5 * SECOND,
        latency: Latency::Fixed(SECOND),
        capacity: Some(Capacity::Pool {
            workers,
            queue: u64::MAX,
        }),
        ..Stream::healthy(SECOND + case.below(10 * SECOND)..measured.end)
    };
    let workload = Workload {
        nodes: 1,
        streams: vec![jobs],
        endpoint: None,
        duration: measured.end,
    };
    let tasks = case.run(&workload).remove(0);

    let requests = tasks.iter().flat_map(|task| &task.requests);
    let completed = requests.filter(|request| request.succeeded && measured.contains(&request.end));
    let capacity = workers * (measured.end - measured.start) / SECOND;
    let percent = 100 * completed.count() as u64 / capacity;

    require!(
        percent >= 90,
        "the pool worked at {percent} % of its capacity"
    );
    Ok(())
}
