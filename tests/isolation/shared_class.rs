//! Mailings of slow jobs that share their path class with quick tasks.

use horolog::model::Stage;

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::floods::mailing_to_pool;
use crate::full_queue::count;
use crate::workload::*;

const MAILING_TASKS: u64 = 600;
const QUICK_TENANT: u64 = 100;

/// A mailing to tenants that share 20 workers, beside a tenant whose tasks need none of them.
struct Mailing {
    nodes: u64,
    tenants: u64,
    latency: u64,
    /// The time between the quick tasks.
    interval: u64,
}

impl Mailing {
    fn run(&self, case: &mut Case) -> Vec<TaskReport> {
        let mut streams = Vec::new();
        for index in 0..self.tenants {
            let start = 10 * SECOND + case.below(300);
            let mut stream = Stream {
                has_ids: true,
                keys: index..index + 1,
                period: start..start + 1,
                batch: MAILING_TASKS / self.tenants,
                ..mailing_to_pool(20, 20, self.latency)
            };
            if index > 0 {
                stream.capacity = Some(Capacity::PoolOf(0));
            }
            streams.push(stream);
        }
        streams.push(Stream {
            interval: self.interval,
            ..Stream::of_tenant(QUICK_TENANT, SECOND..2 * MINUTE)
        });

        let reports = case.run(&Workload {
            nodes: self.nodes,
            streams,
            endpoint: None,
            duration: 6 * MINUTE,
        });
        reports.into_iter().flatten().collect()
    }
}

fn require_delivery(tasks: &[TaskReport], rejections_max: usize) -> Verdict {
    let lost = tasks.len() as u64 - count(tasks, Stage::Done);
    require!(lost == 0, "{lost} tasks were lost");

    let rejections = tasks.iter().flat_map(|task| &task.requests).count() - tasks.len();
    require!(
        rejections <= rejections_max,
        "{rejections} requests were rejected"
    );
    Ok(())
}

/// Lets quick tasks succeed during the first burst, and later beside the retries.
pub fn check_mailing_from_one_node(case: &mut Case) -> Verdict {
    let mailing = Mailing {
        nodes: 1,
        tenants: case.pick(&[1, 3, 8, 14]),
        latency: case.pick(&[2 * SECOND, 6 * SECOND]),
        interval: case.pick(&[50, 100, 500]),
    };
    require_delivery(&mailing.run(case), 1_800)
}

/// Lets one node fill the queue, so that the tenants seem to be down to the others.
pub fn check_mailing_from_three_nodes(case: &mut Case) -> Verdict {
    let mailing = Mailing {
        nodes: 3,
        tenants: case.pick(&[1, 3]),
        latency: 2 * SECOND,
        interval: 500,
    };
    require_delivery(&mailing.run(case), 1_800)
}

/// Fails the first attempts of a mailing, so that only its retries meet the full queue.
pub fn check_retries_beside_many_quick_tasks(case: &mut Case) -> Verdict {
    let start = 10 * SECOND + case.below(300);
    let mailing = Stream {
        period: start..start + 1,
        batch: MAILING_TASKS,
        attempts: 4,
        fault: Some(Fault {
            failure: Failure::Status(500),
            affects: Affected::FirstAttempts,
            period: FOREVER,
        }),
        ..mailing_to_pool(20, 20, 2 * SECOND)
    };
    let quick = Stream {
        interval: case.pick(&[25, 50]),
        ..Stream::healthy(SECOND..2 * MINUTE)
    };
    let workload = Workload {
        nodes: 1,
        streams: vec![mailing, quick],
        endpoint: None,
        duration: 5 * MINUTE,
    };

    let tasks = case.run(&workload).remove(0);
    require_delivery(&tasks, MAILING_TASKS as usize + 1_400)
}

/// Checks how long the retries of a tenant wait for those of another that is down.
pub fn check_retries_beside_a_down_tenant(case: &mut Case) -> Verdict {
    let unlucky = Stream {
        interval: 100,
        fault: Some(Fault {
            failure: Failure::Status(500),
            affects: Affected::Requests(5),
            period: FOREVER,
        }),
        ..Stream::of_tenant(0, SECOND..2 * MINUTE)
    };
    let down = Stream {
        batch: 500,
        transit: case.pick(&[5, 20]),
        attempts: case.pick(&[3, 10]),
        fault: Some(Fault {
            failure: Failure::Status(case.pick(&[502, 503])),
            affects: Affected::All,
            period: FOREVER,
        }),
        ..Stream::of_tenant(1, 10 * SECOND..11 * SECOND)
    };
    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![unlucky, down],
        endpoint: None,
        duration: 4 * MINUTE,
    };
    let tasks = case.run(&workload).remove(0);

    let lost = tasks.len() as u64 - count(&tasks, Stage::Done);
    require!(lost == 0, "{lost} tasks were lost");

    let waits = tasks
        .iter()
        .filter_map(|task| Some(task.requests.get(1)?.start - task.due));
    let wait = waits.max().unwrap();
    require!(wait <= 5 * SECOND, "a first retry came after {wait} ms");
    Ok(())
}
