//! The isolation rule: a workload starts at most a second later beside any neighbours than it does
//! alone, and spends no more attempts.

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::workload::*;

/// The time for which tasks keep falling due.
const BUSY_PERIOD: u64 = 90 * SECOND;
/// How long a healthy task may wait on a path where most tasks fail.
const UNTRIED_WAIT_MAX: u64 = MINUTE;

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

    let expected = case.run(&alone).remove(0);
    let actual = case.run(&together).remove(0);
    compare(
        &expected,
        &actual,
        allowed_delay(&together),
        together.duration,
    )
}

/// Adds failing tasks to the same path and key.
pub fn check_same_scope(case: &mut Case) -> Verdict {
    let mut alone = healthy_workload(case);
    alone.streams[0].period.start = SECOND;
    alone.streams[0].batch = 1;
    let healthy = &alone.streams[0];

    let mut failing = Stream::healthy(SECOND + case.below(20 * SECOND)..BUSY_PERIOD);
    let is_minority = healthy.interval < SECOND;
    let failure = if is_minority {
        failing.interval = healthy.interval * case.pick(&[4, 10, 20]);
        any_failure(case)
    } else {
        failing.interval = healthy.interval.div_ceil(case.pick(&[2, 10, 25])).max(100);
        case.pick(&[Failure::Status(500), Failure::Status(502), Failure::Reset])
    };
    if failure == Failure::Hang {
        // First attempts alone must not exhaust `callbacks.per_target`.
        failing.interval = failing.interval.max(2 * SECOND);
    }
    failing.fault = Some(Fault {
        failure,
        affects: Affected::All,
        period: FOREVER,
    });

    let mut together = alone.clone();
    together.streams.push(failing);
    let allowed = if is_minority {
        SECOND
    } else {
        UNTRIED_WAIT_MAX
    };

    let expected = case.run(&alone).remove(0);
    let actual = case.run(&together).remove(0);
    compare(&expected, &actual, allowed, together.duration)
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

    // A steady stream keeps its slots from one newcomer. Otherwise it may have to wait for them.
    let is_steady = workload.nodes == 1
        && healthy.interval <= 5 * SECOND
        && matches!(healthy.latency, Latency::Fixed(_));
    let is_established = |rival: &Stream| rival.period.start > healthy.period.start + 10 * SECOND;
    match outside[..] {
        [rival] if inside.is_empty() && is_steady && is_established(rival) => SECOND,
        _ => SECOND + longest_request + healthy.longest_request(),
    }
}

fn compare(alone: &[TaskReport], together: &[TaskReport], allowed: u64, end: u64) -> Verdict {
    let is_on_time = |task: &TaskReport| {
        let first = task.requests.first();
        first.is_some_and(|request| request.start <= task.due + SECOND)
    };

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
