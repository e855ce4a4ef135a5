//! Receivers that fail some requests whatever their load, so that slowing down would not help them.

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::workload::*;

/// An upper bound for the back-off before the first retry.
const FIRST_BACKOFF_MAX: u64 = 2 * SECOND;

/// Fails a share of the requests to a busy receiver, which is throttled to spare tasks with a single attempt.
pub fn check_busy_path(case: &mut Case) -> Verdict {
    let mut stream = Stream::healthy(SECOND..100 * SECOND);
    stream.interval = case.pick(&[15, 20]);
    stream.attempts = 1;
    let affects = Affected::Requests(case.pick(&[60, 67]));

    // The share of errors is estimated from small samples, so an unlucky run stays slow for a minute.
    let has_kept_up = (0..3).any(|_| longest_wait(case, stream.clone(), affects) <= 40 * SECOND);
    require!(
        has_kept_up,
        "first attempts waited for over 40 s in each of three runs"
    );
    Ok(())
}

/// Breaks up to two of three backends. Among several paths, some are always unlucky.
pub fn check_many_paths(case: &mut Case) -> Verdict {
    let mut stream = Stream::healthy(SECOND..100 * SECOND);
    stream.interval = case.pick(&[20, 40, 100, 150]);
    stream.latency = Latency::Uniform(case.pick(&[20, 500]));
    stream.paths = 0..case.pick(&[1, 2, 5, 20]);
    let affects = Affected::Requests(case.pick(&[50, 60, 67]));

    let wait = longest_wait(case, stream, affects);
    require!(wait <= SECOND, "an attempt waited for {wait} ms");
    Ok(())
}

/// Breaks nearly all backends for a few seconds, which justifies a throttle, and then repairs only some.
pub fn check_partial_recovery(case: &mut Case) -> Verdict {
    let mut stream = Stream::healthy(case.pick(&[SECOND, 10 * SECOND])..100 * SECOND);
    stream.interval = case.pick(&[12, 25]);
    stream.paths = 0..case.pick(&[1, 1, 5]);
    let affects = Affected::RequestsAfterSpike {
        peak: case.pick(&[92, 100]),
        until: 14 * SECOND,
        percent: case.pick(&[50, 67]),
    };

    let wait = longest_wait(case, stream, affects);
    require!(wait <= 40 * SECOND, "an attempt waited for {wait} ms");
    Ok(())
}

/// Fails nearly all first attempts of a batch, and fewer of its retries. No new task follows.
pub fn check_batch_after_spike(case: &mut Case) -> Verdict {
    let mut stream = Stream::healthy(SECOND..SECOND + 100);
    (stream.interval, stream.batch) = (2, 2);
    stream.latency = Latency::Fixed(case.pick(&[2, 5]));
    stream.fault = Some(Fault {
        failure: Failure::Status(case.pick(&[502, 503])),
        affects: Affected::RequestsAfterSpike {
            peak: 93,
            until: SECOND + 300,
            percent: case.pick(&[60, 66]),
        },
        period: 0..u64::MAX,
    });
    let workload = Workload {
        nodes: 1,
        streams: vec![stream],
        endpoint: None,
        duration: 10 * SECOND,
    };
    let tasks = case.run(&workload).remove(0);

    let waiting = tasks
        .iter()
        .filter(|task| matches!(task.requests.as_slice(), [first] if !first.succeeded))
        .count();

    // The spike may have opened the breaker, which rightly holds the retries until some succeed.
    let retries = tasks.iter().flat_map(|task| task.requests.iter().skip(1));
    let has_recovered = retries.filter(|retry| retry.succeeded).count() >= 3;
    require!(
        waiting == 0 || !has_recovered,
        "{waiting} tasks have not been retried"
    );
    Ok(())
}

/// Fails some of the stream's requests, and returns the longest wait for a first or second attempt.
fn longest_wait(case: &mut Case, mut stream: Stream, affects: Affected) -> u64 {
    let duration = stream.period.end;
    let has_retries = stream.attempts > 1;
    stream.fault = Some(Fault {
        failure: Failure::Status(case.pick(&[502, 503])),
        affects,
        period: case.below(10 * SECOND)..u64::MAX,
    });
    let workload = Workload {
        nodes: 1,
        streams: vec![stream],
        endpoint: None,
        duration,
    };
    let tasks = case.run(&workload).remove(0);

    let wait = |task: &TaskReport| match task.requests.as_slice() {
        [] => duration - task.due,
        [first, ..] if first.succeeded || !has_retries => first.start - task.due,
        [first, later @ ..] => {
            let retried = later.first().map_or(duration, |retry| retry.start);
            let retry_wait = retried.saturating_sub(first.end + FIRST_BACKOFF_MAX);
            retry_wait.max(first.start - task.due)
        }
    };
    tasks.iter().map(wait).max().unwrap()
}
