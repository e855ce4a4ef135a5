//! Compile-time check that `horolog::calendar` still has its released public API.

use horolog::calendar::*;
use horolog::model;
use std::collections::BTreeMap;
use std::sync::Arc;

structs! {
    CalendarSpec {
        zone: Option<String>, dates: Vec<String>, weekdays: Vec<String>, hours: Vec<String>, freezes: Vec<Freeze>,
        note: Option<String>,
    }
    CalendarVersion { version: u32, at: model::Time, by: String, why: String, calendar: CalendarSpec }
    CalendarsSpec { except: Vec<String>, then: Then }
    Count { n: u64, exact: bool }
    Difference {
        from: model::Time, until: model::Time, same: u64, only_old: Vec<model::Time>, only_old_count: u64,
        only_new: Vec<model::Time>, only_new_count: u64,
    }
    Dst { gap: Gap, overlap: Overlap }
    ExclusionSpec { dates: Vec<String>, weekdays: Vec<String> }
    Forecast {
        from: model::Time, until: model::Time, occurrences: u64, busiest: Vec<(model::Time, u64)>,
        histogram: BTreeMap<u64, u64>,
    }
    Foreseen { tz_version: String, after: model::Time, next: Vec<model::Time> }
    Freeze { from: model::Time, to: model::Time }
    Jump {
        at: model::Time, member: String, effect: Effect, wall_from: String, wall_to: String, count: usize,
        times: Vec<String>,
    }
    Move { name: String, tz_version: String, was: Option<model::Time>, is: Option<model::Time>, gone: usize }
    PlanError { member: String, field: Option<&'static str>, column: Option<usize>, found: String, allowed: String }
    PlanSpec {
        crons: Vec<String>, every: Option<String>, at: Option<model::Time>, zone: String, dst: Dst,
        exclude: ExclusionSpec, start: Option<model::Time>, end: Option<model::Time>, max_runs: Option<u64>,
        jitter: Option<model::Span>,
    }
    Reading { dialect: SixFields, day_rule: DayRule }
    Ruling { calendar: Arc<str>, instead: model::Instead }
}

enums! {
    DayRule { Either, Cron }
    Dialect { Unix, Quartz }
    Effect { Skipped, MovedToEnd, FiresOnce, FiresTwice }
    Gap { Skip, After }
    Overlap { Once, Twice }
    SixFields { Quartz, Spring, Unix }
    Then { Skip, NextDay }
}

functions! {
    Calendar::parse(&CalendarSpec) -> Result<Calendar, PlanError>;
    Occurrences::having_run(Occurrences, u64) -> Occurrences<'_>;
    Occurrences::without_limit(Occurrences) -> Occurrences<'_>;
    Plan::foresee(&Plan, model::Time, usize) -> Foreseen;
    Plan::calendars(&Plan) -> Option<&CalendarsSpec>;
    Plan::ruling(&Plan, model::Time) -> Option<Ruling>;
    Plan::moved(&Plan, model::Time) -> Option<model::Time>;
    Plan::parse(&str, &PlanSpec) -> Result<Plan, PlanError>;
    Plan::read(&str, &PlanSpec, Reading) -> Result<Plan, PlanError>;
    Plan::zone(&Plan) -> &str;
    Plan::notes(&Plan) -> Vec<String>;
    Plan::means_other_days(&Plan, &Plan) -> bool;
    Plan::next_after(&Plan, model::Time) -> Option<model::Time>;
    Plan::after(&Plan, model::Time) -> Occurrences<'_>;
    Plan::since(&Plan, model::Time) -> Occurrences<'_>;
    Plan::count_between(&Plan, model::Time, model::Time) -> Count;
    Plan::fires_at(&Plan, model::Time) -> model::Time;
    Plan::shown(&Plan, model::Time) -> String;
    Plan::shown_with_weekday(&Plan, model::Time) -> String;
    Plan::weekday(&Plan, model::Time) -> &'static str;
    Plan::jitter(&Plan) -> model::Span;
    Plan::from_text(&str, &str) -> Result<Plan, String>;
    Plan::naming(Plan, Option<CalendarsSpec>) -> Result<Plan, PlanError>;
    PlanSpec::cron(&str) -> PlanSpec;
    PlanSpec::in_zone(PlanSpec, &str) -> PlanSpec;
    PlanSpec::kept(&PlanSpec, Option<&str>) -> Result<PlanSpec, PlanError>;
    calendar_memo(&str) -> String;
    calendar_of(&str) -> Option<&str>;
    calendar_text(Vec<CalendarVersion>) -> String;
    calendar_versions(&str) -> Result<Vec<CalendarVersion>, String>;
    compare(&Plan, &Plan, model::Time, model::Time) -> Difference;
    current(&str) -> Result<Calendar, String>;
    from_text(&str) -> Result<(PlanSpec, Reading), serde_json::Error>;
    preview(&Plan, model::Time, model::Span) -> Vec<Jump>;
    to_text(&PlanSpec, Reading, Option<&CalendarsSpec>) -> Result<String, serde_json::Error>;
    tz_version() -> &'static str;
    zone_names() -> Vec<String>;
}

constants! { YEAR_FIRST: i16, YEAR_LAST: i16 }
