//! Another path begins to send while a mailing is limited for the long queue of its receiver.

use horolog::model::NodeId;

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::handover::run;
use crate::long_queue::{mean_in_flight, streams};
use crate::unequal_backends::count_timeouts;
use crate::workload::*;

const WORKERS: u64 = 6;
/// Orders wait for seconds behind slow jobs. More frequent ones would take their share of the origin's slots.
const RARE_ORDERS_INTERVAL: u64 = 970;

/// Returns a mailing with jobs of `first` ms, a later one with jobs of about `second` ms, and orders.
fn mailings(case: &mut Case, first: u64, second: u64) -> [Stream; 3] {
    let [mut mailing, orders] = streams(case, WORKERS, first);
    mailing.timeout = 10 * SECOND;

    let start = 40 * SECOND + case.below(5 * SECOND);
    let later = Stream {
        app: case.below(2),
        paths: 2..3,
        period: start..start + 1,
        batch: 300,
        latency: Latency::Between {
            shortest: second * 8 / 10,
            longest: second * 12 / 10,
        },
        capacity: Some(Capacity::PoolOf(0)),
        ..mailing.clone()
    };
    [mailing, later, orders]
}

/// The second mailing's slots would hold several times what the workers can serve before the timeout.
pub fn check_slower_mailing(case: &mut Case) -> Verdict {
    let (nodes, latency) = case.pick(&[(1, 2 * SECOND), (3, SECOND), (3, 2 * SECOND)]);
    let mut streams = Vec::from(mailings(case, 200, latency));
    if case.one_in(3) {
        streams.pop();
    }

    require_no_flood(case, streams, nodes)
}

fn require_no_flood(case: &mut Case, streams: Vec<Stream>, nodes: NodeId) -> Verdict {
    let start = streams[1].period.start;
    let tasks = run(case, streams, nodes);

    let timeouts = count_timeouts(&tasks, start) - count_timeouts(&tasks, start + 40 * SECOND);
    require!(timeouts <= 10, "{timeouts} requests timed out");
    Ok(())
}

/// Its tasks are submitted one by one, so the first ones could as well be steady traffic.
pub fn check_mailing_that_is_submitted_slowly(case: &mut Case) -> Verdict {
    let mut streams = mailings(case, 100, 2 * SECOND);
    let start = streams[1].period.start;
    streams[1].period.end = start + 10 * SECOND;
    streams[1].interval = case.pick(&[20, 30]);
    streams[1].batch = 1;

    require_no_flood(case, streams.into(), 1)
}

/// It is only a little more than the workers can serve, so that few of its tasks ever wait on the node at first.
pub fn check_trickle_of_slow_tasks(case: &mut Case) -> Verdict {
    let first = case.pick(&[100, 200, 300]);
    let mut streams = mailings(case, first, 2 * SECOND);
    streams[1].interval = case.pick(&[100, 150, 200]);
    streams[1].period.end += 300 * streams[1].interval;
    streams[1].batch = 1;

    require_no_flood(case, streams.into(), 1)
}

/// The first mailing's jobs are quick enough for a node to keep watching whether this stream slows them down.
pub fn check_trickle_with_workers_of_its_own(case: &mut Case) -> Verdict {
    let first = case.pick(&[100, 200, 300, 500]);
    let (latency, interval) = case.pick(&[(300, 10), (2 * SECOND, 100), (4 * SECOND, 250)]);
    let mut streams = mailings(case, first, latency);
    streams[1].capacity = None;
    streams[1].period.end += 20 * SECOND;
    streams[1].interval = interval;
    streams[1].batch = 1;

    let tasks = run(case, streams, 1);
    require_on_time(&tasks[1])
}

/// A path with workers of its own sends a few tasks, and a batch after the mailing has become slower by itself.
pub fn check_batch_after_slowdown_of_mailing(case: &mut Case) -> Verdict {
    let [mut mailing, mut first, mut orders] = mailings(case, 100, 2 * SECOND);
    let start = first.period.start;
    mailing.latency = Latency::Slowing {
        from: start + 3 * SECOND,
        before: 100,
        longest: case.pick(&[600, 900]),
    };
    orders.interval = RARE_ORDERS_INTERVAL;
    first.capacity = None;
    first.batch = 5;

    let trickle = Stream {
        period: start + 2_500..start + 10 * SECOND,
        interval: SECOND,
        batch: 1,
        ..first.clone()
    };
    let batch = Stream {
        period: start + 10 * SECOND..start + 10 * SECOND + 1,
        batch: case.pick(&[12, 20]),
        ..first.clone()
    };

    let tasks = run(case, [mailing, batch, first, trickle, orders], 1);
    require_on_time(&tasks[1])
}

/// It fits into the slots, but is more than the workers can serve before the timeout.
pub fn check_small_mailing(case: &mut Case) -> Verdict {
    let mut streams = mailings(case, 100, 2 * SECOND);
    streams[1].batch = case.pick(&[45, 55]);
    require_no_flood(case, streams.into(), 1)
}

/// Under a hold, its tasks would soon exceed the slots, although it needs only half of them.
pub fn check_stream_with_workers_of_its_own(case: &mut Case) -> Verdict {
    let mut streams = mailings(case, SECOND, 300);
    streams[2].interval = RARE_ORDERS_INTERVAL;
    streams[1].capacity = None;
    streams[1].period.end += 20 * SECOND;
    streams[1].interval = 10;
    streams[1].batch = 1;

    let tasks = run(case, streams, 1);
    require_on_time(&tasks[1])
}

fn require_on_time(tasks: &[TaskReport]) -> Verdict {
    let lateness = tasks.iter().map(TaskReport::lateness).max().unwrap();
    require!(lateness <= SECOND, "a task was {lateness} ms late");
    Ok(())
}

pub fn check_mailing_with_workers_of_its_own(case: &mut Case) -> Verdict {
    let nodes: NodeId = case.pick(&[1, 3]);
    let latency = case.pick(&[SECOND, 6 * SECOND]);
    let mut streams = mailings(case, 200, latency);
    streams[1].capacity = None;
    streams[1].batch = nodes * PER_TARGET * 30 * SECOND / latency;

    let start = streams[1].period.start;
    let tasks = run(case, streams, nodes);

    let in_flight =
        mean_in_flight(&tasks[1], None, start + 5 * SECOND..start + 17 * SECOND) / nodes;
    require!(in_flight >= 25, "the mailing had {in_flight} in flight");
    Ok(())
}

/// The batch is on time when it is alone, because it fits into the slots or its jobs are quick.
pub fn check_batch_with_workers_of_its_own(case: &mut Case) -> Verdict {
    let (latency, batch) = case.pick(&[(3 * SECOND, 12), (40, 150)]);
    let mut streams = mailings(case, SECOND, latency);
    streams[2].interval = RARE_ORDERS_INTERVAL;
    streams[1].capacity = None;
    streams[1].batch = batch;

    let tasks = run(case, streams, 1);
    require_on_time(&tasks[1])
}

/// The batch is spread over the keys of an endpoint, so no single queue shows how many of its tasks wait.
pub fn check_keys_with_workers_of_their_own(case: &mut Case) -> Verdict {
    let first = case.pick(&[100, 200, 300]);
    let [mailing, mut batch, mut orders] = mailings(case, first, 2 * SECOND);
    batch.capacity = None;
    batch.batch = case.pick(&[50, 300]);
    batch.app = mailing.app;
    batch.keys = 1..case.pick(&[12, 30, 200]);
    orders.app = mailing.app + 1;

    let tasks = case.run(&Workload {
        nodes: 1,
        streams: vec![mailing, batch, orders],
        endpoint: Some(KeyPolicy::Concurrency(50)),
        duration: 4 * MINUTE,
    });
    require_on_time(&tasks[1])
}
