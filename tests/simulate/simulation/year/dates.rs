//! Dates and time zones, computed without the product's code or its time zone library.
//!
//! All times are milliseconds since the Unix epoch. A *local* time is one with an offset added.

use std::fmt;

pub const SECOND: u64 = 1_000;
pub const MINUTE: u64 = 60 * SECOND;
pub const HOUR: u64 = 60 * MINUTE;
pub const DAY: u64 = 24 * HOUR;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Date {
    pub year: u64,
    pub month: u64,
    pub day: u64,
}

/// Returns the start of a day in UTC.
pub const fn midnight(year: u64, month: u64, day: u64) -> u64 {
    // Years that begin in March end with the leap day.
    let year = if month < 3 { year - 1 } else { year };
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let days = year * 365 + year / 4 - year / 100 + year / 400 + day_of_year;
    (days - 719_468) * DAY
}

/// Returns 0 for Monday, up to 6 for Sunday.
pub fn weekday(at: u64) -> u64 {
    (at / DAY + 3) % 7
}

impl Date {
    pub fn of(at: u64) -> Date {
        let mut year = 1970 + at / (365 * DAY);
        while midnight(year, 1, 1) > at {
            year -= 1;
        }
        let begun = (1..=12).filter(|month| midnight(year, *month, 1) <= at);
        let month = begun.count() as u64;
        let day = 1 + (at - midnight(year, month, 1)) / DAY;
        Date { year, month, day }
    }
}

/// Displays a time in UTC.
pub struct Utc(pub u64);

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Date { year, month, day } = Date::of(self.0);
        let hour = self.0 % DAY / HOUR;
        let minute = self.0 % HOUR / MINUTE;
        let second = (self.0 % MINUTE) as f64 / 1e3;
        write!(
            f,
            "{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:06.3}"
        )
    }
}

/// A time zone from November 2027 to February 2029.
pub struct Zone {
    pub name: &'static str,
    /// The offset in minutes before the first change and after the second.
    outer_minutes: i64,
    /// The offset between the two changes.
    inner_minutes: i64,
    /// The changes of 2028.
    pub changes: [u64; 2],
}

pub const BERLIN: Zone = Zone {
    name: "Europe/Berlin",
    outer_minutes: 60,
    inner_minutes: 120,
    changes: [midnight(2028, 3, 26) + HOUR, midnight(2028, 10, 29) + HOUR],
};

/// Valid from 8 November 2027.
pub const NEW_YORK: Zone = Zone {
    name: "America/New_York",
    outer_minutes: -300,
    inner_minutes: -240,
    changes: [
        midnight(2028, 3, 12) + 7 * HOUR,
        midnight(2028, 11, 5) + 6 * HOUR,
    ],
};

pub const SYDNEY: Zone = Zone {
    name: "Australia/Sydney",
    outer_minutes: 660,
    inner_minutes: 600,
    changes: [
        midnight(2028, 4, 1) + 16 * HOUR,
        midnight(2028, 9, 30) + 16 * HOUR,
    ],
};

/// Shifts by half an hour.
pub const LORD_HOWE: Zone = Zone {
    name: "Australia/Lord_Howe",
    outer_minutes: 660,
    inner_minutes: 630,
    changes: [
        midnight(2028, 4, 1) + 15 * HOUR,
        midnight(2028, 9, 30) + 15 * HOUR + 30 * MINUTE,
    ],
};

/// Shifts at midnight.
pub const SANTIAGO: Zone = Zone {
    name: "America/Santiago",
    outer_minutes: -180,
    inner_minutes: -240,
    changes: [
        midnight(2028, 4, 2) + 3 * HOUR,
        midnight(2028, 9, 3) + 4 * HOUR,
    ],
};

impl Zone {
    pub fn local(&self, at: u64) -> u64 {
        let minutes = if (self.changes[0]..self.changes[1]).contains(&at) {
            self.inner_minutes
        } else {
            self.outer_minutes
        };
        at.saturating_add_signed(minutes * MINUTE as i64)
    }
}

#[test]
fn converts_dates() {
    assert_eq!(midnight(2028, 2, 29), 1_835_395_200_000);
    assert_eq!(weekday(midnight(2028, 2, 29)), 1);
    let last_moment = Utc(midnight(2028, 3, 1) - 1);
    assert_eq!(last_moment.to_string(), "2028-02-29 23:59:59.999");
}
