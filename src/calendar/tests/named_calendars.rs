//! Tests of named calendars: which occurrences they exclude, and when postponed ones run.

use proptest::prelude::*;
use std::sync::Arc;

use super::*;
use crate::model::{Instead, Span};

const ZONES: [&str; 4] = [
    "UTC",
    "Europe/Berlin",
    "America/New_York",
    "Australia/Lord_Howe",
];

fn with_calendars(plan: Plan, then: Then, calendars: &[(&str, CalendarSpec)]) -> Plan {
    let except = calendars.iter().map(|(name, _)| (*name).to_owned());
    let except = except.collect();
    let plan = plan.naming(Some(CalendarsSpec { except, then })).unwrap();
    plan.observing(|name| {
        let spec = calendars.iter().find(|(known, _)| *known == name)?;
        Some(Arc::new(Calendar::parse(&spec.1).unwrap()))
    })
}

fn spec(text: &str) -> CalendarSpec {
    serde_json::from_str(text).unwrap()
}

/// Reference implementation: returns whether a calendar excludes `at`, using only the formatted
/// local time.
fn excludes(spec: &CalendarSpec, zone: &str, at: Time) -> bool {
    let clock = cron("* * * * *", spec.zone.as_deref().unwrap_or(zone));
    let local = clock.shown(at);
    let date = &local[..10];
    let hour = &local[11..16];
    let weekday = clock.weekday(at).to_uppercase();
    let within = |text: &String| match text.split_once('-').unwrap() {
        (from, to) if from < to => (from..to).contains(&hour),
        (from, to) => hour >= from || hour < to,
    };
    spec.dates
        .iter()
        .any(|day| *day == date || *day == date[5..])
        || spec.weekdays.contains(&weekday)
        || spec.hours.iter().any(within)
        || spec
            .freezes
            .iter()
            .any(|freeze| (freeze.from..freeze.to).contains(&at))
}

fn calendar() -> impl Strategy<Value = CalendarSpec> {
    let start = time("2027-03-20T00:00:00Z").0;
    let weekday = prop::sample::select(vec!["SAT", "SUN", "MON", "WED"]);
    let date = (1u8..29, any::<bool>()).prop_map(|(day, yearly)| {
        if yearly {
            format!("03-{day:02}")
        } else {
            format!("2027-04-{day:02}")
        }
    });
    let hours = (0u32..24, 0u32..2, 1u32..23).prop_map(|(hour, half, long)| {
        let to = (hour + long) % 24;
        format!("{hour:02}:{:02}-{to:02}:{:02}", half * 30, half * 30)
    });
    let freeze = (0u64..20 * 24 * 60, 1u64..3_000).prop_map(move |(from, minutes)| Freeze {
        from: Time(start + from * 60_000),
        to: Time(start + (from + minutes) * 60_000),
    });
    let zone = prop::option::of(prop::sample::select(ZONES.to_vec()));
    let many = |of, max| prop::collection::vec(of, 0..max);
    (
        zone,
        prop::collection::vec(date, 0..5),
        prop::collection::vec(weekday, 0..3),
        many(hours.boxed(), 3),
        prop::collection::vec(freeze, 0..3),
    )
        .prop_map(|(zone, dates, weekdays, hours, freezes)| CalendarSpec {
            zone: zone.map(str::to_owned),
            dates,
            weekdays: weekdays.into_iter().map(str::to_owned).collect(),
            hours,
            freezes,
            note: None,
        })
}

proptest! {
    #![proptest_config(crate::test_config::cases(60))]

    /// In weeks with DST transitions, exactly the occurrences that no calendar excludes must
    /// remain.
    #[test]
    fn skip_keeps_only_unexcluded_occurrences(
        calendars in prop::collection::vec(calendar(), 1..3),
        zone in prop::sample::select(ZONES.to_vec()),
        expression in prop::sample::select(vec!["*/30 * * * *", "15 2,9,23 * * *", "@every 97m"]),
    ) {
        let plan = cron(expression, zone);
        let from = time("2027-03-25T00:00:00Z");
        let until = from.plus(Span::days(14));
        let within = |plan: &Plan| -> Vec<Time> {
            plan.after(from).take_while(|at| *at < until).collect()
        };
        let excluded = |at: &Time| calendars.iter().any(|spec| excludes(spec, zone, *at));
        let names = ["a", "b"].into_iter().zip(calendars.iter().cloned());
        let filtered = with_calendars(plan.clone(), Then::Skip, &names.collect::<Vec<_>>());
        let expected: Vec<Time> = within(&plan).into_iter().filter(|at| !excluded(at)).collect();
        prop_assert_eq!(within(&filtered), expected);
        for at in within(&plan) {
            prop_assert_eq!(filtered.ruling(at).is_some(), excluded(&at), "{}", at);
        }
    }
}

#[test]
fn postpones_to_same_time_on_next_allowed_day() {
    let berlin = |expression| cron(expression, "Europe/Berlin");
    let weekend = ("weekend", spec(r#"{"weekdays":["SAT","SUN"]}"#));
    let easter = ("easter", spec(r#"{"dates":["2027-03-26","2027-03-29"]}"#));
    let both = [weekend, easter];
    // The occurrence falls on Good Friday. The weekend and Easter Monday are excluded too, so it
    // moves to Tuesday, across Sunday's DST change.
    let once = with_calendars(berlin("30 2 26 3 *"), Then::NextDay, &both);
    let planned = time("2027-03-26T01:30:00Z");
    let ruling = once.ruling(planned).unwrap();
    assert_eq!(&*ruling.calendar, "easter");
    let tuesday = time("2027-03-30T00:30:00Z");
    assert_eq!(ruling.instead, Instead::Later(tuesday));
    assert_eq!(
        (once.next_after(Time(planned.0 - 1)), once.fires_at(planned)),
        (Some(planned), tuesday)
    );
    // Friday's occurrence would be postponed to Tuesday, when this daily schedule runs anyway, so
    // the two become one run.
    let daily = with_calendars(berlin("30 9 * * *"), Then::NextDay, &both);
    let friday = time("2027-03-26T08:30:00Z");
    assert_eq!(daily.ruling(friday).unwrap().instead, Instead::Another);
    assert_eq!(
        daily.next_after(Time(friday.0 - 1)),
        Some(time("2027-03-30T07:30:00Z"))
    );
    // The calendar excludes 02:30 on every day, so there is no day to postpone the occurrence to.
    let night = ("night", spec(r#"{"hours":["22:00-06:00"]}"#));
    let never = with_calendars(berlin("30 2 26 3 *"), Then::NextDay, &[night]);
    assert_eq!(never.ruling(planned).unwrap().instead, Instead::Nothing);
    assert_eq!(never.next_after(Time(0)), None);
}

#[test]
fn calendar_zone_defaults_to_schedule_zone() {
    let day = |zone: &str| spec(&format!(r#"{{{zone}"dates":["01-01"]}}"#));
    let late = time("2026-12-31T15:30:00Z");
    for (zone, excluded) in [("", false), (r#""zone":"Asia/Tokyo","#, true)] {
        let plan = with_calendars(
            cron("30 * * * *", "UTC"),
            Then::Skip,
            &[("new-year", day(zone))],
        );
        assert_eq!(plan.ruling(late).is_some(), excluded, "{zone}");
    }
}

#[test]
fn missing_calendar_excludes_nothing() {
    let named = CalendarsSpec {
        except: vec!["gone".into()],
        then: Then::Skip,
    };
    let plan = cron("0 9 * * *", "UTC").naming(Some(named)).unwrap();
    let plan = plan.observing(|_| None);
    assert_eq!(plan.ruling(time("2027-01-01T09:00:00Z")), None);
}

#[test]
fn validation_errors_name_the_field() {
    for (text, expected) in [
        (
            r#"{"dates":["2027-02-30"]}"#,
            "dates[0]: found \"2027-02-30\"",
        ),
        (r#"{"weekdays":["SUN","x"]}"#, "weekdays[1]"),
        (
            r#"{"weekdays":["MON","TUE","WED","THU","FRI","SAT","SUN"]}"#,
            "six",
        ),
        (r#"{"hours":["25:00-26:00"]}"#, "hours[0]"),
        (r#"{"hours":["09:00-09:00"]}"#, "hours[0]"),
        (r#"{"zone":"Mars/Base"}"#, "zone"),
        (
            r#"{"freezes":[{"from":"2027-02-01T00:00:00Z","to":"2027-01-01T00:00:00Z"}]}"#,
            "freezes[0].to",
        ),
    ] {
        let error = Calendar::parse(&spec(text)).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    for except in [vec![], vec!["a".to_owned(); 2], vec!["a".to_owned(); 9]] {
        let settings = CalendarsSpec {
            except,
            then: Then::Skip,
        };
        assert!(cron("@daily", "UTC").naming(Some(settings)).is_err());
    }
}

#[test]
fn drops_oldest_versions_over_limit() {
    use crate::model::limits::MEMO_BYTES_MAX;
    let version = |version, note: usize| CalendarVersion {
        version,
        at: Time(0),
        by: "token".into(),
        why: "changed".into(),
        calendar: CalendarSpec {
            note: Some("x".repeat(note)),
            ..CalendarSpec::default()
        },
    };
    let text = calendar_text((0..40).map(|n| version(40 - n, 10)).collect());
    assert_eq!(calendar_versions(&text).unwrap().len(), 30);
    let text = calendar_text((0..5).map(|n| version(5 - n, MEMO_BYTES_MAX / 3)).collect());
    let kept = calendar_versions(&text).unwrap();
    assert_eq!(kept.iter().map(|v| v.version).collect::<Vec<_>>(), [5, 4]);
    assert!(current(&text).is_ok() && current("[]").is_err());
}
