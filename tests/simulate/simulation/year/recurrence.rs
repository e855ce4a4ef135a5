//! Decides whether a schedule has an occurrence at a given time, by the rules in
//! docs/reference/schedules.md. The product searches for the next occurrence; this instead tests
//! every half hour.

use super::dates::{DAY, Date, HOUR, MINUTE, Zone, weekday};

/// All occurrences, offsets and DST changes are multiples of this.
pub const SLOT: u64 = 30 * MINUTE;

/// The days, besides weekends, that the business calendar excludes, as month and day.
pub const HOLIDAYS: [(u64, u64); 5] = [(1, 1), (5, 1), (10, 31), (12, 25), (12, 31)];

#[derive(Clone, Copy)]
pub enum Recurrence {
    /// A fixed interval from the Unix epoch.
    Every(u64),
    /// Whenever the local clock shows a full hour.
    Hourly(&'static Zone),
    /// At this local time of day, on the days for which the function is true.
    Daily(&'static Zone, u64, fn(u64) -> bool, Dst),
}

/// What happens to a local time that DST skips or repeats.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dst {
    SkipFirst,
    AfterTwice,
    AfterLast,
}

impl Recurrence {
    pub fn occurs_at(self, at: u64) -> bool {
        match self {
            Recurrence::Every(period) => at.is_multiple_of(period),
            Recurrence::Hourly(zone) => zone.local(at).is_multiple_of(HOUR),
            Recurrence::Daily(zone, time, is_day, dst) => {
                let matches = |local: u64| local % DAY == time && is_day(local);
                let local = zone.local(at);
                let mut gap = (zone.local(at - SLOT) + SLOT..local).step_by(SLOT as usize);
                let shows_same = |other: u64| zone.local(other) == local;
                let is_passed_over = match dst {
                    Dst::SkipFirst => shows_same(at - SLOT) || shows_same(at - HOUR),
                    Dst::AfterLast => shows_same(at + SLOT) || shows_same(at + HOUR),
                    Dst::AfterTwice => false,
                };
                (matches(local) && !is_passed_over) || (dst != Dst::SkipFirst && gap.any(matches))
            }
        }
    }
}

pub fn any_day(_: u64) -> bool {
    true
}

pub fn is_monday(local: u64) -> bool {
    weekday(local) == 0
}

pub fn is_leap_day(local: u64) -> bool {
    let date = Date::of(local);
    date.month == 2 && date.day == 29
}

pub fn is_last_of_month(local: u64) -> bool {
    Date::of(local + DAY).day == 1
}

pub fn is_business_day(local: u64) -> bool {
    let date = Date::of(local);
    weekday(local) < 5 && !HOLIDAYS.contains(&(date.month, date.day))
}

pub fn is_last_business_day(local: u64) -> bool {
    let month = Date::of(local).month;
    let later = (1..).map(|days| local + days * DAY);
    let mut rest_of_month = later.take_while(|day| Date::of(*day).month == month);
    is_business_day(local) && !rest_of_month.any(is_business_day)
}

#[test]
fn follows_the_manual_across_dst_changes() {
    use super::dates::BERLIN;
    let half_hours_from = |change: u64, dst| {
        let daily = Recurrence::Daily(&BERLIN, 5 * SLOT, any_day, dst);
        let at = |n: i64| change.saturating_add_signed(n * SLOT as i64);
        Vec::from_iter((-6..6).filter(|n| daily.occurs_at(at(*n))))
    };
    let [spring, autumn] = BERLIN.changes;
    assert!(half_hours_from(spring, Dst::SkipFirst).is_empty());
    assert_eq!(half_hours_from(spring, Dst::AfterTwice), [0]);
    assert_eq!(half_hours_from(autumn, Dst::SkipFirst), [-1]);
    assert_eq!(half_hours_from(autumn, Dst::AfterLast), [1]);
    assert_eq!(half_hours_from(autumn, Dst::AfterTwice), [-1, 1]);
}
