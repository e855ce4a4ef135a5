//! Checks for jobs that keep their slots for minutes, beside quicker tasks for the same receiver.

use crate::case::{Case, Verdict, require};
use crate::cluster::TaskReport;
use crate::neighbours::compare_runs;
use crate::workload::*;

const JOB_LATENCY: u64 = 90 * SECOND;

fn long_jobs(count: u64, due: u64) -> Stream {
    Stream {
        batch: count,
        latency: Latency::Fixed(JOB_LATENCY),
        timeout: 5 * MINUTE,
        ..Stream::healthy(due..due + 1)
    }
}

/// Returns tasks that time out once, and are not retried.
fn hanging_tasks(count: u64, due: u64) -> Stream {
    Stream {
        batch: count,
        attempts: 1,
        fault: Some(Fault {
            failure: Failure::Hang,
            affects: Affected::All,
            period: FOREVER,
        }),
        ..Stream::healthy(due..due + 1)
    }
}

fn workload(nodes: u64, streams: Vec<Stream>) -> Workload {
    Workload {
        nodes,
        streams,
        endpoint: None,
        duration: 3 * MINUTE,
    }
}

/// Lets several paths compete for all slots. Each is entitled to a share, but must not take it from a
/// path that gives its slots back sooner.
pub fn check_several_slow_paths(case: &mut Case) -> Verdict {
    let (latency, interval, paths_max) = case.pick(&[
        (20, 100, 12),
        (90, 20, 3),
        (300, 500, 12),
        (500, 50, 3),
        (3 * SECOND, 300, 3),
    ]);
    let healthy = Stream {
        interval,
        latency: Latency::Fixed(latency),
        ..Stream::healthy(SECOND..2 * MINUTE)
    };
    let nodes = if latency < 50 { case.pick(&[1, 3]) } else { 1 };
    let mut alone = workload(nodes, vec![healthy]);
    let has_new_keys = case.one_in(4);
    if has_new_keys {
        alone.endpoint = Some(KeyPolicy::Ordered);
        alone.streams[0].keys = 0..100_000;
    }

    let mut together = alone.clone();
    let spread = case.pick(&[1, 20 * SECOND]);
    for path in 1..=2 + case.below(paths_max - 1) {
        let count = nodes * case.pick(&[2, 60, 100]);
        together.streams.push(Stream {
            app: case.pick(&[0, 0, 1]) + u64::from(has_new_keys),
            paths: path..path + 1,
            ..long_jobs(count, 10 * SECOND + case.below(spread))
        });
    }
    compare_runs(case, &alone, &together, SECOND)
}

/// Gives the jobs to paths that may have been quick so far, so that nothing warns of them.
pub fn check_unexpected_jobs(case: &mut Case) -> Verdict {
    let nodes = case.pick(&[1, 3]);
    let mut healthy = Stream::healthy(SECOND..2 * MINUTE);
    healthy.interval = 200;
    let alone = workload(nodes, vec![healthy]);

    let mut together = alone.clone();
    let due = 15 * SECOND + case.below(SECOND);
    for path in 1..=2 {
        let app = case.pick(&[0, 0, 1]);
        let paths = path..path + 1;
        if !case.one_in(3) {
            together.streams.push(Stream {
                app,
                paths: paths.clone(),
                ..Stream::healthy(SECOND..10 * SECOND)
            });
        }
        together.streams.push(Stream {
            app,
            paths,
            ..long_jobs(100 * nodes, due + case.pick(&[0, SECOND]))
        });
    }
    compare_runs(case, &alone, &together, SECOND)
}

/// Gives every application a backlog. One that has a single path must get its share of the slots,
/// although the many paths of the others each ask for only their first.
pub fn check_share_beside_many_paths(case: &mut Case) -> Verdict {
    let latency = case.pick(&[500, 3 * SECOND, 12 * SECOND]);
    let apps = case.pick(&[2, 3, 10]);
    let rounds = 15;
    let backlog = |app, due| Stream {
        app,
        paths: 0..if app == 0 { 1 } else { 200 },
        latency: Latency::Fixed(latency + app),
        ..long_jobs(2 * rounds * PER_TARGET / apps, due)
    };

    let mut streams = vec![backlog(0, SECOND + case.below(latency))];
    streams.extend((1..apps).map(|app| backlog(app, SECOND)));
    let mut workload = workload(1, streams);
    workload.duration = SECOND + rounds * latency;
    let tasks = case.run(&workload).remove(0);

    let started = tasks.iter().filter(|task| !task.requests.is_empty());
    let percent = started.count() as u64 * 100 / (rounds * PER_TARGET / apps);
    require!(
        percent >= 50,
        "the application got {percent} % of its share"
    );
    Ok(())
}

/// Starts a new path while its application has used up its share, with a backlog or with long jobs.
pub fn check_new_path(case: &mut Case) -> Verdict {
    let start = 20 * SECOND + case.below(SECOND);
    let mut alone = workload(1, vec![Stream::healthy(start..30 * SECOND)]);
    alone.duration = 32 * SECOND;

    let mut together = alone.clone();
    if case.one_in(3) {
        // Three more paths take a slot each, and another is kept if a quick path is known.
        for (path, count) in [(1, 100), (2, 1), (3, 1), (4, 1)] {
            together.streams.push(Stream {
                paths: path..path + 1,
                ..long_jobs(count, 2 * path * SECOND)
            });
        }
        together.streams.extend(case.one_in(2).then(|| Stream {
            app: 1,
            ..Stream::healthy(SECOND..30 * SECOND)
        }));
    } else if case.one_in(2) {
        together.streams.push(Stream {
            paths: 1..1 + case.pick(&[2, 8, 12]),
            latency: case.pick(&[Latency::Fixed(500), Latency::Uniform(900)]),
            ..long_jobs(5_000, 2 * SECOND)
        });
        together.streams.push(Stream {
            paths: 20..21,
            ..long_jobs(case.pick(&[1, 30]), SECOND)
        });
    } else {
        together.streams.push(Stream {
            paths: 1..2 + case.below(5),
            ..long_jobs(40, SECOND)
        });
        together.streams.push(Stream {
            app: 1,
            batch: 30,
            interval: 5 * SECOND,
            latency: Latency::Fixed(200),
            ..Stream::healthy(2 * SECOND..30 * SECOND)
        });
    }
    compare_runs(case, &alone, &together, SECOND)
}

/// Lets two paths need three quarters of the slots. Their latencies vary, so that each sometimes seems
/// to be a quicker path, for which slots would be kept free.
pub fn check_varying_latency(case: &mut Case) -> Verdict {
    let mean = case.pick(&[1_200, 2 * SECOND, 10 * SECOND, 12 * SECOND]);
    let end = 60 * mean;
    let stream = Stream {
        paths: 0..2,
        interval: mean / 48,
        latency: Latency::Uniform(2 * mean),
        timeout: MINUTE,
        ..Stream::healthy(SECOND..end)
    };
    let mut workload = workload(1, vec![stream]);
    workload.duration = end;
    let tasks = case.run(&workload).remove(0);

    let start = |task: &TaskReport| task.requests.first().map_or(end, |first| first.start);
    let delay = tasks
        .iter()
        .map(|task| start(task) - task.due)
        .max()
        .unwrap();
    require!(delay <= 2 * mean, "a task waited for {delay} ms");
    Ok(())
}

/// Runs two waves of jobs beside a quick path, which needs none of their slots.
pub fn check_second_wave(case: &mut Case) -> Verdict {
    let jobs = long_jobs(110, 5 * SECOND + case.below(10 * SECOND));
    let alone = workload(1, vec![jobs]);
    let mut together = alone.clone();
    together.streams.push(Stream {
        app: case.below(2),
        paths: 1..2,
        ..Stream::healthy(SECOND..3 * MINUTE)
    });

    let mut last_start = |workload| {
        let tasks = case.run(workload).remove(0);
        let requests = tasks.iter().flat_map(|task| &task.requests);
        requests.map(|request| request.start).max().unwrap()
    };
    let delay = last_start(&together).abs_diff(last_start(&alone));
    require!(delay <= SECOND, "the last job was delayed by {delay} ms");
    Ok(())
}

/// Starts a long job on a path that has hung, and then quick tasks.
pub fn check_job_after_hang(case: &mut Case) -> Verdict {
    let is_recent = case.one_in(2);
    let start = case.below(10 * SECOND) + if is_recent { 15 * SECOND } else { MINUTE };
    let quick = Stream {
        batch: 50,
        ..Stream::healthy(start + SECOND..start + SECOND + 1)
    };
    let allowed = SECOND + if is_recent { 2 * quick.timeout } else { 0 };

    let nodes = case.pick(&[1, 3]);
    let alone = workload(nodes, vec![quick]);
    let mut together = alone.clone();
    together.streams.push(hanging_tasks(40 * nodes, SECOND));
    together.streams.push(long_jobs(1, start));
    compare_runs(case, &alone, &together, allowed)
}

/// Blocks an event loop while long jobs wait for their responses. They keep their connections, so
/// they must not fill the limit on those that the other tasks take turns on.
pub fn check_jobs_on_blocked_loop(case: &mut Case) -> Verdict {
    let latency = 200 + case.below(100);
    let blocking = Stream {
        interval: 1,
        latency: Latency::Fixed(latency),
        capacity: Some(Capacity::EventLoop),
        ..Stream::healthy(5 * SECOND..5 * SECOND + 4 * MINUTE / latency)
    };
    let jobs = Stream {
        app: case.below(2),
        paths: 1..2,
        latency: Latency::Fixed(4 * MINUTE),
        ..long_jobs(case.pick(&[10, 30]), SECOND)
    };
    let tasks = case.run(&workload(3, vec![blocking, jobs])).remove(0);

    let requests = tasks.iter().flat_map(|task| &task.requests);
    let successes = requests.filter(|request| request.succeeded && request.end > 2 * MINUTE);
    let percent = successes.count() as u64 * latency * 100 / MINUTE;
    require!(
        percent >= 50,
        "the receiver worked at {percent} % of its capacity in the last minute"
    );
    Ok(())
}

/// Starts long jobs, each on a path of its own, beside a path that needs a third of the slots.
pub fn check_long_jobs_on_many_paths(case: &mut Case) -> Verdict {
    let mut busy = Stream::healthy(SECOND..50 * SECOND);
    busy.interval = case.pick(&[35, 40]);
    busy.latency = Latency::Fixed(case.pick(&[700, 800]));

    let start = 10 * SECOND + case.below(10 * SECOND);
    let mut jobs = Stream::healthy(start..start + SECOND);
    jobs.app = case.below(2);
    jobs.batch = case.pick(&[70, 200]);
    jobs.paths = 1..1 + jobs.batch;
    jobs.latency = Latency::Fixed(2 * MINUTE);
    jobs.timeout = 3 * MINUTE;

    require_first_stream_on_time(case, vec![busy, jobs])
}

/// Lets one application after another start long jobs beside a quick path.
pub fn check_long_jobs_of_many_applications(case: &mut Case) -> Verdict {
    let mut quick = Stream::healthy(SECOND..50 * SECOND);
    quick.interval = case.pick(&[200, 3 * SECOND]);

    let mut streams = vec![quick];
    for app in 1..=case.pick(&[8, 12]) {
        let start = 5 * SECOND + app * 2 * SECOND + case.below(SECOND);
        let mut jobs = Stream::healthy(start..start + SECOND);
        jobs.app = app;
        jobs.paths = 1..2;
        jobs.batch = if app == 1 { 80 } else { case.pick(&[1, 20]) };
        jobs.latency = Latency::Fixed(2 * MINUTE);
        jobs.timeout = 3 * MINUTE;
        streams.push(jobs);
    }

    require_first_stream_on_time(case, streams)
}

/// Runs the streams on one node for a minute.
fn require_first_stream_on_time(case: &mut Case, streams: Vec<Stream>) -> Verdict {
    let workload = Workload {
        nodes: 1,
        streams,
        endpoint: None,
        duration: MINUTE,
    };
    let tasks = case.run(&workload).remove(0);

    let on_time = tasks.iter().filter(|task| {
        task.requests
            .first()
            .is_some_and(|first| first.start <= task.due + SECOND)
    });
    let late = tasks.len() - on_time.count();
    require!(late == 0, "{late} tasks of the quick path were late");
    Ok(())
}

/// A receiver of long jobs is back, but cannot say so until one of them ends.
pub fn check_long_jobs_after_outage(case: &mut Case) -> Verdict {
    let recovery = 80 * SECOND + case.below(20 * SECOND);
    let jobs = Stream {
        interval: 2 * SECOND,
        timeout: 5 * MINUTE,
        latency: Latency::Fixed(2 * MINUTE),
        fault: Some(Fault {
            failure: case.pick(&[Failure::Status(503), Failure::Unreachable]),
            affects: Affected::All,
            period: 0..recovery,
        }),
        ..Stream::healthy(SECOND..recovery + MINUTE)
    };
    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![jobs],
        endpoint: None,
        duration: recovery + 62 * SECOND,
    };
    let tasks = case.run(&workload).remove(0);

    let late = tasks
        .iter()
        .filter(|task| task.due > recovery + 20 * SECOND)
        .filter(|task| {
            task.requests
                .first()
                .is_none_or(|first| first.start > task.due + SECOND)
        })
        .count();
    require!(late == 0, "{late} new jobs were late after the recovery");
    Ok(())
}
