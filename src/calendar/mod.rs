//! Computes when schedules fire: cron expressions, time zones, calendars and forecasts.
//!
//! Everything here is a pure function of the expression, zone, policy and time-zone database.
//! Nothing reads a clock, and the state machine does not use this module. The planner computes the
//! next occurrences *before* it proposes them, and the event carries them. A release with a newer
//! time-zone database therefore cannot change past decisions, and can report which schedules it
//! moves ([`moved`]).
//!
//! A *plan* is a schedule's timing rules. A [`PlanSpec`] is the user's input, and a [`Plan`] is its
//! parsed form:
//!
//! ```
//! use horolog::calendar::{Plan, PlanSpec};
//! use horolog::model::Time;
//!
//! let spec: PlanSpec = serde_json::from_str(
//!     r#"{ "crons": ["0 30 9 ? * MON-FRI", "0 0 12 L * ?"], "zone": "Europe/Berlin",
//!          "exclude": { "dates": ["12-25"] } }"#,
//! )?;
//! let plan = Plan::parse("shop.report", &spec)?;
//! let from = Time::parse("2026-12-24T08:30:00Z")?;
//! let next: Vec<String> = plan.after(from).take(3).map(|time| time.to_string()).collect();
//! assert_eq!(
//!     next,
//!     ["2026-12-28T08:30:00.000Z", "2026-12-29T08:30:00.000Z", "2026-12-30T08:30:00.000Z"]
//! );
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Expressions are tested against two other libraries, which differ as follows:
//!
//! * **croniter 7.0.0** keeps the seconds at the end of a gap, reads `1,2-0` as `*` and `5-5` as
//!   every value, requires both day fields to match with `15W`, `L`, `5#2` or `5L`, and lacks `L-3`,
//!   `LW` and `H`.
//! * **croner 4.0.3** has fixed DST rules, and includes Sunday in the weekday `1/2`. horolog does not
//!   use it because it also lacks `L-3W`, wrapping ranges, `H` and `@every`, its errors do not name
//!   the field, and it is slow to detect an expression that never fires.
//!
//! The main submodules, from the bottom up:
//!
//! * `cron::field` parses one field.
//! * `cron::day_fields` selects the days of a month.
//! * `cron` finds matching local times.
//! * `time_zone` handles UTC offsets and daylight saving time (DST).
//! * `plan` combines them into timestamps.
//! * `named_calendar` implements calendars that several plans share.
//! * `normalise` cleans up user input.
//! * `cron::dialect` selects the rules by which an expression is interpreted.
//!
//! `docs/reference/schedules.md` describes the dialects and the DST behaviour.

mod bits;
mod cron;
mod day_names;
mod day_range;
mod difference;
mod dst;
mod dst_preview;
mod error;
mod exclusions;
mod fixed_delay;
mod fixed_interval;
mod forecast;
mod local_interval;
mod month_layout;
mod name_hash;
mod named_calendar;
pub(crate) mod normalise;
mod plan;
mod plan_spec;
mod previous_day;
mod stored_calendar;
mod stored_plan;
#[cfg(test)]
mod tests;
mod time_zone;
mod warnings;
mod words;

pub use cron::Dialect;
pub use cron::dialect::{DayRule, Reading, SixFields};
pub use cron::field::{YEAR_FIRST, YEAR_LAST};
#[doc(hidden)]
pub use day_names::{DayNames, name_on};
#[doc(hidden)]
pub use day_range::DayRange;
#[doc(hidden)]
pub use day_range::DaySet;
pub use difference::{Difference, Foreseen, Move, compare, moved};
#[doc(hidden)]
pub use dst::DstPolicy;
#[doc(hidden)]
pub use dst::OverlapRule;
pub use dst::{Dst, Gap, Overlap};
pub use dst_preview::{Effect, Jump, preview};
pub use error::PlanError;
pub use exclusions::ExclusionSpec;
pub(crate) use forecast::ForecastCounter;
pub use forecast::{Forecast, forecast};
pub(crate) use named_calendar::CalendarDay;
#[doc(hidden)]
pub use named_calendar::CalendarExtras;
pub use named_calendar::{Calendar, CalendarSpec, CalendarsSpec, Freeze, Ruling, Then};
#[doc(hidden)]
pub use named_calendar::{CalendarRules, ExcludedRuns};
pub use plan::{Count, Occurrences, Plan};
pub use plan_spec::PlanSpec;
pub use stored_calendar::{
    CalendarVersion, calendar_memo, calendar_of, calendar_text, calendar_versions, current,
};
pub(crate) use stored_calendar::{StoredCalendar, decode_versions, encode_versions};
pub use stored_plan::{from_text, to_text};
pub(crate) use stored_plan::{plan_text, with_extensions, with_options};
#[doc(hidden)]
pub use time_zone::time_zone;
pub use time_zone::{tz_version, zone_names};
