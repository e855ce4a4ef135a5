//! The days of a month as a bit set, and the weekdays on which they fall.

use jiff::civil::Date;

use super::bits::set_bits;

pub(crate) const WEEKDAYS: &[&str] = &["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

/// A set of days of a month. Bit n is day n, from 1 to 31.
pub(crate) type DayBits = u32;

/// The length of a month and the weekday on which it starts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MonthLayout {
    length: u32,
    /// The weekday of the first day. 0 is Sunday.
    first_weekday: u32,
}

impl MonthLayout {
    /// Looks up a month. Panics if the year or month is out of range.
    pub fn new(year: i16, month: i8) -> MonthLayout {
        let first = Date::new(year, month, 1).expect("the year and month are valid");
        MonthLayout {
            length: first.days_in_month() as u32,
            first_weekday: first.weekday().to_sunday_zero_offset() as u32,
        }
    }

    pub fn all_days(self) -> DayBits {
        ((1u64 << (self.length + 1)) - 2) as u32
    }

    /// Returns the days of the month that fall on `weekdays`, in which bit 0 is Sunday.
    pub fn weekdays(self, weekdays: u8) -> DayBits {
        /// Bits 0, 7, 14, 21 and 28: the same weekday in each week.
        const WEEKLY: u64 = 1 | 1 << 7 | 1 << 14 | 1 << 21 | 1 << 28;
        let days = set_bits(u32::from(weekdays))
            .map(|weekday| WEEKLY << (1 + (weekday + 7 - self.first_weekday) % 7))
            .fold(0, |all, days| all | days);
        days as u32 & self.all_days()
    }

    pub(super) fn day_from_end(self, back: u32) -> Option<u32> {
        self.length.checked_sub(back).filter(|day| *day > 0)
    }

    /// Returns the workday (Monday to Friday) nearest to `day` within the same month.
    pub(super) fn nearest_workday(self, day: u32) -> u32 {
        match (self.first_weekday + day - 1) % 7 {
            6 if day == 1 => 3,
            6 => day - 1,
            0 if day == self.length => day - 2,
            0 => day + 1,
            _ => day,
        }
    }
}
