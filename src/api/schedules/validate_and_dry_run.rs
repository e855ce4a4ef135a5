//! Validates schedule definitions before they are proposed, and computes dry runs of a change.

use serde::{Deserialize, Serialize};

use super::definition_request::ScheduleDto;
use super::resolve_id::candidate_ids;
use super::timing_rules_conversion::PlanContext;
use crate::api::request::Api;
use crate::api::request::propose_events::{json, unexpected_outcome};
use crate::api::wire_format::error_response::{ApiResult, Problem};
use crate::api::wire_format::secret_headers_on_update::unmask;
use crate::api::wire_format::url_params::Params;
use crate::calendar::{Difference, Plan, compare};
use crate::model::{Definition, Schedule, Span, Spec, Time, Version};

/// By default, a dry run of a schedule change compares the old and new occurrences this far into
/// the past and into the future.
const DRY_RUN_RANGE: Span = Span::days(30);

/// How a change to a schedule would affect its occurrences.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScheduleDryRun {
    pub future: DifferenceView,
    pub next: Vec<Time>,
    pub next_local: Vec<String>,
    pub notes: Vec<String>,
    pub past: DifferenceView,
}

/// The occurrences that differ between a schedule's current and proposed timing rules; see
/// [`Difference`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DifferenceView {
    pub from: Time,
    pub only_new: Vec<Time>,
    pub only_new_count: u64,
    pub only_old: Vec<Time>,
    pub only_old_count: u64,
    pub same: u64,
    pub until: Time,
}

impl From<Difference> for DifferenceView {
    fn from(value: Difference) -> DifferenceView {
        DifferenceView {
            from: value.from,
            only_new: value.only_new,
            only_new_count: value.only_new_count,
            only_old: value.only_old,
            only_old_count: value.only_old_count,
            same: value.same,
            until: value.until,
        }
    }
}

impl Api {
    /// Validates a definition and returns it with its parsed timing rules. Secrets masked as `***`
    /// are restored from the schedule being updated.
    pub(super) fn validate_update(
        &self,
        dto: ScheduleDto,
        id: &str,
        current: Option<&Schedule>,
    ) -> Result<(Definition, Plan), Problem> {
        let current = current.and_then(|current| current.version());
        let (mut definition, plan, mut spec) = self.read_definition(dto, id, current)?;
        if let Some(current) = current.and_then(|v| Spec::decode(&v.definition.task).ok()) {
            unmask(&mut spec, &current);
            definition.task = spec.encode();
        }
        self.validate_definition(id, definition, plan, spec)
    }

    /// Validates the definition of a new schedule, or of a repeated create request.
    pub(super) fn validate_create(
        &self,
        dto: ScheduleDto,
        id: &str,
    ) -> Result<Definition, Problem> {
        let current = self.cluster()?.state().read(|state| state.schedule(id));
        let current = current.filter(|s| s.deleted.is_none());
        let current = current.as_ref().and_then(|current| current.version());
        let (definition, plan, spec) = self.read_definition(dto, id, current)?;
        Ok(self.validate_definition(id, definition, plan, spec)?.0)
    }

    fn read_definition(
        &self,
        dto: ScheduleDto,
        id: &str,
        current: Option<&Version>,
    ) -> Result<(Definition, Plan, Spec), Problem> {
        if let Some(other) = &dto.id
            && !candidate_ids(other)?.contains(&id.into())
        {
            let reason = format!(
                "`id` is {other:?} but the path has {id:?}; a schedule's ID cannot be changed"
            );
            return Err(Problem::invalid(reason));
        }
        let level = self.cluster()?.state().read(|state| state.level());
        dto.into_definition(id, PlanContext { current, level })
    }

    fn validate_definition(
        &self,
        id: &str,
        mut definition: Definition,
        plan: Plan,
        spec: Spec,
    ) -> Result<(Definition, Plan), Problem> {
        self.validate_spec(&spec)?;
        self.set_definition_task(id, &mut definition, spec);
        let now = self.clock.wall();
        let plan = self.validate_calendars(plan, now)?;
        if plan.next_after(now).is_none() {
            let reason = match plan.calendars() {
                None => "it has no future occurrences",
                Some(_) => "its calendars exclude all future occurrences",
            };
            return Err(Problem::invalid(format!(
                "the schedule would never run: {reason}"
            )));
        }
        Ok((definition, plan))
    }

    /// Responds with the occurrences that would differ if the schedule used the timing rules
    /// `plan`.
    pub(super) fn dry_run(&self, schedule: &Schedule, plan: &Plan, params: &Params) -> ApiResult {
        let old = schedule.version().ok_or_else(unexpected_outcome)?;
        let now = self.clock.wall();
        let from = params
            .time("from")?
            .unwrap_or(Time(now.0.saturating_sub(DRY_RUN_RANGE.0)));
        let to = params.time("to")?.unwrap_or(now.plus(DRY_RUN_RANGE));
        let old = self.plan_with_calendars(&schedule.id, &old.definition)?;
        let (past, future) = (from.min(now), to.max(now));
        let next: Vec<Time> = plan.after(now).take(10).collect();
        let local = next.iter().map(|at| plan.shown_with_weekday(*at));
        Ok(json(&ScheduleDryRun {
            past: compare(&old, plan, past, now.min(to)).into(),
            future: compare(&old, plan, now.max(from), future).into(),
            next_local: local.collect(),
            next,
            notes: plan.notes(),
        }))
    }
}
