//! Tests of forecasts, plan comparisons, time-zone updates and DST previews.

use super::*;
use crate::model::Span;
use crate::model::limits::{OCCURRENCES_ENUMERATED_MAX, OCCURRENCES_LISTED_MAX};

#[test]
fn forecast_sums_occurrences_per_second() {
    let hourly = cron("0 * * * *", "UTC");
    let quarter = cron("*/15 * * * *", "UTC");
    let from = time("2027-01-01T00:00:00Z");
    let until = time("2027-01-02T00:00:00Z");
    let forecast = forecast([&hourly, &quarter, &quarter], from, until, 2);
    assert_eq!((forecast.until, forecast.occurrences), (until, 24 + 2 * 96));
    let expected = [(2, 72), (3, 24)];
    assert_eq!(forecast.histogram, expected.into_iter().collect());
    assert_eq!(
        forecast.busiest,
        [(from, 3), (time("2027-01-01T01:00:00Z"), 3)]
    );
}

#[test]
fn forecast_includes_jitter() {
    let spec = r#"{"crons":["0 0 * * *"],"jitter":"1h"}"#;
    let plans: Vec<Plan> = (0..200)
        .map(|n| Plan::parse(&format!("g.{n}"), &serde_json::from_str(spec).unwrap()).unwrap())
        .collect();
    let forecast_between = |from, until| forecast(&plans, time(from), time(until), 1_000);
    let full_day = forecast_between("2027-01-01T00:00:00Z", "2027-01-02T00:00:00Z");
    assert_eq!(full_day.occurrences, 200);
    assert!(full_day.busiest[0].1 < 5, "{full_day:?}");
    // This range starts at 00:30, but jitter delays some of the midnight occurrences into it.
    let late = forecast_between("2027-01-01T00:30:00Z", "2027-01-01T12:00:00Z");
    assert!((60..140).contains(&late.occurrences), "{late:?}");
}

#[test]
fn forecast_and_count_report_truncation() {
    let plan = cron("* * * * * ?", "UTC");
    let from = time("2027-01-01T00:00:00Z");
    let forecast = forecast([&plan; 10], from, time("2028-01-01T00:00:00Z"), 1);
    assert_eq!(forecast.occurrences, OCCURRENCES_ENUMERATED_MAX);
    assert_eq!(
        forecast.until,
        from.plus(Span::seconds(OCCURRENCES_ENUMERATED_MAX / 10))
    );
    assert_eq!(forecast.histogram, [(10, 100_000)].into_iter().collect());
    let count = plan.count_between(from, time("2028-01-01T00:00:00Z"));
    assert_eq!((count.n, count.exact), (OCCURRENCES_ENUMERATED_MAX, false));
}

#[test]
fn compare_reports_differing_occurrences() {
    let old = cron("0 9 * * *", "Europe/Berlin");
    let new = cron("0 9,21 * * *", "Europe/London");
    let from = time("2026-10-24T00:00:00Z");
    let until = time("2026-10-27T00:00:00Z");
    let difference = compare(&old, &new, from, until);
    assert_eq!(
        (
            difference.same,
            difference.only_old_count,
            difference.only_new_count
        ),
        (0, 3, 6)
    );
    assert_eq!(
        difference.only_old[1..],
        [time("2026-10-25T08:00:00Z"), time("2026-10-26T08:00:00Z")]
    );
    assert_eq!(difference.only_new[0], time("2026-10-24T08:00:00Z"));
    let same = compare(&old, &old, from, until);
    assert_eq!(
        (
            same.same,
            same.only_old_count,
            same.only_new_count,
            same.until
        ),
        (3, 0, 0, until)
    );
    let secondly = cron("* * * * * ?", "UTC");
    let truncated = compare(&old, &secondly, from, Time::MAX);
    assert!(
        truncated.until < time("2026-11-06T00:00:00Z")
            && truncated.only_new.len() == OCCURRENCES_LISTED_MAX
    );
}

#[test]
fn zone_update_reports_moved_schedules() {
    let berlin = cron("0 9 * * *", "Europe/Berlin");
    let at_night = cron("30 2 * * *", "Europe/Berlin");
    let tokyo = cron("0 9 * * *", "Asia/Tokyo");
    let after = time("2027-03-01T00:00:00Z");
    let recorded = [&berlin, &at_night, &tokyo].map(|plan| plan.foresee(after, 60));
    assert_eq!(recorded[0].tz_version, tz_version());
    let json = serde_json::to_string(&recorded[0]).unwrap();
    assert_eq!(
        serde_json::from_str::<Foreseen>(&json).unwrap(),
        recorded[0]
    );
    let find_moves = |plans: [&Plan; 3]| {
        let names = ["berlin", "at_night", "tokyo"];
        moved((0..3).map(|n| (names[n], &recorded[n], plans[n])))
    };
    assert_eq!(find_moves([&berlin, &at_night, &tokyo]), []);
    // Simulate the abolition of summer time.
    let abolished = || {
        time_zone::Zone::with_rules("Europe/Berlin", jiff::tz::TimeZone::posix("CET-1").unwrap())
    };
    let now = [
        berlin.clone().with_zone(abolished()),
        at_night.clone().with_zone(abolished()),
    ];
    let moves = find_moves([&now[0], &now[1], &tokyo]);
    let names: Vec<&str> = moves.iter().map(|m| m.name.as_str()).collect();
    assert_eq!(names, ["berlin", "at_night"]);
    assert_eq!(moves[0].was, Some(time("2027-03-28T07:00:00Z")));
    assert_eq!(moves[0].is, Some(time("2027-03-28T08:00:00Z")));
    assert_eq!(moves[0].gone, 33);
    // With summer time, 02:30 did not exist on 28 March, so the recorded occurrence was on the
    // 29th. Without it, the schedule fires on the 28th.
    assert_eq!(moves[1].was, Some(time("2027-03-29T00:30:00Z")));
    assert_eq!(moves[1].is, Some(time("2027-03-28T01:30:00Z")));
}

#[test]
fn preview_lists_affecting_dst_transitions() {
    let describe_transitions = |expression: &str, dst: &str| {
        let spec = PlanSpec {
            dst: serde_json::from_str(dst).unwrap(),
            ..PlanSpec::cron(expression).in_zone("Europe/Berlin")
        };
        let jumps = preview(&plan(&spec), time("2027-01-01T00:00:00Z"), Span::days(365));
        let describe = |j: &Jump| format!("{} {:?} {} {}", j.at, j.effect, j.count, j.times[0]);
        jumps.iter().map(describe).collect::<Vec<_>>()
    };
    assert_eq!(describe_transitions("0 9 * * *", "{}"), [""; 0]);
    assert_eq!(
        describe_transitions("*/20 1-3 * * *", "{}"),
        [
            "2027-03-28T01:00:00.000Z Skipped 3 2027-03-28T02:00:00",
            "2027-10-31T01:00:00.000Z FiresOnce 3 2027-10-31T02:00:00"
        ]
    );
    assert_eq!(
        describe_transitions("30 2 * * *", r#"{"gap":"after","overlap":"twice"}"#),
        [
            "2027-03-28T01:00:00.000Z MovedToEnd 1 2027-03-28T02:30:00",
            "2027-10-31T01:00:00.000Z FiresTwice 1 2027-10-31T02:30:00"
        ]
    );
    assert_eq!(
        describe_transitions("0 * * * *", "{}"),
        ["2027-10-31T01:00:00.000Z FiresTwice 1 2027-10-31T02:00:00"]
    );
}
