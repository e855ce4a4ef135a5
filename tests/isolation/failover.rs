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
