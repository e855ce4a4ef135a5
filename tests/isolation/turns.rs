//! Other paths beside a mailing that could use up the rate limit of their receiver.

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::handover::{self, time_to_deliver};
use crate::workload::*;

const MAILING_START: u64 = 5 * SECOND;
/// How long a mailing takes if it gets the whole rate.
const MAILING_TIME: u64 = 60 * SECOND;

/// Returns a mailing, and another application's orders under the same rate limit.
fn mailing_and_orders(case: &mut Case, per_second: u64, burst: u64) -> [Stream; 2] {
    let mailing = Stream {
        batch: per_second * MAILING_TIME / SECOND,
        transit: 2,
        latency: Latency::Uniform(case.pick(&[40, 200])),
        capacity: Some(Capacity::SmallBucket {
            per_second,
            burst,
            status: case.pick(&[429, 503]),
        }),
        ..Stream::healthy(MAILING_START..MAILING_START + 1)
    };
    let orders = Stream {
        app: 1,
        paths: 1..2,
        interval: 230 + case.below(40),
        transit: mailing.transit,
        capacity: Some(Capacity::PoolOf(0)),
        ..Stream::healthy(SECOND..MAILING_TIME)
    };

    [mailing, orders]
}

fn run(case: &mut Case, streams: &[Stream], endpoint: Option<KeyPolicy>) -> Vec<Vec<TaskReport>> {
    case.run(&Workload {
        nodes: 1,
        streams: streams.to_vec(),
        endpoint,
        duration: 5 * MINUTE,
    })
}

fn errors(affects: Affected) -> Option<Fault> {
    Some(Fault {
        failure: Failure::Status(429),
        affects,
        period: FOREVER,
    })
}

fn require_mostly_on_time(tasks: &[TaskReport], percent_late: usize) -> Verdict {
    let late = tasks.iter().filter(|task| task.lateness() > SECOND).count();
    require!(
        100 * late <= percent_late * tasks.len(),
        "{late} of {} orders were over a second late",
        tasks.len()
    );
    Ok(())
}

/// Without any burst, each order that cuts in line causes a rejection, which slows the mailing down.
pub fn check_limit_without_burst(case: &mut Case) -> Verdict {
    let per_second = case.pick(&[50, 80]);
    let streams = mailing_and_orders(case, per_second, 0);
    let alone = time_to_deliver(&run(case, &streams[..1], None)[0]);
    let tasks = run(case, &streams, None);

    let took = time_to_deliver(&tasks[0]);
    require!(
        took <= alone * 135 / 100,
        "the mailing took {took} ms instead of {alone}"
    );
    require_mostly_on_time(&tasks[1], 12)
}

/// Each rejection delays all later tasks of its key.
pub fn check_ordered_keys(case: &mut Case) -> Verdict {
    let (per_second, burst) = (case.pick(&[50, 100]), case.pick(&[5, 20]));
    let [mailing, orders] = mailing_and_orders(case, per_second, burst);
    let orders = Stream {
        keys: 0..case.pick(&[2, 3]),
        capacity: Some(Capacity::PoolOf(1)),
        ..orders
    };

    let tasks = run(case, &[orders, mailing], Some(KeyPolicy::Ordered));
    require_mostly_on_time(&tasks[0], 8)
}

/// Sends so many orders that some meet the mailing whenever its rate has grown too far.
pub fn check_busy_orders(case: &mut Case) -> Verdict {
    let burst = case.pick(&[5, 20]);
    let [mailing, mut orders] = mailing_and_orders(case, 100, burst);
    orders.interval = 40 + case.below(20);

    let tasks = run(case, &[mailing, orders], None);
    require_mostly_on_time(&tasks[1], 3)
}

/// The limit is about half the rate to which the nodes space out a burst, and its 503s could be those of broken
/// backends.
pub fn check_slow_jobs(case: &mut Case) -> Verdict {
    let nodes = case.pick(&[1, 3]);
    let per_second = nodes * (95 + case.below(15));
    let [mut mailing, orders] = mailing_and_orders(case, per_second, 20);
    mailing.batch /= 2;
    mailing.latency = Latency::Between {
        shortest: 360,
        longest: 440,
    };
    mailing.capacity = Some(Capacity::SmallBucket {
        per_second,
        burst: 20,
        status: 503,
    });
    let tasks = handover::run(case, [mailing, orders], nodes);

    // A node whose requests all came too late for the first burst needs a few seconds more.
    let requests = tasks[0].iter().flat_map(|task| &task.requests);
    let (rejected, offered) = (requests.filter(|r| !r.succeeded).count(), tasks[0].len());
    require!(
        rejected <= if nodes == 1 { offered / 5 } else { offered },
        "{rejected} requests were rejected for {offered} tasks"
    );
    require_mostly_on_time(&tasks[1], 5)
}

/// Gives the mailing an endpoint whose rate leaves enough for the orders, but no gap that one fits into.
pub fn check_endpoint_rate(case: &mut Case) -> Verdict {
    let streams = mailing_and_orders(case, 50, 0);
    let rate = KeyPolicy::SharedRatePerSecond(case.pick(&[30, 40]));

    let tasks = run(case, &streams, Some(rate));
    require_mostly_on_time(&tasks[1], 6)
}

/// Returns how long a mailing at an endpoint's rate takes without and with orders that share no limit with it.
fn times_beside_errors(
    case: &mut Case,
    mailing_errors: Option<Fault>,
    order_errors: Affected,
) -> [u64; 2] {
    let [mailing, orders] = mailing_and_orders(case, 30, 0);
    let streams = [
        Stream {
            capacity: None,
            fault: mailing_errors,
            ..mailing
        },
        Stream {
            interval: 110,
            capacity: None,
            fault: errors(order_errors),
            ..orders
        },
    ];

    let rate = Some(KeyPolicy::SharedRatePerSecond(30));
    [&streams[..1], &streams].map(|streams| time_to_deliver(&run(case, streams, rate)[0]))
}

pub fn check_healthy_endpoint(case: &mut Case) -> Verdict {
    let order_errors = Affected::Requests(case.pick(&[5, 10, 40]));
    let [alone, took] = times_beside_errors(case, None, order_errors);

    require!(
        took == alone,
        "the mailing took {took} ms instead of {alone}"
    );
    Ok(())
}

/// Rejects the same share of all requests by chance, which no turn prevents. This judges the sum of
/// several runs.
pub fn check_errors_by_chance(case: &mut Case) -> Verdict {
    for (percent, percent_slower) in [(1, 4), (10, 6), (30, 6)] {
        let affected = Affected::Requests(percent);
        let (mut alone, mut took) = (0, 0);
        for _ in 0..4 {
            let mut draw = Case::new(case.below(u64::MAX), false);
            let times = times_beside_errors(&mut draw, errors(affected), affected);
            case.last_workload = draw.last_workload;
            alone += times[0];
            took += times[1];
        }

        require!(
            took <= alone * (100 + percent_slower) / 100,
            "with {percent} % errors, the mailings took {took} ms instead of {alone}"
        );
    }
    Ok(())
}

fn own_limit(per_second: u64, burst: u64) -> Option<Capacity> {
    Some(Capacity::SmallBucket {
        per_second,
        burst,
        status: 429,
    })
}

/// Sends orders well within a limit of their own, but much faster than the mailing. Waiting would bunch them up.
pub fn check_busy_path_with_its_own_limit(case: &mut Case) -> Verdict {
    let per_second = case.pick(&[5, 10]);
    let [mailing, orders] = mailing_and_orders(case, per_second, 10);
    let orders = Stream {
        interval: case.pick(&[20, 25]),
        capacity: own_limit(100, 10),
        fault: errors(Affected::Requests(1)),
        ..orders
    };

    let delay = longest_delay(&run(case, &[mailing, orders], None)[1]);
    require!(delay <= 50, "an order started {delay} ms late");
    Ok(())
}

/// Sends batches of orders that exceed a limit of their own, which the turns of the mailing would spread out.
pub fn check_batches_with_their_own_limit(case: &mut Case) -> Verdict {
    let [mailing, orders] = mailing_and_orders(case, 30, 0);
    let streams = [
        Stream {
            capacity: None,
            fault: errors(Affected::Requests(1)),
            ..mailing
        },
        Stream {
            interval: SECOND + case.below(100),
            batch: case.pick(&[6, 8]),
            capacity: own_limit(25, 3),
            ..orders
        },
    ];

    let rate = Some(KeyPolicy::SharedRatePerSecond(30));
    let [alone, took] =
        [&streams[..1], &streams].map(|streams| time_to_deliver(&run(case, streams, rate)[0]));
    require!(
        took <= alone * 102 / 100,
        "the mailing took {took} ms instead of {alone}"
    );
    Ok(())
}

/// Returns the longest that a task has waited for its first request.
fn longest_delay(tasks: &[TaskReport]) -> u64 {
    let delays = tasks.iter().map(|task| task.requests[0].start - task.due);
    delays.max().unwrap()
}

/// Gives the mailing so low a limit of its own that its turns are not worth waiting for.
pub fn check_rare_turns(case: &mut Case) -> Verdict {
    let [mailing, orders] = mailing_and_orders(case, 30, 0);
    let streams = [
        Stream {
            capacity: None,
            fault: errors(Affected::Requests(30)),
            ..mailing
        },
        Stream {
            interval: 600,
            capacity: None,
            fault: errors(Affected::Requests(40)),
            ..orders
        },
    ];

    let rate = KeyPolicy::SharedRatePerSecond(case.pick(&[1, 2]));
    let delay = longest_delay(&run(case, &streams, Some(rate))[1]);
    require!(delay <= 50, "an order started {delay} ms late");
    Ok(())
}

/// Gives one tenant of a path a quota. The other must not wait for its turns, since any of
/// the path's tenants may have been the one that was rejected.
pub fn check_tenant_with_quota(case: &mut Case) -> Verdict {
    let per_second = case.pick(&[3, 5, 10]);
    let [mailing, orders] = mailing_and_orders(case, per_second, 5);
    let other_tenant = Stream {
        app: mailing.app,
        paths: mailing.paths.clone(),
        keys: 1..2,
        interval: case.pick(&[250, 1_500]),
        capacity: None,
        fault: Some(Fault {
            failure: Failure::Status(case.pick(&[429, 503])),
            affects: Affected::Requests(15),
            period: FOREVER,
        }),
        ..orders
    };

    let per_key = Some(KeyPolicy::RatePerSecond(1_000));
    let delay = longest_delay(&run(case, &[mailing, other_tenant], per_key)[1]);
    require!(delay <= 50, "the other tenant started {delay} ms late");
    Ok(())
}
