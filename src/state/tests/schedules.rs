//! Builders for schedule events, and a test planner that supports only fixed intervals.

use super::*;

/// Builds a schedule definition with an occurrence every `ms` milliseconds.
pub(crate) fn every(ms: u64) -> Definition {
    Definition {
        plan: ms.to_string().into(),
        task: spec().encode(),
        invoke: None,
        params: None,
        overlap: OverlapPolicy::Allow,
        queue_max: 100,
        catch_up: CatchUp::Once,
        misfire: Span(5_000),
        max_runs: None,
    }
}

/// Adds options, such as `"delete_when_finished":true`, to a definition from [`every`].
pub(crate) fn with_options(definition: Definition, options: &str) -> Definition {
    let plan = format!(r#"{{"period":{},{options}}}"#, definition.plan).into();
    Definition { plan, ..definition }
}

pub(crate) fn period_of(plan: &str) -> u64 {
    let plan: serde_json::Value = serde_json::from_str(plan).unwrap();
    plan.as_u64().or(plan["period"].as_u64()).unwrap()
}

pub(crate) fn stop(id: &str, delete: bool) -> StopSchedule {
    StopSchedule {
        id: id.into(),
        delete,
        if_version: None,
        reason: None,
        by: by(),
    }
}

pub(crate) fn put(id: &str, create: bool, definition: Definition) -> PutSchedule {
    PutSchedule {
        id: id.into(),
        create,
        if_version: None,
        definition,
        why: "created".into(),
        by: by(),
    }
}

pub(crate) fn pause(id: &str, paused: bool) -> PauseSchedule {
    PauseSchedule {
        id: id.into(),
        paused,
        reason: None,
        by: by(),
    }
}

pub(crate) fn run_now(id: &str, tag: &str, planned: &[u64]) -> RunSchedule {
    RunSchedule {
        id: id.into(),
        tag: tag.into(),
        planned: planned.iter().map(|at| Time(*at)).collect(),
        pace: Span(10),
        by: by(),
    }
}

/// Computes up to `max` of a schedule's next occurrences until the time `horizon`, as the leader
/// would propose them.
pub(crate) fn planned_range(
    input: &crate::state::PlannerInput,
    horizon: Time,
    max: usize,
) -> Stretch {
    let period = period_of(&input.plan);
    let horizon = input.until.map_or(horizon, |until| until.min(horizon));
    let horizon = horizon.max(input.watermark);
    let all = (input.after.0 / period + 1..).map(|n| Time(n * period));
    let within = all.clone().take_while(|at| *at <= horizon);
    let occurrences: Vec<_> = within.take(max).map(|at| (at, at)).collect();
    let complete = occurrences.len() < max;
    let until = match occurrences.last() {
        Some((last, _)) if !complete => *last,
        _ => horizon,
    };
    Stretch {
        id: input.id.clone(),
        born: input.created_index,
        version: input.version,
        after: input.watermark,
        until,
        next: all.clone().find(|at| *at > until),
        occurrences,
    }
}

pub(crate) fn fire(now: u64, stretches: Vec<Stretch>) -> FireSchedules {
    FireSchedules {
        now: Time(now),
        tz: "test".into(),
        stretches,
    }
}

impl Fixture {
    /// Computes and applies the occurrences of schedule `id`, as the leader would, until none are
    /// left to process at the current time.
    pub(super) fn plan(&mut self, id: &str) {
        for _ in 0..100 {
            let Some(input) = self.state.planner_input(id).unwrap() else {
                return;
            };
            let planned_range = planned_range(&input, Time(self.now), 4);
            if planned_range.occurrences.is_empty()
                && !input.has_startable
                && planned_range.until == input.watermark
            {
                return;
            }
            let outcome = self.apply(fire(self.now, vec![planned_range]));
            assert_eq!(outcome, counted(1, false));
        }
        panic!("planning {id} does not end");
    }

    pub(super) fn schedule(&self, id: &str) -> Schedule {
        (*self.state.schedule(id).unwrap().unwrap()).clone()
    }

    /// Returns the run history as `planned-time outcome` strings.
    pub(super) fn run_history(&self, id: &str) -> Vec<String> {
        let entries = self.schedule(id).fires.into_iter();
        entries
            .map(|f| format!("{} {:?}", f.planned.0, f.fate))
            .collect()
    }

    pub(super) fn open_runs(&self, id: &str) -> Vec<Task> {
        let running = self.schedule(id).running;
        let task = |run: &Running| self.state.task_by_seq(run.seq).unwrap().unwrap();
        running.iter().map(task).collect()
    }

    pub(super) fn deliver(&mut self, id: &str) {
        for task in self.open_runs(id) {
            self.apply(done(&task));
        }
    }
}
