//! Definitions of schedules, checked before they go to the log; and what a change would do.

use serde_json::json;

use super::dto::ScheduleDto;
use super::id::candidate_ids;
use super::plan::Context;
use crate::api::base::hidden::unmask;
use crate::api::base::params::Params;
use crate::api::base::problem::{Answer, Problem};
use crate::api::request::Api;
use crate::api::request::write::{json, unasked};
use crate::calendar::{Plan, compare};
use crate::model::{Definition, Schedule, Span, Spec, Time, Version};

/// How far a dry run looks into the past and the future unless it is told.
const DRY_RUN: Span = Span::days(30);

impl Api {
    /// A definition that may be stored, and its plan. What is masked in it is what is known of the
    /// schedule that it changes.
    pub(super) fn defined(
        &self,
        dto: ScheduleDto,
        id: &str,
        known: Option<&Schedule>,
    ) -> Result<(Definition, Plan), Problem> {
        let known = known.and_then(|known| known.version());
        let (mut definition, plan, mut spec) = self.read_definition(dto, id, known)?;
        if let Some(known) = known.and_then(|v| Spec::decode(&v.definition.task).ok()) {
            unmask(&mut spec, &known);
            definition.task = spec.encode();
        }
        self.checked(id, definition, plan, spec)
    }

    /// The same of a schedule that is new, or was created in the same way before.
    pub(super) fn created(&self, dto: ScheduleDto, id: &str) -> Result<Definition, Problem> {
        let known = self.cluster()?.state().read(|state| state.schedule(id));
        let known = known.filter(|s| s.deleted.is_none());
        let known = known.as_ref().and_then(|known| known.version());
        let (definition, plan, spec) = self.read_definition(dto, id, known)?;
        Ok(self.checked(id, definition, plan, spec)?.0)
    }

    fn read_definition(
        &self,
        dto: ScheduleDto,
        id: &str,
        known: Option<&Version>,
    ) -> Result<(Definition, Plan, Spec), Problem> {
        if let Some(other) = &dto.id
            && !candidate_ids(other)?.contains(&id.into())
        {
            let reason =
                format!("`id` is {other:?}, but the path says {id:?}; an id cannot be changed");
            return Err(Problem::invalid(reason));
        }
        let level = self.cluster()?.state().read(|state| state.level());
        dto.into_definition(id, Context { known, level })
    }

    fn checked(
        &self,
        id: &str,
        mut definition: Definition,
        plan: Plan,
        spec: Spec,
    ) -> Result<(Definition, Plan), Problem> {
        self.check(&spec)?;
        self.defined_task(id, &mut definition, spec);
        let now = self.clock.wall();
        let plan = self.observable(plan, now)?;
        if plan.next_after(now).is_none() {
            let why = match plan.calendars() {
                None => "no occurrence lies in the future",
                Some(_) => "its calendars exclude all that lies in the future",
            };
            return Err(Problem::invalid(format!(
                "the schedule would never fire: {why}"
            )));
        }
        Ok((definition, plan))
    }

    /// Which occurrences would be others.
    pub(super) fn dry_run(&self, schedule: &Schedule, plan: &Plan, params: &Params) -> Answer {
        let old = schedule.version().ok_or_else(unasked)?;
        let now = self.clock.wall();
        let from = params
            .time("from")?
            .unwrap_or(Time(now.0.saturating_sub(DRY_RUN.0)));
        let to = params.time("to")?.unwrap_or(now.plus(DRY_RUN));
        let old = self.observed_plan(&schedule.id, &old.definition)?;
        let (past, future) = (from.min(now), to.max(now));
        let next: Vec<Time> = plan.after(now).take(10).collect();
        let local = next.iter().map(|at| plan.shown_with_weekday(*at));
        Ok(json(&json!({
            "past": compare(&old, plan, past, now.min(to)),
            "future": compare(&old, plan, now.max(from), future),
            "next_local": local.collect::<Vec<_>>(),
            "next": next,
            "notes": plan.notes(),
        })))
    }
}
