//! Holiday files in the shapes in which governments, calendar programs and spreadsheets write them.

mod feeds;
mod limits;
mod selection;

use encoding_rs::{GBK, SHIFT_JIS};

use super::*;

const TODAY: Date = jiff::civil::date(2026, 12, 1);

/// Builds options from flags without their dashes, such as `region=BY;all-events`.
fn options(flags: &str) -> HolidayOptions {
    let mut options = HolidayOptions::default();
    for flag in flags.split(';').filter(|flag| !flag.is_empty()) {
        let (name, value) = flag.split_once('=').unwrap_or((flag, ""));
        let text = value.to_owned();
        match name {
            "all-events" => options.all_events = true,
            "allow-implausible" => options.allow_implausible = true,
            "date-column" => options.date_column = Some(text),
            "date-order" => options.date_order = value.parse().ok(),
            "exclude" => options.exclude.push(text),
            "ignore-column" => options.ignore_columns.push(text),
            "include" => options.include.push(text),
            "kind-column" => options.kind_column = Some(text),
            "off-title" => options.off_titles.push(text),
            "off-value" => options.off_values.push(text),
            "range-end" => options.range_end = value.parse().ok(),
            "region" => options.regions.push(text),
            "region-column" => options.region_column = Some(text),
            "working-title" => options.working_titles.push(text),
            "working-value" => options.working_values.push(text),
            "zone" => options.zone = Some(text),
            _ => panic!("{name}"),
        }
    }
    options
}

/// Returns the days off and then, with `+`, the working days; or the error.
fn read_with(bytes: impl AsRef<[u8]>, flags: &str) -> String {
    let mut entries = match parse(bytes.as_ref(), &options(flags), TODAY) {
        Ok(holidays) => holidays.entries,
        Err(error) => return error.to_string(),
    };
    entries.sort_by_key(|entry| entry.kind);
    let format = |entry: &Entry| match entry.kind {
        DayKind::Off => entry.days.to_string(),
        DayKind::Working => format!("+{}", entry.days),
    };
    Vec::from_iter(entries.iter().map(format)).join(" ")
}

fn read(bytes: impl AsRef<[u8]>) -> String {
    read_with(bytes, "")
}

/// Returns the warnings and notes for a file that can be read.
fn remarks(file: &str, flags: &str) -> String {
    let holidays = parse(file.as_bytes(), &options(flags), TODAY).unwrap();
    [holidays.warnings, holidays.notes].concat().join("\n")
}

#[track_caller]
fn assert_has(text: String, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

/// Builds a file from events whose lines are separated by `|`.
fn ics(events: &[&str]) -> String {
    let events = events
        .iter()
        .map(|event| format!("BEGIN:VEVENT|{event}|END:VEVENT|"));
    let events = String::from_iter(events);
    format!("BEGIN:VCALENDAR|X-WR-TIMEZONE:Asia/Shanghai|{events}END:VCALENDAR|")
        .replace('|', "\r\n")
}

#[test]
fn chinese_calendar_has_days_off_working_days_and_observances() {
    let file = ics(&[
        "DTSTART;VALUE=DATE:20271001|DTEND;VALUE=DATE:20271008|SUMMARY;LANGUAGE=zh_CN:国庆节（休）",
        "DTSTART;VALUE=DATE:20271009|SUMMARY:国庆节（班）",
        "DTSTART:20270926T090000|DTEND:20270926T180000|SUMMARY:国庆节 补班 第1天/共2天",
        "DTSTART;VALUE=DATE:20271023|SUMMARY:霜降",
    ]);
    let expected = "2027-10-01..2027-10-07 +2027-10-09 +2027-09-26";
    assert_eq!(read(&file), expected);
    assert_eq!(
        read(format!("\u{feff}{}", file.replace('\r', ""))),
        expected
    );
    assert_eq!(read(GBK.encode(&file).0), expected);
    assert_eq!(read(file.repeat(2)).matches('+').count(), 4);
    let within_character = file.find('班').unwrap() + 1;
    let (before, after) = file.as_bytes().split_at(within_character);
    assert_eq!(read([before, b"\r\n ", after].concat()), expected);
    assert_has(read_with(&file, "all-events"), "2027-10-23");
}

#[test]
fn event_times_become_days() {
    for (event, expected) in [
        ("DTSTART:20270506|DTEND:20270507", "2027-05-06"),
        ("DTSTART:20270506|DTEND:20270506", "2027-05-06"),
        ("DTSTART:20270506|DURATION:P1W", "2027-05-06..2027-05-12"),
        (
            "DTSTART:20270505T160000Z|DTEND:20270506T160000Z",
            "2027-05-06",
        ),
        (
            "DTSTART;TZID=\"A: B\":20270506T000000|DTEND:20270506T235900",
            "2027-05-06",
        ),
        ("DTSTART:20201225|RRULE:FREQ=YEARLY", "12-25"),
        (
            "DTSTART:20270101|RDATE:20270301,20270401|EXDATE:20270101",
            "2027-03-01 2027-04-01",
        ),
        (
            "DTSTART:20001123|RRULE:FREQ=YEARLY;BYMONTH=11;BYDAY=4TH;UNTIL=20271125",
            "2025-11-27 2026-11-26 2027-11-25",
        ),
    ] {
        assert_eq!(read(ics(&[event])), expected, "{event}");
    }
    let moved = ics(&[
        "UID:a|DTSTART:20270704|RRULE:FREQ=YEARLY;COUNT=2",
        "UID:a|RECURRENCE-ID:20270704|DTSTART:20270705",
        "DTSTART:20270801|STATUS:CANCELLED",
        "DTSTART:20270214|DESCRIPTION:Observance",
        "DTSTART:20270301T100000|DTEND:20270301T110000",
    ]);
    assert_eq!(read(moved), "2028-07-04 2027-07-05");
}

#[test]
fn events_recur_in_their_own_zone() {
    for (event, expected) in [
        // Thursday in UTC is Friday in Shanghai.
        (
            "DTSTART:20270506T160000Z|DTEND:20270507T160000Z|RRULE:FREQ=WEEKLY;BYDAY=TH;COUNT=3|\
             EXDATE:20270513T160000Z",
            "2027-05-07 2027-05-21",
        ),
        (
            "DTSTART:20260930T160000Z|DURATION:P1D|RRULE:FREQ=YEARLY;BYMONTH=9;BYMONTHDAY=30",
            "10-01",
        ),
        // These UTC times are midnight in Auckland, and the evening before in Shanghai.
        (
            "DTSTART;TZID=Pacific/Auckland:20270601T000000|DURATION:P1D|\
             RRULE:FREQ=DAILY;UNTIL=20270602T120000Z|EXDATE:20270601T120000Z",
            "2027-06-01 2027-06-03",
        ),
        ("DTSTART:20270101|RRULE:", "2027-01-01"),
    ] {
        assert_eq!(read(ics(&[event])), expected, "{event}");
    }
    let floating = ics(&["DTSTART:20270101", "DTSTART:20270505T160000Z|DURATION:P1D"]);
    let floating = floating.replace("X-WR-TIMEZONE", "X-OTHER");
    assert_has(remarks(&floating, ""), "--zone");
    assert_eq!(
        read_with(&floating, "zone=Asia/Shanghai"),
        "2027-01-01 2027-05-06"
    );
}

#[test]
fn tables_are_read_in_any_encoding_and_layout() {
    let japan = "国民の祝日・休日月日,国民の祝日・休日名称\r\n2027/1/1,元日\r\n2027/3/22,休日\r\n";
    let utf16 = format!("\u{feff}{}", japan.replace(',', "\t"));
    let utf16 = Vec::from_iter(utf16.encode_utf16().flat_map(u16::to_le_bytes));
    for file in [
        &*SHIFT_JIS.encode(japan).0,
        &utf16,
        "2027年1月1日(金)\n２０２７／３／２２".as_bytes(),
        b"Holidays 2027\n\nName;Day\nNeujahr;01.01.2027\n;\nGr\xfcn;22.03.2027\n",
        b"a,1/1/2027 0:00\rb,3/22/2027 12:00:00 AM",
        b"# closed\n\"Friday, January 1st, 2027\"\n22-Mar-2027",
        b"[\"20270101\", \"2027-03-22T00:00:00Z\"]",
    ] {
        assert_eq!(read(file), "2027-01-01 2027-03-22");
    }
    for file in [
        &*GBK.encode("2027-10-01,2027-10-07,休\n2027-10-09,,班").0,
        b"End date,Start date,Type\n2027-10-07,2027-10-01,non-working day\n,2027-10-09,Workday",
        b"date,day_off\n2027/10/1~2027/10/7,1\n2027/10/9,0",
        br#"{"days": [{"date": "2027-10-01..2027-10-07", "isOffDay": true},
            {"date": "2027-10-09", "isOffDay": false}]}"#,
    ] {
        assert_eq!(read(file), "2027-10-01..2027-10-07 +2027-10-09");
    }
}

#[test]
fn doubtful_files_are_rejected_with_the_line() {
    let complete = ics(&["DTSTART:20270101"]);
    for (file, expected) in [
        (
            "date\n2027-02-30\n2027-03-01",
            "line 2: found \"2027-02-30\"",
        ),
        ("2027-03-01\n\n\nsoon", "line 4: found \"soon\""),
        ("1/2/27", "four-digit year"),
        ("01/02/2027", "--date-order"),
        ("13/01/2027\n01/13/2027", "line 2"),
        ("2027-01-01T23:00:00Z", "line 1"),
        ("day,observed\n2027-07-04,2027-07-05", "--date-column"),
        (
            "2027-01-01,\"New Year\n2027-05-01,May Day",
            "line 1: a quote",
        ),
        ("2027-10-09,国庆调休", "(休) or (班)"),
        ("2027-10-09,班\n2027-10-09,休", "both"),
        ("Holidays / working days\n2027-10-01", "both kinds"),
        ("<!doctype html>", "HTML"),
        ("", "no dates"),
        (&complete[..complete.len() - 10], "incomplete"),
        (&ics(&["SUMMARY:a| b", "DTSTART:2027"]), "line 3: DTSTART"),
        (
            &ics(&["SUMMARY:a| b|DTSTART:20270101", "DTSTART:2027"]),
            "line 8: found",
        ),
        (&ics(&["DTSTART:20270101|RRULE:FREQ=OFTEN"]), "RRULE"),
    ] {
        assert!(read(file).contains(expected), "{file}: {}", read(file));
    }
    let file = b"day,observed\n07/04/2027,07/05/2027";
    assert_eq!(
        read_with(file, "date-order=mdy;date-column=Observed"),
        "2027-07-05"
    );
}

#[test]
fn working_words_count_only_as_labels() {
    let read_both = |text: &str| {
        let event = format!("DTSTART:20271001|SUMMARY:{text}");
        [
            read(format!("2027-10-01,国庆节,{text}")),
            read(ics(&[&event])),
        ]
    };
    for remark in [
        "10月9日上班",
        "2027年10月9日（周六）上班",
        "10月1日放假，10月9日上班",
        "无需补班",
        "not a working day",
        "moved to next working day",
        "Network Day",
    ] {
        assert_eq!(read_both(remark), ["2027-10-01"; 2], "{remark}");
    }
    for label in [
        "国庆节补班",
        "调休上班",
        "10月1日上班",
        "Make-up working day",
        "National Day (workday)",
    ] {
        assert_eq!(read_both(label), ["+2027-10-01"; 2], "{label}");
    }
    for unclear in [
        "节后上班",
        "周日上班",
        "十月九日上班",
        "补班：10月9日",
        "Saturday is a working day",
    ] {
        for result in read_both(unclear) {
            assert!(result.contains("(休) or (班)"), "{unclear}: {result}");
        }
    }
}

#[test]
fn heading_marks_a_column_of_working_days() {
    for file in [
        "节日,调休上班日期\n国庆节,2027-10-09",
        "Working days\n2027-10-09",
    ] {
        assert_eq!(read(file), "+2027-10-09");
    }
    assert_eq!(
        read("放假日期,调休上班日期\n2027-01-01,无\n2027-10-01,2027-09-26、2027-10-09"),
        "2027-01-01 2027-10-01 +2027-09-26 +2027-10-09"
    );
}

#[test]
fn guessed_and_long_ranges_are_reported() {
    assert!(read("2027-01-01,New Year,2027-11-20").contains("--date-column"));
    for (file, expected) in [
        ("2027-10-01,2027-10-07", "columns 1 and 2"),
        ("start,end\n2027-07-01,2027-08-31", "62 days"),
    ] {
        assert_has(remarks(file, ""), expected);
    }
}

#[test]
fn one_row_is_enough_to_detect_gbk() {
    for file in ["2027-10-09,班", "2027-10-09,上班", "2027-10-09,工作日"] {
        assert_eq!(read(GBK.encode(file).0), "+2027-10-09", "{file}");
    }
}

#[test]
fn invalid_dates_are_explained() {
    for (file, expected) in [
        ("2027-02-30,a", "no such date"),
        ("start,end\n2027-02-27,2027-02-30", "no such date"),
        ("2027-10-07..2027-10-01", "before it starts"),
        ("2027-10-07,2027-10-01", "before it starts"),
        ("13/01/2027\n01/13/2027", "order of the other rows"),
    ] {
        assert!(read(file).contains(expected), "{file}: {}", read(file));
    }
}
