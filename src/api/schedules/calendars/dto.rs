//! The JSON representation of named calendars in requests and responses.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::api::types::lenient::deserialize_fields;
use crate::calendar::{CalendarExtras, CalendarSpec, DayRange, Freeze, StoredCalendar};
use crate::model::Time;

/// The days and hours during which schedules that use this calendar do not run.
#[derive(Clone, Debug, Default, Deserialize, Serialize, ToSchema)]
#[schema(as = Calendar)]
#[serde(deny_unknown_fields)]
pub struct CalendarDto {
    /// The time zone of the days and hours. Defaults to each schedule's own zone.
    #[schema(example = "Europe/Berlin")]
    pub zone: Option<String>,
    /// Excluded dates: `2027-05-06` for a single day, `12-25` for every year, or an inclusive range
    /// such as `2027-10-01..2027-10-07`.
    #[serde(default)]
    pub dates: Vec<String>,
    /// Excluded weekdays, `SUN` to `SAT`.
    #[serde(default)]
    pub weekdays: Vec<String>,
    /// Make-up working days, as dates or ranges. On these, the `weekdays` of this calendar and of the
    /// schedule's other calendars exclude nothing.
    #[serde(default)]
    pub working_days: Vec<String>,
    /// Excluded times of day, such as `22:00-06:00`.
    #[serde(default)]
    pub hours: Vec<String>,
    /// One-off excluded periods, from `from` (inclusive) to `to` (exclusive).
    #[serde(default)]
    pub freezes: Vec<FreezeDto>,
    pub note: Option<String>,
    /// The date up to which the calendar is complete, if that is after its last dated entry. Defers
    /// the warning that it runs out.
    pub valid_until: Option<String>,
    /// The names of days, by date or range, such as `{"12-25": "Christmas Day"}`. Omitted if empty.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub names: BTreeMap<String, String>,
    /// If set, the update only succeeds if this is the calendar's current version. An alternative
    /// to the `If-Match` header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
}

/// The schema of [`CalendarDto`] within a response, where other fields stand beside its own.
struct CalendarContents;

impl PartialSchema for CalendarContents {
    fn schema() -> RefOr<Schema> {
        let mut schema = CalendarDto::schema();
        if let RefOr::T(Schema::Object(fields)) = &mut schema {
            fields.additional_properties = None;
            fields.properties.remove("version");
        }
        schema
    }
}

impl ToSchema for CalendarContents {
    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        CalendarDto::schemas(schemas);
    }
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, ToSchema)]
#[schema(as = Freeze)]
#[serde(deny_unknown_fields)]
pub struct FreezeDto {
    pub from: Time,
    pub to: Time,
}

/// A calendar and the schedules that use it.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct CalendarView {
    pub name: String,
    #[serde(flatten)]
    pub version: CalendarVersionView,
    /// The IDs of the schedules that use this calendar; at most the first 10,000.
    #[schema(value_type = Vec<String>)]
    pub schedules: Vec<Arc<str>>,
    /// The later of the last dated entry and `valid_until`; null if the calendar has neither.
    pub runs_out_on: Option<String>,
    /// Set from 30 days before the calendar runs out.
    pub warning: Option<String>,
}

deserialize_fields!(CalendarView {
    name: field,
    schedules: field,
    runs_out_on: field,
    warning: field,
    version: flatten,
});

/// A version of a calendar.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = CalendarVersion)]
pub struct CalendarVersionView {
    pub version: u32,
    #[serde(flatten)]
    #[schema(value_type = CalendarContents)]
    pub calendar: CalendarDto,
    /// When this version was created.
    pub at: Time,
    /// The principal that created this version.
    pub by: String,
    /// How this version came about, such as `created` or `changed`.
    pub why: String,
}

deserialize_fields!(CalendarVersionView {
    version: field,
    at: field,
    by: field,
    why: field,
    calendar: flatten_lenient,
});

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct CalendarList {
    pub calendars: Vec<CalendarView>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct CalendarVersions {
    pub versions: Vec<CalendarVersionView>,
}

impl CalendarDto {
    /// Converts the calendar to its stored form, in which dates have their standard spelling.
    /// Invalid dates are kept, so that validation reports them as they were written.
    pub fn normalised(self) -> CalendarDto {
        let normalise = |text: String| text.parse::<DayRange>().map_or(text, |day| day.to_string());
        let mut names = BTreeMap::new();
        for (key, name) in &self.names {
            // A second spelling of the same days is kept too, so that validation reports it.
            let standard = normalise(key.clone());
            let is_taken = self.names.contains_key(&standard) || names.contains_key(&standard);
            names.insert(if is_taken { key.clone() } else { standard }, name.clone());
        }
        CalendarDto {
            names,
            dates: self.dates.into_iter().map(normalise).collect(),
            working_days: self.working_days.into_iter().map(normalise).collect(),
            valid_until: self.valid_until.map(normalise),
            version: None,
            ..self
        }
    }

    /// Returns the size that `CALENDAR_BYTES_MAX` limits.
    pub(super) fn stored_bytes(&self) -> usize {
        let (spec, extras) = self.clone().normalised().into_parts();
        let mut bytes = serde_json::to_string(&spec).map_or(0, |text| text.len());
        if extras != CalendarExtras::default() {
            bytes += serde_json::to_string(&extras).map_or(0, |text| text.len());
        }
        bytes
    }

    pub fn into_parts(self) -> (CalendarSpec, CalendarExtras) {
        let freeze = |FreezeDto { from, to }| Freeze { from, to };
        let spec = CalendarSpec {
            zone: self.zone,
            dates: self.dates,
            weekdays: self.weekdays,
            hours: self.hours,
            freezes: self.freezes.into_iter().map(freeze).collect(),
            note: self.note,
        };
        let extras = CalendarExtras {
            working_days: self.working_days,
            valid_until: self.valid_until,
            names: self.names,
        };
        (spec, extras)
    }
}

impl From<StoredCalendar> for CalendarVersionView {
    fn from(StoredCalendar { base, extras }: StoredCalendar) -> CalendarVersionView {
        let spec = base.calendar;
        let freeze = |Freeze { from, to }| FreezeDto { from, to };
        CalendarVersionView {
            version: base.version,
            calendar: CalendarDto {
                zone: spec.zone,
                dates: spec.dates,
                weekdays: spec.weekdays,
                working_days: extras.working_days,
                hours: spec.hours,
                freezes: spec.freezes.into_iter().map(freeze).collect(),
                note: spec.note,
                valid_until: extras.valid_until,
                names: extras.names,
                version: None,
            },
            at: base.at,
            by: base.by,
            why: base.why,
        }
    }
}
