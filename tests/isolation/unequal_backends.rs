//! A mailing to a load balancer that sends the weakest of its backends more requests than it can serve.

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::handover::{MAILING_TIME, mailing_and_orders, run, time_to_deliver};
use crate::long_queue::{LEARNING_TIME, require_short_waits, run_at_full_speed};
use crate::workload::*;

const LATENCY: u64 = 200;

fn streams(case: &mut Case, backends: &'static [u64]) -> [Stream; 2] {
    let usable_workers = backends.len() as u64 * backends.iter().min().unwrap();
    let [mailing, orders] = mailing_and_orders(usable_workers, LATENCY);

    let mailing = Stream {
        capacity: Some(Capacity::Backends(backends)),
        timeout: 10 * SECOND,
        latency: case.pick(&[
            mailing.latency,
            Latency::Uniform(2 * LATENCY),
            Latency::Exponential(5 * LATENCY),
        ]),
        ..mailing
    };
    let orders = Stream {
        app: case.below(2),
        interval: case.pick(&[230, 530]),
        ..orders
    };
    [mailing, orders]
}

pub fn count_timeouts(streams: &[Vec<TaskReport>], from: u64) -> usize {
    let requests = streams.iter().flatten().flat_map(|task| &task.requests);
    requests
        .filter(|request| request.start >= from && !request.succeeded)
        .count()
}

pub fn check_orders(case: &mut Case) -> Verdict {
    let backends: &[u64] = case.pick(&[&[4, 2][..], &[8, 2], &[4, 4, 2]]);
    let streams = streams(case, backends);

    let orders = run_at_full_speed(case, &streams, 1)?;
    require_short_waits(&orders, 2 * SECOND)
}

/// Three nodes have so many requests in flight that the queue of the weak backend outgrows the timeout.
pub fn check_timeouts(case: &mut Case) -> Verdict {
    let backends: &[u64] = case.pick(&[&[4, 2][..], &[8, 2]]);
    let mut streams = Vec::from(streams(case, backends));
    if case.one_in(3) {
        streams.pop();
    }

    let timeouts = count_timeouts(&run(case, streams, 3), LEARNING_TIME);
    require!(timeouts <= 20, "{timeouts} requests still timed out");
    Ok(())
}

/// There are no orders whose waits would stop the limit from growing, and the mailing goes on for minutes.
pub fn check_long_mailing(case: &mut Case) -> Verdict {
    let backends: &[u64] = case.pick(&[&[4, 2][..], &[8, 2]]);
    let [mut mailing, _] = streams(case, backends);
    mailing.batch *= 6;

    let tasks = case.run(&Workload {
        nodes: 3,
        streams: vec![mailing],
        endpoint: None,
        duration: 10 * MINUTE,
    });

    let timeouts = count_timeouts(&tasks, LEARNING_TIME);

    // That is one request in a hundred.
    require!(timeouts <= 120, "{timeouts} requests still timed out");
    Ok(())
}

/// The weak backend holds only its share of the requests, but each of them waits for seconds.
pub fn check_least_connections(case: &mut Case) -> Verdict {
    let backends: &[u64] = case.pick(&[&[8, 4, 1][..], &[8, 8, 2]]);
    let mut streams = streams(case, backends);
    streams[0].capacity = Some(Capacity::LeastBusyBackends(backends));
    streams[0].batch = backends.iter().sum::<u64>() * MAILING_TIME / LATENCY;

    let orders = run_at_full_speed(case, &streams, 1)?;
    require_short_waits(&orders, 2_500)
}

/// The weak backend can just serve its share of the first requests in time, but not of their replacements.
pub fn check_first_timeouts(case: &mut Case) -> Verdict {
    let mut streams = Vec::from(streams(case, &[4, 2]));
    if case.one_in(2) {
        streams.pop();
    }

    let timeouts = count_timeouts(&run(case, streams, 3), 0);
    require!(timeouts <= 60, "{timeouts} requests timed out");
    Ok(())
}

/// The tasks fall due a little faster than the receiver can serve them, so there is no burst.
pub fn check_growing_backlog(case: &mut Case) -> Verdict {
    let [mailing, orders] = streams(case, &[4, 2]);
    let mailing = Stream {
        period: mailing.period.start..MINUTE,
        interval: case.pick(&[20, 30]),
        batch: 1,
        ..mailing
    };

    let mut streams = vec![mailing, orders];
    if case.one_in(2) {
        streams.pop();
    }

    // A node sees how long the queue is only when its requests have left it, and by then it is much longer.
    let timeouts = count_timeouts(&run(case, streams, 3), 0);
    require!(timeouts <= 200, "{timeouts} requests timed out");
    Ok(())
}

/// The tasks fall due ever faster, from 5 to 35 a second, while the weakest backend limits the receiver to 15.
pub fn check_gradual_growth(case: &mut Case) -> Verdict {
    let [mailing, orders] = streams(case, &[2, 4, 4]);
    let mailing = Stream {
        period: 5 * SECOND..100 * SECOND,
        interval: 200,
        batch: 1,
        latency: case.pick(&[Latency::Fixed(400), Latency::Uniform(800)]),
        ..mailing
    };

    let step = case.pick(&[5, 10]) * SECOND;
    let further = (1..7).map(|number| Stream {
        period: mailing.period.start + number * (step + 29)..mailing.period.end,
        capacity: Some(Capacity::PoolOf(0)),
        ..mailing.clone()
    });
    let mut streams = vec![mailing.clone(), orders];
    streams.extend(further);

    let nodes = case.pick(&[1, 3]);
    let timeouts = count_timeouts(&run(case, streams, nodes), 0);

    // The weak backend's first timeouts come before any cut can take effect.
    require!(timeouts <= 100, "{timeouts} requests timed out");
    Ok(())
}

/// The receiver has no queue, so a lower concurrency would only make the mailing take longer.
pub fn check_varied_jobs(case: &mut Case) -> Verdict {
    let [mailing, orders] = mailing_and_orders(56, 2 * SECOND);
    let (latency, hanging_percent) = case.pick(&[
        (Latency::Exponential(8 * SECOND), 0),
        (Latency::Uniform(4 * SECOND), 0),
        (Latency::Uniform(400), 20),
    ]);
    let mailing = Stream {
        capacity: None,
        latency,
        timeout: 10 * SECOND,
        fault: Some(Fault {
            failure: Failure::Hang,
            affects: Affected::Requests(hanging_percent),
            period: FOREVER,
        }),
        ..mailing
    };
    let orders = Stream {
        capacity: None,
        latency: Latency::Uniform(case.pick(&[2 * SECOND, 5 * SECOND])),
        interval: SECOND,
        ..orders
    };

    let tasks = run(case, [mailing, orders], 1);
    let requests = tasks[0].iter().flat_map(|task| &task.requests);
    let busy_time: u64 = requests.map(|request| request.end - request.start).sum();

    let in_flight = busy_time / time_to_deliver(&tasks[0]);
    require!(in_flight >= 46, "the mailing had {in_flight} in flight");
    Ok(())
}

/// For one second, half of all requests hang. They time out long after the receiver has recovered.
pub fn check_brief_hang(case: &mut Case) -> Verdict {
    let start = 10 * SECOND + case.below(5 * SECOND);
    let timeout = case.pick(&[10, 30]) * SECOND;

    let [mut mailing, mut orders] = mailing_and_orders(56, SECOND);
    orders.interval = 110;
    for stream in [&mut mailing, &mut orders] {
        stream.capacity = None;
        stream.timeout = timeout;
        stream.fault = Some(Fault {
            failure: Failure::Hang,
            affects: Affected::Requests(50),
            period: start..start + SECOND,
        });
    }

    run_at_full_speed(case, &[mailing, orders], 1).map(drop)
}

/// Some jobs take about as long as the timeout, and a few of those exceed it. That looks just like the queue of
/// one backend, so the mailing may be cut for a while.
pub fn check_jobs_near_timeout(case: &mut Case) -> Verdict {
    let timeout = case.pick(&[5, 10]) * SECOND;
    let [mailing, orders] = mailing_and_orders(56, SECOND);
    let mailing = Stream {
        batch: 10_000,
        capacity: None,
        timeout,
        latency: Latency::Mixed(timeout * case.pick(&[101, 103]) / 100),
        ..mailing
    };
    let orders = Stream {
        capacity: None,
        ..orders
    };

    let tasks = run(case, [mailing, orders], 1);
    let requests = tasks[0].iter().flat_map(|task| &task.requests);
    let busy_time: u64 = requests.map(|request| request.end - request.start).sum();

    let in_flight = busy_time / (4 * MINUTE);
    require!(in_flight >= 36, "the mailing had {in_flight} in flight");
    Ok(())
}

/// The cut of a single node would hardly shorten the queue of the weak backend.
pub fn check_orders_in_a_cluster(case: &mut Case) -> Verdict {
    let backends: &[u64] = case.pick(&[&[4, 2][..], &[8, 2], &[4, 4, 2]]);
    let streams = streams(case, backends);

    let orders = run_at_full_speed(case, &streams, 3)?;
    require_short_waits(&orders, 3 * SECOND)
}
