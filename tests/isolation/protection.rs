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
        Capacity::Quota {
            count: per_second,
            period: SECOND,
        },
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
    stream.interval = 95 + case.below(10);
    stream.batch = per_second;
    stream.latency = Latency::Fixed(latency);
    stream.timeout = case.pick(&[5 * SECOND, 10 * SECOND]);
    stream.capacity = Some(capacity);

    // An endless queue first has to work off the requests that were sent before any timed out.
    let measured = match capacity {
        Capacity::Pool {
            queue: u64::MAX, ..
        } => 130 * SECOND..220 * SECOND,
        _ => 10 * SECOND..2 * MINUTE,
    };
    let workload = spread_out(case, stream, measured.end);
    let tasks = case.run(&workload).remove(0);

    let possible = per_second * (measured.end - measured.start) / SECOND;
    let ended = Vec::from_iter(requests(&tasks).filter(|request| measured.contains(&request.end)));
    let sent = ended.len() as u64;
    let completed = ended.iter().filter(|request| request.succeeded).count() as u64;
    require!(
        completed * 100 >= possible * 90,
        "the receiver completed {completed} requests, but has the capacity for {possible}"
    );

    require!(
        sent <= 5 * possible,
        "the receiver got {sent} requests, but has the capacity for {possible}"
    );
    require_none_dead(&tasks)
}

/// Makes the workers of a quick receiver slow, so that its earlier concurrency is far too high.
pub fn check_slowdown(case: &mut Case) -> Verdict {
    let (workers, latency) = (4, case.pick(&[2 * SECOND, 20 * SECOND]));

    // The receiver first has to work off its queue. With a long timeout, that includes 15 minutes of probes.
    let settled = latency * if latency > 10 * SECOND { 170 } else { 100 };
    let measured = settled..settled + 100 * latency;

    let mut stream = Stream::healthy(SECOND..60 * latency);
    (stream.interval, stream.batch) = (latency * 5 / 2, 60);
    stream.timeout = 5 * latency;
    stream.latency = Latency::Degrading {
        from: 5 * latency + case.below(5 * latency),
        longest: latency,
    };
    stream.capacity = Some(Capacity::Pool {
        workers,
        queue: u64::MAX,
    });
    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        duration: measured.end,
        ..on_one_node(stream)
    };
    let tasks = case.run(&workload).remove(0);

    let possible = workers * (measured.end - measured.start) / latency;
    let completed =
        requests(&tasks).filter(|request| request.succeeded && measured.contains(&request.end));
    let completed = completed.count() as u64;
    require!(
        completed * 100 >= possible * 90,
        "the receiver completed {completed} requests, but has the capacity for {possible}"
    );
    require_none_dead(&tasks)
}

/// Floods a high rate limit from three nodes, which do not all slow down at the same moment.
pub fn check_high_rate_limit(case: &mut Case) -> Verdict {
    let start = SECOND + case.below(10 * SECOND);
    let mut stream = Stream::healthy(start..start + 6 * SECOND);
    (stream.interval, stream.batch) = (100, 100);
    stream.capacity = Some(Capacity::Rate {
        per_second: 100,
        status: 503,
    });
    let measured = start + 5 * SECOND..start + 40 * SECOND;
    let workload = Workload {
        nodes: 3,
        duration: measured.end,
        ..on_one_node(stream)
    };
    let tasks = case.run(&workload).remove(0);

    let rate = request_rate(&tasks, measured);
    require!(
        (90.0..=200.0).contains(&rate),
        "the receiver got {rate:.1} requests a second"
    );
    require_none_dead(&tasks)
}

/// Makes a whole mailing fall due at once. The node that is first gets most of the receiver's rate,
/// and the others have to take that over when it has finished.
pub fn check_mailing(case: &mut Case) -> Verdict {
    let per_second = case.pick(&[10, 40]);
    let start = SECOND + case.below(10 * SECOND);
    let mut stream = Stream::healthy(start..start + 1);
    stream.batch = 120 * per_second;
    stream.latency = Latency::Uniform(case.pick(&[8, 60]));
    let status = case.pick(&[429, 503]);
    stream.capacity = Some(Capacity::Rate { per_second, status });
    let workload = Workload {
        nodes: case.pick(&[1, 3, 3]),
        duration: start + 100 * SECOND,
        ..on_one_node(stream)
    };
    let tasks = case.run(&workload).remove(0);

    let possible = 100 * per_second;
    let completed = requests(&tasks).filter(|request| request.succeeded).count() as u64;
    require!(
        completed * 100 >= possible * 90,
        "the receiver completed {completed} requests, but has the capacity for {possible}"
    );

    // Each node fills its slots before the first response, and then needs 20 more 429s than successes.
    let at_once = requests(&tasks)
        .filter(|request| request.start < start + SECOND)
        .count() as u64;
    require!(
        status != 429 || at_once <= workload.nodes * (PER_TARGET + 30) + 4 * per_second,
        "the receiver got {at_once} requests in the first second"
    );
    let rate = request_rate(&tasks, start + 30 * SECOND..workload.duration);
    require!(
        rate <= 2.0 * per_second as f64,
        "the receiver got {rate:.1} requests a second"
    );
    require_none_dead(&tasks)
}

/// Lets a receiver reject a share of its requests, however few it gets.
pub fn check_random_rejections(case: &mut Case) -> Verdict {
    let mut stream = Stream::healthy(SECOND..3 * MINUTE);
    stream.interval = case.pick(&[100, 200]);
    if case.one_in(3) {
        stream.interval = 300;
        stream.latency = Latency::Fixed(1_500);
    }

    // A receiver that answers most requests with 429 is taken at its word.
    let status = case.pick(&[429, 502, 503]);
    let percent = if status == 429 {
        case.pick(&[20, 30, 40])
    } else {
        case.pick(&[30, 50, 70])
    };
    stream.fault = Some(Fault {
        failure: Failure::Status(status),
        affects: case.pick(&[Affected::Requests(percent), Affected::Tasks(percent)]),
        period: case.below(20 * SECOND)..u64::MAX,
    });
    let workload = spread_out(case, stream, 3 * MINUTE);
    let tasks = case.run(&workload).remove(0);

    let untried = tasks
        .iter()
        .filter(|task| task.due < MINUTE && task.requests.is_empty())
        .count();
    require!(
        untried == 0,
        "{untried} tasks have not been tried after two minutes"
    );
    Ok(())
}

/// Breaks most backends of a busy receiver, whose load balancer keeps choosing them.
pub fn check_broken_backends(case: &mut Case) -> Verdict {
    let mut stream = Stream::healthy(SECOND..100 * SECOND);
    stream.interval = case.pick(&[20, 30]);
    stream.fault = Some(Fault {
        failure: Failure::Status(case.pick(&[502, 503])),
        affects: Affected::Requests(case.pick(&[50, 60, 67])),
        period: case.below(10 * SECOND)..u64::MAX,
    });
    let tasks = case.run(&on_one_node(stream)).remove(0);

    let is_untried = |task: &&TaskReport| task.due < 40 * SECOND && task.requests.is_empty();
    let untried = tasks.iter().filter(is_untried).count();
    require!(
        untried == 0,
        "{untried} tasks have not been tried after a minute"
    );
    Ok(())
}

/// Sends a backlog to a receiver whose quota is renewed only once a minute.
pub fn check_quota_per_minute(case: &mut Case) -> Verdict {
    let count = case.pick(&[100, 600]);
    let mut stream = Stream::healthy(SECOND + case.below(30 * SECOND)..4 * MINUTE);
    (stream.interval, stream.batch) = (4 * MINUTE, 5 * count);
    stream.capacity = Some(Capacity::Quota {
        count,
        period: MINUTE,
    });
    let workload = spread_out(case, stream, 4 * MINUTE);
    let tasks = case.run(&workload).remove(0);

    let completed = requests(&tasks).filter(|request| request.succeeded).count() as u64;
    require!(
        completed * 100 >= 4 * count * 90,
        "the receiver completed {completed} requests, but allows {count} a minute"
    );
    require_none_dead(&tasks)
}

/// Lets a receiver fail everything for a while.
pub fn check_outage(case: &mut Case) -> Verdict {
    let (interval, length) = case.pick(&[
        (10 * SECOND, 12 * MINUTE),
        (10 * SECOND, 55 * MINUTE),
        (3 * SECOND, 12 * MINUTE),
        (SECOND, 12 * MINUTE),
        (50, 2 * MINUTE),
    ]);
    let start = case.pick(&[0, 20 * SECOND]);
    let outage = start..start + length + case.below(15 * SECOND);
    let end = outage.end + 40 * SECOND;

    let mut stream = Stream::healthy(SECOND..end);
    stream.interval = interval;
    stream.latency = Latency::Fixed(case.pick(&[5, 50, 200]));
    stream.fault = Some(total_failure(case, outage.clone()));
    let workload = spread_out(case, stream, end);
    require_recovery(case, &workload, outage)
}

/// Gives a batch only one retry each, so that every probe soon kills a task.
pub fn check_outage_with_two_attempts(case: &mut Case) -> Verdict {
    let end = 4 * MINUTE + case.below(15 * SECOND);
    let stream = Stream {
        batch: 400,
        attempts: 2,
        fault: Some(Fault {
            failure: Failure::Status(case.pick(&[500, 503])),
            affects: Affected::All,
            period: 0..end,
        }),
        ..Stream::healthy(SECOND..SECOND + 1)
    };
    let workload = Workload {
        nodes: 3,
        streams: vec![stream],
        endpoint: None,
        duration: end + 20 * SECOND,
    };
    let tasks = case.run(&workload).remove(0);

    let done = tasks.iter().filter(|task| task.stage == Stage::Done);
    let done = done.count();
    require!(done >= 340, "only {done} of 400 tasks are done");
    Ok(())
}

/// Lets a receiver hang for a while, whose requests take seconds or whose timeout is long.
pub fn check_slow_receiver_hanging(case: &mut Case) -> Verdict {
    let (latency, interval, timeout) = case.pick(&[
        (Latency::Fixed(3 * SECOND), 200, 10 * SECOND),
        (Latency::Uniform(5 * SECOND), 200, 10 * SECOND),
        (Latency::Fixed(50), SECOND, MINUTE),
        (Latency::Uniform(500), SECOND, 2 * MINUTE),
    ]);
    let outage = 30 * SECOND..2 * MINUTE + 3 * timeout + case.below(timeout);
    let end = outage.end + 40 * SECOND;

    let stream = Stream {
        latency,
        interval,
        timeout,
        fault: Some(Fault {
            failure: Failure::Hang,
            affects: Affected::All,
            period: outage.clone(),
        }),
        ..Stream::healthy(SECOND..end)
    };
    let workload = spread_out(case, stream, end);
    require_recovery(case, &workload, outage)
}

/// Requires that the receiver is spared during its outage, and busy again soon after.
fn require_recovery(case: &mut Case, workload: &Workload, outage: Range<u64>) -> Verdict {
    let per_second = workload.streams[0].per_second();
    let tasks = case.run(workload).remove(0);

    let known = outage.start + 90 * SECOND..outage.end;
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

/// Offers a receiver a little more than its rate limit. While most first attempts succeed, the
/// isolation rule forbids holding them, but their retries must not multiply the load.
pub fn check_mild_overload(case: &mut Case) -> Verdict {
    let per_second = case.pick(&[10, 20]);
    let mut stream = Stream::healthy(SECOND..2 * MINUTE);
    stream.interval = (600 + case.below(100)) / per_second;
    stream.capacity = Some(Capacity::Rate {
        per_second,
        status: 429,
    });
    let offered = stream.per_second();
    let tasks = case.run(&on_one_node(stream)).remove(0);

    let rate = request_rate(&tasks, MINUTE..2 * MINUTE);
    require!(
        rate <= 1.3 * offered,
        "the receiver got {rate:.1} requests a second"
    );
    Ok(())
}

/// Sends a backlog to a receiver whose limit is near the lowest rate of the nodes.
pub fn check_low_rate_limit(case: &mut Case) -> Verdict {
    let per_second = case.pick(&[1, 2, 3]);
    let mut stream = Stream::healthy(SECOND + case.below(10 * SECOND)..3 * MINUTE);
    (stream.interval, stream.batch) = (3 * MINUTE, 600);
    stream.capacity = Some(Capacity::Rate {
        per_second,
        status: 429,
    });
    let workload = Workload {
        nodes: case.pick(&[1, 3, 3]),
        ..on_one_node(stream)
    };
    let tasks = case.run(&workload).remove(0);

    let rate = request_rate(&tasks, 30 * SECOND..3 * MINUTE);
    require!(
        rate <= 2.5 * per_second.max(workload.nodes) as f64,
        "the receiver got {rate:.1} requests a second"
    );
    Ok(())
}

/// Sends a backlog to a receiver whose rate limit leaves each node only a few requests a second. While
/// the nodes exceed it, the receiver rejects its other clients too.
pub fn check_rate_limit_settles(case: &mut Case) -> Verdict {
    let per_second = case.pick(&[5, 6, 10]);
    let mut stream = Stream::healthy(SECOND + case.below(10 * SECOND)..3 * MINUTE);
    (stream.interval, stream.batch) = (3 * MINUTE, 250 * per_second);
    stream.latency = Latency::Uniform(case.pick(&[10, 100]));
    stream.capacity = Some(Capacity::Rate {
        per_second,
        status: 429,
    });
    let workload = Workload {
        nodes: 3,
        ..on_one_node(stream)
    };
    let tasks = case.run(&workload).remove(0);

    let rate = request_rate(&tasks, 15 * SECOND..3 * MINUTE);
    require!(
        rate <= 1.35 * per_second as f64,
        "the receiver got {rate:.1} requests a second"
    );
    Ok(())
}

/// Floods a small receiver on so many paths and nodes that none of them sees many errors.
pub fn check_dispersed_overload(case: &mut Case) -> Verdict {
    let mut stream = Stream::healthy(SECOND + case.below(10 * SECOND)..100 * SECOND);
    stream.interval = 50;
    stream.paths = 0..case.pick(&[10, 20]);
    stream.capacity = Some(Capacity::Rate {
        per_second: 2,
        status: 503,
    });
    let offered = stream.per_second();
    let workload = Workload {
        nodes: 3,
        ..on_one_node(stream)
    };
    let tasks = case.run(&workload).remove(0);

    let rate = request_rate(&tasks, 40 * SECOND..100 * SECOND);
    require!(
        rate < offered,
        "the receiver got {rate:.1} requests a second"
    );
    require_none_dead(&tasks)
}

/// Restarts a busy receiver behind a proxy.
pub fn check_restart(case: &mut Case) -> Verdict {
    let restart = 12 * SECOND..13 * SECOND + case.below(5 * SECOND);
    let mut stream = Stream::healthy(SECOND..25 * SECOND);
    stream.interval = case.pick(&[10, 20]);
    stream.latency = Latency::Uniform(case.pick(&[20, 200]));
    stream.fault = Some(Fault {
        failure: Failure::Status(case.pick(&[502, 503])),
        affects: Affected::All,
        period: restart.clone(),
    });
    let tasks = case.run(&on_one_node(stream)).remove(0);

    let is_late = |task: &&TaskReport| {
        let deadline = task.due.max(restart.end) + 3 * SECOND;
        task.requests
            .first()
            .is_none_or(|first| first.start > deadline)
    };
    let late = tasks.iter().filter(is_late).count();
    require!(late == 0, "{late} tasks waited for long after the restart");
    Ok(())
}

/// Fails every first attempt, so that to each node it seems that only the others succeed.
pub fn check_failing_first_attempts(case: &mut Case) -> Verdict {
    let mut stream = Stream::healthy(SECOND..MINUTE);
    (stream.interval, stream.batch) = case.pick(&[(300, 1), (20 * SECOND, 30)]);
    stream.fault = Some(Fault {
        failure: Failure::Status(case.pick(&[404, 500, 503])),
        affects: Affected::FirstAttempts,
        period: FOREVER,
    });
    let workload = Workload {
        nodes: 3,
        ..on_one_node(stream)
    };
    let tasks = case.run(&workload).remove(0);

    let left = tasks
        .iter()
        .filter(|task| task.stage != Stage::Done)
        .count();
    require!(left == 0, "{left} tasks are not done");
    Ok(())
}

fn on_one_node(stream: Stream) -> Workload {
    Workload {
        nodes: 1,
        duration: stream.period.end + 10 * SECOND,
        streams: vec![stream],
        endpoint: None,
    }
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

/// Lets a receiver refuse one node, while another application keeps the nodes passing work to each other.
pub fn check_refused_node_among_busy_ones(case: &mut Case) -> Verdict {
    let mut refused = Stream::healthy(15 * SECOND..MINUTE);
    refused.interval = case.pick(&[200, SECOND]);
    refused.attempts = 3;
    let on_refused_node = Affected::Node(1 + case.below(3));
    refused.fault = Some(Fault {
        failure: Failure::Status(case.pick(&[403, 502])),
        affects: on_refused_node,
        period: FOREVER,
    });

    // A backlog that each node offers to the others, retries that hang or are slow, or more refused tasks.
    let (hosts, batch, fault) = case.pick(&[
        (1, 2_000, None),
        (80, 12, Some((Failure::Hang, Affected::All))),
        (
            80,
            20,
            Some((Failure::Status(503), Affected::FirstAttempts)),
        ),
        (12, 150, Some((Failure::Status(403), on_refused_node))),
    ]);
    let neighbour = Stream {
        app: 1,
        batch,
        latency: Latency::Fixed(case.pick(&[8, 19]) * SECOND),
        timeout: 20 * SECOND,
        fault: fault.map(|(failure, affects)| Fault {
            failure,
            affects,
            period: FOREVER,
        }),
        ..Stream::healthy(SECOND..2 * SECOND)
    };

    let mut workload = Workload {
        nodes: 3,
        ..on_one_node(refused)
    };
    workload.streams.extend((1..=hosts).map(|host| Stream {
        host,
        ..neighbour.clone()
    }));
    let tasks = case.run(&workload).remove(0);

    let is_held_up = |task: &&TaskReport| {
        task.stage != Stage::Done
            || task.requests.len() > 2
            || task.requests[0].start > task.due + SECOND
    };
    let held_up = tasks.iter().filter(is_held_up).count();
    require!(held_up == 0, "{held_up} tasks were late, or refused twice");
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

/// Lets a slow path recover from a hang. A few quick tasks make its usual latency look like a queue.
pub fn check_slower_tasks_after_hang(case: &mut Case) -> Verdict {
    let recovery = 50 * SECOND + case.below(20 * SECOND);
    let fault = Some(Fault {
        failure: Failure::Hang,
        affects: Affected::All,
        period: 0..recovery,
    });
    let slow = Stream {
        interval: 200,
        latency: Latency::Fixed(3 * SECOND + case.below(1_500)),
        fault: fault.clone(),
        ..Stream::healthy(SECOND..6 * MINUTE)
    };
    let quick = Stream {
        interval: 4 * SECOND,
        fault,
        ..Stream::healthy(SECOND..recovery + 10 * SECOND)
    };
    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![slow, quick],
        endpoint: None,
        duration: 6 * MINUTE + 10 * SECOND,
    };
    let tasks = case.run(&workload).remove(0);

    let late = tasks
        .iter()
        .filter(|task| task.due > 5 * MINUTE)
        .filter(|task| {
            task.requests
                .first()
                .is_none_or(|first| first.start > task.due + SECOND)
        })
        .count();
    require!(late == 0, "{late} tasks were still late after five minutes");
    Ok(())
}

/// After a hang, one response is quick, and all later ones need over half of the timeout.
pub fn check_tasks_near_timeout_after_hang(case: &mut Case) -> Verdict {
    let hung = Stream {
        batch: 30 + case.below(30),
        attempts: 1,
        latency: Latency::Fixed(MINUTE),
        ..Stream::healthy(SECOND..2 * SECOND)
    };
    let quick = Stream {
        latency: Latency::Fixed(case.pick(&[10, 1_900, 4_000])),
        ..Stream::healthy(15 * SECOND..16 * SECOND)
    };
    let slow = Stream {
        latency: Latency::Fixed(6 * SECOND + case.below(3 * SECOND)),
        ..Stream::healthy(16 * SECOND..4 * MINUTE)
    };
    let workload = Workload {
        nodes: 1,
        streams: vec![slow, hung, quick],
        endpoint: None,
        duration: 4 * MINUTE,
    };
    let tasks = case.run(&workload).remove(0);

    let waiting = tasks.iter().filter(|task| task.requests.is_empty()).count();
    require!(
        waiting == 0,
        "{waiting} tasks still wait after four minutes"
    );
    Ok(())
}
