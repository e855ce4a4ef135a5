//! Tenants with backlogs under one rate limit of the receiver, and a tenant that sends little beside them.

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::workload::*;

const END: u64 = 150 * SECOND;
/// By this time, the throttles have found their rates.
const SETTLED: u64 = 75 * SECOND;

pub fn bucket(per_second: u64, burst: u64) -> Option<Capacity> {
    Some(Capacity::SmallBucket {
        per_second,
        burst,
        status: 429,
    })
}

/// Returns a batch for a tenant that has the same limit as the first stream.
pub fn batch(key: u64, tasks: u64, start: u64) -> Stream {
    Stream {
        keys: key..key + 1,
        batch: tasks,
        transit: 2,
        latency: Latency::Between {
            shortest: 25,
            longest: 35,
        },
        capacity: Some(Capacity::PoolOf(0)),
        ..Stream::healthy(start..start + 1)
    }
}

/// Returns backlogs that outlast the run under one limit.
fn backlogs(tenants: u64, per_second: u64, burst: u64) -> Vec<Stream> {
    let tasks = 3 * per_second * END / SECOND / (2 * tenants);
    let mut streams = Vec::from_iter((0..tenants).map(|key| batch(key, tasks, SECOND)));
    streams[0].capacity = bucket(per_second, burst);
    streams
}

fn light_tenant(case: &mut Case) -> Stream {
    Stream {
        interval: SECOND + case.below(100),
        period: 3 * SECOND..END - 10 * SECOND,
        ..batch(1_000, 1, 0)
    }
}

fn run(case: &mut Case, streams: Vec<Stream>) -> Vec<Vec<TaskReport>> {
    case.run_tenants(streams, KeyPolicy::RatePerSecond(1_000), END)
}

/// Returns which percentage of the tasks was over `limit` late.
pub fn percent_late(tasks: &[TaskReport], limit: u64) -> usize {
    let late = tasks.iter().filter(|task| task.lateness() > limit);
    100 * late.count() / tasks.len()
}

/// Returns the successes per second from [`SETTLED`] on.
fn settled_rate(tenants: &[Vec<TaskReport>]) -> u64 {
    let requests = tenants.iter().flatten().flat_map(|task| &task.requests);
    let successes = requests.filter(|request| request.succeeded && request.start >= SETTLED);
    successes.count() as u64 * SECOND / (END - SETTLED)
}

/// The backlogs always try for more, so the receiver has no token to spare.
pub fn check_light_tenant(case: &mut Case) -> Verdict {
    let mut streams = backlogs(2, case.pick(&[25, 30]), case.pick(&[5, 10]));
    streams.push(light_tenant(case));

    let tasks = run(case, streams).pop().unwrap();
    let late = percent_late(&tasks, SECOND);
    require!(late <= 8, "{late} % of the tasks were over a second late");
    Ok(())
}

/// The jobs overlap, so a 429 looks like a limit on one tenant's concurrency.
pub fn check_slow_jobs(case: &mut Case) -> Verdict {
    let mut streams = backlogs(case.pick(&[6, 8]), 15, 10);
    streams.push(light_tenant(case));
    let latency = case.pick(&[1_500, 2_000]);
    for stream in &mut streams {
        stream.latency = Latency::Between {
            shortest: latency - 100,
            longest: latency + 100,
        };
    }

    let tasks = run(case, streams).pop().unwrap();
    let late = percent_late(&tasks, 5 * SECOND);
    require!(late <= 10, "{late} % of the tasks were over 5 s late");
    Ok(())
}

/// Tenants without any quota arrive while the others share a limit.
pub fn check_later_tenants_without_quota(case: &mut Case) -> Verdict {
    let tenants = case.pick(&[8, 12]);
    let mut streams = backlogs(tenants, 30, 10);
    streams.extend((0..case.pick(&[2, 5])).map(|number| Stream {
        capacity: None,
        fault: Some(Fault {
            failure: Failure::Status(429),
            affects: Affected::All,
            period: FOREVER,
        }),
        ..batch(100 + number, 1_000, SETTLED)
    }));
    let tasks = run(case, streams);

    let rate = settled_rate(&tasks[..tenants as usize]);
    require!(rate >= 26, "the others got {rate} of 30 a second");
    Ok(())
}

/// A tenant without any limit gets 429s for a moment.
pub fn check_exempt_tenant(case: &mut Case) -> Verdict {
    let start = SETTLED + case.below(10 * SECOND);
    let mut streams = backlogs(case.pick(&[5, 8]), 30, 10);
    streams.push(Stream {
        interval: 100,
        period: SETTLED - 5 * SECOND..END - 10 * SECOND,
        capacity: None,
        fault: Some(Fault {
            failure: Failure::Status(429),
            affects: Affected::All,
            period: start..start + case.pick(&[100, 200]),
        }),
        ..batch(1_000, 1, 0)
    });

    let late = percent_late(&run(case, streams).pop().unwrap(), SECOND);
    require!(late == 0, "{late} % of the tasks were over a second late");
    Ok(())
}

/// A tenant has a much higher limit of its own, which its first burst exceeds.
pub fn check_later_tenant_with_a_high_limit(case: &mut Case) -> Verdict {
    let per_second = case.pick(&[100, 200]);
    let mut streams = backlogs(case.pick(&[5, 8]), 30, 10);
    streams.push(Stream {
        capacity: bucket(per_second, case.pick(&[10, 50])),
        ..batch(1_000, 20 * per_second, SETTLED)
    });

    let late = percent_late(&run(case, streams).pop().unwrap(), 40 * SECOND);
    require!(late == 0, "{late} % of the tasks were over 40 s late");
    Ok(())
}

/// The limit has no burst, so it rejects a request that closely follows another tenant's.
pub fn check_strict_limit(case: &mut Case) -> Verdict {
    let per_second = case.pick(&[20, 30]);
    let streams = backlogs(case.pick(&[2, 4, 8]), per_second, 0);
    let tasks = run(case, streams);

    let total = settled_rate(&tasks);
    let percent = 100 * total / per_second;
    require!(percent >= 70, "the tenants used {percent} % of the limit");

    let lowest = tasks.chunks(1).map(settled_rate).min().unwrap();
    let share = total / tasks.len() as u64;
    require!(
        lowest + 2 >= share,
        "a tenant got {lowest} a second instead of {share}"
    );
    Ok(())
}

/// The receiver is slow at first, so that its 429s seem to depend on each path's concurrency.
pub fn check_cold_receiver(case: &mut Case) -> Verdict {
    let mut streams = backlogs(case.pick(&[4, 8]), 40, 40);
    let longest = case.pick(&[500, 1_000]);
    for stream in &mut streams {
        stream.paths = stream.keys.clone();
        stream.latency = Latency::Cold {
            until: 6 * SECOND,
            longest,
        };
    }

    let tasks = case.run(&Workload {
        nodes: 1,
        streams,
        endpoint: None,
        duration: 15 * SECOND,
    });

    let requests = tasks.iter().flatten().flat_map(|task| &task.requests);
    let rejected = requests.filter(|request| !request.succeeded).count();
    require!(rejected <= 600, "{rejected} requests were rejected");
    Ok(())
}

/// A single backlog meets a limit without a burst, which rejects half of a rate that is slightly too high.
pub fn check_single_backlog_at_strict_limit(case: &mut Case) -> Verdict {
    let per_second = case.pick(&[20, 30]);
    let mut streams = backlogs(1, per_second, 0);
    streams[0].capacity = Some(Capacity::SmallBucket {
        per_second,
        burst: 0,
        status: case.pick(&[429, 503]),
    });

    let percent = 100 * settled_rate(&run(case, streams)) / per_second;
    require!(percent >= 75, "it used {percent} % of the limit");
    Ok(())
}
