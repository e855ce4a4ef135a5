//! Checks for a receiver whose requests block its only thread.

use horolog::model::Stage;

use crate::case::{Case, Verdict, require};
use crate::neighbours::compare_runs;
use crate::workload::*;

/// Sends two minutes of blocking work at once, beside a quick path. The first requests time out in the
/// accept queue, and the receiver processes them all the same.
pub fn check_blocking_backlog(case: &mut Case) -> Verdict {
    let latency = 100 + case.below(300);
    let start = SECOND + case.below(5 * SECOND);
    let blocking = Stream {
        interval: 1,
        latency: Latency::Fixed(latency),
        capacity: Some(Capacity::EventLoop),
        ..Stream::healthy(start..start + 2 * MINUTE / latency)
    };
    let quick = Stream {
        app: case.below(2),
        paths: 1..2,
        latency: Latency::Fixed(1),
        capacity: blocking.capacity,
        ..Stream::healthy(SECOND..2 * MINUTE)
    };
    let timeout = quick.timeout;
    let nodes = case.pick(&[1, 3]);
    let workload = Workload {
        nodes,
        streams: vec![blocking, quick],
        endpoint: None,
        duration: 10 * MINUTE,
    };
    let tasks = case.run(&workload);

    let requests = tasks[0].iter().flat_map(|task| &task.requests);
    let timeouts = requests.filter(|request| !request.succeeded).count() as u64;
    require!(
        timeouts <= 3 * nodes * PER_TARGET,
        "{timeouts} blocking requests timed out"
    );

    let unfinished = tasks
        .iter()
        .flatten()
        .filter(|task| task.stage != Stage::Done)
        .count();
    require!(unfinished == 0, "{unfinished} tasks did not succeed");

    // Of several nodes, one may have no accepted connection until the queue has drained.
    let late = tasks[1]
        .iter()
        .filter(|task| task.requests[0].start > task.due + timeout)
        .count();
    require!(
        late == 0 || nodes > 1,
        "{late} quick tasks waited for longer than their timeout"
    );
    Ok(())
}

/// Keeps the loop busy for the whole run. A node without an accepted connection must not have to wait
/// until the others have sent their backlog.
pub fn check_shared_accept_queue(case: &mut Case) -> Verdict {
    let latency = 100 + case.below(150);
    let start = 3 * SECOND + case.below(5 * SECOND);
    let blocking = Stream {
        batch: 8 * MINUTE / latency,
        latency: Latency::Fixed(latency),
        capacity: Some(Capacity::EventLoop),
        ..Stream::healthy(start..start + 1)
    };
    let quick = Stream {
        app: case.below(2),
        paths: 1..2,
        latency: Latency::Fixed(1),
        capacity: blocking.capacity,
        ..Stream::healthy(SECOND..MINUTE)
    };

    // The receiver has to process the requests that the nodes send before they can know better. That
    // can be two rounds, and open connections take half of its time.
    let nodes = 3;
    let abandoned_work = nodes * PER_TARGET * latency;
    let workload = Workload {
        nodes,
        streams: vec![blocking, quick],
        endpoint: None,
        duration: start + 4 * abandoned_work + MINUTE,
    };
    let tasks = case.run(&workload).remove(1);

    let unfinished = tasks
        .iter()
        .filter(|task| task.stage != Stage::Done)
        .count();
    require!(unfinished == 0, "{unfinished} quick tasks are unfinished");
    Ok(())
}

/// Sends a batch to a single thread, beside a quick path. Everything times out until the thread has
/// processed the abandoned requests, so the wider scopes hold both paths for a while.
pub fn check_blocked_thread(case: &mut Case) -> Verdict {
    let start = 10 * SECOND + case.below(SECOND);
    let batch = case.pick(&[1, 25, 150]);
    let blocking = Stream {
        interval: 1,
        batch,
        latency: Latency::Fixed(200 + case.below(300)),
        capacity: Some(Capacity::Thread),
        ..Stream::healthy(start..start + case.pick(&[150, 450]) / batch)
    };
    let quick = Stream {
        app: case.below(2),
        paths: 1..2,
        interval: 500,
        latency: Latency::Fixed(1),
        capacity: blocking.capacity,
        ..Stream::healthy(SECOND..4 * MINUTE)
    };
    let timeout = quick.timeout;
    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![blocking, quick],
        endpoint: None,
        duration: 6 * MINUTE,
    };
    let tasks = case.run(&workload);

    let requests = || tasks[0].iter().flat_map(|task| &task.requests);
    let recovery = requests()
        .filter(|request| request.succeeded && request.start > start + timeout)
        .map(|request| request.end)
        .min()
        .ok_or("the receiver did not recover")?;
    let timeouts = requests()
        .filter(|request| !request.succeeded && request.start >= recovery)
        .count();
    require!(
        timeouts <= 10,
        "{timeouts} requests timed out after the recovery"
    );

    let late = tasks[1]
        .iter()
        .filter(|task| task.due > recovery + MINUTE)
        .filter(|task| {
            task.requests
                .first()
                .is_none_or(|first| first.start > task.due + timeout)
        })
        .count();
    require!(
        late == 0,
        "{late} quick tasks were still late a minute after the recovery"
    );
    Ok(())
}

/// Lets a burst of tasks hang on a slow path. They all get new connections, so it resembles a blocked loop.
pub fn check_hanging_burst(case: &mut Case) -> Verdict {
    let longest = case.pick(&[SECOND, 3 * SECOND, 8 * SECOND]);
    let latency = case.pick(&[Latency::Fixed(longest), Latency::Uniform(longest)]);
    let healthy = Stream {
        app: 1,
        interval: case.pick(&[500, 2 * SECOND, 20 * SECOND]),
        ..Stream::healthy(SECOND..MINUTE)
    };
    let slow = Stream {
        latency,
        interval: case.pick(&[SECOND, 3 * SECOND]),
        ..Stream::healthy(SECOND..MINUTE)
    };

    let start = 5 * SECOND + case.below(20 * SECOND);
    let hanging = Stream {
        latency,
        batch: case.pick(&[10, 40, 100]),
        fault: Some(Fault {
            failure: Failure::Hang,
            affects: Affected::All,
            period: 0..start + case.pick(&[SECOND, MINUTE]),
        }),
        ..Stream::healthy(start..start + 1)
    };

    let alone = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![healthy],
        endpoint: None,
        duration: 70 * SECOND,
    };
    let mut together = alone.clone();
    together.streams.extend([slow, hanging]);
    compare_runs(case, &alone, &together, SECOND)
}

/// Follows a blocking backlog with other work on the same path: slow requests, or a node that is refused.
pub fn check_aftermath(case: &mut Case) -> Verdict {
    let blocking = Stream {
        interval: 1,
        latency: Latency::Fixed(300),
        capacity: Some(Capacity::EventLoop),
        ..Stream::healthy(3 * SECOND..3 * SECOND + 100)
    };
    let mut later = Stream {
        attempts: 3,
        ..Stream::healthy(70 * SECOND + case.below(10 * SECOND)..130 * SECOND)
    };
    let nodes = case.pick(&[1, 3]);
    if nodes == 1 {
        later.interval = 100;
        later.latency = Latency::Fixed(2 * SECOND);
    } else {
        later.fault = Some(Fault {
            failure: Failure::Status(403),
            affects: Affected::Node(1 + case.below(3)),
            period: FOREVER,
        });
    }
    let workload = Workload {
        nodes,
        streams: vec![blocking, later],
        endpoint: None,
        duration: 3 * MINUTE,
    };
    let tasks = case.run(&workload).remove(1);

    let harmed = tasks
        .iter()
        .filter(|task| task.stage != Stage::Done || task.requests[0].start > task.due + 20 * SECOND)
        .count();
    require!(harmed == 0, "{harmed} tasks failed, or were over 20 s late");
    Ok(())
}

/// Keeps a single thread busy for minutes. Its queue delays every other path, so it must stay short.
pub fn check_queue_stays_short(case: &mut Case) -> Verdict {
    let start = SECOND + case.below(SECOND);
    let blocking = Stream {
        batch: 400,
        latency: Latency::Fixed(350 + case.below(100)),
        capacity: Some(Capacity::Thread),
        ..Stream::healthy(start..start + 1)
    };
    let allowed = blocking.timeout / 2;
    let workload = Workload {
        nodes: 1,
        streams: vec![blocking],
        endpoint: None,
        duration: 2 * MINUTE,
    };
    let tasks = case.run(&workload).remove(0);

    let longest = tasks
        .iter()
        .flat_map(|task| &task.requests)
        .filter(|request| request.succeeded && request.start > MINUTE)
        .map(|request| request.end - request.start)
        .max()
        .ok_or("the receiver did not recover")?;
    require!(longest < allowed, "a request took {longest} ms");
    Ok(())
}
