//! The isolation rule: a workload starts at most a second later beside any neighbours than it does
//! alone, and spends no more attempts.

use horolog::model::Stage;

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::workload::*;

/// The time for which tasks keep falling due.
const BUSY_PERIOD: u64 = 90 * SECOND;
/// How long a healthy task may wait on a path where most tasks fail.
const UNTRIED_WAIT_MAX: u64 = MINUTE;

/// How long a node may take to find that a tenant differs from the rest of its path class.
pub const TENANTS_TOLD_APART_WITHIN: u64 = 4 * SECOND;

/// The narrowest scope that a neighbour shares with the healthy stream.
#[derive(Clone, Copy, PartialEq)]
enum Shared {
    Cluster,
    Origin,
    Application,
    /// The path, but not the key.
    Path,
}

/// Adds neighbours that horolog can tell from the healthy tasks by their origin, application, path
/// or key.
pub fn check_other_scopes(case: &mut Case) -> Verdict {
    let mut alone = healthy_workload(case);
    let mut sharing = vec![Shared::Cluster, Shared::Origin, Shared::Application];
    if case.one_in(2) {
        let policies = [KeyPolicy::RatePerSecond(50), KeyPolicy::Ordered];
        alone.endpoint = Some(case.pick(&policies));
        alone.streams[0].keys = 0..case.pick(&[1, 5, 30]);
        sharing.extend([Shared::Path; 3]);
    }
    if case.one_in(4) {
        alone.streams[0].fault = Some(Fault {
            failure: Failure::Status(case.pick(&[429, 500, 503])),
            affects: Affected::Requests(3),
            period: FOREVER,
        });
    }

    let mut together = alone.clone();
    for number in 1..=case.pick(&[1, 1, 2, 3]) {
        let shared = case.pick(&sharing);
        together.streams.push(neighbour(case, number, shared));
    }

    compare_runs(case, &alone, &together, allowed_delay(&together))
}

/// Adds neighbours whose URLs differ from those of the healthy tasks only in an id.
pub fn check_other_tenants(case: &mut Case) -> Verdict {
    let mut alone = healthy_workload(case);
    alone.streams[0].has_ids = true;
    alone.streams[0].keys = 0..case.pick(&[1, 1, 5, 99]);

    let mut together = alone.clone();
    for number in 1..=case.pick(&[1, 1, 2, 3]) {
        together.streams.push(Stream {
            has_ids: true,
            ..neighbour(case, number, Shared::Path)
        });
    }

    let allowed = allowed_delay(&together) + TENANTS_TOLD_APART_WITHIN;
    compare_runs(case, &alone, &together, allowed)
}

/// Adds many paths or keys that all fail, so that they make up most of the scope around them.
pub fn check_failing_majority(case: &mut Case) -> Verdict {
    let mut alone = healthy_workload(case);
    alone.endpoint = case.pick(&[None, Some(KeyPolicy::RatePerSecond(50))]);
    alone.streams[0].interval = case.pick(&[10 * SECOND, 30 * SECOND]);
    alone.streams[0].batch = 10;

    let mut failing = failing_stream(any_failure(case), case);
    failing.interval = 300;
    failing.keys = 1..1 + case.pick(&[3, 15]);
    if case.one_in(2) {
        // Once a path has succeeded, any number of others may begin to fail together.
        alone.streams[0].period.start = SECOND;
        alone.nodes = 1;
        (failing.interval, failing.batch) = (10 * SECOND, case.pick(&[30, 100]));
        failing.keys = 1..1 + failing.batch;
        failing.fault.as_mut().unwrap().period.start = 30 * SECOND;
    }
    if alone.endpoint.is_none() {
        failing.paths = failing.keys.clone();
    }

    let mut together = alone.clone();
    together.streams.push(failing);
    compare_runs(case, &alone, &together, allowed_delay(&together))
}

/// Takes several paths down, so that they share the probes of a wider breaker, and lets one of them recover.
/// An endpoint's rate adds a second line for them to wait in.
pub fn check_recovery_of_one_path(case: &mut Case) -> Verdict {
    let recovery = 30 * SECOND + case.below(SECOND);
    let paths = case.pick(&[4, 6]);
    let recovering = case.below(paths);

    let streams = (0..paths).map(|path| Stream {
        paths: path..path + 1,
        batch: 500,
        fault: Some(Fault {
            failure: Failure::Status(500),
            affects: Affected::All,
            period: if path == recovering {
                0..recovery
            } else {
                FOREVER
            },
        }),
        ..Stream::healthy(SECOND..SECOND + 1)
    });
    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: streams.collect(),
        endpoint: case
            .pick(&[None, Some(20), Some(50)])
            .map(KeyPolicy::SharedRatePerSecond),
        duration: 2 * MINUTE,
    };
    let tasks = case.run(&workload).remove(recovering as usize);

    let requests = tasks.iter().flat_map(|task| &task.requests);
    let successes = requests.filter(|request| request.succeeded);
    let first = successes.map(|request| request.start).min();
    let delay = first.unwrap_or(workload.duration).saturating_sub(recovery);
    require!(
        delay <= 5 * SECOND,
        "the first success came {delay} ms after the recovery"
    );
    Ok(())
}

/// Adds a slow path that wants all slots of the origin. A steady stream must keep its own, and a
/// small new one must find some.
pub fn check_slow_neighbour(case: &mut Case) -> Verdict {
    let mut alone = healthy_workload(case);
    alone.nodes = 1;
    alone.streams[0] = if case.one_in(2) {
        Stream::healthy(45 * SECOND..BUSY_PERIOD)
    } else {
        let batch = case.pick(&[1, 20]);
        Stream {
            batch,
            interval: 100 * batch,
            latency: Latency::Fixed(SECOND),
            ..Stream::healthy(SECOND..BUSY_PERIOD)
        }
    };

    let mut slow = failing_stream(Failure::Hang, case);
    slow.period.start += 10 * SECOND;
    slow.app = case.below(2);
    slow.paths = 1..2;
    (slow.interval, slow.batch) = case.pick(&[(BUSY_PERIOD, 300), (100, 1)]);
    slow.latency = Latency::Fixed(9 * SECOND);
    slow.fault.take_if(|_| case.one_in(2));

    let mut together = alone.clone();
    together.streams.push(slow);
    compare_runs(case, &alone, &together, SECOND)
}

/// Adds failing tasks to the same path and key.
pub fn check_same_scope(case: &mut Case) -> Verdict {
    let mut alone = healthy_workload(case);
    let healthy = &mut alone.streams[0];
    healthy.period.start = SECOND;
    healthy.batch = 1;
    healthy.interval = healthy.interval.min(5 * SECOND);

    let is_minority = healthy.interval < SECOND;
    let failure = if is_minority {
        any_failure(case)
    } else {
        case.pick(&[Failure::Status(500), Failure::Status(502), Failure::Reset])
    };
    let mut failing = failing_stream(failure, case);
    if failure == Failure::Hang {
        // First attempts alone must not exhaust `callbacks.per_target`.
        healthy.latency = Latency::Fixed(50);
        (failing.interval, failing.batch) = case.pick(&[
            (2 * SECOND, 1),
            (500, 1),
            (10 * SECOND, 20),
            (BUSY_PERIOD, 40),
        ]);
    } else if is_minority {
        failing.interval = healthy.interval * case.pick(&[4, 10, 20]);
    } else {
        let shortest = if failure == Failure::Status(500) {
            70
        } else {
            200
        };
        failing.interval = (healthy.interval / case.pick(&[2, 25, 70])).max(shortest);
    }

    if !is_minority && failure == Failure::Status(500) && case.one_in(2) {
        // A backlog must not be worked off at the rate of probes once some of it has succeeded.
        failing.period = SECOND..5 * SECOND;
        failing.interval = 4;
        healthy.period = failing.period.clone();
        healthy.interval = 200;
        healthy.latency = failing.latency;
    }

    if case.one_in(3) {
        // A rate also makes the planner trigger fewer tasks ahead. This one leaves room for all retries.
        let busiest_second = failing.per_second().max(failing.batch as f64);
        let rate = 3.0 * healthy.per_second() + 8.0 * busiest_second;
        alone.endpoint = Some(KeyPolicy::SharedRatePerSecond(rate as u64));
    }

    let mut together = alone.clone();
    together.streams.push(failing);
    let allowed = if is_minority {
        SECOND
    } else {
        UNTRIED_WAIT_MAX
    };
    compare_runs(case, &alone, &together, allowed)
}

/// Lets some tasks of a path fail for so long that their held retries outnumber the attempts that the
/// planner triggers ahead.
pub fn check_lasting_failures(case: &mut Case) -> Verdict {
    let period = SECOND..5 * MINUTE;
    let mut healthy = Stream::healthy(period.clone());
    healthy.interval = 5 * SECOND;
    let (status, interval) = case.pick(&[(500, 71), (502, 200)]);
    let mut failing = failing_stream(Failure::Status(status), case);
    failing.period.end = period.end;
    failing.interval = interval;

    let alone = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![healthy],
        endpoint: Some(KeyPolicy::SharedRatePerSecond(120)),
        duration: period.end,
    };
    let mut together = alone.clone();
    together.streams.push(failing);
    compare_runs(case, &alone, &together, UNTRIED_WAIT_MAX)
}

/// Adds a tenant that exceeds its own rate limit to a path on which most first attempts succeed.
pub fn check_limited_tenant(case: &mut Case) -> Verdict {
    let mut alone = healthy_workload(case);
    alone.streams[0] = Stream::healthy(SECOND..BUSY_PERIOD);
    alone.streams[0].interval = 100;

    let mut tenant = Stream::healthy(10 * SECOND + case.below(20 * SECOND)..BUSY_PERIOD);
    tenant.batch = case.pick(&[1, 10, 50, 50]);
    tenant.interval = tenant.batch * (190 + case.below(20));
    tenant.capacity = Some(Capacity::Rate {
        per_second: case.pick(&[1, 3]),
        status: case.pick(&[429, 429, 503]),
    });

    let mut together = alone.clone();
    together.streams.push(tenant);
    compare_runs(case, &alone, &together, SECOND)
}

/// Gives one application a backlog under its own rate limit, beside several whose quota is used up.
pub fn check_limited_applications(case: &mut Case) -> Verdict {
    let per_second = case.pick(&[5, 10]);
    let mut limited = Stream::healthy(SECOND..2 * SECOND);
    limited.batch = 120 * per_second;
    limited.capacity = Some(Capacity::Rate {
        per_second,
        status: 429,
    });
    let mut workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![limited],
        endpoint: None,
        duration: BUSY_PERIOD,
    };
    let count_done = |tasks: &[TaskReport]| {
        tasks
            .iter()
            .filter(|task| task.stage == Stage::Done)
            .count()
    };
    let alone = count_done(&case.run(&workload)[0]);

    for app in 1..=3 {
        workload.streams.push(Stream {
            app,
            ..failing_stream(Failure::Status(429), case)
        });
    }
    let together = count_done(&case.run(&workload)[0]);
    require!(
        together * 100 >= alone * 90,
        "{together} tasks were done beside the other applications, and {alone} alone"
    );
    Ok(())
}

/// Lets a few dozen tasks fail for good, which is enough to slow their path down. The healthy tasks
/// that follow must not stay slow because of their retries.
pub fn check_aftermath(case: &mut Case) -> Verdict {
    let nodes = case.pick(&[1, 3]);
    let mut failing = failing_stream(any_failure(case), case);
    (failing.interval, failing.batch) = (BUSY_PERIOD, 50 * nodes);
    let mut healthy = Stream::healthy(SECOND..2 * MINUTE);
    healthy.interval = case.pick(&[100, 200]);

    let workload = Workload {
        nodes,
        streams: vec![healthy, failing],
        endpoint: None,
        duration: 2 * MINUTE + SECOND,
    };
    let tasks = case.run(&workload).remove(0);

    let late = tasks
        .iter()
        .filter(|task| task.due > 80 * SECOND && !is_on_time(task))
        .count();
    require!(
        late == 0,
        "{late} tasks were late a minute after the failing ones"
    );
    Ok(())
}

/// Lets so many tasks of a path hang that their first attempts need over half of the slots.
pub fn check_many_hanging(case: &mut Case) -> Verdict {
    let mut healthy = Stream::healthy(SECOND..BUSY_PERIOD);
    healthy.interval = 100;
    let mut hanging = failing_stream(Failure::Hang, case);
    hanging.interval = case.pick(&[250, 300]);

    let alone = Workload {
        nodes: 1,
        streams: vec![healthy],
        endpoint: None,
        duration: BUSY_PERIOD,
    };
    let mut together = alone.clone();
    together.streams.push(hanging);
    compare_runs(case, &alone, &together, SECOND)
}

/// Puts a burst of tasks that hang or are turned away in front of the healthy ones on the same path.
pub fn check_failing_burst(case: &mut Case) -> Verdict {
    let failure = case.pick(&[Failure::Hang, Failure::Status(429), Failure::Status(503)]);
    let mut failing = failing_stream(failure, case);
    (failing.interval, failing.batch) = (BUSY_PERIOD, 400);
    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![Stream::healthy(SECOND..4 * MINUTE), failing],
        endpoint: None,
        duration: 4 * MINUTE,
    };
    let tasks = case.run(&workload).remove(0);

    // At the lowest rate, retries get half of the turns and the oldest tasks a quarter.
    let expected = if failure == Failure::Hang {
        200
    } else {
        50 * workload.nodes as usize
    };
    let tried = tasks
        .iter()
        .filter(|task| !task.requests.is_empty())
        .count();
    require!(
        tried >= expected,
        "only {tried} of {} healthy tasks were tried",
        tasks.len()
    );
    Ok(())
}

fn failing_stream(failure: Failure, case: &mut Case) -> Stream {
    Stream {
        fault: Some(Fault {
            failure,
            affects: Affected::All,
            period: FOREVER,
        }),
        ..Stream::healthy(SECOND + case.below(20 * SECOND)..BUSY_PERIOD)
    }
}

/// Lets several paths or keys fail, and one of them recover.
pub fn check_recovery(case: &mut Case) -> Verdict {
    let failure = any_failure(case);
    let failing_during = |period| Stream {
        fault: Some(Fault {
            failure,
            affects: Affected::All,
            period,
        }),
        ..Stream::healthy(SECOND..4 * MINUTE)
    };
    let recovering = failing_during(case.below(10 * SECOND)..30 * SECOND);
    let mut others = failing_during(case.below(10 * SECOND)..u64::MAX);
    others.keys = 1..1 + case.pick(&[1, 3, 10]);
    let endpoint = case.pick(&[None, Some(KeyPolicy::RatePerSecond(50))]);
    if endpoint.is_none() {
        others.paths = others.keys.clone();
    }

    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![recovering, others],
        endpoint,
        duration: 4 * MINUTE + SECOND,
    };
    let tasks = case.run(&workload).remove(0);

    let late = tasks
        .iter()
        .filter(|task| task.due > 150 * SECOND && !is_on_time(task))
        .count();
    require!(
        late == 0,
        "{late} tasks were late two minutes after their path had recovered"
    );
    Ok(())
}

fn is_on_time(task: &TaskReport) -> bool {
    let first = task.requests.first();
    first.is_some_and(|request| request.start <= task.due + SECOND)
}

/// Returns one stream that needs at most a third of `callbacks.per_target`.
fn healthy_workload(case: &mut Case) -> Workload {
    let start = case.pick(&[SECOND, SECOND, 30 * SECOND]) + case.below(SECOND);
    let mut stream = Stream::healthy(start..BUSY_PERIOD);
    stream.interval = case.pick(&[50, 100, 300, SECOND, 5 * SECOND, 5 * SECOND, MINUTE]);
    if stream.interval > SECOND && case.one_in(2) {
        stream.batch = 10;
    }

    let longest = case.pick(&[1, 50, SECOND, SECOND, 8 * SECOND]);
    stream.latency = any_latency(case, longest.min(20 / stream.batch * stream.interval));

    Workload {
        nodes: case.pick(&[1, 1, 3]),
        streams: vec![stream],
        endpoint: None,
        duration: BUSY_PERIOD + 10 * SECOND,
    }
}

fn neighbour(case: &mut Case, number: u64, shared: Shared) -> Stream {
    let mut stream = Stream::healthy(SECOND + case.below(40 * SECOND)..BUSY_PERIOD);
    (stream.interval, stream.batch) = case.pick(&[
        (5 * SECOND, 1),
        (SECOND, 1),
        (SECOND, 1),
        (200, 1),
        (BUSY_PERIOD, 10),
        (BUSY_PERIOD, 300),
    ]);
    let longest = case.pick(&[1, 50, 50, SECOND, 8 * SECOND, MINUTE]);
    stream.latency = any_latency(case, longest);
    stream.timeout = stream.timeout.max(longest + SECOND);
    stream.attempts = case.pick(&[1, 3, 10, 10]);

    let first = 100 * number;
    match shared {
        Shared::Cluster => stream.host = number,
        Shared::Origin => stream.app = number,
        Shared::Application | Shared::Path => {}
    }
    // If twenty new members of a scope fail in a row, horolog takes that for an outage.
    let members = match shared {
        Shared::Cluster | Shared::Origin => case.pick(&[1, 1, 3, 50]),
        Shared::Application | Shared::Path => case.pick(&[1, 1, 3]),
    };
    stream.keys = first..first + members;
    if shared != Shared::Path {
        stream.paths = first..first + members;
    }

    match case.below(8) {
        0 => {}
        1 => {
            stream.capacity = Some(Capacity::Rate {
                per_second: 2,
                status: case.pick(&[429, 503]),
            });
        }
        _ => stream.fault = Some(any_fault(case, shared)),
    }
    stream
}

fn any_fault(case: &mut Case, shared: Shared) -> Fault {
    let failure = if shared == Shared::Cluster && case.one_in(3) {
        Failure::Unreachable
    } else {
        any_failure(case)
    };

    let percent = case.pick(&[5, 30, 90]);
    let affects = case.pick(&[
        Affected::All,
        Affected::All,
        Affected::All,
        Affected::Requests(percent),
        Affected::Tasks(percent),
        Affected::Node(1),
    ]);

    let start = case.below(MINUTE);
    let period = case.pick(&[
        FOREVER,
        FOREVER,
        start..u64::MAX,
        start..start + 15 * SECOND,
    ]);
    Fault {
        failure,
        affects,
        period,
    }
}

pub fn any_failure(case: &mut Case) -> Failure {
    let status = Failure::Status(case.pick(&[429, 429, 500, 502, 503]));
    case.pick(&[
        status,
        status,
        status,
        status,
        Failure::Reset,
        Failure::Hang,
        Failure::Hang,
    ])
}

fn any_latency(case: &mut Case, longest: u64) -> Latency {
    case.pick(&[
        Latency::Fixed(longest),
        Latency::Fixed(longest),
        Latency::Uniform(longest),
        Latency::HeavyTailed(longest),
    ])
}

/// Returns how much later the healthy stream may start. That is more than a second only if its
/// neighbours can exhaust `callbacks.per_target`, the one limit that they share.
fn allowed_delay(workload: &Workload) -> u64 {
    let (healthy, neighbours) = workload.streams.split_first().unwrap();
    let rivals = Vec::from_iter(neighbours.iter().filter(|other| other.host == healthy.host));
    let longest_request = rivals.iter().map(|rival| rival.longest_request()).max();
    let longest_request = longest_request.unwrap_or(0);

    let first_attempts: u64 = rivals.iter().map(|rival| rival.concurrency()).sum();
    let retries = (first_attempts * 9).min(PER_TARGET / 2);
    let is_exhausted = healthy.concurrency() + first_attempts + retries > PER_TARGET * 15 / 16;
    let has_own_limits = matches!(workload.endpoint, Some(KeyPolicy::RatePerSecond(_)));
    if !is_exhausted || has_own_limits || longest_request < SECOND {
        return SECOND;
    }

    // Each application gets an equal share, and divides it among its paths and keys.
    let (inside, outside): (Vec<&Stream>, Vec<&Stream>) =
        rivals.iter().partition(|rival| rival.app == healthy.app);
    let members: u64 = inside.iter().map(|rival| rival.key_count()).sum();
    let fair_share = PER_TARGET * 15 / 16 / (1 + outside.len() as u64) / (1 + members);
    if healthy.concurrency() > fair_share {
        let shortfall = healthy.concurrency() - fair_share;
        let backlog = BUSY_PERIOD * shortfall / healthy.concurrency();
        return SECOND + longest_request + healthy.longest_request() + backlog;
    }

    // It may have to wait for its share, because running deliveries keep their slots.
    SECOND + longest_request + healthy.longest_request()
}

/// Runs both workloads, and compares every attempt of their first stream.
pub fn compare_runs(
    case: &mut Case,
    alone: &Workload,
    together: &Workload,
    allowed: u64,
) -> Verdict {
    let end = together.duration;
    let alone = case.run(alone).remove(0);
    let together = case.run(together).remove(0);

    // An ordered key can fall behind by itself, and the rule covers only work that is on time.
    let pairs = alone.iter().zip(together);
    for (alone, together) in pairs.take_while(|(alone, _)| is_on_time(alone)) {
        let due = alone.due;
        let has_succeeded = alone.requests.iter().any(|request| request.succeeded);
        require!(
            !has_succeeded || together.requests.len() <= alone.requests.len(),
            "the healthy task that was due at {due} ms needed more attempts"
        );

        for (number, expected) in (1..).zip(&alone.requests) {
            let actual = together.requests.get(number as usize - 1);
            let start = actual.map_or(end, |request| request.start);
            let delay = start.saturating_sub(expected.start);
            require!(
                delay <= number * allowed,
                "attempt {number} of the healthy task that was due at {due} ms was delayed by \
                 {delay} ms; {allowed} ms are allowed"
            );
        }
    }
    Ok(())
}
