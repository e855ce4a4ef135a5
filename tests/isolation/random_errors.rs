//! Receivers that fail some requests whatever their load, so that slowing down would not help them.

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::workload::*;

/// Fails a share of the requests to a busy receiver, which is throttled to spare tasks with a single attempt.
pub fn check_busy_path(case: &mut Case) -> Verdict {
    let mut stream = Stream::healthy(SECOND..100 * SECOND);
    stream.interval = case.pick(&[15, 20]);
    stream.attempts = 1;
    let percent = case.pick(&[60, 67]);

    // The share of errors is estimated from small samples, so an unlucky run stays slow for a minute.
    let has_kept_up = (0..3).any(|_| longest_wait(case, stream.clone(), percent) <= 40 * SECOND);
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
    let percent = case.pick(&[50, 60, 67]);

    let wait = longest_wait(case, stream, percent);
    require!(wait <= SECOND, "a first attempt waited for {wait} ms");
    Ok(())
}

/// Fails `percent` of the stream's requests, and returns the longest wait for a first attempt.
fn longest_wait(case: &mut Case, mut stream: Stream, percent: u64) -> u64 {
    let duration = stream.period.end;
    stream.fault = Some(Fault {
        failure: Failure::Status(case.pick(&[502, 503])),
        affects: Affected::Requests(percent),
        period: case.below(10 * SECOND)..u64::MAX,
    });
    let workload = Workload {
        nodes: 1,
        streams: vec![stream],
        endpoint: None,
        duration,
    };
    let tasks = case.run(&workload).remove(0);

    let wait =
        |task: &TaskReport| task.requests.first().map_or(duration, |first| first.start) - task.due;
    tasks.iter().map(wait).max().unwrap()
}
