//! Validates schedule definitions before they are proposed, and computes dry runs of a change.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::id::candidate_ids;
use super::plan::{PlanContext, resume};
use super::request::ScheduleDto;
use super::view::{FieldChange, changed_fields};
use crate::api::request::ApiState;
use crate::api::request::propose::{json, unexpected_outcome};
use crate::api::types::params::Params;
use crate::api::types::problem::{ApiResult, Problem};
use crate::api::types::secret_headers::unmask;
use crate::calendar::{Difference, Effect, Plan, compare, preview};
use crate::model::limits::CATCH_UP_FROM_MAX;
use crate::model::{Definition, Schedule, Span, Spec, Time, Version};

/// By default, a dry run of a schedule change compares the old and new occurrences this far into
/// the past and into the future.
const DRY_RUN_RANGE: Span = Span::days(30);

/// The number of upcoming runs that a dry run lists.
const NEXT_RUNS: usize = 10;

/// A dry run names the occurrences that daylight saving time skips within this time.
const DST_HORIZON: Span = Span::days(366);

/// Why a definition whose occurrences are all in the past is rejected.
pub const NO_FUTURE_OCCURRENCES: &str = "it has no future occurrences";

/// How a change to a schedule would affect its occurrences.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScheduleDryRun {
    pub future: DryRunDifference,
    pub next: Vec<Time>,
    pub next_local: Vec<String>,
    pub notes: Vec<String>,
    pub past: DryRunDifference,
    /// The new timing rules in English. Older servers do not say.
    pub timing: Option<String>,
    /// Whether the change would create a new version. Older servers do not say.
    pub differs: Option<bool>,
    /// The fields that would change, each as `[old, new]`. Changes of masked values are not listed.
    #[serde(default)]
    pub changed: BTreeMap<String, FieldChange>,
}

/// The occurrences that differ between a schedule's current and proposed timing rules; see
/// [`Difference`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DryRunDifference {
    pub from: Time,
    pub only_new: Vec<Time>,
    pub only_new_count: u64,
    pub only_old: Vec<Time>,
    pub only_old_count: u64,
    pub same: u64,
    pub until: Time,
}

impl From<Difference> for DryRunDifference {
    fn from(value: Difference) -> DryRunDifference {
        DryRunDifference {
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

/// Returns the notes on a plan, and one for the next occurrence at a specific hour that a gap skips.
fn notes(plan: &Plan, now: Time) -> Vec<String> {
    let jumps = preview(plan, now, DST_HORIZON).into_iter();
    let mut skipped = jumps.filter(|jump| jump.effect == Effect::Skipped);
    let skipped = skipped.find_map(|jump| jump.times.into_iter().next());
    let note = skipped.map(|time| {
        format!(
            "{time} does not run, because the clocks skip it; `dst.gap`: after would run it late"
        )
    });
    plan.notes_at(now).into_iter().chain(note).collect()
}

impl ApiState {
    /// Validates a definition and returns it with its parsed timing rules. Secrets masked as `***`
    /// are restored from the schedule being updated.
    pub(super) fn validate_update(
        &self,
        dto: ScheduleDto,
        id: &str,
        current: Option<&Schedule>,
    ) -> Result<(Definition, Plan), Problem> {
        if dto.paused.is_some() || dto.catch_up_from.is_some() {
            return Err(Problem::invalid(
                "`paused` and `catch_up_from` apply only to a new schedule; use pause, resume or backfill",
            ));
        }
        let current = current.and_then(|current| current.version());
        let (mut definition, plan, mut spec) = self.read_definition(dto, id, current)?;
        if let Some(current) = current.and_then(|v| Spec::decode(&v.definition.task).ok()) {
            unmask(&mut spec, &current);
            definition.task = spec.encode();
        }
        self.validate_definition(current, definition, plan, spec, self.clock.wall())
    }

    /// Validates the definition of a new schedule, or of a repeated create request. Also returns the
    /// time after which its occurrences begin, if that is in the past.
    pub(super) fn validate_create(
        &self,
        dto: ScheduleDto,
        id: &str,
    ) -> Result<(Definition, Option<Time>), Problem> {
        let now = self.clock.wall();
        let after = backdated_start(&dto, now)?;
        let current = self.cluster()?.read(|state| state.schedule(id))?;
        let current = current.filter(|s| s.deleted.is_none());
        let current = current.as_ref().and_then(|current| current.version());
        let (definition, plan, spec) = self.read_definition(dto, id, current)?;
        let (definition, _) =
            self.validate_definition(current, definition, plan, spec, after.unwrap_or(now))?;
        Ok((definition, after))
    }

    /// Responds to the dry run of creating a schedule.
    pub(super) fn creation_dry_run(
        &self,
        id: &str,
        definition: &Definition,
        exists: bool,
        note: Option<String>,
    ) -> ApiResult {
        let plan = self.plan_with_calendars(id, definition)?;
        let plan = plan.resuming_after(self.clock.wall());
        let next = next_runs(&plan, self.clock.wall());
        let notes = Vec::from_iter(note.into_iter().chain(notes(&plan, self.clock.wall())));
        let local: Vec<String> = next.iter().map(|at| plan.shown_with_weekday(*at)).collect();
        Ok(json(&serde_json::json!({
            "exists": exists, "next": next, "next_local": local, "notes": notes, "timing": plan.in_words(),
        })))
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
        current: Option<&Version>,
        mut definition: Definition,
        plan: Plan,
        spec: Spec,
        after: Time,
    ) -> Result<(Definition, Plan), Problem> {
        self.validate_spec(&spec)?;
        self.set_definition_task(current, &mut definition, spec);
        let plan = self.validate_calendars(plan.resuming_after(after), self.clock.wall())?;
        // A schedule that has ended can still be sent again, or get another target.
        if current.is_none_or(|current| current.definition.plan != definition.plan) {
            check_runs_after(&plan, after)?;
        }
        Ok((definition, plan))
    }

    /// Responds with the occurrences that would differ if the schedule had `definition`, whose
    /// timing rules are `plan`.
    pub(super) fn dry_run(
        &self,
        schedule: &Schedule,
        definition: &Definition,
        plan: &Plan,
        params: &Params,
    ) -> ApiResult {
        let old = schedule.version().ok_or_else(unexpected_outcome)?;
        let differs = Some(old.digest != definition.digest());
        let changed = changed_fields(&schedule.id, old, definition)?;
        let now = self.clock.wall();
        let from = params
            .time("from")?
            .unwrap_or(Time(now.0.saturating_sub(DRY_RUN_RANGE.0)));
        let to = params.time("to")?.unwrap_or(now.plus(DRY_RUN_RANGE));
        let old = self.plan_with_calendars(&schedule.id, &old.definition)?;
        let old = resume(old, schedule, now);
        let plan = &resume(plan.clone(), schedule, now);
        let past = from.min(now);
        let future = to.max(now);
        let next = next_runs(plan, now);
        let local = next.iter().map(|at| plan.shown_with_weekday(*at));
        Ok(json(&ScheduleDryRun {
            past: compare(&old, plan, past, now.min(to)).into(),
            future: compare(&old, plan, now.max(from), future).into(),
            next_local: local.collect(),
            next,
            notes: notes(plan, now),
            timing: Some(plan.in_words()),
            differs,
            changed,
        }))
    }
}

/// Returns the first runs of a plan, on the days to which its calendars move them.
fn next_runs(plan: &Plan, now: Time) -> Vec<Time> {
    let planned = plan.after(now).take(NEXT_RUNS);
    planned.map(|at| plan.moved(at).unwrap_or(at)).collect()
}

/// Validates the body of `POST /v1/schedules` as far as that is possible without a cluster, and
/// returns its timing rules.
#[cfg(feature = "sql")]
pub fn check_new_schedule(body: &[u8], now: Time) -> Result<Plan, Problem> {
    let dto: ScheduleDto = crate::api::types::body::parse(body)?;
    let id = crate::model::schedule_id(dto.id.as_deref().unwrap_or_default())?;
    let after = backdated_start(&dto, now)?.unwrap_or(now);
    let context = PlanContext {
        current: None,
        level: crate::model::Level::NEWEST,
    };
    let (_, plan, spec) = dto.into_definition(&id, context)?;
    spec.check()?;
    let plan = plan.resuming_after(after);
    check_runs_after(&plan, after)?;
    Ok(plan)
}

/// Converts the inclusive `catch_up_from` into the exclusive start of the first version.
fn backdated_start(dto: &ScheduleDto, now: Time) -> Result<Option<Time>, Problem> {
    match dto.catch_up_from {
        Some(_) if dto.paused == Some(true) => Err(Problem::invalid(
            "`catch_up_from` has no effect on a paused schedule; set only one of them",
        )),

        Some(from) if now.since(from) > CATCH_UP_FROM_MAX => Err(Problem::invalid(format!(
            "`catch_up_from` is more than {CATCH_UP_FROM_MAX} ago; use a backfill instead"
        ))),
        from => Ok(from.map(|from| Time(from.0.saturating_sub(1)).min(now))),
    }
}

fn check_runs_after(plan: &Plan, after: Time) -> Result<(), Problem> {
    if plan.next_after(after).is_some() {
        return Ok(());
    }
    let reason = match plan.calendars() {
        None => NO_FUTURE_OCCURRENCES,
        Some(_) => "its calendars exclude all future occurrences",
    };
    Err(Problem::invalid(format!(
        "the schedule would never run: {reason}"
    )))
}
