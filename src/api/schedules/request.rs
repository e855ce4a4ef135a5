//! The request type for a schedule, and its conversion to the model's definition.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::plan::{PlanContext, add_options, build_plan, extend_plan};
use super::target::ScheduleTarget;
use crate::api::types::body::{object, optional_object};
use crate::api::types::problem::{Kind, Problem};
use crate::api::types::retry::RetryDto;
use crate::api::types::schemas::{CalendarsSchema, DstSchema, ExclusionsSchema};
use crate::api::types::submission::{TemplateDto, parse_follow_ups};
use crate::api::types::target::parse_params;
use crate::calendar::{
    CalendarRules, DayRule, DstPolicy, ExcludedRuns, ExclusionSpec, Plan, PlanSpec, SixFields,
};
use crate::model::limits::{
    CATCH_UP_MAX_DEFAULT, DESCRIPTION_BYTES_MAX, EVERY_MIN, LABELS_MAX, MISFIRE_DEFAULT,
    PACE_DEFAULT, PAUSE_AFTER_FAILURES_MAX, QUEUE_MAX, SCHEDULE_BYTES_MAX,
    SCHEDULE_TIMEOUT_DEFAULT, TIMEOUT_DEFAULT,
};
use crate::model::{
    CatchUp, Definition, Level, MaxRunsScope, OverlapPolicy, Placement, ScheduleOptions, Span,
    Spec, Target, Time,
};

/// A schedule: when it runs, what it calls, and how it handles overlapping or missed runs.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleDto {
    /// The schedule ID: `group.name`, or just `name` for the group `DEFAULT`. The group is the
    /// application that the schedule's runs belong to. Write `group@name` if the group contains a
    /// dot.
    #[schema(example = "shop.report")]
    pub id: Option<String>,
    /// What the schedule is for, in any script. At most 1 KiB.
    description: Option<String>,
    /// Only when creating: whether the schedule starts paused.
    pub paused: Option<bool>,
    /// Only when creating: treats the occurrences from this time on as missed, so that `misfire` and
    /// `catch_up` apply to them. At most 31 days ago.
    pub catch_up_from: Option<Time>,
    /// Cron expressions: Unix (5 fields), Quartz (6 or 7 fields), macros such as `@daily`, or
    /// `@every 90s`.
    #[serde(default)]
    #[schema(example = json!(["0 30 9 ? * MON-FRI"]))]
    crons: Vec<String>,
    /// Run at a fixed interval, such as `90s`. Adding a phase, as in `90s phase 10s`, shifts every
    /// run by that offset. `3d local`, `2w local` and `6mo local` keep the local time of `start`.
    every: Option<String>,
    /// Run at once, or at `start`, and then this long after each run has ended. Excludes `crons`,
    /// `every` and `at`.
    fixed_delay: Option<Span>,
    /// A single time at which to run.
    at: Option<Time>,
    /// The time zone: an IANA name, a Windows name or a UTC offset. `UTC` by default.
    #[schema(example = "Europe/Berlin")]
    zone: Option<String>,
    /// The cron dialect of six- and seven-field expressions: `quartz` (the default), `spring` or
    /// `unix`.
    #[schema(value_type = Option<String>)]
    dialect: Option<SixFields>,
    /// How a five-field expression that restricts both day of month and day of week is matched.
    /// `either`: one match is enough. `cron` (the default): the same, except that both must match
    /// if one of the fields starts with `*`.
    #[schema(value_type = Option<String>)]
    day_rule: Option<DayRule>,
    /// Daylight saving time handling: `{"gap": "skip" | "after", "overlap": "once" | "last" |
    /// "twice"}`. A run at a local time that the clocks skip (`gap`) is dropped, or starts right after
    /// the jump. A run at a local time that occurs twice (`overlap`) starts the first time, the second
    /// time or both times.
    #[serde(default)]
    #[schema(value_type = DstSchema)]
    dst: DstPolicy,
    /// Excluded days: `{"dates": ["12-25"], "weekdays": ["SUN"]}`
    #[serde(default)]
    #[schema(value_type = ExclusionsSchema)]
    exclude: ExclusionSpec,
    /// Named calendars on whose days and hours the schedule does not run, and whether such a run is
    /// skipped or moved to a free day:
    /// `{"except": ["holidays"], "then": "skip" | "next_day" | "previous_day"}`
    #[schema(value_type = Option<CalendarsSchema>)]
    calendars: Option<CalendarRules>,
    start: Option<Time>,
    end: Option<Time>,
    max_runs: Option<u64>,
    /// Which runs count towards `max_runs`: `version` (the default), which starts again with each
    /// update, or `schedule`.
    #[schema(value_type = Option<String>)]
    max_runs_scope: Option<MaxRunsScope>,
    /// Whether the schedule is deleted once it has no further occurrence and its last run has ended.
    delete_when_finished: Option<bool>,
    /// Pause the schedule when this many runs in a row are dead. An edit or a resume restarts the
    /// count.
    pause_after_failures: Option<u32>,
    jitter: Option<Span>,
    /// The overlap policy, for when the previous run has not finished: `allow` (the default),
    /// `skip`, `queue_one`, `queue_all` or `cancel_running`.
    #[schema(value_type = Option<String>)]
    overlap: Option<OverlapPolicy>,
    /// The maximum number of runs that may wait for an earlier run to finish when `overlap` is
    /// `queue_all`. The default and upper limit is 1,000.
    queue_max: Option<u32>,
    /// The catch-up policy for missed occurrences: `"skip"`, `"once"` (the default) or `{"all":
    /// {"window": "1h", "max": 100, "pace": "100ms"}}`.
    catch_up: Option<CatchUpDto>,
    /// How late a run may start before it counts as missed and `catch_up` applies; 1 min by
    /// default.
    misfire: Option<Span>,
    #[serde(deserialize_with = "object")]
    target: ScheduleTarget,
    /// A JSON object passed to the target.
    #[serde(default)]
    #[schema(value_type = Option<Object>)]
    params: Option<Box<RawValue>>,
    labels: Option<BTreeMap<String, String>>,
    #[serde(default, deserialize_with = "optional_object")]
    retry: Option<RetryDto>,
    accept_timeout: Option<Span>,
    /// The rule that selects which node executes the runs. Defaults to the rule in the nodes'
    /// settings.
    placement: Option<Placement>,
    /// A follow-up task, submitted when a run is done. It must not have an `id`, because each run
    /// generates its own.
    #[serde(default, deserialize_with = "optional_object")]
    on_success: Option<Box<TemplateDto>>,
    /// A follow-up task, submitted when a run fails permanently (becomes dead). It must not have an
    /// `id`.
    #[serde(default, deserialize_with = "optional_object")]
    on_failure: Option<Box<TemplateDto>>,
    /// If set, the update only succeeds if this is the schedule's current version. An alternative
    /// to the `If-Match` header.
    pub version: Option<u32>,
}

/// The catch-up policy: what happens to occurrences that could not start on time.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, ToSchema)]
#[schema(as = CatchUp)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum CatchUpDto {
    Skip,
    Once,
    All {
        window: Span,
        #[serde(default = "catch_up_max")]
        max: u32,
        #[serde(default = "pace")]
        pace: Span,
    },
}

fn catch_up_max() -> u32 {
    CATCH_UP_MAX_DEFAULT
}

fn pace() -> Span {
    PACE_DEFAULT
}

impl From<CatchUpDto> for CatchUp {
    fn from(dto: CatchUpDto) -> CatchUp {
        match dto {
            CatchUpDto::Skip => CatchUp::Skip,
            CatchUpDto::Once => CatchUp::Once,
            CatchUpDto::All { window, max, pace } => CatchUp::All { window, max, pace },
        }
    }
}

impl From<CatchUp> for CatchUpDto {
    fn from(policy: CatchUp) -> CatchUpDto {
        match policy {
            CatchUp::Skip => CatchUpDto::Skip,
            CatchUp::Once => CatchUpDto::Once,
            CatchUp::All { window, max, pace } => CatchUpDto::All { window, max, pace },
        }
    }
}

fn invalid_field(field: &str, reason: impl std::fmt::Display) -> Problem {
    Problem::invalid(format!("`{field}`: {reason}"))
}

/// Gives an HTTP target without a timeout the default for schedules. A schedule that has the default
/// for tasks keeps it.
fn set_default_timeout(target: &mut Target, current: Option<&Definition>) {
    let Target::Http(http) = target else { return };
    let current = current.and_then(|current| Spec::decode(&current.task).ok());
    let stored = current.and_then(|spec| Some(spec.target.http()?.timeout));
    http.timeout = http.timeout.or(match stored {
        Some(stored @ (None | Some(TIMEOUT_DEFAULT))) => stored,
        _ => Some(SCHEDULE_TIMEOUT_DEFAULT),
    });
}

impl ScheduleDto {
    /// Returns the options that are stored with the plan, and rejects those that could have no effect.
    fn options(&self) -> Result<ScheduleOptions, Problem> {
        let options = ScheduleOptions {
            fixed_delay: self.fixed_delay,
            max_runs_scope: self.max_runs_scope.unwrap_or_default(),
            delete_when_finished: self.delete_when_finished.unwrap_or_default(),
            pause_after_failures: self.pause_after_failures,
        };
        let allowed = 1..=PAUSE_AFTER_FAILURES_MAX;
        if (self.pause_after_failures).is_some_and(|count| !allowed.contains(&count)) {
            return Err(invalid_field(
                "pause_after_failures",
                format!("must be between 1 and {PAUSE_AFTER_FAILURES_MAX}"),
            ));
        }
        if options.max_runs_scope == MaxRunsScope::Schedule && self.max_runs.is_none() {
            return Err(invalid_field("max_runs_scope", "requires `max_runs`"));
        }
        let Some(delay) = self.fixed_delay else {
            return Ok(options);
        };
        if delay < EVERY_MIN {
            return Err(invalid_field(
                "fixed_delay",
                format!("must be at least {EVERY_MIN}"),
            ));
        }
        let then = self.calendars.as_ref().map(|rules| rules.then);
        let conflicts = [
            ("`crons`", !self.crons.is_empty()),
            ("`every`", self.every.is_some()),
            ("`at`", self.at.is_some()),
            (
                "`catch_up.all`",
                matches!(self.catch_up, Some(CatchUpDto::All { .. })),
            ),
            (
                "`calendars.then`: next_day",
                then == Some(ExcludedRuns::NextDay),
            ),
            (
                "`calendars.then`: previous_day",
                then == Some(ExcludedRuns::PreviousDay),
            ),
        ];
        match conflicts.into_iter().find(|(_, is_set)| *is_set) {
            Some((other, _)) => Err(invalid_field(
                "fixed_delay",
                format!(
                    "cannot be combined with {other}; to switch an existing schedule, remove one \
                     of them with `horolog schedule update --clear`, or set it to null with PATCH"
                ),
            )),
            None => Ok(options),
        }
    }

    /// Validates the request and converts it into the stored definition, its parsed timing rules,
    /// and the task spec of its runs. The caller must still check that the target is allowed.
    pub fn into_definition(
        self,
        id: &str,
        context: PlanContext<'_>,
    ) -> Result<(Definition, Plan, Spec), Problem> {
        let zone = self.zone.clone();
        let options = self.options()?;
        let spec = PlanSpec {
            crons: self.crons,
            every: self
                .every
                .or(self.fixed_delay.map(|delay| delay.to_string())),
            at: self.at,
            zone: self.zone.unwrap_or_else(|| "UTC".to_owned()),
            dst: self.dst.to_public(),
            exclude: self.exclude,
            start: self.start,
            end: self.end,
            max_runs: self.max_runs,
            jitter: self.jitter,
        };
        let cron_options = (self.dialect, self.day_rule);
        let (text, plan) = build_plan(
            id,
            &spec,
            zone.as_deref(),
            cron_options,
            self.calendars,
            context,
        )?;
        let description = self.description.as_deref().filter(|text| !text.is_empty());
        if description.is_some_and(|text| text.len() > DESCRIPTION_BYTES_MAX) {
            return Err(invalid_field(
                "description",
                format!("is longer than {DESCRIPTION_BYTES_MAX} bytes"),
            ));
        }
        let extended = extend_plan(text, plan, self.dst, description, context.level)?;
        let (text, plan) = add_options(extended, options, context.level)?;
        let params = self.params.as_deref().map(parse_params).transpose()?;
        let current = context.current.map(|version| &version.definition);
        let (invoke, mut target) = self.target.into_target(params.as_deref(), current)?;
        if context.level >= Level::OPERATIONS {
            set_default_timeout(&mut target, current);
        }
        let labels = self.labels.unwrap_or_default();
        if labels.len() > LABELS_MAX {
            return Err(invalid_field(
                "labels",
                format!("at most {LABELS_MAX} are allowed"),
            ));
        }
        let task = Spec {
            labels,
            target,
            retry: self.retry.map(RetryDto::into_retry).transpose()?,
            accept_timeout: self.accept_timeout,
            expires_at: None,
            placement: self.placement,
            next: parse_follow_ups(self.on_success, self.on_failure)?,
        };
        if task.next.names_ids() {
            let reason =
                "every run would submit the same task ID or join the same group; omit this field";
            return Err(invalid_field("on_success.id", reason));
        }
        let limit = QUEUE_MAX as u32;
        let queue_max = self.queue_max.unwrap_or(limit);
        if !(1..=limit).contains(&queue_max) {
            return Err(invalid_field(
                "queue_max",
                format!("must be between 1 and {limit}"),
            ));
        }
        let catch_up = self.catch_up.map(CatchUp::from).unwrap_or_default();
        if let CatchUp::All { max, .. } = catch_up
            && !(1..=limit).contains(&max)
        {
            return Err(invalid_field(
                "catch_up.all.max",
                format!("must be between 1 and {limit}"),
            ));
        }
        let definition = Definition {
            plan: text.into(),
            task: task.encode(),
            invoke,
            params: params.map(Arc::from),
            overlap: self.overlap.unwrap_or_default(),
            queue_max,
            catch_up,
            misfire: self.misfire.unwrap_or(MISFIRE_DEFAULT),
            max_runs: self.max_runs,
        };
        if definition.bytes() > SCHEDULE_BYTES_MAX {
            let bytes = definition.bytes();
            let text =
                format!("the definition is {bytes} bytes long; the limit is {SCHEDULE_BYTES_MAX}");
            return Err(Problem::new(Kind::TooLarge, text));
        }
        Ok((definition, plan, task))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::api::schedules::plan::parse_plan;
    use crate::model::{Body, Target, Version};

    fn parse_definition(text: &str) -> Result<(Definition, Plan, Spec), Problem> {
        let dto: ScheduleDto = crate::api::types::body::parse(text.as_bytes())?;
        dto.into_definition("shop.report", PlanContext::default())
    }

    fn definition_json(id: &str, version: &Version) -> Value {
        let view = crate::api::schedules::view::definition_view(&id.into(), version).unwrap();
        serde_json::from_str(&serde_json::to_string(&view).unwrap()).unwrap()
    }

    fn version(definition: Definition) -> Version {
        Version {
            number: 3,
            digest: definition.digest(),
            definition,
            from: Time(0),
            until: None,
            at: Time(0),
            index: 1,
            by: "token".into(),
            why: "created".into(),
            taken: 0,
            proof: 0,
            runs: 0,
        }
    }

    #[test]
    fn definition_round_trips_through_view() {
        let text = r#"{"crons":["0 30 9 ? * MON-FRI"],"zone":"Europe/Berlin","max_runs":5,
            "overlap":"queue_all","queue_max":7,"catch_up":{"all":{"window":"1h"}},
            "target":{"http":{"url":"http://a/x"}},"params":{"a": 1},"labels":{"k":"v"},
            "placement":"leader"}"#;
        let (definition, ..) = parse_definition(text).unwrap();
        assert_eq!(definition.params.as_deref(), Some(r#"{"a": 1}"#));
        let view = definition_json("shop.report", &version(definition));
        // The HTTP body was generated from `params`, so the API response must omit it. A client
        // that edits `params` and sends the definition back then gets a newly generated body.
        assert_eq!(view["target"]["http"]["body"], Value::Null);
        assert_eq!(view["catch_up"]["all"]["max"], 100);
        let reparsed = view.to_string();
        let reparsed: ScheduleDto = crate::api::types::body::parse(reparsed.as_bytes()).unwrap();
        let (reparsed, _, task) = reparsed
            .into_definition("shop.report", PlanContext::default())
            .unwrap();
        assert_eq!(task.placement, Some(Placement::Leader));
        let Target::Http(http) = &task.target else {
            panic!("expected an HTTP target");
        };
        assert!(http.body == Body::Json(r#"{"a":1}"#.to_owned()));
        assert_eq!(
            parse_plan("x.y", &reparsed).unwrap().zone(),
            "Europe/Berlin"
        );
        assert_eq!(
            (reparsed.overlap, reparsed.queue_max),
            (OverlapPolicy::QueueAll, 7)
        );
    }

    #[test]
    fn follow_ups_round_trip_and_reject_fixed_id() {
        let target = r#""target":{"http":{"url":"http://a/"}}"#;
        let text = |id: &str| {
            format!(
                r#"{{"every":"5s",{target},"on_success":{{"delay":"1s",{target}}},
                "on_failure":{{{target},"on_success":{{{id}{target}}}}}}}"#
            )
        };
        let (definition, _, spec) = parse_definition(&text("")).unwrap();
        let view = definition_json("x.y", &version(definition));
        assert_eq!(view["on_success"]["delay"], "1s");
        let reparsed: ScheduleDto =
            crate::api::types::body::parse(view.to_string().as_bytes()).unwrap();
        let (_, _, reparsed) = reparsed
            .into_definition("x.y", PlanContext::default())
            .unwrap();
        let inner = |spec: &Spec| {
            spec.next
                .on_failure
                .clone()
                .map(|t| Spec::decode(&t.spec).unwrap())
        };
        assert_eq!(inner(&reparsed).unwrap().count_targets(), 2);
        assert_eq!(reparsed.count_targets(), spec.count_targets());
        let problem = parse_definition(&text(r#""id":"one","#)).err().unwrap();
        assert!(
            problem.detail.contains("omit this field"),
            "{}",
            problem.detail
        );
    }

    #[test]
    fn remote_invocation_sends_typed_arguments() {
        let text = r#"{"every":"5s","params":{"k":[1]},
            "target":{"invoke":"demo.Task.run(\"a, b\", true, 2L, 3D, 4)","url":"http://a/x"}}"#;
        let (definition, _, spec) = parse_definition(text).unwrap();
        assert!(definition.invoke.unwrap().starts_with("demo.Task.run"));
        let Some(Body::Json(body)) = spec.target.http().map(|http| &http.body) else {
            panic!()
        };
        let sent: Value = serde_json::from_str(body).unwrap();
        assert_eq!(
            (&sent["bean"], &sent["method"]),
            (&json!("demo.Task"), &json!("run"))
        );
        assert_eq!(sent["arguments"][2], json!({ "type": "long", "value": 2 }));
        assert_eq!(
            sent["arguments"][3],
            json!({ "type": "double", "value": 3.0 })
        );
        assert_eq!(sent["params"]["k"][0], 1);
    }

    #[test]
    fn invoke_without_url_is_handler_target() {
        let target = json!({ "invoke": "demo.run(1)", "timeout": "3s" });
        let text = json!({ "every": "5s", "params": { "k": 1 }, "target": target }).to_string();
        let (definition, _, spec) = parse_definition(&text).unwrap();
        let Target::Handler(handled) = &spec.target else {
            panic!("expected a handler target")
        };
        assert_eq!((handled.name(), spec.timeout()), ("demo.run", Span(3_000)));
        assert_eq!(handled.params.as_deref(), Some(r#"{"k":1}"#));
        let reparsed = definition_json("x.y", &version(definition));
        assert_eq!(reparsed["target"], target);
        assert_eq!(reparsed["params"], json!({ "k": 1 }));
    }

    #[test]
    fn errors_name_the_invalid_field() {
        let target = r#""target":{"http":{"url":"http://a/"}}"#;
        for (text, part) in [
            (
                format!(r#"{{"crons":["0 25 * * *"],{target}}}"#),
                "crons[0], hour field",
            ),
            (
                format!(r#"{{{target}}}"#),
                "at least one of crons, every and at",
            ),
            (
                format!(r#"{{"every":"5s","zone":"Mars/Base",{target}}}"#),
                "zone",
            ),
            (
                format!(r#"{{"every":"5s","overlap":"never",{target}}}"#),
                "overlap",
            ),
            (format!(r#"{{"every":"5s","cron":"x",{target}}}"#), "cron"),
            (
                format!(r#"{{"every":"5s","queue_max":0,{target}}}"#),
                "queue_max",
            ),
            (
                format!(r#"{{"every":"5s","params":[1],{target}}}"#),
                "params",
            ),
            (
                format!(
                    r#"{{"every":"5s","catch_up":{{"all":{{"window":"1h","max":0}}}},{target}}}"#
                ),
                "catch_up",
            ),
            (
                format!(r#"{{"every":"5s","placement":"master",{target}}}"#),
                "placement",
            ),
            (r#"{"every":"5s"}"#.into(), "target"),
            (r#"{"every":"5s","target":{}}"#.into(), "target"),
            (
                r#"{"every":"5s","target":{"invoke":"a.b(1","url":"http://a/"}}"#.into(),
                "column 6",
            ),
            (
                r#"{"every":"5s","target":{"invoke":"a.b(1)","headers":{"x":"y"}}}"#.into(),
                "target.headers",
            ),
        ] {
            let problem = parse_definition(&text).err().unwrap();
            assert_eq!(problem.status().as_u16(), 422, "{text}");
            assert!(problem.detail.contains(part), "{text}: {}", problem.detail);
        }
    }
}
