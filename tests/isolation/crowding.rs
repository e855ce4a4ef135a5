//! Which rejections use up the attempts of tasks that have few.

use horolog::model::limits::ATTEMPTS_NEW;
use horolog::model::{Backoff, Span, Stage};

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::floods::{mailing_to_pool, run_on_three_nodes};
use crate::full_queue::{count, failing_jobs};
use crate::receiver::Request;
use crate::workload::*;

/// Sends a mailing to a pool that another application's orders share. The jobs of the mailing are slow
/// enough for its last retries to outlast what the first burst has shown.
pub fn check_long_mailing_beside_orders(case: &mut Case) -> Verdict {
    let mailing = Stream {
        batch: 240,
        attempts: 2,
        ..mailing_to_pool(4, 8, 8 * SECOND)
    };
    let orders = Stream {
        app: 1,
        paths: 1..2,
        interval: 5 * SECOND,
        attempts: case.pick(&[2, 3]),
        timeout: mailing.timeout,
        capacity: Some(Capacity::PoolOf(0)),
        ..Stream::healthy(40 * SECOND..7 * MINUTE)
    };
    let tasks = run_on_three_nodes(case, vec![mailing, orders]);

    // Until the first job has ended, the nodes take the receiver for down, and probe it with last retries.
    let was_probe = |task: &TaskReport| {
        let last = task.requests.last();
        last.is_some_and(|request| request.start < 30 * SECOND)
    };
    let (probes, others): (Vec<_>, Vec<_>) = tasks
        .iter()
        .flatten()
        .filter(|task| task.stage != Stage::Done)
        .partition(|task| was_probe(task));

    require!(probes.len() <= 15, "{} probes were lost", probes.len());
    require!(others.len() <= 5, "{} tasks were lost later", others.len());
    Ok(())
}

/// Sends several mailings to a pool that orders share. The limits on a mailing must leave room for them.
pub fn check_orders_beside_mailings(case: &mut Case) -> Verdict {
    let mailings = Stream {
        period: SECOND..40 * MINUTE,
        interval: 8 * MINUTE,
        batch: 700,
        transit: case.pick(&[2, 30, 80]),
        ..mailing_to_pool(8, 32, SECOND)
    };
    let orders = Stream {
        app: 1,
        paths: 1..2,
        interval: 500,
        batch: 1,
        capacity: Some(Capacity::PoolOf(0)),
        ..mailings.clone()
    };
    let tasks = run_on_three_nodes(case, vec![mailings, orders]).remove(1);

    // The first seconds of a mailing fill the queue before any limit starts.
    let rejections = tasks
        .iter()
        .flat_map(|task| &task.requests)
        .filter(|request| !request.succeeded && request.start % (8 * MINUTE) > 15 * SECOND)
        .count();
    require!(rejections <= 100, "{rejections} orders were turned away");
    Ok(())
}

/// Sends a mailing to a pool without a queue, whose places the limits of three nodes can all take.
/// Single runs differ widely, so this judges the mean of many.
pub fn check_orders_in_a_small_pool(case: &mut Case) -> Verdict {
    const RUNS: usize = 30;
    let rejections: usize = (0..RUNS).map(|_| count_rejected_orders(case)).sum();

    let mean = rejections / RUNS;
    require!(mean <= 45, "238 orders were turned away {mean} times");
    Ok(())
}

fn count_rejected_orders(case: &mut Case) -> usize {
    let mailing = Stream {
        batch: 800,
        transit: case.pick(&[2, 5]),
        ..mailing_to_pool(8, 0, 1_100 + case.below(200))
    };
    let orders = Stream {
        app: 1,
        paths: 1..2,
        period: SECOND..2 * MINUTE,
        interval: 500,
        batch: 1,
        latency: Latency::Fixed(5),
        capacity: Some(Capacity::PoolOf(0)),
        ..mailing.clone()
    };
    let tasks = run_on_three_nodes(case, vec![mailing, orders]).remove(1);

    let requests = tasks.iter().flat_map(|task| &task.requests);
    requests.filter(|request| !request.succeeded).count()
}

/// Repairs a path in the middle of a mailing that could take every place in their pool.
pub fn check_recovery_during_a_mailing(case: &mut Case) -> Verdict {
    let mailing = Stream {
        batch: 1_000,
        transit: 2,
        ..mailing_to_pool(case.pick(&[5, 8]), 0, case.pick(&[800, 1_200]))
    };
    let repaired = 30 * SECOND + case.below(20 * SECOND);
    let orders = Stream {
        app: 1,
        paths: 1..2,
        attempts: 3,
        latency: Latency::Fixed(5),
        capacity: Some(Capacity::PoolOf(0)),
        fault: Some(Fault {
            failure: Failure::Status(503),
            affects: Affected::All,
            period: 0..repaired,
        }),
        ..Stream::healthy(SECOND..2 * MINUTE)
    };
    let workload = Workload {
        nodes: 1,
        streams: vec![mailing, orders],
        endpoint: None,
        duration: 130 * SECOND,
    };
    let tasks = case.run(&workload).remove(1);

    let is_late = |task: &&TaskReport| {
        let is_on_time =
            |request: &Request| request.succeeded && request.start <= task.due + 10 * SECOND;
        task.due >= repaired + 20 * SECOND && !task.requests.iter().any(is_on_time)
    };
    let late = tasks.iter().filter(is_late).count();
    require!(
        late == 0,
        "{late} orders were over 10 s late after the repair"
    );
    Ok(())
}

/// Sends a mailing to a small pool, while another path fails for reasons of its own.
pub fn check_mailing_beside_bad_tasks(case: &mut Case) -> Verdict {
    let mailing = Stream {
        batch: 700,
        transit: 2,
        ..mailing_to_pool(9, 1, 700)
    };

    // A node of a cluster makes room for a path until that has shown errors of its own.
    let (nodes, affects, deadline) = case.pick(&[
        (1, Affected::Tasks(30), 78 * SECOND),
        (1, Affected::Requests(20), 78 * SECOND),
        (3, Affected::Tasks(80), 100 * SECOND),
        (3, Affected::All, 100 * SECOND),
    ]);
    let failing = Stream {
        app: 1,
        paths: 1..2,
        interval: 500,
        attempts: case.pick(&[3, 10]),
        fault: Some(Fault {
            failure: Failure::Status(503),
            affects,
            period: FOREVER,
        }),
        ..Stream::healthy(SECOND..deadline)
    };
    let workload = Workload {
        nodes,
        streams: vec![mailing, failing],
        endpoint: None,
        duration: deadline,
    };
    let tasks = case.run(&workload).remove(0);

    let done = count(&tasks, Stage::Done);
    require!(done == 700, "{done} of 700 tasks are done");
    Ok(())
}

/// Sends orders in the seconds after one node's share of a mailing has filled the queue.
pub fn check_orders_at_the_start_of_a_mailing(case: &mut Case) -> Verdict {
    let mailing = Stream {
        transit: 2,
        ..mailing_to_pool(8, case.pick(&[10, 32]), case.pick(&[SECOND, 2 * SECOND]))
    };
    let orders = Stream {
        app: 1,
        paths: 1..2,
        period: SECOND..3 * SECOND,
        interval: 250,
        batch: 1,
        capacity: Some(Capacity::PoolOf(0)),
        ..mailing.clone()
    };
    let tasks = run_on_three_nodes(case, vec![mailing, orders]).remove(1);

    let lost = tasks.len() as u64 - count(&tasks, Stage::Done);
    require!(lost == 0, "{lost} of {} orders were lost", tasks.len());
    Ok(())
}

/// Sends a mailing whose last retries wait for an hour. Few of its tasks should get that far.
pub fn check_mailing_with_a_steep_backoff(case: &mut Case) -> Verdict {
    let delays = vec![Span::seconds(1), Span::seconds(5), Span::minutes(60)];
    let mailing = Stream {
        batch: 700,
        attempts: 4,
        backoff: Some(Backoff::List(delays)),
        transit: 30,
        ..mailing_to_pool(8, case.pick(&[8, 16]), SECOND)
    };
    let tasks = run_on_three_nodes(case, vec![mailing]).remove(0);

    let waiting = tasks.len() as u64 - count(&tasks, Stage::Done);
    require!(waiting == 0, "{waiting} tasks wait for their last retry");
    Ok(())
}

/// Sends a mailing that outlasts what its first burst has shown. The limit on it overshoots now and then.
pub fn check_long_mailing_without_retries(case: &mut Case) -> Verdict {
    let mailing = Stream {
        batch: 3_000,
        attempts: 1,
        transit: case.pick(&[0, 30]),
        ..mailing_to_pool(6, 24, 2 * SECOND)
    };
    let tasks = run_on_three_nodes(case, vec![mailing]).remove(0);

    let is_late_loss =
        |task: &&TaskReport| task.stage != Stage::Done && task.requests[0].start > MINUTE;
    let lost = tasks.iter().filter(is_late_loss).count();
    require!(lost == 0, "{lost} tasks were lost after the first minute");

    // Each node takes 20 rejections to stop.
    let lost = tasks
        .iter()
        .filter(|task| task.stage != Stage::Done)
        .count();
    require!(lost <= 3 * 35, "{lost} tasks were lost");
    Ok(())
}

/// Sends single attempts whose first successes come before 20 have been rejected in a row.
pub fn check_quick_mailing_without_retries(case: &mut Case) -> Verdict {
    let mailing = Stream {
        batch: 400,
        attempts: 1,
        transit: 10,
        ..mailing_to_pool(8, 32, case.pick(&[100, 150]))
    };
    let workload = Workload {
        nodes: 1,
        streams: vec![mailing],
        endpoint: None,
        duration: MINUTE,
    };
    let tasks = case.run(&workload).remove(0);

    let lost = tasks
        .iter()
        .filter(|task| task.stage != Stage::Done)
        .count();
    require!(lost <= 75, "{lost} of 400 tasks were lost");
    Ok(())
}

/// Turns away a third of the requests, which is too few for a throttle.
pub fn check_mild_rejections(case: &mut Case) -> Verdict {
    let jobs = failing_jobs(Affected::Requests(33), case.pick(&[2, 3]), 3 * MINUTE);
    let tasks = run_on_three_nodes(case, vec![jobs]).remove(0);

    let is_late_loss = |task: &&TaskReport| task.due > MINUTE && task.stage != Stage::Done;
    let lost = tasks.iter().filter(is_late_loss).count();
    require!(lost <= 10, "{lost} tasks were lost after the first minute");
    Ok(())
}

/// Always rejects some tasks of a receiver that has capacity to spare.
pub fn check_bad_tasks(case: &mut Case) -> Verdict {
    let attempts = case.pick(&[1, 2, 3]);
    let mut jobs = failing_jobs(Affected::Tasks(case.pick(&[10, 25])), attempts, MINUTE);
    if case.below(2) == 0 {
        (jobs.interval, jobs.batch) = (MINUTE, 400);
    }
    let tasks = run_on_three_nodes(case, vec![jobs]).remove(0);

    // While the rest of a burst is in flight, its bad tasks cannot be told from a full queue. Steady
    // traffic looks like that now and then, when several of them come in a row.
    let most = tasks.iter().map(|task| task.requests.len()).max().unwrap();
    require!(
        most <= attempts as usize + 3,
        "a task with {attempts} attempts got {most} requests"
    );

    let dead = tasks
        .iter()
        .filter(|task| task.stage == Stage::Dead)
        .count();
    let extra = extra_requests(&tasks, attempts as usize);
    require!(
        extra <= 3 * dead / 2,
        "{dead} bad tasks got {extra} extra requests"
    );
    Ok(())
}

/// The same with rare errors of other tasks, whose retries succeed.
pub fn check_bad_tasks_among_stray_errors(case: &mut Case) -> Verdict {
    let bad = failing_jobs(Affected::Tasks(case.pick(&[25, 30])), 3, 10 * MINUTE);
    let unlucky = Stream {
        period: MINUTE..10 * MINUTE,
        interval: 20 * SECOND,
        ..failing_jobs(Affected::FirstAttempts, 3, 0)
    };
    let tasks = run_on_three_nodes(case, vec![bad, unlucky]).remove(0);

    let dead = tasks
        .iter()
        .filter(|task| task.stage == Stage::Dead)
        .count();
    let extra = extra_requests(&tasks, 3);
    require!(
        2 * extra <= dead,
        "{dead} bad tasks got {extra} extra requests"
    );
    Ok(())
}

/// Always rejects a task that falls due a little after an outage has ended.
pub fn check_bad_task_after_an_outage(case: &mut Case) -> Verdict {
    let mut jobs = failing_jobs(Affected::All, 3, 2 * MINUTE);
    jobs.latency = Latency::Fixed(case.pick(&[20, 500]));
    jobs.fault.as_mut().unwrap().period = 10 * SECOND..20 * SECOND;
    let bad = Stream {
        period: MINUTE..MINUTE + 1,
        ..failing_jobs(Affected::All, 3, 0)
    };
    let tasks = run_on_three_nodes(case, vec![jobs, bad]).remove(1);

    let requests = tasks[0].requests.len();
    require!(
        requests == 3,
        "a task with 3 attempts got {requests} requests"
    );
    Ok(())
}

/// Moves a mailing to a new node when little but retries is left of it.
pub fn check_failover_during_a_mailing(case: &mut Case) -> Verdict {
    let mailing = Stream {
        batch: 200,
        attempts: 2,
        transit: 30,
        ..mailing_to_pool(8, 32, SECOND)
    };
    let workload = Workload {
        nodes: 3,
        streams: vec![mailing],
        endpoint: None,
        duration: 10 * MINUTE,
    };
    let failover = 5 * SECOND + case.below(5 * SECOND);
    let tasks = case.run_with_failovers(&workload, &[failover]).remove(0);

    let lost = tasks
        .iter()
        .filter(|task| task.stage != Stage::Done)
        .count();
    require!(lost <= 5, "{lost} of {} tasks were lost", tasks.len());
    Ok(())
}

/// Sends a pool about twice as many slow jobs as it holds, so that no node sees a long run of rejections.
pub fn check_small_burst(case: &mut Case) -> Verdict {
    let latency = case.pick(&[SECOND, 5 * SECOND]);
    let mailing = Stream {
        batch: case.pick(&[50, 80, 120]),
        transit: 30,
        ..mailing_to_pool(8, 32, latency)
    };
    let tasks = run_on_three_nodes(case, vec![mailing]).remove(0);

    let lost = tasks
        .iter()
        .filter(|task| task.stage != Stage::Done)
        .count();
    require!(lost <= 5, "{lost} of {} tasks were lost", tasks.len());
    Ok(())
}

/// Hides a few tasks that always fail in a mailing that keeps its receiver crowded.
pub fn check_bad_tasks_in_a_crowd(case: &mut Case) -> Verdict {
    // The last number is that of the requests that each should get.
    let cases = [
        (Failure::Status(503), 3, ATTEMPTS_NEW),
        (Failure::Status(503), 1, ATTEMPTS_NEW),
        (Failure::Status(503), 12, 12),
        (Failure::Status(500), 3, 3),
        (Failure::Reset, 3, 3),
    ];
    let mailing = Stream {
        batch: 4_000,
        ..mailing_to_pool(6, 10, 2 * SECOND)
    };
    let bad_task = |&(failure, attempts, _)| Stream {
        attempts,
        latency: Latency::Fixed(5 * SECOND),
        fault: Some(Fault {
            failure,
            affects: Affected::All,
            period: FOREVER,
        }),
        ..Stream::healthy(SECOND..2 * SECOND)
    };
    let neighbour = Stream {
        paths: 1..2,
        latency: Latency::Fixed(5 * SECOND),
        ..Stream::healthy(SECOND..20 * MINUTE)
    };

    let mut streams = Vec::from_iter(cases.iter().map(bad_task));
    for stream in &mut streams {
        stream.paths = neighbour.paths.clone();
        stream.period = MINUTE..MINUTE + 1;
    }
    streams.extend([mailing, neighbour]);
    let tasks = run_on_three_nodes(case, streams);

    for ((failure, attempts, expected), tasks) in cases.into_iter().zip(&tasks) {
        let (stage, requests) = (tasks[0].stage, tasks[0].requests.len() as u32);
        require!(
            stage == Stage::Dead && requests == expected,
            "with {failure:?} and {attempts} attempts, a task is {stage:?} after {requests} requests"
        );
    }
    Ok(())
}

/// Rejects everything on one path, while a mailing crowds another.
pub fn check_dead_path_beside_a_crowd(case: &mut Case) -> Verdict {
    let mailing = Stream {
        batch: 3_000,
        ..mailing_to_pool(6, 10, 2 * SECOND)
    };
    let gone = Stream {
        paths: 1..2,
        period: MINUTE..3 * MINUTE,
        interval: 500,
        ..failing_jobs(Affected::All, case.pick(&[1, 2]), 0)
    };
    let attempts = gone.attempts as usize;
    let tasks = run_on_three_nodes(case, vec![mailing, gone]).remove(1);

    // Each node needs 20 failures, and ten seconds of probes, to know that the path is down.
    let extra = extra_requests(&tasks, attempts);
    require!(extra <= 3 * 40, "{extra} rejections were not counted");
    Ok(())
}

fn extra_requests(tasks: &[TaskReport], attempts: usize) -> usize {
    let extra = |task: &TaskReport| task.requests.len().saturating_sub(attempts);
    tasks.iter().map(extra).sum()
}
