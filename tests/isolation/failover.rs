//! Tasks that move to a node which knows nothing about their receiver.

use horolog::model::Stage;

use crate::case::{Case, Verdict, require};
use crate::workload::*;

/// Moves the last retries that wait for the end of an outage, twice.
pub fn check_inherited_last_retries(case: &mut Case) -> Verdict {
    let recovery = 4 * MINUTE;
    let mut stream = Stream::healthy(SECOND..2 * SECOND);
    stream.batch = case.pick(&[100, 150]);
    stream.attempts = 2;
    stream.fault = Some(Fault {
        failure: case.pick(&[
            Failure::Status(500),
            Failure::Status(503),
            Failure::Reset,
            Failure::Unreachable,
        ]),
        affects: Affected::All,
        period: 0..recovery,
    });
    if stream.failure() == Some(Failure::Unreachable) {
        stream.paths = 0..case.pick(&[1, 20, 100]);
    }

    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![stream],
        endpoint: None,
        duration: recovery + 20 * SECOND,
    };
    let failovers = [2 * MINUTE + case.below(30 * SECOND), 3 * MINUTE];
    let tasks = case.run_with_failovers(&workload, &failovers).remove(0);

    let killed = tasks
        .iter()
        .filter(|task| task.stage == Stage::Dead)
        .filter_map(|task| task.requests.last())
        .filter(|request| request.start >= failovers[0])
        .count();
    require!(killed <= 20, "{killed} tasks died after the failovers");

    let waiting = tasks
        .iter()
        .filter(|task| !matches!(task.stage, Stage::Done | Stage::Dead))
        .count();
    require!(waiting == 0, "{waiting} tasks still wait after the outage");
    Ok(())
}

/// Returns tasks with two attempts whose receiver refuses connections until `recovery`.
fn refused_until(recovery: u64) -> Stream {
    Stream {
        batch: 100,
        attempts: 2,
        fault: Some(Fault {
            failure: Failure::Unreachable,
            affects: Affected::All,
            period: 0..recovery,
        }),
        ..Stream::healthy(SECOND..2 * SECOND)
    }
}

/// After the recovery, no probe ends for minutes, because each is a long job.
pub fn check_inherited_long_jobs(case: &mut Case) -> Verdict {
    let recovery = 90 * SECOND + case.below(30 * SECOND);
    let jobs = Stream {
        paths: 0..case.pick(&[1, 4]),
        batch: case.pick(&[25, 30]),
        timeout: 5 * MINUTE,
        latency: Latency::Fixed(2 * MINUTE),
        ..refused_until(recovery)
    };
    let paths = jobs.path_count() as usize;
    let workload = Workload {
        nodes: 1,
        streams: vec![jobs],
        endpoint: None,
        duration: recovery + 35 * SECOND,
    };
    let tasks = case.run_with_failovers(&workload, &[MINUTE]).remove(0);

    let spared = Vec::from_iter(tasks.iter().filter(|task| task.stage != Stage::Dead));
    let requests = spared.iter().flat_map(|task| &task.requests);
    let starts = Vec::from_iter(
        requests
            .map(|request| request.start)
            .filter(|start| *start >= recovery),
    );
    let waiting = spared.len() - starts.len();
    require!(waiting == 0, "{waiting} jobs still wait after the outage");

    let first = starts.iter().min().ok_or("no job survived the outage")?;
    let prompt = starts
        .iter()
        .filter(|start| **start <= first + SECOND)
        .count();
    require!(
        prompt >= paths.min(2),
        "other paths waited for the first job"
    );
    Ok(())
}

/// Tasks with attempts to spare keep showing the new node that the receiver is still down.
pub fn check_cheaper_probes(case: &mut Case) -> Verdict {
    let failover = MINUTE + case.below(30 * SECOND);
    let killed = count_killed_beside_others(case, failover, failover + SECOND);
    require!(
        (1..=3).contains(&killed),
        "{killed} tasks died after the failover"
    );
    Ok(())
}

/// Such tasks move together with the last retries, which are older.
pub fn check_inherited_cheaper_probes(case: &mut Case) -> Verdict {
    let failover = MINUTE + case.below(30 * SECOND);
    let killed = count_killed_beside_others(case, failover, 5 * SECOND);
    require!(killed == 0, "{killed} tasks died after the failover");
    Ok(())
}

/// Returns how many last retries are spent after the failover, if tasks with many attempts begin at `others_from`.
fn count_killed_beside_others(case: &mut Case, failover: u64, others_from: u64) -> usize {
    let end = failover + 40 * SECOND;
    let inherited = Stream {
        paths: 0..case.pick(&[1, 20]),
        ..refused_until(u64::MAX)
    };
    let others = Stream {
        period: others_from..end,
        interval: 700,
        batch: 1,
        attempts: 10,
        ..inherited.clone()
    };
    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![inherited, others],
        endpoint: None,
        duration: end,
    };
    let tasks = case.run_with_failovers(&workload, &[failover]).remove(0);

    let last_retries = tasks.iter().filter_map(|task| task.requests.last());
    last_retries
        .filter(|request| request.start >= failover)
        .count()
}

/// The receiver accepts connections again, but its requests hang, which looks just like long jobs.
pub fn check_hang_after_failover(case: &mut Case) -> Verdict {
    let hangs_from = 65 * SECOND + case.below(20 * SECOND);
    let stream = Stream {
        timeout: case.pick(&[30 * SECOND, MINUTE]),
        latency: Latency::Fixed(5 * MINUTE),
        ..refused_until(hangs_from)
    };
    let workload = Workload {
        nodes: case.pick(&[1, 3]),
        streams: vec![stream],
        endpoint: None,
        duration: hangs_from + 35 * SECOND,
    };
    let tasks = case.run_with_failovers(&workload, &[MINUTE]).remove(0);

    let requests = tasks.iter().flat_map(|task| &task.requests);
    let spent = requests
        .filter(|request| request.start >= hangs_from)
        .count();
    require!((1..=30).contains(&spent), "{spent} last retries hung");
    Ok(())
}
