//! Ordered keys with backlogs, which stop at each 429 until its task is retried.

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::shared_limits::{batch, bucket, percent_late};
use crate::workload::*;

const END: u64 = 90 * SECOND;

fn run(case: &mut Case, streams: Vec<Stream>) -> Vec<Vec<TaskReport>> {
    case.run_tenants(streams, KeyPolicy::Ordered, END)
}

fn count_requests(keys: &[Vec<TaskReport>], succeeded: bool) -> u64 {
    let requests = keys.iter().flatten().flat_map(|task| &task.requests);
    requests
        .filter(|request| request.succeeded == succeeded)
        .count() as u64
}

/// Many keys share one limit with a key that sends little.
pub fn check_shared_limit(case: &mut Case) -> Verdict {
    let keys = case.pick(&[12, 20]);
    let mut streams = Vec::from_iter((0..keys).map(|key| batch(key, 6_000 / keys, SECOND)));
    streams[0].capacity = bucket(40, case.pick(&[5, 10]));
    streams.push(Stream {
        interval: SECOND + case.below(100),
        period: 10 * SECOND..END - 10 * SECOND,
        ..batch(1_000, 1, 0)
    });
    let mut tasks = run(case, streams);

    let late = percent_late(&tasks.pop().unwrap(), SECOND);
    require!(late <= 25, "{late} % of the tasks were over a second late");

    let [accepted, rejected] = [true, false].map(|succeeded| count_requests(&tasks, succeeded));
    require!(accepted >= 2_700, "{accepted} of 3,560 requests were used");
    require!(rejected <= 600, "{rejected} requests were rejected");
    Ok(())
}

/// Each key has a limit of its own, with too small a burst to make up for a back-off.
pub fn check_own_limits(case: &mut Case) -> Verdict {
    let keys = case.pick(&[1, 4]);
    let per_second = case.pick(&[8, 10]);
    let streams = (0..keys).map(|key| Stream {
        capacity: bucket(per_second, 3),
        ..batch(key, 1_000, SECOND)
    });

    // In a cluster, the tasks of a key run on all nodes, and each knows only its part of the rate.
    let tasks = case.run(&Workload {
        nodes: 1,
        streams: streams.collect(),
        endpoint: Some(KeyPolicy::Ordered),
        duration: END,
    });

    let accepted = count_requests(&tasks, true);
    let percent = 100 * accepted * SECOND / (keys * per_second * (END - SECOND));
    require!(percent >= 62, "the keys used {percent} % of their limits");
    Ok(())
}

/// A few requests get 429 at any rate. The keys must go on at full speed after each retry.
pub fn check_stray_rejections(case: &mut Case) -> Verdict {
    let percent = case.pick(&[1, 2, 3]);
    let streams = (0..case.pick(&[1, 4])).map(|key| Stream {
        capacity: None,
        fault: Some(Fault {
            failure: Failure::Status(429),
            affects: Affected::Requests(percent),
            period: FOREVER,
        }),
        ..batch(key, 600, SECOND)
    });
    let keys = run(case, streams.collect());

    let pauses = keys.iter().flat_map(|tasks| {
        tasks
            .windows(2)
            .filter_map(|pair| Some(pair[1].requests.first()?.start - pair[0].requests.last()?.end))
    });
    let longest = pauses.max().unwrap();
    require!(
        longest <= 50,
        "a key paused for {longest} ms after a success"
    );
    Ok(())
}
