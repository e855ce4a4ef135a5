//! Workers without a queue whose jobs are so quick that their rejections first lead to a rate limit.

use std::ops::Range;

use horolog::model::{Backoff, Span};

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::handover::{MAILING_TIME, mailing_and_orders, run, time_to_deliver};
use crate::receiver::Request;
use crate::workload::*;

pub fn check_quick_jobs(case: &mut Case) -> Verdict {
    let [mailing, _] = mailing_and_orders(case.pick(&[4, 8]), case.pick(&[100, 200]));

    let took = time_to_deliver(&run(case, [mailing], 1)[0]);
    require!(
        took <= MAILING_TIME * 110 / 100,
        "the mailing took {took} ms"
    );
    Ok(())
}

/// The orders blur the concurrency at which the mailing is rejected, and so does the spread of its latency.
pub fn check_quick_jobs_beside_orders(case: &mut Case) -> Verdict {
    let latency = case.pick(&[100, 200]);
    let [mut mailing, mut orders] = mailing_and_orders(case.pick(&[8, 16]), latency);
    mailing.latency = Latency::Between {
        shortest: latency * 7 / 10,
        longest: latency * 13 / 10,
    };
    orders.interval = 230 + case.below(40);
    orders.latency = Latency::Fixed(30);
    let tasks = run(case, [mailing, orders], 1);

    let took = time_to_deliver(&tasks[0]);
    require!(
        took <= MAILING_TIME * 120 / 100,
        "the mailing took {took} ms"
    );

    let late = tasks[1].iter().filter(|task| task.lateness() > SECOND);
    let late = late.count();
    require!(late <= 20, "{late} orders were over a second late");
    Ok(())
}

/// The first estimate of the rate is a tenth of the capacity, and the burst still fills the pool when it applies.
pub fn check_time_to_capacity(case: &mut Case) -> Verdict {
    let workers = case.pick(&[16, 24]);
    let [mut mailing, _] = mailing_and_orders(workers, 100);
    mailing.batch = workers * 100;

    let took = time_to_deliver(&run(case, [mailing], 1)[0]);
    require!(took <= 16_500, "ten seconds' work took {took} ms");
    Ok(())
}

/// Lets jobs that never end take most of the workers, after the size of the pool has been found.
pub fn check_shrinking_pool(case: &mut Case) -> Verdict {
    let [mailing, orders] = mailing_and_orders(16, case.pick(&[100, 200]));
    let from = 30 * SECOND + case.below(10 * SECOND);
    let hogs = Stream {
        host: 1,
        period: from..from + 5 * SECOND,
        interval: 500,
        timeout: 10 * MINUTE,
        backoff: Some(Backoff::Fixed(Span(10))),
        attempts: 100,
        latency: Latency::Fixed(8 * MINUTE),
        ..orders
    };
    let tasks = run(case, [mailing, hogs], 1).remove(0);

    require_few_rejections(&tasks, from..from + MINUTE, 25)
}

/// Breaks half of the backends for a while, so that no limit on the concurrency ends the errors. The mailing
/// comes at twice the capacity.
pub fn check_pool_with_errors(case: &mut Case) -> Verdict {
    let [mailing, _] = mailing_and_orders(8, case.pick(&[50, 100]));
    let from = 50 * SECOND + case.below(10 * SECOND);
    let mailing = Stream {
        period: 0..MAILING_TIME / 2,
        interval: MAILING_TIME / 2 / mailing.batch,
        batch: 1,
        fault: Some(Fault {
            failure: Failure::Status(503),
            affects: Affected::Requests(50),
            period: from..from + 20 * SECOND,
        }),
        ..mailing
    };
    let tasks = run(case, [mailing], 1).remove(0);

    require_few_rejections(&tasks, from..from + 20 * SECOND, 300)
}

/// Gives a rate limit without a burst jobs of even latency, so that it rejects those that find most in flight.
pub fn check_rate_limit_is_no_pool(case: &mut Case) -> Verdict {
    let (per_second, latency, spread) = case.pick(&[(50, 100, 2), (100, 50, 6)]);
    let [mailing, _] = mailing_and_orders(5, latency);
    let mailing = Stream {
        batch: per_second * 40,
        latency: Latency::Between {
            shortest: latency - spread,
            longest: latency + spread,
        },
        capacity: Some(Capacity::SmallBucket {
            per_second,
            burst: 0,
            status: 503,
        }),
        ..mailing
    };

    let took = time_to_deliver(&run(case, [mailing], 1)[0]);
    require!(took <= 69 * SECOND, "the mailing took {took} ms");
    Ok(())
}

/// Requires that the rejections in a period are at most this percentage of the successes.
fn require_few_rejections(tasks: &[TaskReport], period: Range<u64>, percent: usize) -> Verdict {
    let requests = tasks.iter().flat_map(|task| &task.requests);
    let (accepted, rejected): (Vec<&Request>, Vec<_>) = requests
        .filter(|request| period.contains(&request.start))
        .partition(|request| request.succeeded);

    require!(
        100 * rejected.len() <= percent * accepted.len(),
        "{} requests were rejected, and {} accepted",
        rejected.len(),
        accepted.len()
    );
    Ok(())
}
