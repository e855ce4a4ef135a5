//! Parses the DST tables in `src/calendar/tests/fixtures/dst.md`, so that tests can check them
//! against real nodes.

use jiff::Timestamp;
use jiff::civil::Date;
use std::ops::RangeInclusive;

/// The table for one DST transition in one time zone.
pub struct DstTable {
    pub zone: String,
    pub date: Date,
    pub rows: Vec<DstRow>,
}

/// A named cron expression and its fire times around the transition, for each policy.
pub struct DstRow {
    pub name: String,
    pub fires_ms: [Vec<u64>; 2],
}

/// The daylight saving policies that the two columns of each table stand for, as values of the
/// schedule settings (`dst.gap`, `dst.overlap`).
pub const POLICIES: [(&str, &str); 2] = [("skip", "once"), ("after", "twice")];

/// The label of each row in the DST tables, and the cron expression that it stands for.
pub const EXPRESSIONS: [(&str, &str); 5] = [
    ("daily at 02:00", "0 2 * * *"),
    ("daily at 02:30", "30 2 * * *"),
    ("daily at 02:15", "15 2 * * *"),
    ("hourly", "0 * * * *"),
    ("`*/30`", "*/30 * * * *"),
];

impl DstTable {
    /// Returns the period around the DST transition for which the table lists every fire time.
    pub fn span_ms(&self) -> RangeInclusive<u64> {
        let densest = self.rows.iter().find(|row| row.name == "`*/30`");
        let densest = &densest.expect("the table has a `*/30` row").fires_ms[0];
        densest[0]..=densest[densest.len() - 1]
    }

    /// Returns the time of the DST transition.
    pub fn jump_ms(&self) -> u64 {
        let zone = jiff::tz::TimeZone::get(&self.zone).unwrap();
        let before = Timestamp::from_millisecond(*self.span_ms().start() as i64).unwrap();
        let jump = zone.following(before).next().expect("a jump");
        let jump = jump.timestamp().as_millisecond() as u64;
        assert!(
            self.span_ms().contains(&jump),
            "{}: the transition is outside the table's span",
            self.zone
        );
        jump
    }
}

/// Returns all tables in chronological order.
pub fn dst_tables() -> Vec<DstTable> {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/src/calendar/tests/fixtures/dst.md"
    );
    let page = std::fs::read_to_string(path).unwrap();
    let (_, section) = page.split_once("<!-- dst tables -->").unwrap();
    let (section, _) = section.split_once("<!-- end of dst tables -->").unwrap();
    let mut tables: Vec<DstTable> = Vec::new();
    for line in section.lines() {
        if let Some((zone, rest)) = line.split_once(", ").filter(|_| !line.starts_with('|')) {
            let (date, _) = rest.split_once(':').unwrap();
            tables.push(DstTable {
                zone: zone.to_owned(),
                date: Date::strptime("%d %B %Y", date).unwrap(),
                rows: Vec::new(),
            });
        }
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        if let [_, name, strict, lenient, _] = cells[..]
            && EXPRESSIONS.iter().any(|(known, _)| *known == name)
        {
            let table = tables.last_mut().expect("a table has a heading");
            let fires_ms = [strict, lenient].map(|cell| parse_times(table.date, cell));
            table.rows.push(DstRow {
                name: name.to_owned(),
                fires_ms,
            });
        }
    }
    assert_eq!(tables.len(), 8, "two nights of four zones");
    assert!(
        tables
            .iter()
            .all(|table| table.rows.len() == EXPRESSIONS.len())
    );
    tables.sort_by_key(|table| table.date);
    tables
}

/// Parses a cell such as `02:30+01 03:00+02` into timestamps on `date`. `–` means none.
fn parse_times(date: Date, cell: &str) -> Vec<u64> {
    let clocks = cell.split(' ').filter(|clock| *clock != "–");
    let instant = |clock: &str| {
        let (_, offset) = clock.split_at(5);
        let minutes = if offset.contains(':') { "" } else { ":00" };
        let instant: Timestamp = format!("{date}T{clock}{minutes}").parse().unwrap();
        instant.as_millisecond() as u64
    };
    clocks.map(instant).collect()
}
