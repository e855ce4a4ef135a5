//! The timing rules of a schedule as the user submits them, before they are parsed.

use serde::{Deserialize, Serialize};

use super::dst::Dst;
use super::error::PlanError;
use super::exclusions::ExclusionSpec;
use super::normalise::normalise_for_storage;
use crate::model::{Span, Time};

/// The timing rules of a schedule, as submitted. The plan fires at the union of `crons`, `every`
/// and `at`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PlanSpec {
    /// Cron expressions: Unix (5 fields), Quartz (6 or 7), aliases such as `@daily`, or `@every
    /// 90s`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub crons: Vec<String>,
    /// A fixed interval, counted from `start` or else from the Unix epoch: for example `90s`, or
    /// `90s phase 10s` to shift every occurrence by 10 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// A single occurrence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
    /// The time zone of `crons` and `exclude`, such as an IANA name. Defaults to `UTC`.
    pub zone: String,
    /// The policy for daylight saving time transitions.
    pub dst: Dst,
    /// Days on which the plan does not fire.
    pub exclude: ExclusionSpec,
    /// The inclusive start of the period in which the plan fires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<Time>,
    /// The exclusive end of the period in which the plan fires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<Time>,
    /// Maximum number of runs. A plan does not track past runs; see
    /// [`Occurrences::having_run`](super::Occurrences::having_run).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_runs: Option<u64>,
    /// Maximum delay added to each occurrence. The delay is a deterministic hash of the schedule
    /// name and the planned time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jitter: Option<Span>,
}

impl Default for PlanSpec {
    fn default() -> PlanSpec {
        PlanSpec {
            crons: Vec::new(),
            every: None,
            at: None,
            zone: "UTC".to_owned(),
            dst: Dst::default(),
            exclude: ExclusionSpec::default(),
            start: None,
            end: None,
            max_runs: None,
            jitter: None,
        }
    }
}

impl PlanSpec {
    /// Creates a spec with one cron expression in UTC.
    pub fn cron(expression: &str) -> PlanSpec {
        PlanSpec {
            crons: vec![expression.to_owned()],
            ..PlanSpec::default()
        }
    }

    /// Sets the time zone.
    pub fn in_zone(self, zone: &str) -> PlanSpec {
        PlanSpec {
            zone: zone.to_owned(),
            ..self
        }
    }

    /// Normalises the spec into the stored form, which every version can parse. `zone` is the zone
    /// that the user set explicitly, if any. Without one, a `CRON_TZ=…` prefix overrides the
    /// default `UTC`.
    ///
    /// # Errors
    /// The spec names conflicting zones or an unknown zone.
    pub fn kept(&self, zone: Option<&str>) -> Result<PlanSpec, PlanError> {
        let zone = zone.or(Some(&*self.zone).filter(|zone| *zone != "UTC"));
        let (crons, zone) = normalise_for_storage(&self.crons, zone)?;
        Ok(PlanSpec {
            crons,
            zone: zone.unwrap_or_else(|| "UTC".to_owned()),
            ..self.clone()
        })
    }
}
