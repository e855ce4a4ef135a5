//! Checks for connections that break after a long time, in a deploy or to shed load.

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::workload::*;

pub fn check_killed_jobs(case: &mut Case) -> Verdict {
    let nodes = case.pick(&[1, 3]);
    let longest = case.pick(&[5, 20, 60]) * SECOND;
    let shortest = case.pick(&[longest / 2, longest - 100]);
    let running = nodes * case.pick(&[25, 32, 40]);

    let deploy = longest / 2 + case.below(3 * longest);
    let recovery = deploy + case.pick(&[100, 3 * SECOND, 15 * SECOND]);
    // The spare slots have to work off the killed jobs, and those that fell due meanwhile.
    let caught_up = recovery + MINUTE + 5 * longest;

    let jobs = Stream {
        interval: longest / running,
        timeout: 3 * longest,
        latency: Latency::Between { shortest, longest },
        fault: Some(Fault {
            failure: Failure::Deploy(case.pick(&[None, None, Some(502)])),
            affects: Affected::All,
            period: deploy..recovery,
        }),
        ..Stream::healthy(SECOND..caught_up + longest)
    };
    let workload = Workload {
        nodes,
        streams: vec![jobs],
        endpoint: None,
        duration: caught_up + 3 * longest,
    };
    let tasks = case.run(&workload).remove(0);

    let requests = tasks.iter().flat_map(|task| &task.requests);
    let resumed = requests
        .filter(|request| (recovery..recovery + 20 * SECOND).contains(&request.start))
        .count() as u64;
    require!(
        resumed >= 7 * nodes,
        "only {resumed} jobs started within 20 s of the recovery"
    );

    let is_late = |task: &&TaskReport| {
        let success = task.requests.iter().find(|request| request.succeeded);
        success.is_none_or(|request| request.start > caught_up.max(task.due + SECOND))
    };
    let late = tasks.iter().filter(is_late).count();
    require!(
        late == 0,
        "{late} jobs were still late long after the deploy"
    );
    Ok(())
}

pub fn check_dropped_queue(case: &mut Case) -> Verdict {
    let workers = case.pick(&[4, 8]);
    let offered_percent = case.pick(&[150, 300, 1_000]);
    let measured = 3 * MINUTE..6 * MINUTE;

    let mean_latency = 2 * SECOND;
    let jobs = Stream {
        interval: 100 * mean_latency / workers / offered_percent,
        timeout: 30 * SECOND,
        latency: Latency::Between {
            shortest: mean_latency - SECOND,
            longest: mean_latency + SECOND,
        },
        capacity: Some(Capacity::DroppingPool {
            workers,
            patience: case.pick(&[6, 10]) * SECOND,
        }),
        ..Stream::healthy(SECOND..measured.end)
    };
    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![jobs],
        endpoint: None,
        duration: measured.end,
    };
    let tasks = case.run(&workload).remove(0);

    let requests = tasks.iter().flat_map(|task| &task.requests);
    let sent = Vec::from_iter(requests.filter(|request| measured.contains(&request.start)));
    let succeeded = sent.iter().filter(|request| request.succeeded).count() as u64;
    let capacity = workers * (measured.end - measured.start) / mean_latency;

    // A mild overload is throttled only while its failures outnumber the successes.
    require!(
        10 * succeeded >= 9 * capacity && 2 * sent.len() as u64 <= 5 * capacity,
        "{succeeded} of {} requests succeeded, and the capacity is {capacity}",
        sent.len()
    );
    Ok(())
}
