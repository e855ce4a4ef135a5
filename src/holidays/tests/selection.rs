//! Columns and titles that say what kind of day an entry is, and results that are implausible.

use jiff::ToSpan as _;

use super::*;
use crate::holidays::candidate::is_weekend;

/// A table of 2027, in which 1 January is a holiday and Saturday 9 October a working day.
fn year_table(heading: &str, [working, off]: [&str; 2]) -> String {
    let days = jiff::civil::date(2027, 1, 1).series(1.day()).take(365);
    let rows = days.map(|day| {
        let is_off = day.day_of_year() == 1 || (is_weekend(day) && day.to_string() != "2027-10-09");
        format!("{day},{}\n", if is_off { off } else { working })
    });
    format!("date,{heading}\n{}", String::from_iter(rows))
}

#[test]
fn table_of_every_day_yields_its_exceptions() {
    let expected = read(year_table("is_business_day", ["true", "false"]));
    assert!(expected.starts_with("2027-01-01 2027-01-02 2027-01-03 2027-01-09 "));
    assert!(expected.ends_with("2027-12-26 +2027-10-09"), "{expected}");
    for (heading, values) in [
        ("isOpen", ["1", "0"]),
        ("Trading day?", ["Y", "N"]),
        ("是否放假", ["0", "2"]),
        ("status", ["open", "closed"]),
        ("NYSE", ["Open", "Closed"]),
    ] {
        assert_eq!(read(year_table(heading, values)), expected, "{heading}");
    }
    for (heading, values) in [
        ("is_public_holiday", ["false", "true"]),
        ("Feiertag", ["nein", "ja"]),
        ("holiday", ["", "x"]),
    ] {
        let file = year_table(heading, values);
        assert_eq!(read(&file) + " +2027-10-09", expected, "{heading}");
    }
    for (heading, [working, off]) in [
        ("settles", ["1", "0"]),
        ("Betrieb", ["voll", "ruht"]),
        ("type", ["A", "B"]),
    ] {
        let file = year_table(heading, [working, off]);
        assert_has(read(&file), &format!("--kind-column \"{heading}\""));
        let flags = format!("kind-column={heading};off-value={off};working-value={working}");
        assert_eq!(read_with(&file, &flags), expected);
        assert_has(read_with(&file, "kind-column=2;off-value=typo"), "has only");
        assert_has(read_with(&file, "ignore-column=2"), "most days of 2027");
        assert_has(
            remarks(&file, "ignore-column=2;allow-implausible"),
            "most days",
        );
    }
}

#[test]
fn not_a_holiday_is_not_a_working_day() {
    let file = "date,name,is_holiday\n2027-10-01,A,true\n2027-10-09,B,false";
    assert_eq!(read(file), "2027-10-01");
    assert_has(remarks(file, ""), "--working-value");
    assert_eq!(read(file.replace('B', "补班")), "2027-10-01 +2027-10-09");
}

#[test]
fn doubtful_tables_are_refused() {
    let saturdays = jiff::civil::date(2027, 1, 2).series(1.week()).take(21);
    let saturdays = String::from_iter(saturdays.map(|day| format!("{day},workday\n")));
    let next_day = "start,end\n2027-01-01,2027-01-02\n2027-05-01,2027-05-02\n2027-10-01,2027-10-03";
    for (file, expected) in [
        (&*saturdays, "Saturdays and Sundays of 2027"),
        ("2570-01-01", "Gregorian"),
        ("date,name,days\n2027-10-01,A,7", "number of days"),
        ("date,is_holiday,is_open\n2027-10-01,1,1", "both"),
        (
            "date,is_holiday\n2027-10-01,1\n2027-10-02,0\n2027-10-03,2",
            "line 4",
        ),
        (
            "date,name,holiday\n2027-10-09,调休上班,true",
            "--working-title",
        ),
        (
            "date,name,observed\n2027-10-01,A,yes\n2027-10-11,B,no",
            "--kind-column",
        ),
        (next_day, "--range-end"),
    ] {
        assert_has(read(file), expected);
    }
    let expected = "2027-01-01 2027-05-01 2027-10-01..2027-10-02";
    assert_eq!(read_with(next_day, "range-end=exclusive"), expected);
    let sparse = "date,name\n2027-01-01,New Year\n2027-01-02,\n2027-01-03,";
    assert_has(remarks(sparse, ""), "no title");
    assert_eq!(read_with(sparse, "include=*"), "2027-01-01");
    let hours = "date,shop\n2027-12-23,open\n2027-12-24,till noon\n2027-12-25,closed";
    assert_eq!(read(hours), "2027-12-24 2027-12-25 +2027-12-23");
    assert_has(remarks(hours, ""), "\"till noon\"");
    assert_has(remarks("Saturday\nSunday\n2027-01-01", ""), "weekdays");
}

#[test]
fn titles_of_days_on_which_people_work() {
    // 20 February 2027 is a Saturday.
    for (date, title, expected) in [
        (
            "2027-02-22",
            "* Сокращённый день (День защитника Отечества)",
            "",
        ),
        ("2027-02-20", "Сокращенный рабочий день", " +2027-02-20"),
        (
            "2027-02-20",
            "Рабочий день — перенос с 22 февраля",
            " +2027-02-20",
        ),
        (
            "2027-02-22",
            "Выходной — рабочий день перенесён на 20 февраля",
            " 2027-02-22",
        ),
        ("2027-02-22", "Нерабочий день", " 2027-02-22"),
        ("2027-02-20", "Рабочии\u{306} день", " +2027-02-20"),
        ("2027-02-20", "Working Saturday", " +2027-02-20"),
        ("2027-02-14", "Valentine’s Day", ""),
        ("2027-05-09", "Mother's Day", ""),
        ("2027-08-12", "Mother's Day", " 2027-08-12"),
        ("2027-10-29", "Halloween break", " 2027-10-29"),
        ("2027-02-09", "Carnival [Not a public holiday]", ""),
        ("2027-12-24", "Christmas Eve (half-day)", ""),
    ] {
        let event = format!("DTSTART:{}|SUMMARY:{title}", date.replace('-', ""));
        let table = format!("2027-01-01,New Year\n{date},{title}");
        for file in [ics(&["DTSTART:20270101", &event]), table] {
            assert_eq!(read(file), format!("2027-01-01{expected}"), "{title}");
        }
    }
    assert_has(
        read("2027-02-22,Рабочий день перенесён на субботу"),
        "--working-title",
    );
    assert_has(
        remarks("2027-01-01,A\n2027-02-14,Valentine's Day", ""),
        "may have more",
    );
    assert_has(
        remarks("2027-01-06,Epiphany (BW & BY)", ""),
        "not everybody",
    );
}

#[test]
fn unmarked_day_yields_to_a_working_day() {
    for festival in ["DTSTART:20271009", "DTSTART:20201009|RRULE:FREQ=YEARLY"] {
        let festival = format!("{festival}|SUMMARY:重阳节");
        let file = ics(&[
            "DTSTART:20271001",
            "DTSTART:20271009|SUMMARY:补班",
            &festival,
        ]);
        assert_eq!(read(&file), "2027-10-01 +2027-10-09");
        assert_has(remarks(&file, ""), "重阳节");
    }
}

#[test]
fn patterns_override_the_file() {
    let file = "2027-01-01,New Year’s Day\n2027-02-14,Valentine's Day\n2027-10-09,国庆调休";
    for (flags, expected) in [
        ("include=year's", "2027-01-01"),
        ("exclude=调休;exclude=NEW*day;all-events", "2027-02-14"),
        (
            "working-title=调休;off-title=valentine",
            "2027-01-01 2027-02-14 +2027-10-09",
        ),
    ] {
        assert_eq!(read_with(file, flags), expected, "{flags}");
    }
    assert_has(
        remarks(file, "include=new;include=typo"),
        "no title matches --include \"typo\"",
    );
    assert_has(read_with(file, "exclude="), "must not be empty");
}

#[test]
fn names_join_titles_and_consecutive_days() {
    let file = "2027-10-01,A\n2027-10-02,A\n2027-10-03,B\n2027-10-03,C\n2027-10-04,";
    let names = parse(file.as_bytes(), &options(""), TODAY).unwrap().names();
    let names = Vec::from_iter(names.iter().map(|(days, name)| format!("{days} {name}")));
    assert_eq!(names, ["2027-10-01..2027-10-02 A", "2027-10-03 B / C"]);
}
