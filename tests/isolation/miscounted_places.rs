//! Rejections that look like those of a full pool, but have another cause.

use horolog::model::NodeId;

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::handover::{MAILING_TIME, mailing_and_orders, time_to_deliver};
use crate::workload::*;

fn errors(status: u16, percent: u64, period: std::ops::Range<u64>) -> Option<Fault> {
    Some(Fault {
        failure: Failure::Status(status),
        affects: Affected::Requests(percent),
        period,
    })
}

/// Returns another application's path that is broken, flaky or briefly down.
fn failing_neighbour(case: &mut Case) -> Stream {
    let status = case.pick(&[429, 503]);
    let (percent, period) = case.pick(&[(100, FOREVER), (50, FOREVER), (100, 8_000..11_000)]);

    Stream {
        app: 1,
        paths: 1..2,
        interval: case.pick(&[100, 300]),
        fault: errors(status, percent, period),
        ..Stream::healthy(2 * SECOND..MAILING_TIME)
    }
}

fn run(
    case: &mut Case,
    streams: &[Stream],
    nodes: NodeId,
    endpoint: KeyPolicy,
) -> Vec<Vec<TaskReport>> {
    case.run(&Workload {
        nodes,
        streams: streams.to_vec(),
        endpoint: Some(endpoint),
        duration: 4 * MINUTE,
    })
}

/// One tenant has a backlog behind its own rate, so the endpoint always looks busy.
pub fn check_tenants_beside_a_failing_path(case: &mut Case) -> Verdict {
    let backlog = Stream {
        batch: 200,
        latency: Latency::Fixed(300),
        ..Stream::healthy(SECOND..SECOND + 1)
    };
    let tenants = Stream {
        keys: 1..1_000,
        interval: 200,
        latency: Latency::Fixed(800 + case.below(400)),
        ..Stream::healthy(8 * SECOND..MAILING_TIME)
    };

    let streams = [backlog, tenants, failing_neighbour(case)];
    let tasks = run(case, &streams, 3, KeyPolicy::RatePerSecond(2));

    let worst = tasks[1].iter().map(TaskReport::lateness).max().unwrap();
    require!(worst <= SECOND, "a healthy task was {worst} ms late");
    Ok(())
}

/// Requires that a neighbour hardly slows down a mailing whose receiver has room for everything.
fn require_same_speed(case: &mut Case, fault: Option<Fault>, neighbour: Stream) -> Verdict {
    let concurrency = case.pick(&[5, 10]);
    let [mut mailing, _] = mailing_and_orders(concurrency, 500);
    mailing.capacity = None;
    mailing.fault = fault;

    let streams = [mailing, neighbour];
    let endpoint = KeyPolicy::SharedConcurrency(concurrency);
    let [alone, took] = [&streams[..1], &streams]
        .map(|streams| time_to_deliver(&run(case, streams, 3, endpoint)[0]));

    require!(
        took <= alone * 108 / 100,
        "the mailing took {took} ms instead of {alone}"
    );
    Ok(())
}

pub fn check_mailing_beside_a_failing_path(case: &mut Case) -> Verdict {
    let neighbour = failing_neighbour(case);
    require_same_speed(case, None, neighbour)
}

pub fn check_stray_errors_beside_a_broken_path(case: &mut Case) -> Verdict {
    let neighbour = Stream {
        interval: case.pick(&[500, SECOND, 3 * SECOND]),
        attempts: case.pick(&[1, 2, 10]),
        fault: errors(case.pick(&[429, 503]), 100, FOREVER),
        ..failing_neighbour(case)
    };

    // A brief outage makes the endpoint look as if it had met a full pool.
    let fault = case.pick(&[errors(503, 1, FOREVER), errors(503, 100, 5_000..5_020)]);
    require_same_speed(case, fault, neighbour)
}

pub fn check_stray_errors_beside_a_flaky_path(case: &mut Case) -> Verdict {
    let neighbour = Stream {
        fault: errors(case.pick(&[429, 503]), 50, FOREVER),
        ..failing_neighbour(case)
    };
    require_same_speed(case, errors(503, 1, FOREVER), neighbour)
}

/// The mailing has nothing in flight while an order runs, so only the order's end can wake it.
pub fn check_single_worker(case: &mut Case) -> Verdict {
    let [mailing, mut orders] = mailing_and_orders(1, case.pick(&[200, 300]));
    orders.interval = 1_300 + case.below(200);

    let mails = run(case, &[mailing, orders], 1, KeyPolicy::SharedConcurrency(1)).remove(0);
    let took = time_to_deliver(&mails);
    require!(took <= MAILING_TIME * 12 / 10, "the mailing took {took} ms");
    Ok(())
}

/// During the outage, only the other path's long jobs are in flight, so they seem to fill the pool.
pub fn check_outage_during_long_jobs(case: &mut Case) -> Verdict {
    let [mut mailing, orders] = mailing_and_orders(8, 300);
    let outage_end = 12_500 + case.below(SECOND);
    mailing.fault = errors(503, 100, 12 * SECOND..outage_end);

    let long_jobs = Stream {
        period: 8 * SECOND..8 * SECOND + 1,
        batch: 2 + case.below(2),
        latency: Latency::Fixed(MINUTE),
        timeout: 2 * MINUTE,
        ..orders
    };
    let streams = [mailing, long_jobs];
    let mails = run(case, &streams, 1, KeyPolicy::SharedConcurrency(8)).remove(0);

    let requests = mails.iter().flat_map(|task| &task.requests);
    let resumed = requests
        .filter(|request| request.succeeded)
        .filter(|request| (outage_end..outage_end + 20 * SECOND).contains(&request.start))
        .count();
    require!(resumed >= 100, "{resumed} mails followed the outage");
    Ok(())
}

/// An outage rejects the requests of both paths, as a shared rate limit would.
pub fn check_outage_at_an_endpoint_rate(case: &mut Case) -> Verdict {
    let fault = errors(503, 100, 8 * SECOND..9 * SECOND + case.below(SECOND));
    let mailing = Stream {
        batch: 300,
        latency: Latency::Uniform(300),
        fault: fault.clone(),
        ..Stream::healthy(SECOND..SECOND + 1)
    };
    let orders = Stream {
        app: 1,
        paths: 1..2,
        interval: 270 + case.below(100),
        latency: Latency::Fixed(case.pick(&[20, 5 * SECOND])),
        fault,
        ..Stream::healthy(3 * SECOND..MAILING_TIME)
    };

    let streams = [mailing, orders];
    let endpoint = KeyPolicy::SharedRatePerSecond(10);
    let [alone, took] = [&streams[..1], &streams]
        .map(|streams| time_to_deliver(&run(case, streams, 1, endpoint)[0]));

    require!(
        took <= alone * 110 / 100,
        "the mailing took {took} ms instead of {alone}"
    );
    Ok(())
}
