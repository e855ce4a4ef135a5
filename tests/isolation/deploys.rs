//! Checks for a receiver whose deploy kills the long jobs that are running.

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
