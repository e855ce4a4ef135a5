//! Orders beside a mailing, at a pool whose places a node can count. Each check judges several runs together.

use horolog::model::NodeId;

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::handover::{MAILING_TIME, mailing_and_orders, time_to_deliver};
use crate::workload::*;

const RUNS: u64 = 4;

/// What the receiver answers when all of its workers are busy.
#[derive(Clone, Copy)]
enum Rejection {
    Unavailable,
    TooManyRequests,
}

/// Returns a mailing, and orders that begin when it has filled the pool.
fn streams(case: &mut Case, workers: u64, rejection: Rejection) -> [Stream; 2] {
    let [mut mailing, orders] = mailing_and_orders(workers, 220 + case.below(60));
    if let Rejection::TooManyRequests = rejection {
        mailing.capacity = Some(Capacity::Semaphore { workers });
    }

    let orders = Stream {
        period: 10 * SECOND + case.below(SECOND)..MAILING_TIME,
        interval: 230 + case.below(80),
        latency: Latency::Fixed(50),
        ..orders
    };
    [mailing, orders]
}

fn in_batches(orders: Stream) -> Stream {
    Stream {
        batch: 25,
        interval: 8 * SECOND,
        ..orders
    }
}

/// The tasks of several runs.
#[derive(Default)]
struct Runs {
    mails: Vec<TaskReport>,
    orders: Vec<TaskReport>,
    /// The mean time that the mailing took.
    mailing_time: u64,
}

impl Runs {
    /// `concurrency` is that of the mailing's endpoint, if it has one.
    fn add(
        &mut self,
        case: &mut Case,
        streams: [Stream; 2],
        nodes: NodeId,
        concurrency: Option<u64>,
    ) {
        let mut tasks = case.run(&Workload {
            nodes,
            streams: streams.into(),
            endpoint: concurrency.map(KeyPolicy::SharedConcurrency),
            duration: 4 * MINUTE,
        });

        self.mailing_time += time_to_deliver(&tasks[0]) / RUNS;
        self.mails.append(&mut tasks[0]);
        self.orders.append(&mut tasks[1]);
    }

    fn percent_later_than(&self, millis: u64) -> usize {
        let late = self.orders.iter().filter(|task| task.lateness() > millis);
        100 * late.count() / self.orders.len()
    }
}

pub fn check_batches(case: &mut Case) -> Verdict {
    let mut runs = Runs::default();
    for _ in 0..RUNS {
        let workers = case.pick(&[10, 16]);
        let rejection = case.pick(&[Rejection::Unavailable, Rejection::TooManyRequests]);
        let [mailing, orders] = streams(case, workers, rejection);
        runs.add(case, [mailing, in_batches(orders)], 1, None);
    }

    let late = runs.percent_later_than(SECOND);
    require!(late <= 15, "{late} % of the orders were late");
    Ok(())
}

/// The mailing stays within its endpoint's limit, so the first batch meets a pool that is not yet known.
pub fn check_batches_beside_an_endpoint(case: &mut Case) -> Verdict {
    let mut runs = Runs::default();
    for _ in 0..RUNS {
        let workers = case.pick(&[10, 12]);
        let concurrency = workers - case.below(2);
        let [mailing, orders] = streams(case, workers, Rejection::TooManyRequests);
        runs.add(case, [mailing, in_batches(orders)], 1, Some(concurrency));
    }

    let late = runs.percent_later_than(SECOND);
    require!(late <= 15, "{late} % of the orders were late");

    let repeated = runs.mails.iter().filter(|task| task.requests.len() > 1);
    let repeated = repeated.count();
    require!(
        50 * repeated <= runs.mails.len(),
        "{repeated} mails were rejected"
    );
    Ok(())
}

/// One node delivers the whole mailing, so it cannot hand a place to the orders of the other two.
pub fn check_endpoint_in_a_cluster(case: &mut Case) -> Verdict {
    let mut runs = Runs::default();
    for _ in 0..RUNS {
        let workers = case.pick(&[10, 20]);
        let rejection = case.pick(&[Rejection::Unavailable, Rejection::TooManyRequests]);
        let [mut mailing, orders] = streams(case, workers, rejection);
        mailing.paths = 2..3 + case.below(3);
        runs.add(case, [mailing, orders], 3, Some(workers));
    }

    let (late, took) = (runs.percent_later_than(SECOND), runs.mailing_time);
    require!(late <= 10, "{late} % of the orders were late");
    require!(took <= MAILING_TIME * 13 / 10, "the mailing took {took} ms");
    Ok(())
}

/// Only the first batch has to find out that the orders have workers of their own.
pub fn check_batches_with_their_own_workers(case: &mut Case) -> Verdict {
    let mut runs = Runs::default();
    for _ in 0..RUNS {
        let workers = case.pick(&[6, 10]);
        let [mailing, mut orders] = streams(case, workers, Rejection::TooManyRequests);
        orders.capacity = None;
        runs.add(case, [mailing, in_batches(orders)], 1, Some(workers + 1));
    }

    let delayed = runs.percent_later_than(20);
    require!(delayed <= 25, "{delayed} % of the orders were delayed");
    Ok(())
}

pub fn check_pool_that_answers_429(case: &mut Case) -> Verdict {
    let mut runs = Runs::default();
    for _ in 0..RUNS {
        let workers = case.pick(&[8, 10]);
        let streams = streams(case, workers, Rejection::TooManyRequests);
        runs.add(case, streams, 1, None);
    }

    let (late, took) = (runs.percent_later_than(SECOND), runs.mailing_time);
    require!(late <= 5, "{late} % of the orders were late");
    require!(
        took <= MAILING_TIME * 120 / 100,
        "the mailing took {took} ms"
    );
    Ok(())
}

/// The mailing keeps trying whether the pool has grown, and an order that arrives just then finds it full.
pub fn check_single_orders(case: &mut Case) -> Verdict {
    let mut runs = Runs::default();
    let nodes = case.pick(&[1, 3]);
    for _ in 0..RUNS {
        let workers = case.pick(&[19, 39]);
        let [mut mailing, mut orders] = streams(case, workers, Rejection::Unavailable);
        mailing.latency = Latency::Between {
            shortest: 175,
            longest: 325,
        };
        orders.interval = 900 + case.below(200);
        orders.latency = Latency::Fixed(20);
        runs.add(case, [mailing, orders], nodes, None);
    }

    let rejected = runs.orders.iter().filter(|task| task.requests.len() > 1);
    let (rejected, took) = (rejected.count(), runs.mailing_time);

    // In a cluster, another node may take the place that an order has been handed.
    let allowed = if nodes == 1 {
        1
    } else {
        runs.orders.len() / 20
    };
    require!(rejected <= allowed, "{rejected} orders were rejected");
    require!(
        took <= MAILING_TIME * 130 / 100,
        "the mailing took {took} ms"
    );
    Ok(())
}

/// Jobs this slow get a limit on their concurrency, and each node grows its own until the pool overflows.
pub fn check_overflows_in_a_cluster(case: &mut Case) -> Verdict {
    let mut runs = Runs::default();
    for _ in 0..RUNS {
        let latency = 350 + case.below(200);
        let [mailing, mut orders] = mailing_and_orders(case.pick(&[30, 39]), latency);
        orders.interval = 900 + case.below(200);
        orders.latency = Latency::Fixed(50);
        runs.add(case, [mailing, orders], 3, None);
    }

    // The first burst is rejected whatever the nodes do later.
    let requests = || {
        let all = runs.mails.iter().flat_map(|task| &task.requests);
        all.filter(|request| request.start > 30 * SECOND)
    };
    let rejected = requests().filter(|request| !request.succeeded).count();
    let (sent, took) = (requests().count(), runs.mailing_time);
    require!(
        100 * rejected <= 3 * sent,
        "{rejected} of {sent} requests were rejected"
    );
    require!(
        took <= MAILING_TIME * 120 / 100,
        "the mailing took {took} ms"
    );
    Ok(())
}
