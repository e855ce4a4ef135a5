//! Receivers that turn requests away because their queue is full, and others that only look like it.

use horolog::model::Stage;

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::workload::*;

/// Offers a pool a little more than its capacity, so that it still serves most first attempts.
pub fn check_mild_overload(case: &mut Case) -> Verdict {
    let nodes = case.pick(&[1, 3]);
    let workers = nodes * case.pick(&[4, 6]);
    let latency = case.pick(&[400, 2 * SECOND, MINUTE]);
    let offered_percent = case.pick(&[120, 150]);
    let round_trips = 150;

    let jobs = Stream {
        period: SECOND..round_trips * latency,
        interval: 100 * latency / workers / offered_percent,
        attempts: 3,
        timeout: 15 * latency,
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
    let tasks = run(case, nodes, vec![jobs]);

    let capacity = workers * round_trips;
    let (done, dead) = (count(&tasks, Stage::Done), count(&tasks, Stage::Dead));
    let sent: u64 = tasks.iter().map(|task| task.requests.len() as u64).sum();
    require!(
        10 * done >= 9 * capacity && 10 * sent <= 16 * capacity,
        "{done} of {sent} requests succeeded, and the capacity is {capacity}"
    );
    require!(25 * dead <= done, "{dead} tasks died, and {done} are done");
    Ok(())
}

/// Floods a pool with slow jobs, whose first tasks could use up their attempts within one round trip.
pub fn check_sudden_overload(case: &mut Case) -> Verdict {
    let workers = case.pick(&[6, 10]);
    let surge = 150 * SECOND + case.below(10 * SECOND);

    let calm = Stream {
        interval: 15 * SECOND / workers,
        attempts: 3,
        timeout: MINUTE,
        latency: Latency::Between {
            shortest: 3 * SECOND,
            longest: 9 * SECOND,
        },
        ..Stream::healthy(SECOND..surge)
    };
    let flood = Stream {
        period: surge..surge + 100 * SECOND,
        interval: calm.interval / case.pick(&[7, 8]),
        capacity: Some(Capacity::Pool {
            workers,
            queue: 3 * workers,
        }),
        ..calm.clone()
    };
    let tasks = run(case, 1, vec![calm, flood]);

    let dead = count(&tasks, Stage::Dead);
    require!(dead <= workers, "{dead} tasks died");
    Ok(())
}

/// Overloads a pool with a short queue from the first task on, so that no node sees it without a queue.
pub fn check_overload_from_the_start(case: &mut Case) -> Verdict {
    let nodes = case.pick(&[1, 3]);
    let (workers, queue, latency) = case.pick(&[(2, 6, 800), (10, 10, 1_000), (4, 12, 200)]);
    let offered_percent = case.pick(&[200, 300]);
    let duration = 2 * MINUTE;

    let jobs = Stream {
        interval: 100 * latency / workers / offered_percent,
        attempts: 3,
        latency: Latency::Between {
            shortest: 3 * latency / 4,
            longest: 5 * latency / 4,
        },
        capacity: Some(Capacity::Pool { workers, queue }),
        ..Stream::healthy(SECOND..duration)
    };
    let tasks = run(case, nodes, vec![jobs]);

    let capacity = workers * duration / latency;
    let (done, dead) = (count(&tasks, Stage::Done), count(&tasks, Stage::Dead));
    require!(
        10 * done >= 9 * capacity,
        "{done} tasks are done, and the capacity is {capacity}"
    );

    let offered = tasks.len() as u64;
    require!(20 * dead <= offered, "{dead} of {offered} tasks died");

    let sent: u64 = tasks.iter().map(|task| task.requests.len() as u64).sum();
    require!(
        sent <= 5 * capacity,
        "{sent} requests were sent, and the capacity is {capacity}"
    );
    Ok(())
}

/// Sends a pool a mailing, whose requests take all of the nodes' slots until they are rejected.
pub fn check_mailing(case: &mut Case) -> Verdict {
    let workers = 8;
    let mailing = Stream {
        interval: 2,
        attempts: 5,
        latency: Latency::Between {
            shortest: 200,
            longest: 400,
        },
        capacity: Some(Capacity::Pool {
            workers,
            queue: 2 * workers,
        }),
        ..Stream::healthy(SECOND..case.pick(&[4, 5]) * SECOND)
    };
    let workload = Workload {
        nodes: 3,
        streams: vec![mailing],
        endpoint: None,
        duration: 2 * MINUTE,
    };
    let tasks = case.run(&workload).remove(0);

    let (done, offered) = (count(&tasks, Stage::Done), tasks.len() as u64);
    require!(
        100 * done >= 99 * offered,
        "{done} of {offered} tasks are done"
    );
    Ok(())
}

/// Sends a mailing of slow jobs with few attempts, all at once, to a pool that holds a few dozen.
pub fn check_slow_mailing(case: &mut Case) -> Verdict {
    let (workers, queue, latency) = case.pick(&[(6, 10, 2), (20, 20, 5), (10, 30, 10)]);
    let mailing = Stream {
        batch: case.pick(&[300, 450]),
        attempts: case.pick(&[2, 3]),
        timeout: 2 * MINUTE,
        latency: Latency::Between {
            shortest: 700 * latency,
            longest: 1_300 * latency,
        },
        capacity: Some(Capacity::Pool { workers, queue }),
        ..Stream::healthy(SECOND..2 * SECOND)
    };
    let workload = Workload {
        nodes: 1,
        duration: mailing.batch * latency * SECOND / workers * 5 / 4,
        streams: vec![mailing],
        endpoint: None,
    };
    let tasks = case.run(&workload).remove(0);

    let (done, offered) = (count(&tasks, Stage::Done), tasks.len() as u64);
    require!(
        100 * done >= 98 * offered,
        "{done} of {offered} tasks are done"
    );
    Ok(())
}

/// Rejects a batch for one second, just after a receiver of slow jobs has accepted its first few.
pub fn check_errors_at_a_cold_start(case: &mut Case) -> Verdict {
    let nodes = case.pick(&[1, 3]);
    let jobs = Stream {
        interval: 250 / nodes,
        timeout: MINUTE,
        latency: Latency::Fixed(case.pick(&[8, 10]) * SECOND),
        ..Stream::healthy(SECOND..3 * MINUTE)
    };
    let batch = Stream {
        period: 3 * SECOND..4 * SECOND,
        interval: SECOND,
        batch: 40 * nodes,
        fault: Some(Fault {
            failure: Failure::Status(503),
            affects: Affected::All,
            period: 3 * SECOND..4 * SECOND,
        }),
        ..jobs.clone()
    };

    require_wait_below(15 * SECOND, case, nodes, vec![jobs, batch])
}

/// Sends a mailing so small that most of it is rejected at once, and soon only last retries are left.
pub fn check_small_mailing(case: &mut Case) -> Verdict {
    let workers = case.pick(&[2, 4]);
    let mailing = Stream {
        batch: case.pick(&[90, 100]),
        attempts: 2,
        timeout: 5 * MINUTE,
        latency: Latency::Between {
            shortest: 14 * SECOND,
            longest: 26 * SECOND,
        },
        capacity: Some(Capacity::Pool {
            workers,
            queue: 8 - workers,
        }),
        ..Stream::healthy(SECOND..2 * SECOND)
    };
    let workload = Workload {
        nodes: 1,
        streams: vec![mailing],
        endpoint: None,
        duration: 30 * MINUTE,
    };
    let tasks = case.run(&workload).remove(0);

    let (done, offered) = (count(&tasks, Stage::Done), tasks.len() as u64);
    require!(
        10 * done >= 9 * offered,
        "{done} of {offered} tasks are done"
    );
    Ok(())
}

/// Fails so many requests that a lower concurrency might help, but lacks one of the reasons to try it.
pub fn check_errors_without_a_trial(case: &mut Case) -> Verdict {
    let (affects, attempts) = case.pick(&[
        (Affected::Requests(35), 3),
        (Affected::Requests(70), 10),
        (Affected::Tasks(70), 3),
    ]);
    let stream = failing_jobs(affects, attempts, MINUTE);

    require_wait_below(SECOND, case, 1, vec![stream])
}

/// Fails most requests of a path whose tasks are quick, apart from a few long jobs.
pub fn check_errors_among_mixed_jobs(case: &mut Case) -> Verdict {
    let mut failing = failing_jobs(Affected::Requests(case.pick(&[65, 70])), 3, 3 * MINUTE);
    failing.fault.as_mut().unwrap().period = 40 * SECOND..u64::MAX;

    let long = Stream {
        interval: 2 * SECOND,
        timeout: MINUTE,
        latency: Latency::Fixed(case.pick(&[20, 30]) * SECOND),
        ..failing.clone()
    };
    let quick = Stream {
        interval: 200,
        latency: Latency::Fixed(75),
        ..failing
    };

    require_wait_below(SECOND, case, 1, vec![long, quick])
}

/// Fails nearly all requests for a minute, as a bad deploy does, so that the retries are throttled.
pub fn check_bad_deploy(case: &mut Case) -> Verdict {
    let start = 20 * SECOND + case.below(5 * SECOND);
    let jobs = Stream {
        interval: 100,
        attempts: 5,
        latency: Latency::Fixed(case.pick(&[800, SECOND])),
        fault: Some(Fault {
            failure: Failure::Status(503),
            affects: Affected::Requests(85),
            period: start..start + MINUTE,
        }),
        ..Stream::healthy(SECOND..2 * MINUTE)
    };
    let tasks = run(case, 1, vec![jobs]);

    let dead = count(&tasks, Stage::Dead);
    require!(dead <= 75, "{dead} tasks died");
    Ok(())
}

/// Fails most requests at any concurrency, while tasks die of it.
pub fn check_futile_trials(case: &mut Case) -> Verdict {
    let affects = Affected::Requests(case.pick(&[70, 75]));
    let nodes = case.pick(&[1, 3]);
    let tasks = run(case, nodes, vec![failing_jobs(affects, 2, 8 * MINUTE)]);

    let is_late = |task: &&TaskReport| {
        let first = task.requests.first();
        first.is_none_or(|request| request.start > task.due + SECOND)
    };
    let (late, offered) = (tasks.iter().filter(is_late).count(), tasks.len());
    require!(10 * late <= offered, "{late} of {offered} tasks were late");
    Ok(())
}

pub fn failing_jobs(affects: Affected, attempts: u32, duration: u64) -> Stream {
    Stream {
        interval: 125,
        attempts,
        latency: Latency::Between {
            shortest: 1_500,
            longest: 2_500,
        },
        fault: Some(Fault {
            failure: Failure::Status(503),
            affects,
            period: FOREVER,
        }),
        ..Stream::healthy(SECOND..duration)
    }
}

/// Breaks some backends of a receiver whose jobs vary in length.
pub fn check_broken_backends(case: &mut Case) -> Verdict {
    let longest = case.pick(&[200, 3 * SECOND]);
    let stream = Stream {
        interval: case.pick(&[100, 250]),
        paths: 0..case.pick(&[1, 1, 5]),
        latency: case.pick(&[
            Latency::Uniform(longest),
            Latency::HeavyTailed(longest),
            Latency::Between {
                shortest: longest / 3,
                longest,
            },
        ]),
        fault: random_errors(case, &[30, 50]),
        ..Stream::healthy(SECOND..2 * MINUTE)
    };
    let nodes = case.pick(&[1, 3]);

    require_wait_below(SECOND, case, nodes, vec![stream])
}

/// Makes a receiver with broken backends many times slower at once, which no queue can do.
pub fn check_sudden_slowdown(case: &mut Case) -> Verdict {
    let streams = slowdown(case, 50, &[30, 50]);
    require_wait_below(1_500, case, 1, streams)
}

/// Makes a receiver that fails a few requests twice as slow.
pub fn check_slowdown_with_rare_errors(case: &mut Case) -> Verdict {
    let streams = slowdown(case, 500, &[2, 3]);
    require_wait_below(100, case, 1, streams)
}

/// The same with so many errors that only sending less can tell it from a full queue.
pub fn check_slowdown_with_many_errors(case: &mut Case) -> Verdict {
    let streams = slowdown(case, 500, &[40, 50]);
    require_wait_below(4 * SECOND, case, 1, streams)
}

/// The same with many errors at first, and then so few that a dozen requests in a row often succeed.
pub fn check_slowdown_with_lasting_errors(case: &mut Case) -> Verdict {
    let mut streams = slowdown(case, 500, &[0]);
    streams[1].fault = Some(Fault {
        failure: Failure::Status(503),
        affects: Affected::RequestsAfterSpike {
            peak: 40,
            until: streams[1].period.start + 6 * SECOND,
            percent: case.pick(&[8, 15]),
        },
        period: FOREVER,
    });
    require_wait_below(15 * SECOND, case, 1, streams)
}

/// Returns the tasks of one path before and after its latency has risen from `before` to a second.
fn slowdown(case: &mut Case, before: u64, error_percents: &[u64]) -> Vec<Stream> {
    let change = 30 * SECOND + case.below(10 * SECOND);
    let quick = Stream {
        interval: case.pick(&[60, 80]),
        latency: Latency::Fixed(before),
        fault: random_errors(case, error_percents),
        ..Stream::healthy(SECOND..change)
    };
    let slow = Stream {
        period: change..100 * SECOND,
        latency: Latency::Fixed(SECOND),
        ..quick.clone()
    };
    vec![quick, slow]
}

fn random_errors(case: &mut Case, percents: &[u64]) -> Option<Fault> {
    Some(Fault {
        failure: Failure::Status(case.pick(&[502, 503])),
        affects: Affected::Requests(case.pick(percents)),
        period: case.below(30 * SECOND)..u64::MAX,
    })
}

/// Runs the streams, and checks how long their first attempts have waited.
pub fn require_wait_below(
    bound: u64,
    case: &mut Case,
    nodes: u64,
    streams: Vec<Stream>,
) -> Verdict {
    let end = end_of(&streams);
    let tasks = run(case, nodes, streams);

    let start = |task: &TaskReport| task.requests.first().map_or(end, |first| first.start);
    let wait = tasks
        .iter()
        .map(|task| start(task) - task.due)
        .max()
        .unwrap();
    require!(wait <= bound, "a first attempt waited for {wait} ms");
    Ok(())
}

pub fn run(case: &mut Case, nodes: u64, streams: Vec<Stream>) -> Vec<TaskReport> {
    let workload = Workload {
        nodes,
        duration: end_of(&streams),
        streams,
        endpoint: None,
    };
    case.run(&workload).into_iter().flatten().collect()
}

pub fn count(tasks: &[TaskReport], stage: Stage) -> u64 {
    tasks.iter().filter(|task| task.stage == stage).count() as u64
}

fn end_of(streams: &[Stream]) -> u64 {
    streams
        .iter()
        .map(|stream| stream.period.end)
        .max()
        .unwrap()
}
