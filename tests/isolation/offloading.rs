//! Backlogs that a node offers to the others.

use crate::case::{Case, Verdict, require};
use crate::handover::{MAILING_TIME, mailing_and_orders, run, time_to_deliver};
use crate::long_queue::{mean_in_flight, streams};
use crate::workload::*;

/// Each node has a receiver of its own. The stronger ones finish their shares of a mailing long before the weakest.
pub fn check_idle_nodes_help(case: &mut Case) -> Verdict {
    let workers: &[u64] = case.pick(&[&[2, 8, 8][..], &[8, 2, 4], &[16, 16, 4]]);
    let latency = case.pick(&[300, 700]);
    let [mut mailing, _] = streams(case, workers.iter().sum(), latency);
    mailing.capacity = Some(Capacity::Sidecars(workers));
    mailing.timeout = 10 * SECOND;

    let took = time_to_deliver(&run(case, [mailing], 3)[0]);
    require!(
        took <= 2 * MAILING_TIME,
        "the mailing took {took} ms instead of {MAILING_TIME}"
    );
    Ok(())
}

/// All nodes are as busy as each other, so they reject what they are offered.
pub fn check_busy_nodes(case: &mut Case) -> Verdict {
    let workers = case.pick(&[4, 3 * PER_TARGET]);
    let [mut mailing, _] = mailing_and_orders(workers, case.pick(&[300, 2 * SECOND]));
    mailing.capacity = Some(Capacity::Pool {
        workers,
        queue: 2_048,
    });
    mailing.timeout = 2 * MINUTE;

    let tasks = run(case, [mailing], 3).remove(0);
    let offers: u64 = tasks.iter().map(|task| task.offers).sum();
    let per_second = offers * SECOND / time_to_deliver(&tasks);
    require!(
        per_second <= 100,
        "the nodes made {per_second} offers a second"
    );
    Ok(())
}

/// A node without shards, such as a learner, has not met the queue of the receiver that it shares with the owner.
pub fn check_spare_node(case: &mut Case) -> Verdict {
    let (workers, latency) = case.pick(&[(4, 200), (8, SECOND)]);
    let [mut mailing, orders] = streams(case, workers, latency);
    mailing.timeout = case.pick(&[5, 10]) * SECOND;
    let workload = Workload {
        nodes: 1,
        streams: vec![mailing, orders],
        endpoint: None,
        duration: 2 * MINUTE,
    };

    // The spare node takes over only at the very end.
    let tasks = case.run_with_failovers(&workload, &[workload.duration]);
    let period = |start| start * SECOND..(start + 5) * SECOND;
    let in_flight = (45..85).map(|start| mean_in_flight(&tasks[0], None, period(start)));

    let most = in_flight.max().unwrap();
    require!(most <= 4 * workers, "{workers} workers had {most} requests");
    Ok(())
}
