//! Checks that a paused application gets no deliveries.
//!
//! A node starts an attempt only after applying the entry that triggers it. If that entry follows a
//! pause in the log, the node has applied the pause too, so it must not deliver until the
//! application is resumed. This holds under any fault and any replication lag.

use super::model::Attempt;
use super::recorded_run::{Delivery, Op, RecordedRun};
use super::replay::ReplayedLog;
use super::{Findings, Verdict};

const NAME: &str = "pauses";

/// Returns whether the log pauses or resumes any application.
pub fn applies_to(replayed: &ReplayedLog) -> bool {
    !replayed.model.pauses.is_empty()
}

pub fn check(run: &RecordedRun, replayed: &ReplayedLog) -> Verdict {
    let mut findings = Findings::default();
    let mut delayed = 0;
    let resumes: Vec<&Op> = run.ops.iter().filter(|op| op.f == "resume").collect();
    for delivery in &run.sink {
        let attempt = replayed.model.attempt(&delivery.key, delivery.fence);
        let Some(attempt) = attempt else { continue };
        let Some(app_pauses) = replayed.model.pauses.get(&delivery.key.0) else {
            findings.checked += 1;
            continue;
        };
        // Find the last pause or resume before the trigger, and the first resume after it.
        let before = app_pauses.range(..attempt.index).next_back();
        if before.is_none_or(|(_, paused)| !paused) {
            findings.checked += 1;
            continue;
        }
        delayed += 1;
        let mut later = app_pauses.range(attempt.index..);
        let resumed = later.find(|(_, paused)| !**paused).map(|(at, _)| *at);
        let was_resumed = resumed.is_some_and(|at| resume_requested(&resumes, delivery, at));
        findings.check(was_resumed, || {
            format!(
                "{}/{}, attempt {} was triggered at index {}, after its application was paused, \
                 and delivered at {} us, before any resume was requested (index {resumed:?})",
                delivery.key.0, delivery.key.1, delivery.attempt, attempt.index, delivery.t_us
            )
        });
    }
    findings.note(format!("{delayed} deliveries were delayed by a pause"));
    if run.sink.is_empty() {
        findings.checked += 1;
    }
    findings.verdict(NAME)
}

/// Returns whether `attempt` may have been delayed because its application was paused, according to
/// the Raft log.
pub fn may_have_delayed(replayed: &ReplayedLog, app: &str, attempt: &Attempt) -> bool {
    let until = attempt.reported.map_or(u64::MAX, |(index, ..)| index);
    replayed.model.pauses.get(app).is_some_and(|app_pauses| {
        let before = app_pauses.range(..attempt.index).next_back();
        before.is_some_and(|(_, paused)| *paused)
            || app_pauses
                .range(attempt.index..until.max(attempt.index))
                .any(|(_, paused)| *paused)
    })
}

/// Returns whether, before `delivery` arrived, a client sent a request to resume the application
/// that may have been committed at or after log index `index`.
fn resume_requested(resumes: &[&Op], delivery: &Delivery, index: u64) -> bool {
    let is_candidate = |op: &&Op| {
        let decided = op.response["decided"].as_u64();
        op.app.as_ref() == Some(&delivery.key.0)
            && op.invoked_us <= delivery.t_us
            && !op.definitely_failed()
            && decided.is_none_or(|at| at >= index)
    };
    resumes.iter().any(is_candidate)
}

#[cfg(test)]
mod tests {
    use super::super::sample_run_builder::{RunBuilder, at, fence, outcome, submit};
    use super::NAME;
    use serde_json::{Value, json};

    /// Builds a test run with a task that is triggered while its application is paused, and is
    /// delivered at `delivered`.
    fn run(delivered: u64, resumed: Option<u64>) -> RunBuilder {
        let mut b = RunBuilder::valid();
        b.log("pause", 4_100, json!({ "app": "app" }));
        b.log("submit", 4_200, submit("p", &at(4_300), Value::Null));
        let trigger = json!({ "until": at(4_300), "max": 8_192 });
        b.log("trigger", 4_300, trigger);
        b.deliver("p", 1, fence(2, 1), 4_300, delivered, 200);
        if let Some(resumed) = resumed {
            let index = b.log("resume", resumed, json!({ "app": "app" }));
            let response = json!({ "status": 200, "decided": index });
            b.op("resume", "", json!({}), resumed - 5, "ok", response);
        }
        b.log("done", 4_900, outcome(6, fence(2, 1), delivered, 200));
        b
    }

    #[test]
    fn delivery_must_wait_for_resume() {
        run(4_510, Some(4_500)).passes(NAME);
        run(4_400, Some(4_500)).fails(NAME, "app/p, attempt 1 was triggered at index 28");
        run(4_400, None).fails(NAME, "before any resume was requested (index None)");
    }
}
