//! Hosts that ignore connections, because their listen queue is full or for another reason.

use horolog::model::{NodeId, Stage};

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::workload::*;

/// Returns a mailing to a single thread with a short listen queue, beside another application's orders.
fn mailing_beside_orders(mailing: Stream, orders_end: u64, nodes: NodeId) -> Workload {
    let mailing = Stream {
        capacity: Some(Capacity::ListenQueue { backlog: 6 }),
        ..mailing
    };
    let orders = Stream {
        app: 1,
        paths: 1..2,
        period: SECOND..orders_end,
        interval: SECOND,
        batch: 1,
        capacity: Some(Capacity::PoolOf(0)),
        ..mailing.clone()
    };

    Workload {
        nodes,
        streams: vec![mailing, orders],
        endpoint: None,
        duration: 10 * MINUTE,
    }
}

/// Most connections of the mailing are never accepted, while a few lucky ones are served at once.
pub fn check_attempts(case: &mut Case) -> Verdict {
    let mailing = Stream {
        batch: 800,
        attempts: case.pick(&[1, 2, 3]),
        transit: case.pick(&[2, 30]),
        timeout: case.pick(&[5 * SECOND, 10 * SECOND]),
        latency: Latency::Fixed(30 + case.below(50)),
        ..Stream::healthy(SECOND..SECOND + 1)
    };
    let workload = mailing_beside_orders(mailing, MINUTE, case.pick(&[1, 3]));
    let tasks = case.run(&workload);

    let lost = tasks
        .iter()
        .flatten()
        .filter(|task| task.stage != Stage::Done)
        .count();

    // A node that has had no success yet cannot tell the full queue from a host that is gone.
    let lost_max = if workload.streams[0].attempts == 1 {
        4
    } else {
        0
    };
    require!(lost <= lost_max, "{lost} tasks were lost");
    Ok(())
}

/// The mailing keeps the thread busy for three minutes. An order that times out must then get through.
pub fn check_room_for_other_paths(case: &mut Case) -> Verdict {
    let latency = 50 + case.below(50);
    let timeout = case.pick(&[5 * SECOND, 10 * SECOND]);
    let mailing = Stream {
        batch: 3 * MINUTE / latency,
        transit: case.pick(&[10, 30]),
        timeout,
        latency: Latency::Fixed(latency),
        ..Stream::healthy(SECOND..SECOND + 1)
    };
    let tasks = case.run(&mailing_beside_orders(mailing, 3 * MINUTE, 1));

    let is_late = |task: &&TaskReport| task.lateness() > timeout + 5 * SECOND;
    let late = tasks[1].iter().filter(is_late).count();
    require!(late <= 3, "{late} orders were still late after a timeout");

    let work = latency * (tasks[0].len() + tasks[1].len()) as u64;
    let took = tasks[0].iter().map(TaskReport::lateness).max().unwrap();
    require!(
        took <= work + work / 4,
        "the thread took {took} ms for {work} ms of work"
    );
    Ok(())
}

/// The orders time out long before the mailing does, so only they know that the queue is full.
pub fn check_short_timeout(case: &mut Case) -> Verdict {
    let latency = 50 + case.below(50);
    let mailing = Stream {
        batch: 2 * MINUTE / latency,
        transit: case.pick(&[1, 2]),
        timeout: 15 * SECOND,
        latency: Latency::Fixed(latency),
        ..Stream::healthy(SECOND..SECOND + 1)
    };
    let mut workload = mailing_beside_orders(mailing, 2 * MINUTE, 1);
    workload.streams[1].timeout = 2 * SECOND;
    let tasks = case.run(&workload).remove(1);

    let is_late = |task: &&TaskReport| task.lateness() > 5 * SECOND;
    let late = tasks.iter().filter(is_late).count();
    require!(late <= 15, "{late} orders were over 5 s late");
    Ok(())
}

/// A node can only hand over places that it has. Single runs differ widely, so this judges the mean of many.
pub fn check_three_nodes(case: &mut Case) -> Verdict {
    let mut orders = Vec::new();
    for _ in 0..20 {
        let latency = 50 + case.below(50);
        let mailing = Stream {
            batch: 2 * MINUTE / latency,
            transit: case.pick(&[1, 2]),
            latency: Latency::Fixed(latency),
            ..Stream::healthy(SECOND..SECOND + 1)
        };
        orders.extend(
            case.run(&mailing_beside_orders(mailing, 100 * SECOND, 3))
                .remove(1),
        );
    }

    let mean = orders.iter().map(TaskReport::lateness).sum::<u64>() / orders.len() as u64;
    require!(
        mean <= 11 * SECOND,
        "the orders were {mean} ms late on average"
    );
    Ok(())
}

/// Lets a busy host without keep-alive go silent for about a timeout, as one does whose network fails.
pub fn check_silent_host(case: &mut Case) -> Verdict {
    let timeout = case.pick(&[4 * SECOND, 5 * SECOND, 10 * SECOND]);
    let start = 20 * SECOND + case.below(SECOND);
    let outage = start..start + timeout + case.below(2 * SECOND);
    let stream = Stream {
        batch: 6_000,
        timeout,
        latency: Latency::Between {
            shortest: 800,
            longest: 1_200,
        },
        keeps_alive: false,
        fault: Some(Fault {
            failure: Failure::Ignore,
            affects: Affected::All,
            period: outage.clone(),
        }),
        ..Stream::healthy(SECOND..SECOND + 1)
    };
    let recovered = outage.end + 10 * SECOND..outage.end + 15 * SECOND;
    let workload = Workload {
        nodes: 1,
        streams: vec![stream],
        endpoint: None,
        duration: recovered.end,
    };
    let tasks = case.run(&workload).remove(0);

    let completed = tasks
        .iter()
        .flat_map(|task| &task.requests)
        .filter(|request| recovered.contains(&request.end))
        .count();
    require!(
        completed >= 280,
        "10 s after the outage, the receiver completed {completed} of 320 tasks"
    );
    Ok(())
}

/// Sends a backlog through a balancer that ignores a share of its connections.
pub fn check_dead_backend(case: &mut Case) -> Verdict {
    // Only where most slots are lost to ignored connections does that look like a full queue.
    let (percent, latency, percent_min) = case.pick(&[
        (1, SECOND, 90),
        (5, 2 * SECOND, 88),
        (20, SECOND, 65),
        (33, 200, 65),
    ]);
    let stream = Stream {
        batch: 36_000,
        latency: Latency::Fixed(latency),
        keeps_alive: false,
        fault: Some(Fault {
            failure: Failure::Ignore,
            affects: Affected::Requests(percent),
            period: FOREVER,
        }),
        ..Stream::healthy(SECOND..SECOND + 1)
    };

    // Each slot serves its share of requests between two that are ignored.
    let duration = 3 * MINUTE;
    let time_per_hundred = percent * stream.timeout + (100 - percent) * latency;
    let nodes = case.pick(&[1, 3]);
    let possible = nodes * PER_TARGET * duration * (100 - percent) / time_per_hundred;

    let workload = Workload {
        nodes,
        streams: vec![stream],
        endpoint: None,
        duration,
    };
    let tasks = case.run(&workload).remove(0);

    let done = tasks
        .iter()
        .filter(|task| task.stage == Stage::Done)
        .count() as u64;
    require!(
        100 * done >= percent_min * possible,
        "{done} of {possible} possible tasks were delivered"
    );
    Ok(())
}
