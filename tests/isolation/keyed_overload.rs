//! Keys that overload a few workers with a long queue, although their attempts are on time when they fall due.

use crate::case::{Case, Verdict, require};
use crate::long_queue::{require_short_waits, streams};
use crate::unequal_backends::count_timeouts;
use crate::workload::*;

/// The tasks fall due steadily, at one and a half times the capacity.
pub fn check_steady_overload(case: &mut Case) -> Verdict {
    let (workers, latency) = case.pick(&[(4, 200), (8, 500)]);
    let [mailing, orders] = streams(case, workers, latency);
    let mailing = Stream {
        keys: 0..case.pick(&[1, 5, 30, 100, 100_000, 100_000]),
        period: 5 * SECOND..100 * SECOND,
        interval: latency * 2 / (3 * workers),
        batch: 1,
        timeout: 10 * SECOND,
        ..mailing
    };
    let orders = Stream { app: 1, ..orders };

    let policy = case.pick(&[KeyPolicy::Concurrency(10), KeyPolicy::RatePerSecond(50)]);
    let tasks = case.run_tenants(vec![mailing, orders], policy, 4 * MINUTE);

    let timeouts = count_timeouts(&tasks, 0);
    require!(timeouts == 0, "{timeouts} requests timed out");
    require_short_waits(&tasks[1], 2 * SECOND)
}

/// The same load comes from one customer after another, each with ten tasks at once or a second apart.
pub fn check_mailing_sorted_by_key(case: &mut Case) -> Verdict {
    let [mailing, orders] = streams(case, 4, 200);
    let (batch, length) = case.pick(&[(10, SECOND), (1, 10 * SECOND)]);
    let customer = |number: u64| {
        let start = 5 * SECOND + number * 330;
        Stream {
            keys: number..number + 1,
            period: start..start + length,
            interval: SECOND,
            batch,
            timeout: 10 * SECOND,
            capacity: Some(Capacity::PoolOf(0)),
            ..mailing.clone()
        }
    };

    let first = Stream {
        capacity: mailing.capacity,
        ..customer(0)
    };
    let mut streams = vec![first, Stream { app: 1, ..orders }];
    streams.extend((1..280).map(customer));
    let tasks = case.run_tenants(streams, KeyPolicy::Concurrency(10), 4 * MINUTE);

    let timeouts = count_timeouts(&tasks, 0);
    require!(timeouts == 0, "{timeouts} requests timed out");
    require_short_waits(&tasks[1], 2 * SECOND)
}
