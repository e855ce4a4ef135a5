//! Orders beside a mailing, at a few workers whose queue is too long to reject anything.

use std::ops::Range;

use horolog::model::NodeId;

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::handover::{MAILING_TIME, mailing_and_orders, run, time_to_deliver};
use crate::workload::*;

/// The nodes have this long from the start of the run to shorten the queue.
pub const LEARNING_TIME: u64 = 45 * SECOND;

pub fn streams(case: &mut Case, workers: u64, latency: u64) -> [Stream; 2] {
    let [mailing, orders] = mailing_and_orders(workers, latency);
    let mailing = Stream {
        capacity: Some(Capacity::Pool {
            workers,
            queue: 2_048,
        }),
        latency: case.pick(&[
            mailing.latency,
            Latency::Uniform(2 * latency),
            Latency::Exponential(5 * latency),
        ]),
        ..mailing
    };
    let orders = Stream {
        app: case.below(2),
        interval: case.pick(&[110, 530, 970]),
        timeout: MINUTE,
        ..orders
    };
    [mailing, orders]
}

/// Requires that nine orders in ten are answered within `limit`, once the nodes have had time to react.
pub fn require_short_waits(orders: &[TaskReport], limit: u64) -> Verdict {
    let orders = orders.iter().filter(|task| task.due >= LEARNING_TIME);
    let mut times = Vec::from_iter(orders.map(|task| task.requests[0].end - task.due));
    times.sort_unstable();

    let time = times[times.len() * 9 / 10];
    require!(time <= limit, "a tenth of the orders took over {time} ms");
    Ok(())
}

/// Returns the mean concurrency of the requests that start in `period`, on one node or on all.
pub fn mean_in_flight(tasks: &[TaskReport], node: Option<NodeId>, period: Range<u64>) -> u64 {
    let requests = tasks.iter().flat_map(|task| &task.requests);
    let busy_time: u64 = requests
        .filter(|request| period.contains(&request.start))
        .filter(|request| node.is_none_or(|node| request.node == node))
        .map(|request| request.end - request.start)
        .sum();

    busy_time / (period.end - period.start)
}

/// Runs the streams, of which the orders are the last. Returns those, unless they have slowed the first one down.
pub fn run_at_full_speed(
    case: &mut Case,
    streams: &[Stream],
    nodes: NodeId,
) -> Result<Vec<TaskReport>, String> {
    let alone = time_to_deliver(&run(case, &streams[..streams.len() - 1], nodes)[0]);
    let mut tasks = run(case, streams, nodes);

    let took = time_to_deliver(&tasks[0]);

    // The orders need some of the workers, and a useless cut costs about two round trips.
    require!(
        took <= alone * 115 / 100,
        "the mailing took {took} ms instead of {alone}"
    );
    Ok(tasks.pop().unwrap())
}

pub fn check_shared_workers(case: &mut Case) -> Verdict {
    let (workers, latency) = case.pick(&[(2, 100), (4, 200), (8, 300), (16, 500)]);
    let [mut mailing, orders] = streams(case, workers, latency);
    mailing.paths = 2..3 + case.below(3);

    let nodes = case.pick(&[1, 3]);
    let orders = run_at_full_speed(case, &[mailing, orders], nodes)?;
    require_short_waits(&orders, SECOND)
}

/// Another mailing has filled the queue, so the nodes never see how quick the jobs of the second one are.
pub fn check_late_nodes(case: &mut Case) -> Verdict {
    let [mailing, orders] = streams(case, 4, 200);
    let start = mailing.period.start;
    let earlier = Stream {
        paths: 2..3,
        period: start - 100..start - 99,
        batch: 160,
        capacity: Some(Capacity::PoolOf(0)),
        ..mailing.clone()
    };

    let orders = run_at_full_speed(case, &[mailing, earlier, orders], 3)?;
    require_short_waits(&orders, 1_500)
}

/// Each mailing is cut to its part of the workers.
pub fn check_mailing_that_outlasts_another(case: &mut Case) -> Verdict {
    let [mailing, mut orders] = streams(case, 16, 500);
    orders.period.end = case.pick(&[60, 100]) * SECOND;
    let others = Stream {
        paths: 2..6,
        batch: mailing.batch / 3,
        capacity: Some(Capacity::PoolOf(0)),
        ..mailing.clone()
    };

    run_at_full_speed(case, &[mailing, others, orders], 1).map(drop)
}

/// There is no queue, but all jobs become slow at once, as they do when a database is busy.
pub fn check_slower_receiver(case: &mut Case) -> Verdict {
    let longest = case.pick(&[800, 1_500]);
    let latency = Latency::Degrading {
        from: 5 * SECOND + 100,
        longest,
    };

    let nodes = case.pick(&[1, 3]);
    let [mut mailing, mut orders] = mailing_and_orders(nodes * 56, longest);
    orders.period.end = 2 * MAILING_TIME;
    for stream in [&mut mailing, &mut orders] {
        stream.capacity = None;
        stream.latency = latency;
    }

    run_at_full_speed(case, &[mailing, orders], nodes).map(drop)
}

/// A cut has shortened the queue, and then the jobs become so slow that there is none without it either.
pub fn check_receiver_that_gets_slower_later(case: &mut Case) -> Verdict {
    let slow_from = 30 * SECOND + case.below(5 * SECOND);
    let latency = Latency::Slowing {
        from: slow_from,
        before: 200,
        longest: case.pick(&[700, 900, 1_100, 1_500]),
    };
    let [mailing, orders] = streams(case, 4, 200);
    let mailing = Stream {
        batch: 10_000,
        latency,
        capacity: Some(Capacity::GrowingPool {
            workers: 4,
            from: slow_from,
        }),
        ..mailing
    };
    let orders = Stream {
        period: SECOND..3 * MINUTE,
        latency,
        interval: 530,
        ..orders
    };

    let tasks = run(case, [mailing, orders], 1);
    let in_flight = mean_in_flight(&tasks[0], None, 80 * SECOND..120 * SECOND);
    require!(in_flight >= 40, "the mailing had {in_flight} in flight");
    Ok(())
}

/// No single key of the mailing has a long queue.
pub fn check_mailing_with_many_keys(case: &mut Case) -> Verdict {
    let [mut mailing, mut orders] = streams(case, 4, 200);
    mailing.keys = 0..case.pick(&[100, 200]);
    orders.app = 1;

    let policy = case.pick(&[KeyPolicy::Ordered, KeyPolicy::Concurrency(1)]);
    let tasks = case.run(&Workload {
        nodes: 1,
        streams: vec![mailing, orders],
        endpoint: Some(policy),
        duration: 4 * MINUTE,
    });
    require_short_waits(&tasks[1], SECOND)
}

/// The requests of one key hang without using a worker, once the path of the mailing has been cut.
pub fn check_key_that_hangs(case: &mut Case) -> Verdict {
    let [mailing, mut orders] = streams(case, 4, 200);
    orders.app = 1;

    let start = 40 * SECOND + case.below(5 * SECOND);
    let hanging = Stream {
        keys: 1..2,
        period: start..start + 1,
        batch: 25,
        attempts: 1,
        timeout: 20 * SECOND,
        capacity: None,
        fault: Some(Fault {
            failure: Failure::Hang,
            affects: Affected::All,
            period: FOREVER,
        }),
        ..mailing.clone()
    };
    let quiet = Stream {
        app: mailing.app,
        paths: mailing.paths.clone(),
        keys: 2..20,
        period: start..start + 30 * SECOND,
        interval: 2 * SECOND,
        ..orders.clone()
    };

    let tasks = case.run(&Workload {
        nodes: 1,
        streams: vec![mailing, hanging, quiet, orders],
        endpoint: Some(KeyPolicy::Concurrency(50)),
        duration: 4 * MINUTE,
    });

    let lateness = tasks[2].iter().map(TaskReport::lateness).max().unwrap();
    require!(lateness <= SECOND, "a quiet key was {lateness} ms late");

    let took = time_to_deliver(&tasks[0]);
    require!(
        took <= MAILING_TIME * 115 / 100,
        "the mailing took {took} ms"
    );
    Ok(())
}

/// One quick reply makes all later mails seem to have queued, and the orders are as slow as the mails.
pub fn check_misleading_quick_reply(case: &mut Case) -> Verdict {
    let [mut mailing, mut orders] = mailing_and_orders(16, 950 + case.below(100));
    mailing.capacity = Some(Capacity::Pool {
        workers: 16,
        queue: 2_048,
    });
    orders.latency = mailing.latency;
    orders.interval = 2 * SECOND;
    orders.period = 6 * SECOND..3 * MINUTE;

    let quick = Stream {
        period: SECOND..SECOND + 1,
        batch: 1,
        latency: Latency::Fixed(30),
        capacity: None,
        ..mailing.clone()
    };
    run_at_full_speed(case, &[mailing, quick, orders], 1).map(drop)
}

/// The first requests of a mailing are more than the workers can serve before they time out.
pub fn check_queue_longer_than_timeout(case: &mut Case) -> Verdict {
    let (workers, latency) = case.pick(&[(8, 2 * SECOND), (4, SECOND)]);
    let [mut mailing, mut orders] = streams(case, workers, latency);
    mailing.timeout = 10 * SECOND;
    mailing.latency = Latency::Between {
        shortest: latency / 2,
        longest: latency * 3 / 2,
    };
    orders.interval = SECOND;

    let tasks = run(case, [mailing, orders], 1);
    let requests = tasks[0].iter().flat_map(|task| &task.requests);
    let timeouts = requests.filter(|request| !request.succeeded).count();

    // About 20 of the first 56 are lost before anything can be known.
    require!(timeouts <= 35, "{timeouts} mails timed out");
    Ok(())
}

/// Some mails need no work, and the orders are not instant either.
pub fn check_mailing_with_quick_replies(case: &mut Case) -> Verdict {
    let [mailing, mut orders] = streams(case, 8, 300);
    orders.latency = Latency::Fixed(case.pick(&[30, 80, 200]));
    orders.interval = 970;

    let quick = Stream {
        period: SECOND..SECOND + 1,
        batch: 1,
        latency: Latency::Fixed(3),
        capacity: None,
        ..mailing.clone()
    };
    let orders = run_at_full_speed(case, &[mailing, quick, orders], 1)?;
    require_short_waits(&orders, SECOND)
}

/// The orders take up to three seconds by themselves, with or without a queue.
pub fn check_slow_orders(case: &mut Case) -> Verdict {
    let (workers, latency) = case.pick(&[(56, 2 * SECOND), (16, SECOND)]);
    let [mut mailing, mut orders] = streams(case, workers, latency);
    mailing.period = 20 * SECOND..20 * SECOND + 1;
    orders.latency = Latency::Uniform(3 * SECOND);
    orders.interval = 970;

    // The orders have workers of their own, so the mailing can be just as quick as it is alone.
    orders.capacity = None;
    if workers == 56 {
        mailing.capacity = None;
    }
    run_at_full_speed(case, &[mailing, orders], 1).map(drop)
}

/// The path has had a few requests in flight before, long enough ago for the node to have stopped watching it.
pub fn check_second_mailing(case: &mut Case) -> Verdict {
    let [mut mailing, _] = streams(case, 8, 500);
    mailing.period = 50 * SECOND..50 * SECOND + 1;
    mailing.timeout = 10 * SECOND;
    let earlier = Stream {
        period: SECOND..SECOND + 1,
        batch: 24,
        capacity: Some(Capacity::PoolOf(0)),
        ..mailing.clone()
    };

    let tasks = run(case, [mailing, earlier], 1);
    let in_flight = mean_in_flight(&tasks[0], None, 70 * SECOND..80 * SECOND);
    require!(in_flight <= 45, "the mailing had {in_flight} in flight");
    Ok(())
}

/// There is no queue, but the first tasks are much quicker than the rest, just as they would be with one.
pub fn check_quick_tasks_before_slow_ones(case: &mut Case) -> Verdict {
    let [mailing, _] = mailing_and_orders(56, 3 * SECOND);
    let mailing = Stream {
        period: 15 * SECOND..15 * SECOND + 1,
        timeout: 10 * SECOND,
        capacity: None,
        ..mailing
    };
    let start = mailing.period.start - case.pick(&[50, 10 * SECOND]);
    let quick = Stream {
        period: start..start + 1,
        batch: case.pick(&[20, 50]),
        latency: Latency::Fixed(100),
        ..mailing.clone()
    };

    run_at_full_speed(case, &[mailing, quick], 1).map(drop)
}

/// Three orders in ten take two seconds by themselves, which looks like the queue of one backend.
pub fn check_orders_that_are_sometimes_slow(case: &mut Case) -> Verdict {
    let [mailing, orders] = streams(case, 16, 500);
    let orders = Stream {
        period: mailing.period.start..3 * MINUTE,
        interval: 530,
        latency: Latency::Mixed(2 * SECOND),
        capacity: None,
        ..orders
    };
    run_at_full_speed(case, &[mailing, orders], 1).map(drop)
}

/// No node has seen an order without the queue, and only some see a sign of it in their own mails.
pub fn check_cluster_with_new_orders(case: &mut Case) -> Verdict {
    let (workers, latency) = case.pick(&[(4, 200), (8, 300)]);
    let [mut mailing, mut orders] = streams(case, workers, latency);
    mailing.timeout = 10 * SECOND;
    orders.period.start = mailing.period.start + 100;

    let orders = run_at_full_speed(case, &[mailing, orders], 3)?;
    require_short_waits(&orders, SECOND)
}

/// The URL leads each node to a receiver of its own, and one of those has too few workers.
pub fn check_sidecars(case: &mut Case) -> Verdict {
    let workers: &[u64] = case.pick(&[&[2, 64, 64][..], &[64, 64, 4]]);
    let latency = case.pick(&[300, 700]);
    let [mailing, _] = streams(case, 64, latency);
    let mailing = Stream {
        batch: 3 * 64 * MINUTE / latency,
        timeout: 10 * SECOND,
        capacity: Some(Capacity::Sidecars(workers)),
        ..mailing
    };

    require_second_node_at_full_speed(case, mailing, 10 * SECOND..40 * SECOND)
}

/// All those receivers have a queue, but that of the second node has four times the workers of the weakest.
pub fn check_unequal_sidecars(case: &mut Case) -> Verdict {
    let workers: &[u64] = case.pick(&[&[2, 8, 8][..], &[4, 8, 2]]);
    let [mut mailing, mut orders] = streams(case, 3 * 8, 300);
    mailing.capacity = Some(Capacity::Sidecars(workers));
    mailing.timeout = 10 * SECOND;
    orders.interval = 110;

    let tasks = run(case, [mailing, orders], 3);
    let in_flight = mean_in_flight(&tasks[0], Some(2), 50 * SECOND..90 * SECOND);
    require!(in_flight >= 7, "a node had {in_flight} in flight");
    Ok(())
}

/// Many of the first requests time out, and the slow jobs then take long to push those out of a node's statistics.
pub fn check_slow_jobs_after_timeouts(case: &mut Case) -> Verdict {
    let (workers, latency) = case.pick(&[(24, 2 * SECOND), (40, 3 * SECOND)]);
    let [mut mailing, _] = streams(case, workers, latency);
    mailing.batch *= 2;
    mailing.timeout = 10 * SECOND;
    mailing.transit = case.pick(&[0, 2]);
    mailing.latency = Latency::Between {
        shortest: latency / 2,
        longest: latency * 3 / 2,
    };

    let tasks = run(case, [mailing], 3);
    let in_flight = mean_in_flight(&tasks[0], None, MINUTE..2 * MINUTE);
    require!(
        in_flight >= workers * 9 / 10,
        "{workers} workers had {in_flight} requests"
    );
    Ok(())
}

/// There is no queue, but the longest jobs exceed the timeout.
pub fn check_slow_jobs_of_which_a_few_time_out(case: &mut Case) -> Verdict {
    let nodes = case.pick(&[1, 3]);
    let [mailing, _] = mailing_and_orders(2 * nodes * PER_TARGET, 7 * SECOND);
    let mailing = Stream {
        capacity: None,
        timeout: 10 * SECOND,
        latency: Latency::Between {
            shortest: case.pick(&[3_500, 5_000]),
            longest: 10_500,
        },
        ..mailing
    };

    let tasks = run(case, [mailing], nodes);
    let in_flight = mean_in_flight(&tasks[0], None, 20 * SECOND..100 * SECOND) / nodes;
    require!(in_flight >= 40, "a node had {in_flight} in flight");
    Ok(())
}

/// There is no queue, but the requests of one node hang for a while, as they do if it is frozen.
pub fn check_node_whose_requests_hang(case: &mut Case) -> Verdict {
    let [mailing, _] = mailing_and_orders(3 * 64, 5 * SECOND);
    let start = 15 * SECOND + case.below(5 * SECOND);
    let mailing = Stream {
        capacity: None,
        timeout: 10 * SECOND,
        latency: Latency::Between {
            shortest: case.pick(&[1, 3]) * SECOND,
            longest: 7 * SECOND,
        },
        fault: Some(Fault {
            failure: Failure::Hang,
            affects: Affected::Node(case.pick(&[1, 3])),
            period: start..start + 10 * SECOND,
        }),
        ..mailing
    };
    require_second_node_at_full_speed(case, mailing, 10 * SECOND..MINUTE)
}

fn require_second_node_at_full_speed(
    case: &mut Case,
    mailing: Stream,
    period: Range<u64>,
) -> Verdict {
    let tasks = run(case, [mailing], 3);
    let in_flight = mean_in_flight(&tasks[0], Some(2), period);

    // A node may try the limit for a few seconds.
    require!(in_flight >= 50, "a node had {in_flight} in flight");
    Ok(())
}
