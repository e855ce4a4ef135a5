//! The JSON representation of a schedule in responses. User-supplied JSON is returned verbatim,
//! because `serde_json::Value` cannot represent all of it.

use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::value::{RawValue, to_raw_value};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use super::calendars::set::CalendarSet;
use super::id::separator_note;
use super::plan::implicit_day_rule;
use super::request::{CatchUpDto, ScheduleDto};
use super::upcoming::Upcoming;
use crate::api::types::lenient::{
    FieldReader, OpenEnum, RawFields, deserialize_fields, parse_lenient,
};
use crate::api::types::problem::{Kind, Problem};
use crate::api::types::retry::RetryDto;
use crate::api::types::submission::TemplateDto;
use crate::api::types::target::{HttpDto, TargetDto};
use crate::api::types::task_view;
use crate::calendar::{CalendarRules, Plan, PlanSpec};
use crate::model::{
    Body, By, Fate, OverlapPolicy, Placement, Schedule, SchedulePause, Span, Spec, Target, Time,
    Version,
};

/// A schedule's definition in a response. A client can send it back unchanged in an update. The
/// values of secret headers are masked.
#[derive(Clone, Debug, Serialize)]
pub struct DefinitionView {
    /// The timing fields, such as `crons` and `zone`, and the description, which is stored with them.
    #[serde(flatten)]
    pub plan: RawFields,
    pub id: Arc<str>,
    pub version: u32,
    pub overlap: OpenEnum<OverlapPolicy>,
    pub queue_max: u32,
    pub catch_up: OpenEnum<CatchUpDto>,
    pub misfire: Span,
    pub target: ScheduleTargetView,
    pub params: Option<Box<RawValue>>,
    pub labels: BTreeMap<String, String>,
    pub retry: RetryDto,
    pub accept_timeout: Option<Span>,
    pub placement: Option<Placement>,
    pub on_success: Option<Box<TemplateDto>>,
    pub on_failure: Option<Box<TemplateDto>>,
}

deserialize_fields!(DefinitionView {
    id: field,
    version: field,
    overlap: field,
    queue_max: field,
    catch_up: field,
    misfire: field,
    target: field,
    params: field,
    labels: field,
    retry: lenient,
    accept_timeout: field,
    placement: lenient,
    on_success: lenient,
    on_failure: lenient,
    plan: flatten,
});

impl DefinitionView {
    /// Parses the schedule's timing fields, such as `crons` and `zone`. Fields that this release
    /// does not understand are ignored.
    pub fn plan_spec(&self) -> PlanSpec {
        let spec = to_raw_value(&self.plan).and_then(parse_lenient);
        spec.unwrap_or_default()
    }

    pub fn fixed_delay(&self) -> Option<Span> {
        serde_json::from_str(self.plan.get("fixed_delay")?.get()).ok()
    }

    /// Describes the timing rules in English, if this release can parse them.
    pub fn timing_in_words(&self) -> Option<String> {
        let plan = Plan::from_text(&self.id, &serde_json::to_string(&self.plan).ok()?);
        Some(plan.ok()?.in_words())
    }

    pub fn description(&self) -> Option<String> {
        serde_json::from_str(self.plan.get("description")?.get()).ok()
    }

    /// Returns the named calendars (such as holidays) that the schedule uses.
    pub fn calendars(&self) -> Option<CalendarRules> {
        parse_lenient(self.plan.get("calendars")?.clone()).ok()
    }
}

/// Documents this response type with the OpenAPI schema of the schedule request type, but allows
/// additional fields.
impl PartialSchema for DefinitionView {
    fn schema() -> RefOr<Schema> {
        let mut schema = ScheduleDto::schema();
        if let RefOr::T(Schema::Object(fields)) = &mut schema {
            fields.additional_properties = None;
            fields
                .properties
                .retain(|name, _| name != "paused" && name != "catch_up_from");
        }
        schema
    }
}

impl ToSchema for DefinitionView {
    fn name() -> Cow<'static, str> {
        "ScheduleDefinition".into()
    }

    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        ScheduleDto::schemas(schemas);
    }
}

#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum ScheduleTargetView {
    Http {
        http: HttpDto,
    },
    Remote {
        invoke: Arc<str>,
        url: String,
        headers: BTreeMap<String, String>,
        timeout: Span,
    },
    Handler {
        invoke: String,
        timeout: Span,
    },
    Queue(Box<TargetDto>),
}

impl ScheduleTargetView {
    fn read(mut fields: FieldReader) -> serde_json::Result<ScheduleTargetView> {
        Ok(if fields.contains("http") {
            ScheduleTargetView::Http {
                http: fields.lenient("http")?,
            }
        } else if fields.contains("queue") || !fields.contains("invoke") {
            // This branch also handles a target type that this release does not know, which is
            // parsed as a `TargetDto` with no queue set.
            ScheduleTargetView::Queue(fields.flatten_lenient("target")?)
        } else if fields.contains("url") {
            ScheduleTargetView::Remote {
                invoke: fields.field("invoke")?,
                url: fields.field("url")?,
                headers: fields.or_default("headers")?,
                timeout: fields.field("timeout")?,
            }
        } else {
            ScheduleTargetView::Handler {
                invoke: fields.field("invoke")?,
                timeout: fields.field("timeout")?,
            }
        })
    }
}

impl<'de> Deserialize<'de> for ScheduleTargetView {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<ScheduleTargetView, D::Error> {
        ScheduleTargetView::read(FieldReader::deserialize(from)?).map_err(de::Error::custom)
    }
}

/// A schedule's definition and current status.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Schedule)]
pub struct ScheduleView {
    #[serde(flatten)]
    pub definition: DefinitionView,
    /// `active`, `paused`, `finished` or `deleted`.
    pub state: Cow<'static, str>,
    pub paused: Option<PauseView>,
    pub deleted: Option<DeletedView>,
    /// The next run. It is null while the schedule is paused and, with `fixed_delay`, while a run is
    /// unfinished.
    pub next: Option<Time>,
    /// The next occurrence in the schedule's time zone, with the weekday.
    pub next_local: Option<String>,
    /// Notes on how the schedule's cron expressions were interpreted, in cases where other cron
    /// implementations would differ.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// If the schedule cannot run because its timing rules cannot be parsed, the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The schedule has been processed up to this time: every earlier occurrence has a recorded
    /// outcome.
    pub watermark: Time,
    /// The number of unfinished runs.
    pub running: usize,
    /// The number of runs that wait for an earlier run to finish.
    pub queued: usize,
    /// The number of occurrences so far, by outcome.
    pub totals: BTreeMap<String, u64>,
    pub created_at: Time,
    pub changed_at: Time,
    #[schema(value_type = String)]
    pub changed_by: By,
    /// Log index of the last change.
    pub index: u64,
}

deserialize_fields!(ScheduleView {
    state: field,
    paused: field,
    deleted: field,
    next: field,
    next_local: field,
    notes: or_default,
    problem: field,
    watermark: field,
    running: field,
    queued: field,
    totals: field,
    created_at: field,
    changed_at: field,
    changed_by: field,
    index: field,
    definition: flatten,
});

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = SchedulePause)]
pub struct PauseView {
    pub since: Time,
    #[schema(value_type = Option<String>)]
    pub reason: Option<Arc<str>>,
    #[schema(value_type = String)]
    pub by: By,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ScheduleDeletion)]
pub struct DeletedView {
    pub at: Time,
    #[schema(value_type = String)]
    pub by: By,
}

impl From<&SchedulePause> for PauseView {
    fn from(pause: &SchedulePause) -> PauseView {
        PauseView {
            since: pause.since,
            reason: pause.reason.clone(),
            by: pause.by.clone(),
        }
    }
}

fn decode_error(id: &str, error: impl std::fmt::Display) -> Problem {
    Problem::new(Kind::Fault, format!("cannot decode schedule {id}: {error}"))
}

/// Builds the view of a version's definition.
///
/// # Errors
/// An internal error if the stored definition cannot be decoded.
pub fn definition_view(id: &Arc<str>, version: &Version) -> Result<DefinitionView, Problem> {
    let definition = &version.definition;
    let mut plan: RawFields =
        serde_json::from_str(&definition.plan).map_err(|e| decode_error(id, e))?;
    if let Some(rule) = implicit_day_rule(id, &definition.plan) {
        plan.insert(
            "day_rule".into(),
            task_view::raw_json(format!("\"{rule}\""))?,
        );
    }
    let spec = Spec::decode(&definition.task).map_err(|e| decode_error(id, e))?;
    let retry = task_view::retry_dto(&spec.retry());
    let timeout = spec.timeout();
    let (on_success, on_failure) = task_view::follow_up_dtos(spec.next)?;
    let target = match (spec.target, &definition.invoke) {
        (Target::Handler(handled), _) => ScheduleTargetView::Handler {
            invoke: handled.invoke,
            timeout,
        },
        (Target::Queue(work), _) => {
            let mut target = task_view::target_dto(Target::Queue(work))?;
            // If the queue payload is just a copy of `params`, leave it out of the response. A
            // client that edits `params` and sends the definition back then gets an updated payload
            // too.
            let params = definition.params.as_deref();
            target.payload = target
                .payload
                .filter(|payload| Some(payload.get()) != params);
            target.params = None;
            ScheduleTargetView::Queue(Box::new(target))
        }
        (Target::Http(mut http), None) => {
            // If the HTTP body was generated from `params`, leave it out of the response. A client
            // that edits `params` and sends the definition back then gets an updated body too.
            let params = definition.params.as_deref();
            if matches!(&http.body, Body::Json(body) if Some(&**body) == params) {
                http.body = Body::Empty;
            }
            let http = task_view::http_dto(http)?;
            ScheduleTargetView::Http { http }
        }
        (Target::Http(http), Some(invoke)) => {
            let http = task_view::http_dto(http)?;
            ScheduleTargetView::Remote {
                invoke: invoke.clone(),
                url: http.url,
                headers: http.headers,
                timeout,
            }
        }
    };
    let params = definition.params.as_ref();
    Ok(DefinitionView {
        plan,
        id: id.clone(),
        version: version.number,
        overlap: definition.overlap.into(),
        queue_max: definition.queue_max,
        catch_up: CatchUpDto::from(definition.catch_up).into(),
        misfire: definition.misfire,
        target,
        params: params
            .map(|text| task_view::raw_json(text.to_string()))
            .transpose()?,
        labels: spec.labels,
        retry,
        accept_timeout: spec.accept_timeout,
        placement: spec.placement,
        on_success,
        on_failure,
    })
}

/// The old and new value of a field.
pub type FieldChange = [Option<Box<RawValue>>; 2];

/// The versions of a schedule, newest first.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ScheduleVersions)]
pub struct VersionList {
    pub versions: Vec<VersionView>,
}

/// A version of a schedule.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ScheduleVersion)]
pub struct VersionView {
    pub version: u32,
    /// When this version was created.
    pub at: Time,
    /// The principal that created this version.
    #[schema(value_type = String)]
    pub by: By,
    /// How this version of the schedule came about: `created`, `changed` or `reverted to N`.
    #[schema(value_type = String)]
    pub why: Arc<str>,
    pub index: u64,
    /// The version applies to occurrences after this time.
    pub from: Time,
    /// The version applies to occurrences up to this time.
    pub until: Option<Time>,
    /// The number of occurrences that have been processed (run, skipped and so on) under this
    /// version of the schedule.
    pub occurrences: u64,
    /// The fields that differ from the previous version, each as `[old, new]`.
    #[schema(value_type = Option<BTreeMap<String, Vec<Object>>>)]
    pub changed: Option<BTreeMap<String, FieldChange>>,
    #[schema(value_type = DefinitionView)]
    pub definition: RawFields,
}

/// Builds the schedule's version history.
///
/// # Errors
/// An internal error if a stored version cannot be decoded.
pub fn version_history(schedule: &Schedule) -> Result<VersionList, Problem> {
    let mut versions: Vec<VersionView> = Vec::new();
    for version in &schedule.versions {
        let text = serde_json::to_string(&definition_view(&schedule.id, version)?);
        let definition = text.and_then(|text| serde_json::from_str(&text));
        let definition = definition.map_err(|e| decode_error(&schedule.id, e))?;
        let before = versions.last().map(|last| &last.definition);
        versions.push(VersionView {
            version: version.number,
            at: version.at,
            by: version.by.clone(),
            why: version.why.clone(),
            index: version.index,
            from: version.from,
            until: version.until,
            occurrences: version.taken,
            changed: before.map(|before| diff_fields(before, &definition)),
            definition,
        });
    }
    versions.reverse();
    Ok(VersionList { versions })
}

/// Returns the fields that would change if `definition` replaced that of `version`.
pub(super) fn changed_fields(
    id: &Arc<str>,
    version: &Version,
    definition: &crate::model::Definition,
) -> Result<BTreeMap<String, FieldChange>, Problem> {
    let fields = |version: &Version| -> Result<RawFields, Problem> {
        let text = serde_json::to_string(&definition_view(id, version)?);
        let fields = text.and_then(|text| serde_json::from_str(&text));
        fields.map_err(|e| decode_error(id, e))
    };
    let mut proposed = version.clone();
    proposed.definition = definition.clone();
    Ok(diff_fields(&fields(version)?, &fields(&proposed)?))
}

/// Returns the fields in which two definitions differ.
fn diff_fields(before: &RawFields, after: &RawFields) -> BTreeMap<String, FieldChange> {
    let text = |fields: &RawFields, name: &str| {
        let found = fields.get(name).filter(|value| value.get() != "null");
        found.cloned()
    };
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let pairs = names.into_iter().filter(|name| *name != "version");
    let pairs = pairs.map(|name| (name.clone(), [text(before, name), text(after, name)]));
    let differ = |(_, [old, new]): &(String, FieldChange)| {
        old.as_ref().map(|text| text.get()) != new.as_ref().map(|text| text.get())
    };
    pairs.filter(differ).collect()
}

/// Returns `active`, `paused`, `finished` or `deleted`.
pub fn schedule_state(schedule: &Schedule, now: Time) -> &'static str {
    // Calendars can change, so a schedule whose occurrences they all exclude has not finished.
    let has_finished = || match Upcoming::of(schedule, &CalendarSet::default(), now) {
        Ok(upcoming) => upcoming.is_none_or(|upcoming| upcoming.first_planned().is_none()),
        Err(_) => false,
    };
    match (&schedule.deleted, &schedule.paused) {
        (Some(_), _) => "deleted",
        (_, Some(_)) => "paused",
        _ if has_finished() => "finished",
        _ => "active",
    }
}

/// Builds the API representation of a schedule.
///
/// # Errors
/// An internal error if the stored definition cannot be decoded.
pub fn schedule_view(
    schedule: &Schedule,
    now: Time,
    calendars: &CalendarSet,
) -> Result<ScheduleView, Problem> {
    let version = schedule
        .version()
        .ok_or_else(|| decode_error(&schedule.id, "no version"))?;
    let first = schedule.versions.front().map_or(version, |first| first);
    let (upcoming, problem) = match Upcoming::of(schedule, calendars, now) {
        Ok(upcoming) => (upcoming, None),
        Err(problem) => (None, Some(problem.detail)),
    };
    let next = upcoming.as_ref().and_then(Upcoming::next_run);
    let plan = upcoming.map(|upcoming| upcoming.plan);
    let mut notes = Vec::from_iter(separator_note(&schedule.id, false));
    if let Some(plan) = &plan {
        notes.extend(plan.notes_at(now));
        let missing = calendars.first_missing(plan).into_iter();
        notes.extend(
            missing.map(|name| format!("calendar {name} no longer exists and excludes nothing")),
        );
    }
    let deleted = schedule.deleted.as_ref().map(|(at, by)| DeletedView {
        at: *at,
        by: by.clone(),
    });
    Ok(ScheduleView {
        definition: definition_view(&schedule.id, version)?,
        state: schedule_state(schedule, now).into(),
        paused: schedule.paused.as_ref().map(PauseView::from),
        deleted,
        next,
        next_local: next
            .zip(plan)
            .map(|(next, plan)| plan.shown_with_weekday(next)),
        notes,
        problem,
        watermark: schedule.watermark,
        running: schedule.running.len(),
        queued: schedule.queue.len(),
        totals: totals(schedule),
        created_at: schedule.created,
        changed_at: version.at,
        changed_by: version.by.clone(),
        index: schedule.index.max(first.index),
    })
}

/// Returns how many of the schedule's occurrences so far had each outcome, such as `fired` or
/// `skipped`.
pub fn totals(schedule: &Schedule) -> BTreeMap<String, u64> {
    let named = |(fate, n): (Fate, u64)| match fate.names() {
        ("skipped", Some(reason)) => (format!("skipped_{reason}"), n),
        (name, _) => (name.to_owned(), n),
    };
    Fate::ALL
        .into_iter()
        .zip(schedule.totals)
        .map(named)
        .collect()
}
