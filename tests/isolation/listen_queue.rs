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

/// A node must find how many connections the queue holds, and leave room in it for the orders.
pub fn check_room_for_other_paths(case: &mut Case) -> Verdict {
    let late = count_late_orders(case, 1)?;
    require!(late <= 5, "{late} of 120 orders were over 3 s late");
    Ok(())
}

/// Three nodes search independently, so some runs take much longer than others to settle.
pub fn check_room_in_a_cluster(case: &mut Case) -> Verdict {
    let mut late = 0;
    for _ in 0..8 {
        late += count_late_orders(case, 3)?;
    }

    require!(late <= 300, "{late} of 960 orders were over 3 s late");
    Ok(())
}

/// Keeps the thread busy with a mailing for three minutes. Returns how many orders of the last two were late.
fn count_late_orders(case: &mut Case, nodes: NodeId) -> Result<usize, String> {
    let latency = 50 + case.below(50);
    let mailing = Stream {
        batch: 3 * MINUTE / latency,
        transit: case.pick(&[10, 30]),
        timeout: case.pick(&[5 * SECOND, 10 * SECOND]),
        latency: Latency::Fixed(latency),
        ..Stream::healthy(SECOND..SECOND + 1)
    };
    let tasks = case.run(&mailing_beside_orders(mailing, 3 * MINUTE, nodes));

    let work = latency * (tasks[0].len() + tasks[1].len()) as u64;
    let took = tasks[0].iter().map(lateness).max().unwrap();
    require!(
        took <= work + work / 10 + 10 * SECOND,
        "the thread took {took} ms for {work} ms of work"
    );

    let is_late = |task: &&TaskReport| task.due >= MINUTE && lateness(task) > 3 * SECOND;
    Ok(tasks[1].iter().filter(is_late).count())
}

/// Lets a busy host go silent for a while, as one does that reboots.
pub fn check_silent_host(case: &mut Case) -> Verdict {
    let silence = case.pick(&[8, 16, 22, 40]);
    let outage = 20 * SECOND..(20 + silence) * SECOND + case.below(2 * SECOND);
    let stream = Stream {
        interval: 20,
        latency: Latency::Uniform(200),
        keeps_alive: case.one_in(4),
        fault: Some(Fault {
            failure: Failure::Ignore,
            affects: Affected::All,
            period: outage.clone(),
        }),
        ..Stream::healthy(SECOND..outage.end + MINUTE)
    };
    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        duration: stream.period.end + MINUTE,
        streams: vec![stream],
        endpoint: None,
    };
    let tasks = case.run(&workload).remove(0);

    let recovered = outage.end + 20 * SECOND..outage.end + 25 * SECOND;
    let completed = tasks
        .iter()
        .flat_map(|task| &task.requests)
        .filter(|request| recovered.contains(&request.end))
        .count();
    require!(
        completed >= 225,
        "20 s after the outage, the receiver completed {completed} of 250 tasks"
    );
    Ok(())
}

/// Sends a backlog through a balancer that ignores a share of its connections.
pub fn check_dead_backend(case: &mut Case) -> Verdict {
    let percent = case.pick(&[10, 33]);
    let keeps_alive = case.one_in(2);
    let stream = Stream {
        batch: 12_000,
        latency: Latency::Fixed(case.pick(&[20, 200])),
        keeps_alive,
        fault: Some(Fault {
            failure: Failure::Ignore,
            affects: Affected::Requests(percent),
            period: FOREVER,
        }),
        ..Stream::healthy(SECOND..SECOND + 1)
    };
    let workload = Workload {
        nodes: 1,
        duration: 3 * MINUTE,
        streams: vec![stream],
        endpoint: None,
    };
    let tasks = case.run(&workload).remove(0);

    // Without a limit, each slot serves its share of requests between two that are ignored.
    let timeouts = workload.duration / workload.streams[0].timeout;
    let possible = timeouts * PER_TARGET * (100 - percent) / percent;
    let done = tasks
        .iter()
        .filter(|task| task.stage == Stage::Done)
        .count() as u64;

    // Only a trial tells a balancer without keep-alive from a full queue.
    let percent_min = if keeps_alive { 70 } else { 40 };
    require!(
        100 * done >= percent_min * possible,
        "{done} of {possible} possible tasks were delivered"
    );
    Ok(())
}

/// Returns how long after its due time a task reached the receiver.
fn lateness(task: &TaskReport) -> u64 {
    let success = task.requests.iter().find(|request| request.succeeded);
    success.map_or(u64::MAX, |request| request.start - task.due)
}
