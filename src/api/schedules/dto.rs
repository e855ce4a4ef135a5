//! A schedule as callers write it, and how that becomes the model's definition.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::plan::{Context, planned};
use super::target::ScheduleTarget;
use crate::api::base::body::{maybe_object, object};
use crate::api::base::dto::{RetryDto, TemplateDto, next};
use crate::api::base::problem::{Kind, Problem};
use crate::api::base::target::params;
use crate::calendar::{CalendarsSpec, DayRule, Dst, ExclusionSpec, Plan, PlanSpec, SixFields};
use crate::model::limits::{
    CATCH_UP_MAX_DEFAULT, LABELS_MAX, MISFIRE_DEFAULT, PACE_DEFAULT, QUEUE_MAX, SCHEDULE_BYTES_MAX,
};
use crate::model::{CatchUp, Definition, OverlapPolicy, Placement, Span, Spec, Time};

/// A schedule: when it fires, what it calls, and what it does when that is not possible.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleDto {
    /// `group.name`, or `name` in the group `DEFAULT`. Its runs are tasks of the application that is
    /// called like the group. Write `group@name` if the group contains a dot.
    #[schema(example = "shop.report")]
    pub id: Option<String>,
    /// Unix cron (5 fields), Quartz (6 or 7), `@daily` and its like, `@every 90s`.
    #[serde(default)]
    #[schema(example = json!(["0 30 9 ? * MON-FRI"]))]
    crons: Vec<String>,
    /// A period of elapsed time, `90s` or `90s phase 10s`.
    every: Option<String>,
    /// One instant.
    at: Option<Time>,
    /// An IANA name, that of Windows, or an offset; `UTC` by default.
    #[schema(example = "Europe/Berlin")]
    zone: Option<String>,
    /// Whose rules expressions of six and seven fields follow: `quartz` (by default), `spring`, `unix`.
    #[schema(value_type = Option<String>)]
    dialect: Option<SixFields>,
    /// Whether one field of days suffices when five fields restrict both: `cron` (by default: not if one
    /// of them begins with `*`), `either`.
    #[schema(value_type = Option<String>)]
    day_rule: Option<DayRule>,
    /// `{"gap": "skip" | "after", "overlap": "once" | "twice"}`
    #[serde(default)]
    #[schema(value_type = Object)]
    dst: Dst,
    /// `{"dates": ["12-25"], "weekdays": ["SUN"]}`
    #[serde(default)]
    #[schema(value_type = Object)]
    exclude: ExclusionSpec,
    /// `{"except": ["holidays"], "then": "skip" | "next_day"}`
    #[schema(value_type = Option<Object>)]
    calendars: Option<CalendarsSpec>,
    start: Option<Time>,
    end: Option<Time>,
    max_runs: Option<u64>,
    jitter: Option<Span>,
    /// `allow` (by default), `skip`, `queue_one`, `queue_all`, `cancel_running`
    #[schema(value_type = Option<String>)]
    overlap: Option<OverlapPolicy>,
    /// How many may wait under `queue_all`; 1,000 by default, and at most.
    queue_max: Option<u32>,
    /// `"skip"`, `"once"` (by default), `{"all": {"window": "1h", "max": 100, "pace": "100ms"}}`
    catch_up: Option<CatchUpDto>,
    /// So late may a run begin without being caught up with; 1 min by default.
    misfire: Option<Span>,
    #[serde(deserialize_with = "object")]
    target: ScheduleTarget,
    /// Handed to what it runs: an object.
    #[serde(default)]
    #[schema(value_type = Option<Object>)]
    params: Option<Box<RawValue>>,
    labels: Option<BTreeMap<String, String>>,
    #[serde(default, deserialize_with = "maybe_object")]
    retry: Option<RetryDto>,
    accept_timeout: Option<Span>,
    /// Which node carries its runs out; as the nodes are set when missing.
    placement: Option<Placement>,
    /// A task that is started when a run is done. It has no `id`: each run has its own.
    #[serde(default, deserialize_with = "maybe_object")]
    on_success: Option<Box<TemplateDto>>,
    /// A task that is started when a run is dead, likewise.
    #[serde(default, deserialize_with = "maybe_object")]
    on_failure: Option<Box<TemplateDto>>,
    /// The version that a change is based on, in place of `If-Match`.
    pub version: Option<u32>,
}

/// What happens to occurrences that nobody could begin in time.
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

fn wrong(field: &str, reason: impl std::fmt::Display) -> Problem {
    Problem::invalid(format!("`{field}`: {reason}"))
}

impl ScheduleDto {
    /// The definition, with its plan read; all of it checked but what its target may be.
    pub fn into_definition(
        self,
        id: &str,
        context: Context<'_>,
    ) -> Result<(Definition, Plan, Spec), Problem> {
        let zone = self.zone.clone();
        let spec = PlanSpec {
            crons: self.crons,
            every: self.every,
            at: self.at,
            zone: self.zone.unwrap_or_else(|| "UTC".to_owned()),
            dst: self.dst,
            exclude: self.exclude,
            start: self.start,
            end: self.end,
            max_runs: self.max_runs,
            jitter: self.jitter,
        };
        let asked = (self.dialect, self.day_rule);
        let (text, plan) = planned(id, &spec, zone.as_deref(), asked, self.calendars, context)?;
        let params = self.params.as_deref().map(params).transpose()?;
        let known = context.known.map(|version| &version.definition);
        let (invoke, target) = self.target.into_target(params.as_deref(), known)?;
        let labels = self.labels.unwrap_or_default();
        if labels.len() > LABELS_MAX {
            return Err(wrong("labels", format!("at most {LABELS_MAX} are allowed")));
        }
        let task = Spec {
            labels,
            target,
            retry: self.retry.map(RetryDto::into_retry).transpose()?,
            accept_timeout: self.accept_timeout,
            expires_at: None,
            placement: self.placement,
            next: next(self.on_success, self.on_failure)?,
        };
        if task.next.names_ids() {
            let reason = "each run would start the task with this one id, or be a part of one group; \
                          leave it out";
            return Err(wrong("on_success.id", reason));
        }
        let most = QUEUE_MAX as u32;
        let queue_max = self.queue_max.unwrap_or(most);
        if !(1..=most).contains(&queue_max) {
            return Err(wrong("queue_max", format!("is a number from 1 to {most}")));
        }
        let catch_up = self.catch_up.map(CatchUp::from).unwrap_or_default();
        if let CatchUp::All { max, .. } = catch_up
            && !(1..=most).contains(&max)
        {
            return Err(wrong(
                "catch_up.all.max",
                format!("is a number from 1 to {most}"),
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
            let text = format!("the definition has {bytes} bytes, at most {SCHEDULE_BYTES_MAX}");
            return Err(Problem::new(Kind::TooLarge, text));
        }
        Ok((definition, plan, task))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::api::schedules::plan::plan_of;
    use crate::model::{Body, Target, Version};

    fn read(text: &str) -> Result<(Definition, Plan, Spec), Problem> {
        let dto: ScheduleDto = crate::api::base::body::parse(text.as_bytes())?;
        dto.into_definition("shop.report", Context::default())
    }

    fn defined(id: &str, version: &Version) -> Value {
        let shown = crate::api::schedules::view::defined(&id.into(), version).unwrap();
        serde_json::from_str(&serde_json::to_string(&shown).unwrap()).unwrap()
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
    fn a_definition_is_shown_as_it_may_be_sent_again() {
        let text = r#"{"crons":["0 30 9 ? * MON-FRI"],"zone":"Europe/Berlin","max_runs":5,
            "overlap":"queue_all","queue_max":7,"catch_up":{"all":{"window":"1h"}},
            "target":{"http":{"url":"http://a/x"}},"params":{"a": 1},"labels":{"k":"v"},
            "placement":"leader"}"#;
        let (definition, ..) = read(text).unwrap();
        assert_eq!(definition.params.as_deref(), Some(r#"{"a": 1}"#));
        let shown = defined("shop.report", &version(definition));
        // It follows from the parameters, and so follows them when they change.
        assert_eq!(shown["target"]["http"]["body"], Value::Null);
        assert_eq!(shown["catch_up"]["all"]["max"], 100);
        let again = shown.to_string();
        let again: ScheduleDto = crate::api::base::body::parse(again.as_bytes()).unwrap();
        let (again, _, task) = again
            .into_definition("shop.report", Context::default())
            .unwrap();
        assert_eq!(task.placement, Some(Placement::Leader));
        let Target::Http(http) = &task.target else {
            panic!("it makes a request");
        };
        assert!(http.body == Body::Json(r#"{"a":1}"#.to_owned()));
        assert_eq!(plan_of("x.y", &again).unwrap().zone(), "Europe/Berlin");
        assert_eq!(
            (again.overlap, again.queue_max),
            (OverlapPolicy::QueueAll, 7)
        );
    }

    #[test]
    fn what_follows_a_run_has_no_id_and_is_shown_as_it_may_be_sent_again() {
        let target = r#""target":{"http":{"url":"http://a/"}}"#;
        let text = |id: &str| {
            format!(
                r#"{{"every":"5s",{target},"on_success":{{"delay":"1s",{target}}},
                "on_failure":{{{target},"on_success":{{{id}{target}}}}}}}"#
            )
        };
        let (definition, _, spec) = read(&text("")).unwrap();
        let shown = defined("x.y", &version(definition));
        assert_eq!(shown["on_success"]["delay"], "1s");
        let again: ScheduleDto =
            crate::api::base::body::parse(shown.to_string().as_bytes()).unwrap();
        let (_, _, again) = again.into_definition("x.y", Context::default()).unwrap();
        let inner = |spec: &Spec| {
            spec.next
                .on_failure
                .clone()
                .map(|t| Spec::decode(&t.spec).unwrap())
        };
        assert_eq!(inner(&again).unwrap().count_targets(), 2);
        assert_eq!(again.count_targets(), spec.count_targets());
        let problem = read(&text(r#""id":"one","#)).err().unwrap();
        assert!(
            problem.detail.contains("leave it out"),
            "{}",
            problem.detail
        );
    }

    #[test]
    fn an_invocation_is_typed_json() {
        let text = r#"{"every":"5s","params":{"k":[1]},
            "target":{"invoke":"demo.Task.run(\"a, b\", true, 2L, 3D, 4)","url":"http://a/x"}}"#;
        let (definition, _, spec) = read(text).unwrap();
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
    fn without_a_url_a_handler_is_meant_and_shown_as_it_may_be_sent_again() {
        let target = json!({ "invoke": "demo.run(1)", "timeout": "3s" });
        let text = json!({ "every": "5s", "params": { "k": 1 }, "target": target }).to_string();
        let (definition, _, spec) = read(&text).unwrap();
        let Target::Handler(handled) = &spec.target else {
            panic!("a handler")
        };
        assert_eq!((handled.name(), spec.timeout()), ("demo.run", Span(3_000)));
        assert_eq!(handled.params.as_deref(), Some(r#"{"k":1}"#));
        let again = defined("x.y", &version(definition));
        assert_eq!(again["target"], target);
        assert_eq!(again["params"], json!({ "k": 1 }));
    }

    #[test]
    fn what_is_wrong_is_named() {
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
            let problem = read(&text).err().unwrap();
            assert_eq!(problem.status().as_u16(), 422, "{text}");
            assert!(problem.detail.contains(part), "{text}: {}", problem.detail);
        }
    }
}
