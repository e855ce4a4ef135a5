//! The sequential specification for the linearizability checker: how each operation changes a task,
//! and what its response reveals.

use serde_json::Value;

use super::super::json_helpers::{duration_ms, timestamp_ms};
use super::super::model::{STAGES, transition};
use super::super::recorded_run::{Completion, Op};

/// How long before its due time a task may already be in the `triggered` stage. The leader triggers
/// tasks 250 ms early, and two clocks may each be off by an undetected 500 ms.
const MAX_TRIGGER_LEAD_US: u64 = 1_250_000;

/// A set of task stages: bit `i` stands for [`STAGES`]`[i]`. One further bit, above these, stands
/// for "the task does not exist".
type StageSet = u16;
const ABSENT: StageSet = 1 << STAGES.len();

fn stage_set(names: &[&str]) -> StageSet {
    let bit = |name: &&str| {
        STAGES
            .iter()
            .position(|stage| stage == name)
            .map_or(0, |n| 1 << n)
    };
    names.iter().map(bit).fold(0, |all, bit| all | bit)
}

pub fn stage_names(set: StageSet) -> Vec<&'static str> {
    let stages = STAGES.iter().enumerate();
    let mut names: Vec<_> = stages
        .filter(|(n, _)| set & (1 << n) != 0)
        .map(|(_, s)| *s)
        .collect();
    names.extend((set & ABSENT != 0).then_some("absent"));
    names
}

/// The states that a task may be in between two operations.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PossibleStates {
    pub stages: StageSet,
    /// The due time in milliseconds, and whether it is exact rather than a lower bound.
    pub due_ms: (u64, bool),
    /// Identifies the request body with which the task was created; equal bodies have equal
    /// numbers.
    pub content: usize,
    /// Lower bound of the log index of the task's last change.
    pub index: u64,
    /// Lower bound of the attempt number.
    attempt: u64,
}

impl PossibleStates {
    pub const NONEXISTENT: PossibleStates = PossibleStates {
        stages: ABSENT,
        due_ms: (0, false),
        content: 0,
        index: 0,
        attempt: 0,
    };

    fn exists(&self) -> bool {
        self.stages & ABSENT == 0
    }

    /// Adds the stages that the task can reach on its own, without any client operation, by
    /// `until_us`.
    fn advance_to(mut self, until_us: u64) -> PossibleStates {
        let mut open = stage_set(&["triggered", "running", "accepted", "retrying"]);
        if until_us.saturating_add(MAX_TRIGGER_LEAD_US) >= self.due_ms.0.saturating_mul(1_000) {
            open |= stage_set(&["scheduled"]);
        }
        if self.stages & open != 0 {
            self.stages |= stage_set(&[
                "triggered",
                "running",
                "accepted",
                "retrying",
                "done",
                "dead",
            ]);
        }
        self
    }

    /// Keeps only the stages that satisfy `keep`; `None` if none is left.
    fn retain_stages(mut self, keep: impl Fn(&str) -> bool) -> Option<PossibleStates> {
        let kept = stage_names(self.stages)
            .into_iter()
            .filter(|name| keep(name));
        self.stages = stage_set(&kept.collect::<Vec<_>>());
        (self.stages != 0).then_some(self)
    }

    /// Keeps only the task states that are consistent with an API response. Returns `None` if there
    /// are none.
    fn narrow_to(mut self, response: &Value) -> Option<PossibleStates> {
        if let Some(stage) = response["stage"].as_str() {
            self.stages &= stage_set(&[stage]);
        }
        if let Some(due) = timestamp_ms(&response["due_at"]) {
            let (known, exact) = self.due_ms;
            if (exact && due != known) || due < known {
                return None;
            }
            self.due_ms = (due, true);
        }
        for (known, name) in [(&mut self.index, "index"), (&mut self.attempt, "attempt")] {
            let observed = response[name].as_u64().unwrap_or(*known);
            if observed < *known {
                return None;
            }
            *known = observed;
        }
        (self.stages != 0).then_some(self)
    }
}

/// An operation on one task, as input to the search.
#[derive(Clone)]
pub struct Step<'a> {
    pub op: &'a Op,
    /// The part of the request that applies to this task.
    pub request: &'a Value,
    /// The kind of operation, called `f` as in Jepsen. Bulk operations and listings appear here as
    /// the equivalent operation on a single task.
    pub f: &'a str,
    pub response: &'a Value,
    pub end: Completion,
    pub ended_us: u64,
    pub content: usize,
}

impl Step<'_> {
    /// Returns the state after this step, or `None` if the step is impossible in `state`.
    pub fn apply(&self, state: &PossibleStates) -> Option<PossibleStates> {
        let state = state.clone().advance_to(self.ended_us);
        if self.end == Completion::Fail {
            return self.apply_rejected(state);
        }
        match self.f {
            "submit" => self.apply_submit(state),
            "read" => state.exists().then(|| state.narrow_to(self.response))?,
            _ if !state.exists() => None,
            "cancel" => self.apply_transition(state, "cancel"),
            "change" => self.apply_change(state),
            "run" => self.apply_run(state),
            _ => self.apply_complete(state),
        }
    }

    fn observe(&self, state: PossibleStates) -> Option<PossibleStates> {
        let state = state.advance_to(self.ended_us);
        match self.end {
            Completion::Ok => state.narrow_to(self.response),
            _ => Some(state),
        }
    }

    /// Applies a rejected operation. Only 404, 409 and 412 reveal anything about the task.
    fn apply_rejected(&self, state: PossibleStates) -> Option<PossibleStates> {
        let status = self.response["status"].as_u64().unwrap_or(0);
        let fenced = !self.request["fence"].is_null();
        match (status, self.f) {
            (404, _) => (!state.exists()).then_some(state),
            (409, "submit") => (state.exists() && state.content != self.content).then_some(state),
            // A cancel or change may also get 409 while the task is still `triggered`: its delivery
            // may have started before the log records that, and can then no longer be stopped.
            (409, "cancel" | "change") => state.retain_stages(|stage| {
                let to = transition(self.f, stage);
                stage != "absent" && (to == "-" || to.starts_with("withdraw"))
            }),
            (409, "run") => state.retain_stages(|stage| {
                let to = transition("run", stage);
                stage != "absent" && (to == "-" || to.starts_with("again"))
            }),
            (409, "complete") => {
                let verb = self.completion_verb();
                state.retain_stages(|stage| {
                    stage != "absent" && (fenced || transition(verb, stage) == "-")
                })
            }
            (412, _) => state.exists().then_some(state),
            _ => Some(state),
        }
    }

    fn apply_submit(&self, state: PossibleStates) -> Option<PossibleStates> {
        let created = self.response["status"].as_u64() == Some(201);
        if state.exists() {
            let known = !(created && self.end == Completion::Ok) && state.content == self.content;
            return match (self.end, known) {
                // The response to a duplicate submit carries that submit's own log index, which may
                // be later than the task's last change.
                (Completion::Ok, true) => {
                    let index = state.index;
                    let observed = self.observe(PossibleStates { index: 0, ..state })?;
                    Some(PossibleStates { index, ..observed })
                }
                (Completion::Ok, false) => None,
                // The task already exists, so this submit changes nothing, whatever its unknown
                // response was.
                _ => Some(state),
            };
        }
        if self.end == Completion::Ok && !created {
            return None;
        }
        self.observe(PossibleStates {
            stages: stage_set(&["scheduled"]),
            due_ms: self.requested_due(self.op.invoked_us / 1_000),
            content: self.content,
            ..state
        })
    }

    /// Returns the requested due time and whether it is exact. A delay gives only a lower bound,
    /// because it is relative to the leader's clock.
    fn requested_due(&self, now_ms: u64) -> (u64, bool) {
        match timestamp_ms(&self.request["due_at"]) {
            Some(due) => (due, true),
            None => {
                let delay = duration_ms(&self.request["delay"]).unwrap_or(0);
                (
                    (now_ms + delay).saturating_sub(MAX_TRIGGER_LEAD_US / 1_000),
                    false,
                )
            }
        }
    }

    /// Maps each stage that the task may be in to the stage that the operation `verb` leads to,
    /// according to the transition table.
    fn apply_transition(&self, state: PossibleStates, verb: &str) -> Option<PossibleStates> {
        let again = self.request["again"] == true;
        let mut to = 0;
        for stage in stage_names(state.stages) {
            to |= match transition(verb, stage).split_once(' ') {
                Some(("again", then)) if again => stage_set(&[then]),
                Some(("withdraw", then)) => stage_set(&[then]),
                Some(_) => 0,
                None => match transition(verb, stage) {
                    "same" => stage_set(&[stage]),
                    "retry" => stage_set(&["retrying", "dead"]),
                    then => stage_set(&[then]),
                },
            };
        }
        let state = PossibleStates {
            stages: to,
            ..state
        };
        (to != 0).then(|| self.observe(state))?
    }

    fn apply_change(&self, mut state: PossibleStates) -> Option<PossibleStates> {
        let request = &self.request;
        let before = state.clone();
        if !request["due_at"].is_null() || !request["delay"].is_null() {
            state.due_ms = self.requested_due(self.op.invoked_us / 1_000);
        }
        // Use the old due time to decide which stages the task could be in when it was changed. The
        // new due time applies only afterwards.
        let stages = before
            .retain_stages(|stage| transition("change", stage) != "-" && stage != "absent")?;
        state.stages = stages.stages;
        self.apply_transition(state, "change")
    }

    fn apply_run(&self, mut state: PossibleStates) -> Option<PossibleStates> {
        // Running a finished task again resets its due time.
        if state.stages & stage_set(&["done", "dead", "cancelled"]) != 0 {
            state.due_ms = (0, false);
        }
        // Do not compare the state with the response: with `wait`, the response shows the task as
        // it was later, not right after this operation.
        self.apply_transition(state, "run")
    }

    fn apply_complete(&self, state: PossibleStates) -> Option<PossibleStates> {
        self.apply_transition(state, self.completion_verb())
    }

    fn completion_verb(&self) -> &'static str {
        if self.request["ok"] == false {
            "complete failed"
        } else {
            "complete ok"
        }
    }
}
