//! Many tenants whose backlogs all exceed their rate limits.

use std::ops::Range;

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::workload::*;

const SECONDS: u64 = 60;

/// Returns a tenant's backlog, which takes longer than the run at this rate.
fn backlog(key: u64, per_second: u64) -> Stream {
    Stream {
        keys: key..key + 1,
        batch: per_second * SECONDS * 3 / 2,
        transit: 2,
        latency: Latency::Between {
            shortest: 15,
            longest: 25,
        },
        capacity: Some(Capacity::SmallBucket {
            per_second,
            burst: per_second,
            status: 429,
        }),
        ..Stream::healthy(SECOND..SECOND + 1)
    }
}

fn run(case: &mut Case, streams: Vec<Stream>) -> Vec<Vec<TaskReport>> {
    case.run_tenants(
        streams,
        KeyPolicy::RatePerSecond(1_000),
        (1 + SECONDS) * SECOND,
    )
}

/// Returns which percentage of a rate the tasks have used.
fn percent_used(tenants: &[Vec<TaskReport>], per_second: u64) -> u64 {
    let requests = tenants.iter().flatten().flat_map(|task| &task.requests);
    let successes = requests.filter(|request| request.succeeded).count();
    100 * successes as u64 / (per_second * SECONDS)
}

pub fn check_unequal_limits(case: &mut Case) -> Verdict {
    let (low, high) = (case.pick(&[3, 5]), case.pick(&[20, 30]));
    let limit_of = |key| if key < 4 { high } else { low };
    let tenants = case.pick(&[16, 24]);
    let streams = (0..tenants).map(|key| backlog(key, limit_of(key)));
    let tasks = run(case, streams.collect());

    let used = percent_used(&tasks[..4], 4 * high);
    require!(
        used >= 85,
        "the large tenants used {used} % of their limits"
    );
    Ok(())
}

/// A few tenants try a joint rate, at which the fastest gets far less than its limit.
pub fn check_few_unequal_limits(case: &mut Case) -> Verdict {
    let high = case.pick(&[30, 50]);
    let mut streams = vec![backlog(0, high)];
    streams.extend((1..=case.pick(&[1, 3, 6])).map(|key| backlog(key, 5)));
    let tasks = run(case, streams);

    let used = percent_used(&tasks[..1], high);
    require!(used >= 90, "the faster tenant used {used} % of its limit");
    Ok(())
}

/// Many tenants try a joint rate, and their total would hardly show that it holds back a few faster ones.
pub fn check_small_leads(case: &mut Case) -> Verdict {
    let leaders = case.pick(&[1, 3]);
    let limit_of = |key| if key < leaders { 5 } else { 2 };
    let streams = (0..case.pick(&[30, 40])).map(|key| backlog(key, limit_of(key)));
    let tasks = run(case, streams.collect());

    let used = percent_used(&tasks[..leaders as usize], leaders * 5);
    require!(
        used >= 65,
        "the faster tenants used {used} % of their limits"
    );
    Ok(())
}

/// The others' limits have no burst, so a joint rate gains them as much as it costs the fastest tenant.
pub fn check_lead_beside_strict_limits(case: &mut Case) -> Verdict {
    let mut streams = vec![backlog(0, 20)];
    streams.extend((1..=case.pick(&[6, 7])).map(|key| Stream {
        capacity: Some(Capacity::SmallBucket {
            per_second: 8,
            burst: 0,
            status: 429,
        }),
        ..backlog(key, 8)
    }));
    let tasks = run(case, streams);

    let used = percent_used(&tasks[..1], 20);
    require!(used >= 68, "the faster tenant used {used} % of its limit");
    Ok(())
}

/// Tenants with long jobs take minutes to reach their separate limits.
pub fn check_unequal_limits_with_long_jobs(case: &mut Case) -> Verdict {
    const MINUTES: u64 = 4;
    let latency = case.pick(&[4_500, 5_000]);
    let streams = (0..).zip([10, 3, 3, 3, 3]).map(|(key, per_second)| Stream {
        batch: per_second * MINUTES * SECONDS,
        latency: Latency::Between {
            shortest: latency * 85 / 100,
            longest: latency * 115 / 100,
        },
        ..backlog(key, per_second)
    });

    let nodes = case.pick(&[1, 3]);
    let tasks = case.run(&Workload {
        nodes,
        streams: streams.collect(),
        endpoint: Some(KeyPolicy::RatePerSecond(1_000)),
        duration: MINUTES * MINUTE,
    });

    let used = percent_used(&tasks[..1], 10) / MINUTES;
    require!(used >= 62, "the faster tenant used {used} % of its limit");
    Ok(())
}

pub fn check_low_limits(case: &mut Case) -> Verdict {
    let tenants = case.pick(&[40, 60]);
    let tasks = run(
        case,
        Vec::from_iter((0..tenants).map(|key| backlog(key, 2))),
    );

    let used = percent_used(&tasks, 2 * tenants);
    require!(used >= 86, "the tenants used {used} % of their limits");
    Ok(())
}

/// Returns the backlogs of tenants that only seem to have limits of their own.
fn backlogs_with_shared_limit(tenants: u64, share: u64) -> Vec<Stream> {
    let mut streams = Vec::from_iter((0..tenants).map(|key| Stream {
        capacity: Some(Capacity::PoolOf(0)),
        ..backlog(key, share)
    }));
    streams[0].capacity = backlog(0, tenants * share).capacity;
    streams
}

/// Returns which percentage of the requests from `start` on was rejected.
fn percent_rejected(tenants: &[Vec<TaskReport>], start: u64) -> usize {
    let requests = tenants.iter().flatten().flat_map(|task| &task.requests);
    let requests = Vec::from_iter(requests.filter(|request| request.start >= start));
    let rejected = requests.iter().filter(|request| !request.succeeded);
    100 * rejected.count() / requests.len()
}

pub fn check_shared_limit(case: &mut Case) -> Verdict {
    let (tenants, share) = case.pick(&[(10, 20), (50, 5), (100, 1)]);
    let tasks = run(case, backlogs_with_shared_limit(tenants, share));

    let used = percent_used(&tasks, tenants * share);
    require!(used >= 90, "the tenants used {used} % of the limit");

    let rejected = percent_rejected(&tasks, 0);
    require!(rejected <= 30, "{rejected} % of the requests were rejected");
    Ok(())
}

/// Chance decides which tenants are rejected, and that must not decide their shares.
pub fn check_shares_of_a_limit(case: &mut Case) -> Verdict {
    let (tenants, share) = case.pick(&[(20, 2), (40, 1), (30, 3)]);
    let mut streams = backlogs_with_shared_limit(tenants, share);
    streams[0].capacity = Some(Capacity::SmallBucket {
        per_second: tenants * share,
        burst: case.pick(&[5, 15]),
        status: 429,
    });
    let tasks = run(case, streams);

    let shares = tasks.chunks(1).map(|tenant| percent_used(tenant, share));
    let lowest = shares.min().unwrap();
    require!(lowest >= 55, "a tenant got {lowest} % of its share");
    Ok(())
}

/// A tenant that sends less than its share has had no turn for longer than any of the backlogs.
pub fn check_turns_of_a_light_tenant(case: &mut Case) -> Verdict {
    let tenants = case.pick(&[30, 60]);
    let mut streams = backlogs_with_shared_limit(tenants, 1);
    streams[0].capacity = Some(Capacity::SmallBucket {
        per_second: tenants,
        burst: 5,
        status: 429,
    });

    // Its first task meets the burst, so the throttle covers it from then on.
    streams.push(Stream {
        keys: tenants..tenants + 1,
        interval: 1_500 + case.below(500),
        capacity: Some(Capacity::PoolOf(0)),
        ..Stream::healthy(SECOND + 1..SECONDS * SECOND)
    });

    // Until the tenants have a joint rate, its tasks may also wait for retries.
    let tasks = run(case, streams).pop().unwrap();
    let late = median_lateness(&tasks[tasks.len() / 2..]);
    require!(late <= 200, "half of the tasks were {late} ms late");
    Ok(())
}

/// A tenant without a backlog joins those that share a limit, at once or when they have their own throttles.
pub fn check_light_tenant(case: &mut Case) -> Verdict {
    let (tenants, share) = case.pick(&[(10, 10), (30, 3)]);
    let start = case.pick(&[2 * SECOND, 90 * SECOND]);
    let end = start + 90 * SECOND;

    let mut streams = Vec::from_iter((0..tenants).map(|key| Stream {
        batch: share * end / SECOND,
        capacity: Some(Capacity::PoolOf(0)),
        ..backlog(key, share)
    }));
    streams[0].capacity = Some(Capacity::SmallBucket {
        per_second: tenants * share,
        burst: 10,
        status: 429,
    });
    streams.push(Stream {
        keys: tenants..tenants + 1,
        interval: 500 + case.below(500),
        capacity: Some(Capacity::PoolOf(0)),
        ..Stream::healthy(start..end)
    });

    let nodes = case.pick(&[1, 3]);
    let tasks = case.run(&Workload {
        nodes,
        streams,
        endpoint: Some(KeyPolicy::RatePerSecond(1_000)),
        duration: end,
    });

    let rejected = percent_rejected(&tasks, start + 30 * SECOND);
    require!(rejected <= 8, "{rejected} % of the requests were rejected");
    Ok(())
}

/// A tenant without a backlog gets 429s of its own, which look like those of a shared limit.
pub fn check_limited_light_tenant(case: &mut Case) -> Verdict {
    let mut streams = vec![backlog(0, 30)];
    streams.extend((1..=case.pick(&[5, 25])).map(|key| backlog(key, 2)));
    streams.push(Stream {
        keys: 100..101,
        interval: case.pick(&[300, 800]),
        fault: Some(Fault {
            failure: Failure::Status(429),
            affects: Affected::Requests(case.pick(&[5, 15])),
            period: FOREVER,
        }),
        ..Stream::healthy(SECOND..SECONDS * SECOND)
    });
    let tasks = run(case, streams);

    let used = percent_used(&tasks[..1], 30);
    require!(used >= 78, "the faster tenant used {used} % of its limit");
    Ok(())
}

/// Most tenants may send one request a second, without a burst.
pub fn check_slow_tenants(case: &mut Case) -> Verdict {
    let per_second = case.pick(&[10, 30]);
    let mut streams = vec![backlog(0, per_second)];
    streams.extend((1..=case.pick(&[15, 25])).map(|key| Stream {
        capacity: Some(Capacity::SmallBucket {
            per_second: 1,
            burst: 0,
            status: 429,
        }),
        ..backlog(key, 1)
    }));
    let tasks = run(case, streams);

    let used = percent_used(&tasks[..1], per_second);
    require!(used >= 50, "the faster tenant used {used} % of its limit");

    let rejected = percent_rejected(&tasks[1..], 10 * SECOND);
    require!(rejected <= 25, "{rejected} % of the requests were rejected");
    Ok(())
}

/// Most tenants may send one request every few seconds.
pub fn check_long_intervals(case: &mut Case) -> Verdict {
    let interval = case.pick(&[2_500, 3_500]);
    let tenants = case.pick(&[12, 24]);
    let mut streams = vec![backlog(0, 20)];
    streams.extend((1..=tenants).map(|key| Stream {
        capacity: Some(Capacity::Spacing { interval }),
        ..backlog(key, 1)
    }));
    let tasks = run(case, streams);

    let used = percent_used(&tasks[..1], 20);
    require!(used >= 45, "the faster tenant used {used} % of its limit");

    let used = percent_used(&tasks[1..], tenants) * interval / SECOND;
    require!(used >= 45, "the others used {used} % of their limits");
    Ok(())
}

/// Each tenant may run one request at a time, and gets 429 for a second one.
pub fn check_limits_on_concurrency(case: &mut Case) -> Verdict {
    let (tenants, per_second) = case.pick(&[(15, 2), (40, 5)]);
    let latency = SECOND / per_second;
    let streams = (0..tenants).map(|key| Stream {
        latency: Latency::Between {
            shortest: latency * 7 / 10,
            longest: latency * 13 / 10,
        },
        capacity: Some(Capacity::Semaphore { workers: 1 }),
        ..backlog(key, per_second)
    });
    let tasks = run(case, streams.collect());

    let used = percent_used(&tasks, tenants * per_second);
    require!(used >= 75, "the tenants used {used} % of their workers");
    Ok(())
}

fn rejections_during(period: Range<u64>) -> Option<Fault> {
    Some(Fault {
        failure: Failure::Status(429),
        affects: Affected::All,
        period,
    })
}

/// Returns the backlog of a tenant that has no quota left, and so gets nothing but 429s.
fn without_quota(key: u64) -> Stream {
    Stream {
        capacity: None,
        fault: rejections_during(FOREVER),
        ..backlog(key, 2)
    }
}

pub fn check_empty_quotas(case: &mut Case) -> Verdict {
    let per_second = case.pick(&[10, 30]);
    let mut streams = vec![backlog(0, per_second)];
    streams.extend((1..=case.pick(&[2, 10])).map(without_quota));
    let tasks = run(case, streams);

    let used = percent_used(&tasks[..1], per_second);
    require!(used >= 50, "the other tenant used {used} % of its limit");
    Ok(())
}

fn median_lateness(tasks: &[TaskReport]) -> u64 {
    let mut times = Vec::from_iter(tasks.iter().map(TaskReport::lateness));
    times.sort_unstable();
    times[times.len() / 2]
}

pub fn check_new_tenant_beside_empty_quotas(case: &mut Case) -> Verdict {
    let start = 20 * SECOND + case.below(10 * SECOND);
    let mut streams = vec![Stream {
        batch: case.pick(&[200, 500]),
        ..Stream::healthy(start..start + 1)
    }];
    streams.extend((1..=case.pick(&[25, 40])).map(without_quota));

    let late = median_lateness(&run(case, streams)[0]);
    require!(late <= 2 * SECOND, "half of the tasks were {late} ms late");
    Ok(())
}

/// A tenant with slow jobs and no limit gets 429s for a moment, while the others exceed their limits.
pub fn check_stray_rejections(case: &mut Case) -> Verdict {
    let start = 10 * SECOND + case.below(5 * SECOND);
    let mut streams = vec![Stream {
        interval: 200,
        latency: Latency::Fixed(case.pick(&[2_000, 3_000])),
        fault: rejections_during(start..start + 1_500),
        ..Stream::healthy(SECOND..45 * SECOND)
    }];
    streams.extend((1..=30).map(|key| backlog(key, 3)));

    let late = median_lateness(&run(case, streams)[0]);
    require!(late <= SECOND, "half of the tasks were {late} ms late");
    Ok(())
}

/// A faster tenant's backlog begins when the others, whose limits are equal, have a joint rate.
pub fn check_later_backlog(case: &mut Case) -> Verdict {
    let start = 30 * SECOND + case.below(5 * SECOND);
    let per_second = case.pick(&[30, 50]);
    let mut streams = vec![Stream {
        batch: 10 * per_second,
        period: start..start + 1,
        ..backlog(0, per_second)
    }];
    streams.extend((1..=case.pick(&[10, 20])).map(|key| backlog(key, 2)));

    let late = median_lateness(&run(case, streams)[0]);
    require!(late <= 15 * SECOND, "half of the tasks were {late} ms late");
    Ok(())
}

/// Only retries are throttled, because some tasks of each tenant always fail. Another tenant is busy and
/// healthy, apart from a few tasks that meet brief errors.
pub fn check_retries_of_a_busy_tenant(case: &mut Case) -> Verdict {
    let end = 150 * SECOND;
    let start = 30 * SECOND + case.below(5 * SECOND);
    let errors = |affects, period| {
        Some(Fault {
            failure: Failure::Status(503),
            affects,
            period,
        })
    };

    let mut streams = vec![
        Stream {
            batch: 5,
            fault: errors(Affected::All, start..start + 3 * SECOND),
            ..Stream::healthy(start..start + 1)
        },
        Stream {
            interval: case.pick(&[100, 200]),
            ..Stream::healthy(SECOND..end)
        },
    ];
    streams.extend((1..=20).map(|key| Stream {
        keys: key..key + 1,
        interval: 500 + 7 * key,
        fault: errors(Affected::Tasks(20), FOREVER),
        ..Stream::healthy(SECOND..end)
    }));

    let tasks = case.run(&Workload {
        nodes: 1,
        streams,
        endpoint: Some(KeyPolicy::RatePerSecond(1_000)),
        duration: end,
    });

    let late = median_lateness(&tasks[0]);
    require!(
        late <= 100 * SECOND,
        "half of the tasks were {late} ms late"
    );
    Ok(())
}
