//! Tests of input normalisation, zone names and cron dialects.

use super::*;

fn parse_with(expression: &str, reading: Reading) -> Plan {
    Plan::read("group.name", &PlanSpec::cron(expression), reading).unwrap()
}

/// Returns the dates of the next `n` occurrences, formatted like `01-11`.
fn next_dates(plan: &Plan, n: usize) -> Vec<String> {
    let next = next_local_times(plan, "2026-12-31T12:00:00Z", n);
    next.iter().map(|time| time[5..10].to_owned()).collect()
}

/// Returns the stored form of an expression and its zone.
fn stored_form(expression: &str, zone: Option<&str>) -> Result<(String, String), String> {
    let stored = PlanSpec::cron(expression).kept(zone);
    let stored = stored.map_err(|e| e.to_string())?;
    Ok((stored.crons.join("|"), stored.zone))
}

#[test]
fn cron_tz_prefix_sets_schedule_zone() {
    let expected = |zone: &str| Ok(("*/20 * * * *".to_owned(), zone.to_owned()));
    assert_eq!(
        stored_form("CRON_TZ=Etc/UTC */20 * * * *", None),
        expected("Etc/UTC")
    );
    assert_eq!(
        stored_form("TZ=Asia/Tokyo  */20 * * * *", None),
        expected("Asia/Tokyo")
    );
    assert_eq!(
        stored_form("CRON_TZ=UTC */20 * * * *", Some("Etc/UTC")),
        expected("Etc/UTC")
    );
    let error = stored_form("CRON_TZ=Asia/Tokyo 0 9 * * *", Some("Europe/Berlin")).unwrap_err();
    for part in [
        "crons[0]",
        "CRON_TZ=Asia/Tokyo",
        "zone specifies \"Europe/Berlin\"",
    ] {
        assert!(error.contains(part), "{error}");
    }
    assert!(stored_form("CRON_TZ=Asia/Tokyo 0 9 * * *", Some("UTC")).is_err());
    let two = PlanSpec {
        crons: vec!["TZ=Asia/Tokyo @daily".into(), "TZ=UTC @daily".into()],
        ..PlanSpec::default()
    };
    let error = two.kept(None).unwrap_err().to_string();
    assert!(error.contains("crons[0] specifies"), "{error}");
    let plan = cron("TZ=Asia/Tokyo 0 9 * * *", "UTC");
    assert_eq!(
        next_local_times(&plan, "2027-01-01T00:00:00Z", 1),
        ["2027-01-02T09:00:00+09:00"]
    );
    assert_eq!(plan.weekday(time("2027-01-01T23:00:00Z")), "Sat");
    // The column in an error refers to the original text, including its `TZ=` prefix.
    assert!(parse_error("TZ=Asia/Tokyo 0 25 * * *").contains("hour field, column 17"));
}

#[test]
fn accepts_iana_windows_and_offset_zone_names() {
    for (input, name, offset) in [
        ("GMT+08:00", "+08:00", "+08:00"),
        ("UTC+8", "+08:00", "+08:00"),
        ("gmt-3:30", "-03:30", "-03:30"),
        ("+0530", "+05:30", "+05:30"),
        ("UTC+00:00", "UTC", "+00:00"),
        // IANA's `Etc/` zones invert the usual sign: `Etc/GMT+8` is eight hours behind UTC.
        ("Etc/GMT+8", "Etc/GMT+8", "-08:00"),
        ("China Standard Time", "Asia/Shanghai", "+08:00"),
        ("w. europe standard time", "Europe/Berlin", "+01:00"),
        ("europe/berlin", "europe/berlin", "+01:00"),
    ] {
        assert_eq!(
            stored_form("@daily", Some(input)),
            Ok(("@daily".into(), name.into()))
        );
        let plan = cron("@daily", input);
        let first = next_local_times(&plan, "2027-01-01T00:00:00Z", 1).remove(0);
        assert!(
            first.ends_with(&format!("T00:00:00{offset}")),
            "{input}: {first}"
        );
        let same = cron("@daily", name);
        assert_eq!(
            plan.next_after(Time(0)),
            same.next_after(Time(0)),
            "{input}"
        );
    }
    for invalid in [
        "GMT+19",
        "UTC+8:5",
        "+",
        "+12345",
        "CST",
        "GMT+08:60",
        "+ 8",
    ] {
        let error = stored_form("@daily", Some(invalid)).unwrap_err();
        assert!(error.contains("an IANA name such as"), "{invalid}: {error}");
    }
    let table = include_str!("../windows_zones.txt").lines();
    let rows: Vec<_> = table.filter_map(|line| line.split_once(" = ")).collect();
    assert!(rows.len() > 130, "{}", rows.len());
    for (windows, _) in rows {
        stored_form("@daily", Some(windows)).unwrap();
    }
}

#[test]
fn normalises_pasted_expressions() {
    for (input, plain) in [
        ("0 9 * * 1\u{2013}5", "0 9 * * 1-5"),
        ("\u{feff}0\u{a0}9\t*  * MON\u{2212}FRI", "0 9 * * MON-FRI"),
        ("\u{ff10} 9 \u{ff0a} * *", "0 9 * * *"),
        ("0/0 * * * * ?", "0 * * * * ?"),
        ("0 0/0,30/0 10-12/2 * * ?", "0 0,30 10-12/2 * * ?"),
        // Input that earlier versions accepted is stored unchanged.
        ("0  9\t* * *", "0  9\t* * *"),
    ] {
        assert_eq!(stored_form(input, None), Ok((plain.into(), "UTC".into())));
        let after = time("2027-01-01T00:00:00Z");
        let one = cron(input, "UTC");
        let other = cron(plain, "UTC");
        assert_eq!(one.next_after(after), other.next_after(after), "{input}");
    }
    assert!(parse_error("\u{663} * * * *").contains("using the ASCII digits 0 to 9"));
    assert!(parse_error("0/0 0 25 * * ?").contains("hour field, column 7"));
    assert!(parse_error("*/0 * * * * ?").contains("a number from 1 to 59"));
    let line = parse_error("0 9 * * 1-5 /usr/bin/backup --all");
    assert!(
        line.contains("/usr/bin/backup") && line.contains("`target`"),
        "{line}"
    );
}

#[test]
fn dialect_determines_weekday_numbers() {
    let by = |dialect| Reading {
        dialect,
        ..Reading::default()
    };
    let six = "0 0 9 * * 1-5";
    // 2027-01-01 is a Friday.
    let quartz = parse_with(six, by(SixFields::Quartz));
    assert_eq!(next_dates(&quartz, 3), ["01-03", "01-04", "01-05"]);
    assert_eq!(
        quartz.notes(),
        [
            "crons[0]: 1-5 as day-of-week means SUN, MON, TUE, WED, THU, as in Quartz, where 1 \
             is Sunday; Spring and node-cron read it as MON, TUE, WED, THU, FRI; use day names, \
             or set \"dialect\": \"spring\""
        ]
    );
    for dialect in [SixFields::Spring, SixFields::Unix] {
        let plan = parse_with(six, by(dialect));
        assert_eq!(next_dates(&plan, 3), ["01-01", "01-04", "01-05"]);
        assert!(plan.notes()[0].contains("means MON, TUE, WED, THU, FRI"));
        assert_eq!(
            next_dates(&parse_with("0 0 9 * * 0", by(dialect)), 1),
            ["01-03"]
        );
    }
    // This expression sets both day-of-month and day-of-week. Spring requires both to match,
    // node-cron requires either one, and Quartz rejects the expression.
    let thirteenth = "0 0 9 13 * FRI";
    assert_eq!(
        next_dates(&parse_with(thirteenth, by(SixFields::Spring)), 1),
        ["08-13"]
    );
    assert_eq!(
        next_dates(&parse_with(thirteenth, by(SixFields::Unix)), 1),
        ["01-01"]
    );
    assert!(parse_error(thirteenth).contains("day-of-month is restricted"));
    assert_eq!(cron("0 0 9 ? * MON-FRI", "UTC").notes(), [""; 0]);
    assert!(parse_error("0 0 9 * * 0").contains("as in Quartz (1 is Sunday; 0 requires"));
}

#[test]
fn cron_day_rule_requires_both_fields_after_star() {
    let by = |day_rule| Reading {
        day_rule,
        ..Reading::default()
    };
    let rules = [DayRule::Cron, DayRule::Either].map(by);
    let [now, before] = rules.map(|reading| parse_with("0 0 */2 * 1", reading));
    assert_eq!(next_dates(&now, 4), ["01-11", "01-25", "02-01", "02-15"]);
    assert_eq!(next_dates(&before, 4), ["01-01", "01-03", "01-04", "01-05"]);
    assert!(now.means_other_days(&before));
    assert!(now.notes()[0].contains("match both") && before.notes()[0].contains("match either"));
    for same in [
        "0 0 13 * FRI",
        "0 0 * * 1",
        "0 0 */2 * *",
        "0 0 1-31 * 1",
        "0 0 13 * */1",
    ] {
        let [now, before] = rules.map(|reading| parse_with(same, reading));
        assert!(!now.means_other_days(&before), "{same}");
    }
}

#[test]
fn stored_plan_includes_only_non_default_options() {
    let spec = PlanSpec::cron("0 0 */2 * 1");
    let old = serde_json::to_string(&spec).unwrap();
    assert_eq!(to_text(&spec, Reading::default(), None).unwrap(), old);
    let reading = Reading {
        dialect: SixFields::Spring,
        day_rule: DayRule::Cron,
    };
    let new = to_text(&spec, reading, None).unwrap();
    let extra_fields = r#","dialect":"spring","day_rule":"cron"}"#;
    assert_eq!(
        new,
        format!("{}{extra_fields}", old.strip_suffix('}').unwrap())
    );
    assert_eq!(from_text(&new).unwrap(), (spec.clone(), reading));
    assert_eq!(from_text(&old).unwrap(), (spec, Reading::default()));
    let plan = |text: &str| next_dates(&Plan::from_text("a.b", text).unwrap(), 1);
    assert_eq!(
        (plan(&old), plan(&new)),
        (vec!["01-01".into()], vec!["01-11".into()])
    );
    assert!(Plan::from_text("a.b", r#"{"crons":["@daily"],"cron":1}"#).is_err());
}
