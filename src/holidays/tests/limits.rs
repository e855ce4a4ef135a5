//! Files that reach the limits on the work of reading them.

use super::*;
use crate::holidays::limits::*;
use crate::model::limits::DAY_NAME_BYTES_MAX;

#[test]
fn every_limit_is_enforced() {
    let wide = |columns| format!("2027-01-01{}\n", ",a".repeat(columns));
    let never = "DTSTART:20270101|RRULE:FREQ=YEARLY;INTERVAL=900;BYMONTH=2;BYMONTHDAY=30";
    let long_rule = format!(
        "DTSTART:20270101|RRULE:FREQ=YEARLY;BYMONTH=1{}",
        ",1".repeat(RULE_BYTES_MAX)
    );
    for (file, expected) in [
        (" ".repeat(FILE_BYTES_MAX + 1), "bytes"),
        ("a\n".repeat(ENTRIES_MAX + 1), "entries"),
        (wide(COLUMNS_MAX), "columns"),
        (
            wide(COLUMNS_MAX - 1) + &"a\n".repeat(CELLS_MAX / COLUMNS_MAX),
            "cells",
        ),
        (
            "[".repeat(DEPTH_MAX + 1) + &"]".repeat(DEPTH_MAX + 1),
            "nesting",
        ),
        (ics(&[&"BEGIN:A|".repeat(DEPTH_MAX)]), "nesting"),
        (ics(&[never, never]), "days to search"),
        (ics(&[&long_rule]), "ASCII characters"),
        (ics(&["DTSTART:20270101|RRULE:FREQ=DAILY"]), "instances"),
        ("0001-01-01..9999-12-31".to_owned(), "most days"),
    ] {
        assert_has(read(file), expected);
    }
    let flags = "exclude=a;".repeat(OPTION_VALUES_MAX + 1);
    assert_has(read_with("2027-01-01", &flags), "at most");
}

#[test]
fn titles_become_valid_names() {
    let file = format!("2027-01-01,\"a\u{7}\n{}\"", "節".repeat(DAY_NAME_BYTES_MAX));
    let holidays = parse(file.as_bytes(), &options(""), TODAY).unwrap();
    let title = &holidays.entries[0].title;
    assert!(title.starts_with("a 節") && title.ends_with('…'), "{title}");
    assert!(title.len() <= DAY_NAME_BYTES_MAX);
}
