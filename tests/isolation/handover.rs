//! Other paths beside a mailing that could take every worker of their receiver.

use horolog::model::{NodeId, Stage};

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::floods::mailing_to_pool;
use crate::full_queue::count;
use crate::workload::*;

const MAILING_START: u64 = 5 * SECOND;
/// How long a mailing takes if it keeps every worker busy.
pub const MAILING_TIME: u64 = 100 * SECOND;

/// Returns a mailing to a pool without a queue, and another application's orders to the same pool.
pub fn mailing_and_orders(workers: u64, latency: u64) -> [Stream; 2] {
    let mailing = Stream {
        period: MAILING_START..MAILING_START + 1,
        batch: workers * MAILING_TIME / latency,
        attempts: 10,
        transit: 2,
        latency: Latency::Between {
            shortest: latency * 9 / 10,
            longest: latency * 11 / 10,
        },
        ..mailing_to_pool(workers, 0, latency)
    };
    let orders = Stream {
        app: 1,
        paths: 1..2,
        interval: 500,
        transit: mailing.transit,
        latency: Latency::Fixed(5),
        capacity: Some(Capacity::PoolOf(0)),
        ..Stream::healthy(SECOND..MAILING_TIME)
    };

    [mailing, orders]
}

pub fn run(
    case: &mut Case,
    streams: impl Into<Vec<Stream>>,
    nodes: NodeId,
) -> Vec<Vec<TaskReport>> {
    case.run(&Workload {
        nodes,
        streams: streams.into(),
        endpoint: None,
        duration: 4 * MINUTE,
    })
}

fn rejections(affects: Affected, until: u64) -> Option<Fault> {
    Some(Fault {
        failure: Failure::Status(503),
        affects,
        period: 0..until,
    })
}

/// Returns when 98 % of a mailing had been delivered. The rest depends on the luck of a few retries.
pub fn time_to_deliver(mailing: &[TaskReport]) -> u64 {
    let mut times = Vec::from_iter(mailing.iter().map(TaskReport::lateness));
    times.sort_unstable();
    times[times.len() * 98 / 100]
}

/// Each order that is turned away dies.
pub fn check_single_attempts(case: &mut Case) -> Verdict {
    let [mailing, mut orders] = mailing_and_orders(case.pick(&[4, 8, 16]), case.pick(&[300, 800]));
    orders.attempts = 1;
    let tasks = run(case, [mailing, orders], 1).remove(1);

    let lost = count(&tasks, Stage::Dead);
    require!(lost <= 12, "{lost} of {} orders were lost", tasks.len());
    Ok(())
}

/// Sends a few seconds' work for one worker at once. It must not have to wait until the mailing ends.
pub fn check_batch(case: &mut Case) -> Verdict {
    let [mailing, orders] = mailing_and_orders(case.pick(&[8, 16]), case.pick(&[500, SECOND]));
    let due = 20 * SECOND + case.below(10 * SECOND);
    let batch = Stream {
        period: due..due + 1,
        batch: case.pick(&[30, 100]),
        latency: Latency::Fixed(20),
        ..orders
    };
    let tasks = run(case, [mailing, batch], 1).remove(1);

    let late = tasks
        .iter()
        .filter(|task| task.lateness() > 40 * SECOND)
        .count();
    require!(late <= 3, "{late} tasks were over 40 s late");
    Ok(())
}

/// Gives the mailing an endpoint with exactly as many slots as there are workers, so it is never rejected.
pub fn check_mailing_within_its_limit(case: &mut Case) -> Verdict {
    let workers = case.pick(&[4, 8]);
    let [mailing, mut orders] = mailing_and_orders(workers, case.pick(&[500, SECOND]));
    orders.attempts = 3;
    let tasks = case.run(&Workload {
        nodes: 1,
        streams: vec![mailing, orders],
        endpoint: Some(KeyPolicy::SharedConcurrency(workers)),
        duration: 4 * MINUTE,
    });

    let late = tasks[1]
        .iter()
        .filter(|task| task.lateness() > 5 * SECOND)
        .count();
    require!(late <= 2, "{late} orders were lost or over 5 s late");
    Ok(())
}

/// Repairs the path of the orders, whose retries must then get through the full pool.
pub fn check_catching_up(case: &mut Case) -> Verdict {
    let [mailing, mut orders] = mailing_and_orders(8, case.pick(&[800, 1_200]));
    let repaired = 30 * SECOND + case.below(20 * SECOND);
    orders.attempts = 3;
    orders.fault = rejections(Affected::All, repaired);
    let tasks = run(case, [mailing, orders], 1).remove(1);

    let is_late = |task: &&TaskReport| {
        task.stage != Stage::Dead
            && task.lateness() > repaired.saturating_sub(task.due) + 15 * SECOND
    };
    let late = tasks.iter().filter(is_late).count();
    require!(
        late == 0,
        "{late} orders were over 15 s late after the repair"
    );
    Ok(())
}

/// Gives busy orders their own workers, and some errors. They claim places that they do not need.
pub fn check_separate_pools(case: &mut Case) -> Verdict {
    let (workers, latency) = case.pick(&[(20, 200), (20, 200), (12, 4 * SECOND)]);
    let [mailing, orders] = mailing_and_orders(workers, latency);
    let (interval, batch, order_latency) = if latency < SECOND {
        (20, 1, case.pick(&[5, 100]))
    } else {
        (2 * SECOND, 5, 1_500)
    };
    let orders = Stream {
        paths: 1..case.pick(&[2, 6]),
        interval,
        batch,
        latency: Latency::Fixed(order_latency),
        capacity: None,
        fault: rejections(Affected::Requests(case.pick(&[5, 15])), u64::MAX),
        ..orders
    };
    let alone = time_to_deliver(&run(case, [mailing.clone()], 1)[0]);
    let tasks = run(case, [mailing, orders], 1);

    let took = time_to_deliver(&tasks[0]);
    require!(
        took <= alone * 108 / 100,
        "the mailing took {took} ms instead of {alone}"
    );

    let delay = |task: &TaskReport| task.requests[0].start - task.due;
    let longest = tasks[1].iter().map(delay).max().unwrap();
    require!(longest <= SECOND, "an order started {longest} ms late");
    Ok(())
}

/// Rejects one key's task once. The events of another key on that path have their own workers.
pub fn check_ordered_key(case: &mut Case) -> Verdict {
    let [mailing, orders] = mailing_and_orders(case.pick(&[4, 8]), SECOND);
    let due = 20 * SECOND + case.below(SECOND);
    let unlucky = Stream {
        period: due..due + 1,
        capacity: None,
        fault: rejections(Affected::FirstAttempts, u64::MAX),
        ..orders
    };
    let events = Stream {
        keys: 1..2,
        period: due + 100..due + 101,
        batch: 200,
        attempts: case.pick(&[1, 3]),
        fault: None,
        ..unlucky.clone()
    };

    let mut time_beside = |others: &[Stream]| {
        let tasks = case.run(&Workload {
            nodes: 1,
            streams: [std::slice::from_ref(&events), others].concat(),
            endpoint: Some(KeyPolicy::Ordered),
            duration: 2 * MINUTE,
        });
        tasks[0].iter().map(TaskReport::lateness).max().unwrap()
    };
    let alone = time_beside(&[]);
    let took = time_beside(&[mailing, unlucky]);

    require!(
        took <= alone + SECOND,
        "the events took {took} ms instead of {alone}"
    );
    Ok(())
}

/// Always rejects some orders, which have their own workers. This judges the mean of several runs.
pub fn check_bad_tasks_in_a_cluster(case: &mut Case) -> Verdict {
    const RUNS: u64 = 10;

    let mut total = 0;
    for _ in 0..RUNS {
        let [mailing, orders] = mailing_and_orders(8, 900 + case.below(200));
        let orders = Stream {
            attempts: 3,
            capacity: None,
            fault: rejections(Affected::Tasks(case.pick(&[30, 50])), u64::MAX),
            ..orders
        };
        total += time_to_deliver(&run(case, [mailing, orders], 3)[0]);
    }

    let mean = total / RUNS;
    require!(
        mean <= MAILING_TIME * 112 / 100,
        "the mailing took {mean} ms"
    );
    Ok(())
}

/// Sends the orders in batches, of which one or two find a free worker.
pub fn check_orders_in_batches(case: &mut Case) -> Verdict {
    let [mailing, orders] = mailing_and_orders(case.pick(&[16, 20]), 900 + case.below(200));
    let orders = Stream {
        batch: case.pick(&[6, 8]),
        interval: 5 * SECOND,
        latency: Latency::Fixed(100),
        ..orders
    };
    let orders = run(case, [mailing, orders], 1).remove(1);

    let late = orders.iter().filter(|task| task.lateness() > SECOND);
    let (late, offered) = (late.count(), orders.len());
    require!(
        100 * late <= 18 * offered,
        "{late} of {offered} orders were late"
    );
    Ok(())
}

/// Each node has enough places to hand over, so none needs to leave any free. This judges the mean of several runs.
pub fn check_large_pool_in_a_cluster(case: &mut Case) -> Verdict {
    const RUNS: u64 = 6;

    let mut total = 0;
    for _ in 0..RUNS {
        let [mailing, mut orders] = mailing_and_orders(case.pick(&[40, 60]), 900 + case.below(200));
        orders.interval = 230 + case.below(40);
        total += time_to_deliver(&run(case, [mailing, orders], 3)[0]);
    }

    let mean = total / RUNS;
    require!(
        mean <= MAILING_TIME * 117 / 100,
        "the mailing took {mean} ms"
    );
    Ok(())
}
