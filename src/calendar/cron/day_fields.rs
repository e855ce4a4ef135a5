//! Evaluates the day-of-month and day-of-week fields of a cron expression, including `L` (last),
//! `W` (nearest workday) and `#` (nth weekday of the month).

use super::field::{DAY, FieldToken};
use crate::calendar::bits::set_bits;
use crate::calendar::error::PlanError;
use crate::calendar::month_layout::{DayBits, MonthLayout, WEEKDAYS};

/// Which day fields determine whether a day matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DayMatch {
    /// Every day matches, because day-of-month and day-of-week are both wildcards.
    Every,
    ByDate,
    ByWeekday,
    /// Neither day-of-month nor day-of-week is a wildcard, and a day needs to match only one of
    /// them.
    Either,
    /// Neither day-of-month nor day-of-week is a wildcard, and a day must match both.
    Both,
}

/// The parsed day-of-month and day-of-week fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DayFields {
    pub rule: DayMatch,
    /// Plain days of the month. `15` sets bit 15.
    pub dates: DayBits,
    /// Days counted back from the end of the month, as a bit set. `L-3`, three days before the last
    /// day, sets bit 3.
    pub from_last: u32,
    /// Days counted back from the end of the month and then moved to the nearest workday, as a bit
    /// set. `L-3W`, the workday nearest to three days before the last day, sets bit 3.
    pub from_last_workday: u32,
    /// Days of the month that are moved to the nearest workday, as a bit set. `15W`, the workday
    /// nearest to the 15th, sets bit 15.
    pub near_workday: DayBits,
    /// Weekdays that match in every week, as a bit set. Bit 0 is Sunday.
    pub weekdays: u8,
    /// `nth[i]` is the bit set of weekdays that match on their (i + 1)th occurrence in the month.
    /// `FRI#2`, the second Friday, sets bit 5 of `nth[1]`.
    pub nth: [u8; 5],
    /// Weekdays that match on their last occurrence in the month, as a bit set. `FRIL`, the last
    /// Friday, sets bit 5.
    pub last_weekdays: u8,
}

impl DayFields {
    pub fn empty() -> DayFields {
        DayFields {
            rule: DayMatch::Every,
            dates: 0,
            from_last: 0,
            from_last_workday: 0,
            near_workday: 0,
            weekdays: 0,
            nth: [0; 5],
            last_weekdays: 0,
        }
    }

    /// Parses one comma-separated item of the day-of-month field and adds the days that it matches.
    pub fn add_day_of_month(&mut self, item: &FieldToken<'_>) -> Result<(), PlanError> {
        let text = item.text;
        if let Some(rest) = text.strip_prefix('L') {
            let (back, workday) = match rest.strip_suffix('W') {
                Some(back) => (back, true),
                None => (rest, false),
            };
            let n = match back {
                "" => 0,
                _ if back.starts_with('-') => {
                    item.prefix(1 + back.len()).suffix(2).parse_number(0, 30)?
                }
                _ => return Err(item.error("L, L-3, LW or L-3W")),
            };
            *(if workday {
                &mut self.from_last_workday
            } else {
                &mut self.from_last
            }) |= 1 << n;
        } else if let Some(day) = text.strip_suffix('W') {
            let n = item.prefix(day.len()).parse_number(DAY.low, DAY.high);
            self.near_workday |= 1 << n.map_err(|_| item.error("a day before the W, as in 15W"))?;
        } else {
            item.for_each_value(&mut |value| self.dates |= 2 << value)?;
        }
        Ok(())
    }

    /// Parses one comma-separated item of the day-of-week field and adds the days that it matches.
    pub fn add_day_of_week(&mut self, item: &FieldToken<'_>) -> Result<(), PlanError> {
        let text = item.text;
        let weekday_bit = |item: FieldToken<'_>| {
            let mut bit = 0u8;
            item.parse_value()?;
            item.for_each_value(&mut |value| bit |= 1 << value)
                .map(|()| bit)
        };
        if let Some(at) = text.find('#') {
            let n = item.suffix(at + 1).parse_number(1, 5)?;
            self.nth[usize::from(n) - 1] |= weekday_bit(item.prefix(at))?;
        } else if text == "L" && item.field.low == 1 {
            // In Quartz, `L` alone is the last day of the week, Saturday.
            self.weekdays |= 1 << 6;
        } else if let Some(day) = text.strip_suffix('L') {
            let day = weekday_bit(item.prefix(day.len()));
            self.last_weekdays |= day.map_err(|_| item.error("a day before the L, as in FRIL"))?;
        } else {
            item.for_each_value(&mut |value| self.weekdays |= 1 << value)?;
        }
        Ok(())
    }

    /// Returns the matching days of `month`.
    pub fn matching_days(&self, month: MonthLayout) -> DayBits {
        match self.rule {
            DayMatch::Every => month.all_days(),
            DayMatch::ByDate => self.by_date(month),
            DayMatch::ByWeekday => self.by_weekday(month),
            DayMatch::Either => self.by_date(month) | self.by_weekday(month),
            DayMatch::Both => self.by_date(month) & self.by_weekday(month),
        }
    }

    /// Returns the names of the matching weekdays, separated by commas.
    pub fn weekday_names(&self) -> String {
        let nth = self.nth.iter().fold(0, |all, nth| all | nth);
        let matching = self.weekdays | self.last_weekdays | nth;
        let names = set_bits(u32::from(matching)).map(|day| WEEKDAYS[day as usize]);
        names.collect::<Vec<_>>().join(", ")
    }

    fn by_date(&self, month: MonthLayout) -> DayBits {
        let mut days = self.dates & month.all_days();
        for back in set_bits(self.from_last) {
            days |= month.day_from_end(back).map_or(0, |day| 1 << day);
        }
        for back in set_bits(self.from_last_workday) {
            let day = month.day_from_end(back);
            days |= day.map_or(0, |day| 1 << month.nearest_workday(day));
        }
        for day in set_bits(self.near_workday & month.all_days()) {
            days |= 1 << month.nearest_workday(day);
        }
        days
    }

    fn by_weekday(&self, month: MonthLayout) -> DayBits {
        let mut days = month.weekdays(self.weekdays);
        for (n, weekdays) in self.nth.iter().enumerate() {
            let weeks = 0xfe << (7 * n);
            days |= month.weekdays(*weekdays) & weeks as u32;
        }
        for weekday in set_bits(u32::from(self.last_weekdays)) {
            let all = month.weekdays(1 << weekday);
            days |= 1 << all.ilog2();
        }
        days
    }
}
