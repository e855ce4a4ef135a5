//! Tenants whose URLs differ only in an id, and thus share a path class.

use horolog::model::Stage;
use horolog::model::limits::FLOW_WINDOW_MAX;

use crate::case::{Case, Verdict, require};
use crate::full_queue::count;
use crate::neighbours::{TENANTS_TOLD_APART_WITHIN, compare_runs};
use crate::workload::*;

/// More tasks than one flow may have triggered.
const LARGE_BACKLOG: u64 = FLOW_WINDOW_MAX as u64 * 3 / 2;

fn lasting(failure: Failure) -> Option<Fault> {
    Some(Fault {
        failure,
        affects: Affected::All,
        period: FOREVER,
    })
}

/// Compares the run of a healthy stream with one beside the tasks of others.
fn require_isolation(case: &mut Case, alone: Workload, others: Stream, allowed: u64) -> Verdict {
    let mut together = alone.clone();
    together.streams.push(others);
    compare_runs(case, &alone, &together, allowed)
}

/// Rejects the backlogs of up to thirty tenants.
pub fn check_down_tenants(case: &mut Case) -> Verdict {
    let healthy = Stream {
        interval: case.pick(&[100, 500, 2 * SECOND]),
        latency: Latency::Fixed(case.pick(&[20, 500])),
        attempts: 3,
        ..Stream::of_tenant(0, SECOND..2 * MINUTE)
    };
    let alone = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![healthy],
        endpoint: None,
        duration: 5 * MINUTE,
    };

    let (tenants, tasks) = case.pick(&[(1, 200), (1, 500), (3, 200), (3, 500), (8, 100), (30, 15)]);
    let down = Stream {
        keys: 1..1 + tenants,
        batch: tenants * tasks,
        fault: lasting(Failure::Status(case.pick(&[429, 500, 502, 503]))),
        ..Stream::of_tenant(1, 10 * SECOND..11 * SECOND)
    };
    require_isolation(case, alone, down, SECOND)
}

/// So many tenants with names in their URLs fail that some share a path class with a healthy one.
pub fn check_named_tenants(case: &mut Case) -> Verdict {
    // The healthy ones send often enough for every node to have seen each of them succeed.
    let first = case.below(800);
    let healthy = Stream {
        has_names: true,
        keys: first..first + 30,
        interval: 40,
        attempts: 3,
        ..Stream::healthy(SECOND..90 * SECOND)
    };
    let alone = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![healthy.clone()],
        endpoint: None,
        duration: 2 * MINUTE,
    };

    let tenants = case.pick(&[30, 60]);
    let down = Stream {
        keys: first + 30..first + 30 + tenants,
        period: 30 * SECOND..90 * SECOND,
        interval: 2 * SECOND / tenants,
        fault: lasting(Failure::Status(case.pick(&[429, 500, 503]))),
        ..healthy
    };
    require_isolation(case, alone, down, SECOND)
}

/// Sends a mailing tenant by tenant, to a receiver that is slow or limits the rate of each. None of them has a
/// large share of it.
pub fn check_mailing_to_several_tenants(case: &mut Case) -> Verdict {
    let (tenants, tasks) = case.pick(&[(4, 1_500), (10, 300), (30, 100), (300, 10)]);
    let (latency, capacity) = if case.one_in(2) {
        (500, None)
    } else {
        let limit = Capacity::Rate {
            per_second: 5,
            status: 429,
        };
        (30, Some(limit))
    };

    let quiet = Stream {
        latency: Latency::Fixed(latency),
        ..Stream::of_tenant(0, SECOND..MINUTE)
    };
    let alone = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![quiet],
        endpoint: None,
        duration: 90 * SECOND,
    };

    let mut together = alone.clone();
    let start = 10 * SECOND + case.below(SECOND);
    together.streams.extend((1..=tenants).map(|tenant| Stream {
        batch: tasks,
        latency: Latency::Fixed(latency),
        capacity,
        ..Stream::of_tenant(tenant, start + tenant..start + tenant + 1)
    }));

    // The first burst of 429s slows the whole class down, until the quiet tenant is set apart.
    let allowed = SECOND + capacity.map_or(0, |_| TENANTS_TOLD_APART_WITHIN);
    compare_runs(case, &alone, &together, allowed)
}

/// Adds a new tenant every second, while thirty keep failing and one that has left them behind succeeds.
pub fn check_new_tenants(case: &mut Case) -> Verdict {
    let new = Stream {
        keys: 100..200,
        ..Stream::of_tenant(100, 25 * SECOND..90 * SECOND)
    };
    let established = Stream {
        interval: 200,
        ..Stream::of_tenant(0, SECOND..90 * SECOND)
    };
    let alone = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![new, established],
        endpoint: None,
        duration: 2 * MINUTE,
    };

    let down = Stream {
        keys: 1..31,
        interval: case.pick(&[20, 33]),
        attempts: 3,
        fault: lasting(Failure::Status(case.pick(&[429, 500, 503]))),
        ..Stream::of_tenant(1, 10 * SECOND..90 * SECOND)
    };
    require_isolation(case, alone, down, 5 * SECOND)
}

/// Adds a tenant to a class whose other URLs have all been failing for a while, too rarely to dominate it.
pub fn check_first_task_of_a_tenant(case: &mut Case) -> Verdict {
    let start = 40 * SECOND + case.below(10 * SECOND);
    let alone = Workload {
        nodes: 1,
        streams: vec![Stream {
            batch: 5,
            ..Stream::of_tenant(0, start..start + 1)
        }],
        endpoint: None,
        duration: 2 * MINUTE,
    };

    let down = Stream {
        keys: 1..case.pick(&[9, 15]),
        interval: case.pick(&[50, 100]),
        fault: lasting(Failure::Status(case.pick(&[500, 503]))),
        ..Stream::of_tenant(1, SECOND..2 * MINUTE)
    };
    require_isolation(case, alone, down, SECOND)
}

/// Queues the only task of a tenant in the middle of a mailing to others, which all fail.
pub fn check_task_among_failing_tenants(case: &mut Case) -> Verdict {
    let start = 10 * SECOND + 500;
    let alone = Workload {
        nodes: 1,
        streams: vec![Stream::of_tenant(0, start..start + 1)],
        endpoint: None,
        duration: 2 * MINUTE,
    };

    let down = Stream {
        keys: 1..case.pick(&[21, 31]),
        interval: case.pick(&[1, 2]),
        fault: lasting(Failure::Status(case.pick(&[500, 503]))),
        ..Stream::of_tenant(1, 10 * SECOND..11 * SECOND)
    };

    // Each of the others may fail once first, and only every second probe is chosen by its URL.
    require_isolation(case, alone, down, 20 * SECOND)
}

/// Takes one tenant down for 40 seconds, beside a busy one whose successes must not hide that.
pub fn check_outage_of_one_tenant(case: &mut Case) -> Verdict {
    let unlucky = Stream {
        interval: case.pick(&[100, 200]),
        attempts: 3,
        fault: Some(Fault {
            failure: Failure::Status(case.pick(&[500, 502, 503])),
            affects: Affected::All,
            period: 20 * SECOND..MINUTE,
        }),
        ..Stream::of_tenant(0, SECOND..MINUTE)
    };
    let mut workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![unlucky],
        endpoint: None,
        duration: 3 * MINUTE,
    };
    let alone = count(&case.run(&workload)[0], Stage::Dead);

    workload.streams.push(Stream {
        interval: 50,
        ..Stream::of_tenant(1, SECOND..2 * MINUTE)
    });
    let together = count(&case.run(&workload)[0], Stage::Dead);

    // A node needs a few failures to tell the tenant from its class.
    require!(
        together <= alone + 5 * workload.nodes,
        "{together} tasks died beside the other tenant, and {alone} alone"
    );
    Ok(())
}

/// Gives a tenant that is slow or down so many tasks that most of them wait on disk.
pub fn check_large_backlog(case: &mut Case) -> Verdict {
    let healthy = Stream {
        interval: case.pick(&[200, 5 * SECOND]),
        ..Stream::of_tenant(0, SECOND..30 * SECOND)
    };
    let alone = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![healthy],
        endpoint: None,
        duration: 32 * SECOND,
    };

    let mut mailing = Stream {
        batch: LARGE_BACKLOG,
        latency: Latency::Fixed(900),
        ..Stream::of_tenant(1 + case.below(20), 10 * SECOND..11 * SECOND)
    };
    if case.one_in(2) {
        mailing.fault = lasting(Failure::Status(503));
    }
    require_isolation(case, alone, mailing, SECOND)
}

/// Takes several tenants down in a class that also has many tasks that are not due, under a rate that lets
/// a flow trigger only a few.
pub fn check_backlogs_beside_later_tasks(case: &mut Case) -> Verdict {
    let later = Stream {
        keys: 1_000..1_000 + LARGE_BACKLOG,
        batch: LARGE_BACKLOG,
        ..Stream::of_tenant(0, 10 * MINUTE..10 * MINUTE + 1)
    };
    let healthy = Stream {
        interval: 5 * SECOND,
        ..Stream::of_tenant(0, SECOND..30 * SECOND)
    };
    let alone = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![healthy, later],
        endpoint: Some(KeyPolicy::SharedRatePerSecond(50)),
        duration: 32 * SECOND,
    };

    let tenants = case.pick(&[2, 3, 4]);
    let down = Stream {
        keys: 1..1 + tenants,
        batch: tenants * 1_000,
        fault: lasting(Failure::Status(503)),
        ..Stream::of_tenant(1, 8 * SECOND..9 * SECOND)
    };
    require_isolation(case, alone, down, SECOND)
}

/// Puts a mailing under the rate of an endpoint, which lets a flow trigger only a few tasks ahead.
pub fn check_endpoint_rate(case: &mut Case) -> Verdict {
    let alone = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![Stream::of_tenant(0, SECOND..MINUTE)],
        endpoint: Some(KeyPolicy::SharedRatePerSecond(case.pick(&[10, 50]))),
        duration: MINUTE + 2 * SECOND,
    };
    let mailing = Stream {
        batch: case.pick(&[500, 3_000]),
        ..Stream::of_tenant(1 + case.below(20), 10 * SECOND..11 * SECOND)
    };
    require_isolation(case, alone, mailing, SECOND)
}

/// Spreads a backlog over all flows of its class. Together they must not use up the attempts that their
/// application may have triggered, or a burst on another path would start a few tasks at a time.
pub fn check_backlog_of_different_urls(case: &mut Case) -> Verdict {
    let bursts = Stream {
        host: 1,
        interval: 10 * SECOND,
        batch: 140,
        latency: Latency::Fixed(case.pick(&[2 * SECOND, 5 * SECOND])),
        ..Stream::healthy(SECOND..30 * SECOND)
    };
    let alone = Workload {
        nodes: 3,
        streams: vec![bursts],
        endpoint: None,
        duration: 30 * SECOND,
    };

    let orders = Stream {
        keys: 0..2 * LARGE_BACKLOG,
        batch: 2 * LARGE_BACKLOG,
        fault: lasting(Failure::Status(503)),
        ..Stream::of_tenant(0, 5 * SECOND..6 * SECOND)
    };
    require_isolation(case, alone, orders, SECOND)
}

/// Every tenant has had a task before, and then gets one more. They all share one rate limit.
pub fn check_known_tenants_at_a_shared_limit(case: &mut Case) -> Verdict {
    const TENANTS: u64 = 2_000;

    let earlier = Stream {
        has_ids: true,
        keys: 0..TENANTS,
        interval: 5,
        ..Stream::healthy(SECOND..SECOND + 5 * TENANTS)
    };
    let start = 30 * SECOND + case.below(SECOND);
    let mailing = Stream {
        period: start..start + 5 * TENANTS,
        capacity: Some(Capacity::SmallBucket {
            per_second: case.pick(&[30, 50]),
            burst: 20,
            status: 429,
        }),
        ..earlier.clone()
    };
    let tasks = case.run(&Workload {
        nodes: 1,
        streams: vec![earlier, mailing],
        endpoint: None,
        duration: 4 * MINUTE,
    });

    let requests = tasks[1].iter().flat_map(|task| &task.requests);
    let rejected = requests.filter(|request| !request.succeeded).count() as u64;
    require!(rejected <= TENANTS / 5, "{rejected} requests were rejected");
    Ok(())
}
