//! Backlogs that meet a receiver after it has rejected everything for a while.

use horolog::model::Stage;

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::full_queue::{count, failing_jobs, require_wait_below, run};
use crate::workload::*;

/// Sends a mailing from three nodes. The first fills the queue, so the others see nothing but rejections.
pub fn check_mailing_from_three_nodes(case: &mut Case) -> Verdict {
    let mailing = Stream {
        attempts: case.pick(&[2, 3]),
        ..mailing_to_pool(6, 10, 2 * SECOND)
    };
    require_delivery(case, mailing, 500, 2 * MINUTE)
}

/// The same with requests that arrive in any order, so that each node gets some places in the queue.
pub fn check_interleaved_mailing(case: &mut Case) -> Verdict {
    let mailing = Stream {
        batch: 700,
        transit: case.pick(&[30, 80]),
        ..mailing_to_pool(8, 32, SECOND)
    };
    require_delivery(case, mailing, 700, 2 * MINUTE)
}

/// The same with jobs whose lengths vary so much that some do not seem to have queued.
pub fn check_mailing_of_uneven_jobs(case: &mut Case) -> Verdict {
    let mailing = Stream {
        batch: 800,
        transit: 30,
        latency: Latency::Exponential(5 * SECOND),
        ..mailing_to_pool(10, 20, SECOND)
    };
    require_delivery(case, mailing, 1_600, 3 * MINUTE)
}

/// Sends a mailing that is mostly rejected at first, so that soon only retries are left.
pub fn check_mailing_of_retries(case: &mut Case) -> Verdict {
    let mailing = Stream {
        batch: 240,
        ..mailing_to_pool(4, 8, 2 * SECOND)
    };
    require_delivery(case, mailing, 400, 140 * SECOND)
}

/// Sends a mailing to a pool with hardly any queue, which a deep cut leaves partly idle.
pub fn check_mailing_to_a_short_queue(case: &mut Case) -> Verdict {
    let mailing = Stream {
        batch: 3_000,
        attempts: 10,
        latency: Latency::Between {
            shortest: 900,
            longest: 1_100,
        },
        ..mailing_to_pool(30, 1, SECOND)
    };
    let workload = Workload {
        nodes: 1,
        streams: vec![mailing],
        endpoint: None,
        duration: 100 * SECOND,
    };
    let tasks = case.run(&workload).remove(0);

    let done = count(&tasks, Stage::Done);
    require!(done >= 2_600, "{done} of 3000 tasks are done");
    Ok(())
}

/// Sends a steady stream of single attempts to broken backends, which reject several in a row by chance.
pub fn check_single_attempts_to_broken_backends(case: &mut Case) -> Verdict {
    let jobs = failing_jobs(Affected::Requests(case.pick(&[35, 40])), 1, 2 * MINUTE);
    require_wait_below(SECOND, case, 1, vec![jobs])
}

pub fn mailing_to_pool(workers: u64, queue: u64, latency: u64) -> Stream {
    Stream {
        batch: 300,
        attempts: 3,
        timeout: 2 * MINUTE,
        latency: Latency::Between {
            shortest: 7 * latency / 10,
            longest: 13 * latency / 10,
        },
        capacity: Some(Capacity::Pool { workers, queue }),
        ..Stream::healthy(SECOND..2 * SECOND)
    }
}

pub fn run_on_three_nodes(case: &mut Case, streams: Vec<Stream>) -> Vec<Vec<TaskReport>> {
    case.run(&Workload {
        nodes: 3,
        streams,
        endpoint: None,
        duration: 45 * MINUTE,
    })
}

/// Sends a burst of events for a hundred ordered keys to a server that turns away all but a few at once.
pub fn check_ordered_keys_to_a_small_pool(case: &mut Case) -> Verdict {
    let events = Stream {
        batch: 1_000,
        keys: 0..100,
        transit: 2,
        attempts: case.pick(&[3, 10]),
        ..mailing_to_pool(10, 1, case.pick(&[200, 300, SECOND]))
    };
    let workload = Workload {
        nodes: 1,
        streams: vec![events],
        endpoint: Some(KeyPolicy::Ordered),
        duration: 10 * MINUTE,
    };
    let tasks = case.run(&workload).remove(0);

    let lost = tasks.len() as u64 - count(&tasks, Stage::Done);
    require!(lost <= 2, "{lost} events were lost");

    let rejections = tasks.iter().flat_map(|task| &task.requests).count() - tasks.len();
    require!(rejections <= 300, "{rejections} requests were rejected");
    Ok(())
}

/// Sends slow jobs to a receiver that enforces a rate with 503s. Its first burst looks like a full queue.
pub fn check_slow_mailing_to_a_rate_limit(case: &mut Case) -> Verdict {
    let (per_second, latency) = case.pick(&[(100, 400), (70, 600)]);
    let mailing = Stream {
        batch: 6_000,
        transit: 30,
        capacity: Some(Capacity::Rate {
            per_second,
            status: 503,
        }),
        ..mailing_to_pool(0, 0, latency)
    };
    let tasks = run_on_three_nodes(case, vec![mailing]).remove(0);

    let lost = tasks.len() as u64 - count(&tasks, Stage::Done);
    let rejections = tasks.iter().flat_map(|task| &task.requests).count() - tasks.len();
    require!(lost == 0, "{lost} tasks were lost");
    require!(
        rejections <= tasks.len(),
        "{rejections} requests were rejected"
    );
    Ok(())
}

/// Sends slow jobs to a low rate limit with 503s, of which one node or another gets hardly anything.
pub fn check_slow_mailing_to_a_low_rate_limit(case: &mut Case) -> Verdict {
    let mailing = Stream {
        batch: 700,
        transit: case.pick(&[2, 10]),
        capacity: Some(Capacity::Rate {
            per_second: 20,
            status: 503,
        }),
        ..mailing_to_pool(0, 0, SECOND)
    };
    require_delivery(case, mailing, 950, MINUTE)
}

/// Checks that all tasks succeed by the `deadline`, and how many requests are rejected on the way.
fn require_delivery(
    case: &mut Case,
    mailing: Stream,
    rejections_max: usize,
    deadline: u64,
) -> Verdict {
    let tasks = run_on_three_nodes(case, vec![mailing]).remove(0);
    let requests = || tasks.iter().flat_map(|task| &task.requests);

    let lost = tasks.len() as u64 - count(&tasks, Stage::Done);
    require!(lost == 0, "{lost} of {} tasks are not done", tasks.len());

    let rejections = requests().filter(|request| !request.succeeded).count();
    require!(
        rejections <= rejections_max,
        "{rejections} requests were rejected"
    );

    let end = requests().map(|request| request.end).max().unwrap();
    require!(end <= deadline, "the mailing took {end} ms");
    Ok(())
}

/// Sends a mailing of slow jobs to broken backends, whose errors all return before the first success.
pub fn check_mailing_to_broken_backends(case: &mut Case) -> Verdict {
    let nodes = case.pick(&[1, 3]);
    let mailing = Stream {
        period: SECOND..2 * SECOND,
        interval: SECOND,
        batch: 500 * nodes,
        ..failing_jobs(Affected::Requests(case.pick(&[30, 40])), 3, MINUTE)
    };
    let workload = Workload {
        nodes,
        streams: vec![mailing],
        endpoint: None,
        duration: MINUTE,
    };
    let tasks = case.run(&workload).remove(0);

    let is_waiting = |task: &&TaskReport| task.stage != Stage::Done && task.requests.len() < 3;
    let waiting = tasks.iter().filter(is_waiting).count();
    require!(waiting == 0, "{waiting} tasks still wait after a minute");
    Ok(())
}

/// Sends batches to broken backends, so that the rejections of one follow the successes of another.
pub fn check_batches_to_broken_backends(case: &mut Case) -> Verdict {
    let batches = Stream {
        interval: 4 * SECOND,
        batch: 150,
        ..failing_jobs(Affected::Requests(50), 3, 2 * MINUTE)
    };
    require_wait_below(3 * SECOND, case, 3, vec![batches])
}

/// Takes a pool that has capacity to spare down for a while, so that its backlog meets it on its return.
pub fn check_restart_of_a_pool(case: &mut Case) -> Verdict {
    let outage = 20 * SECOND..40 * SECOND;
    let jobs = Stream {
        interval: 166,
        attempts: case.pick(&[2, 3]),
        latency: Latency::Between {
            shortest: 700,
            longest: 900,
        },
        capacity: Some(Capacity::Pool {
            workers: 8,
            queue: 16,
        }),
        fault: Some(Fault {
            failure: case.pick(&[Failure::Unreachable, Failure::Status(503)]),
            affects: Affected::All,
            period: outage.clone(),
        }),
        ..Stream::healthy(SECOND..3 * MINUTE)
    };
    let nodes = case.pick(&[1, 3]);
    let tasks = run(case, nodes, vec![jobs]);

    let died_afterwards = |task: &&TaskReport| {
        let last = task.requests.last();
        task.stage == Stage::Dead && last.is_some_and(|request| request.start >= outage.end)
    };
    let dead = tasks.iter().filter(died_afterwards).count();
    require!(dead == 0, "{dead} tasks died after the restart");
    Ok(())
}

/// Lets a receiver come back from an outage with some broken backends, and tasks on their last retries.
pub fn check_broken_backends_after_an_outage(case: &mut Case) -> Verdict {
    let start = 20 * SECOND + case.below(SECOND);
    let jobs = Stream {
        interval: case.pick(&[125, 166]),
        fault: Some(Fault {
            failure: Failure::Status(503),
            affects: Affected::RequestsAfterSpike {
                peak: 100,
                until: start + 9 * SECOND,
                percent: 30,
            },
            period: start..u64::MAX,
        }),
        ..failing_jobs(Affected::All, 2, 80 * SECOND)
    };
    require_wait_below(2 * SECOND, case, 3, vec![jobs])
}

/// Restarts a receiver in the middle of a burst of slow jobs, and leaves most of its backends broken.
pub fn check_burst_to_broken_backends(case: &mut Case) -> Verdict {
    let mailing = Stream {
        batch: 3_000,
        transit: 2,
        latency: Latency::Fixed(400),
        fault: Some(Fault {
            failure: Failure::Status(503),
            affects: Affected::RequestsAfterSpike {
                peak: 100,
                until: 3 * SECOND,
                percent: case.pick(&[60, 70]),
            },
            period: FOREVER,
        }),
        ..Stream::healthy(SECOND..SECOND + 1)
    };
    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![mailing],
        endpoint: None,
        duration: 90 * SECOND,
    };
    let tasks = case.run(&workload).remove(0);

    // A node of a cluster cannot tell these errors from a rate limit that the others use up.
    let untried_max = if workload.nodes == 1 {
        0
    } else {
        tasks.len() / 2
    };
    let untried = tasks.iter().filter(|task| task.requests.is_empty()).count();
    require!(
        untried <= untried_max,
        "{untried} tasks were untried after 90 s"
    );
    Ok(())
}

/// Restarts a receiver that has been busy with a mailing whose tasks have a single attempt.
pub fn check_restart_during_a_mailing_without_retries(case: &mut Case) -> Verdict {
    let restart = 8 * SECOND + case.below(SECOND);
    let mailing = Stream {
        batch: 3_000,
        attempts: 1,
        latency: Latency::Fixed(case.pick(&[700, 1_000])),
        fault: Some(Fault {
            failure: Failure::Deploy(case.pick(&[None, Some(502)])),
            affects: Affected::All,
            period: restart..restart + 5 * SECOND,
        }),
        ..Stream::healthy(SECOND..SECOND + 1)
    };
    let nodes = case.pick(&[1, 3]);
    let workload = Workload {
        nodes,
        streams: vec![mailing],
        endpoint: None,
        duration: 3 * MINUTE,
    };
    let tasks = case.run(&workload).remove(0);

    // The deliveries in flight die, and so do those that replace them before the breaker has opened.
    let lost = tasks.len() as u64 - count(&tasks, Stage::Done);
    require!(lost <= 2 * nodes * PER_TARGET, "{lost} tasks were lost");
    Ok(())
}

/// Sends a mailing of slow jobs to one tenant, while another of the same path class keeps succeeding.
pub fn check_mailing_to_one_tenant(case: &mut Case) -> Verdict {
    let mailing = Stream {
        has_ids: true,
        period: 10 * SECOND..10 * SECOND + 1,
        batch: 400,
        ..mailing_to_pool(20, 20, case.pick(&[2 * SECOND, 3 * SECOND]))
    };
    let other = Stream {
        paths: mailing.paths.clone(),
        ..Stream::of_tenant(1, SECOND..MINUTE)
    };
    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![mailing, other],
        endpoint: None,
        duration: 5 * MINUTE,
    };
    let tasks = case.run(&workload).remove(0);

    let lost = tasks.len() as u64 - count(&tasks, Stage::Done);
    let rejections = tasks.iter().flat_map(|task| &task.requests).count() - tasks.len();
    require!(lost == 0, "{lost} tasks were lost");
    require!(rejections <= 900, "{rejections} requests were rejected");
    Ok(())
}

/// Floods a busy path with tasks that always fail, and later fails the first attempts of healthy ones.
pub fn check_last_retries_among_bad_tasks(case: &mut Case) -> Verdict {
    let steady = Stream {
        interval: 200,
        ..failing_jobs(Affected::Tasks(case.pick(&[8, 10])), 3, 6 * MINUTE)
    };
    let flood = Stream {
        period: 20 * SECOND..21 * SECOND,
        interval: SECOND,
        batch: case.pick(&[30, 40]),
        ..failing_jobs(Affected::All, 3, MINUTE)
    };
    let unlucky = Stream {
        period: 3 * MINUTE..5 * MINUTE,
        interval: 10 * SECOND,
        ..failing_jobs(Affected::FirstAttempts, 2, MINUTE)
    };
    let workload = Workload {
        nodes: 1,
        streams: vec![steady, flood, unlucky],
        endpoint: None,
        duration: 6 * MINUTE,
    };
    let tasks = case.run(&workload).remove(2);

    let retried_at = |task: &TaskReport| task.requests.get(1).map_or(u64::MAX, |retry| retry.start);
    let wait = tasks
        .iter()
        .map(|task| retried_at(task) - task.due)
        .max()
        .unwrap();
    require!(wait <= 35 * SECOND, "a last retry waited for {wait} ms");
    Ok(())
}
