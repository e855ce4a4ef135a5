//! The date entries of a named calendar: a day or an inclusive range of days, once or every year.

use jiff::civil::Date;
use std::fmt;
use std::str::FromStr;

/// Yearly entries are placed in a leap year, so that `02-29` is valid.
const LEAP_YEAR: i16 = 2000;
const SEPARATOR: &str = "..";

/// One entry: `2027-05-06`, `2027-10-01..2027-10-07`, or `12-25` and `12-24..01-02` for every year.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DayRange {
    pub is_yearly: bool,
    pub first: Date,
    /// Inclusive. Before `first` only in a yearly range that spans New Year.
    pub last: Date,
}

impl DayRange {
    pub fn once(first: Date, last: Date) -> DayRange {
        DayRange {
            is_yearly: false,
            first,
            last,
        }
    }

    /// The same days of the month as `first` to `last`, in every year.
    pub fn yearly(first: Date, last: Date) -> DayRange {
        DayRange {
            is_yearly: true,
            first: in_leap_year(first),
            last: in_leap_year(last),
        }
    }

    pub fn is_single_day(self) -> bool {
        self.first == self.last
    }

    /// Returns the number of days. A yearly range is measured in a leap year.
    pub fn length(self) -> i32 {
        let days = |part: DayRange| (part.last - part.first).get_days() + 1;
        self.parts().into_iter().map(days).sum()
    }

    pub fn contains(self, date: Date) -> bool {
        let date = if self.is_yearly {
            in_leap_year(date)
        } else {
            date
        };
        (self.parts().iter()).any(|part| (part.first..=part.last).contains(&date))
    }

    /// Splits a yearly range at New Year, so that no part ends before it starts.
    fn parts(self) -> Vec<DayRange> {
        let start = DayRange {
            first: self.last.first_of_year(),
            ..self
        };
        let end = DayRange {
            last: self.first.last_of_year(),
            ..self
        };
        if self.first <= self.last {
            vec![self]
        } else {
            vec![end, start]
        }
    }

    /// Returns what remains without the days of `other`. Yearly and dated entries do not affect
    /// each other.
    pub fn without(self, other: DayRange) -> Vec<DayRange> {
        let overlaps = |a: DayRange, b: DayRange| {
            a.is_yearly == b.is_yearly && a.first <= b.last && b.first <= a.last
        };
        let mut rest = self.parts();
        let mut is_affected = false;
        for cut in other.parts() {
            let split = |part: DayRange| {
                if !overlaps(part, cut) {
                    return vec![part];
                }
                is_affected = true;
                let before = cut.first.yesterday().map(|last| DayRange { last, ..part });
                let after = cut.last.tomorrow().map(|first| DayRange { first, ..part });
                let sides = before.into_iter().chain(after);
                sides.filter(|side| side.first <= side.last).collect()
            };
            rest = rest.into_iter().flat_map(split).collect();
        }
        if is_affected { rest } else { vec![self] }
    }
}

fn in_leap_year(date: Date) -> Date {
    Date::new(LEAP_YEAR, date.month(), date.day()).unwrap_or(date)
}

/// Parses one day, and returns whether it is yearly. A date that starts with its year is
/// unambiguous, so `2027/1/1` and `2027.1.1` are accepted too.
fn parse_day(text: &str) -> Option<(Date, bool)> {
    let text = text.trim();
    match text.len() {
        5 => return Some((format!("{LEAP_YEAR}-{text}").parse().ok()?, true)),
        10 if text.parse::<Date>().is_ok() => return Some((text.parse().ok()?, false)),
        _ => {}
    }
    let parts: Vec<&str> = text.split(['-', '/', '.']).collect();
    let [year, month, day] = parts[..] else {
        return None;
    };
    let is_number = |part: &&str| part.bytes().all(|byte| byte.is_ascii_digit());
    let date = Date::new(year.parse().ok()?, month.parse().ok()?, day.parse().ok()?).ok()?;
    (year.len() == 4 && parts.iter().all(is_number)).then_some((date, false))
}

impl FromStr for DayRange {
    /// A description of the valid values.
    type Err = &'static str;

    fn from_str(text: &str) -> Result<DayRange, &'static str> {
        let (first, last) = text.split_once(SEPARATOR).unwrap_or((text, text));
        let expected = "a date such as 2027-05-06, 12-25 for every year, or a range such as \
                        2027-10-01..2027-10-07";
        let (first, is_yearly) = parse_day(first).ok_or(expected)?;
        let (last, is_last_yearly) = parse_day(last).ok_or(expected)?;
        if is_yearly != is_last_yearly {
            return Err("a range with a year at both ends, or at neither");
        }
        if last < first && !is_yearly {
            return Err("a range that does not end before it starts");
        }
        Ok(DayRange {
            is_yearly,
            first,
            last,
        })
    }
}

impl fmt::Display for DayRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let day = |date: Date| {
            if self.is_yearly {
                format!("{:02}-{:02}", date.month(), date.day())
            } else {
                date.to_string()
            }
        };
        if self.is_single_day() {
            f.write_str(&day(self.first))
        } else {
            write!(f, "{}{SEPARATOR}{}", day(self.first), day(self.last))
        }
    }
}

/// A set of days, as sorted ranges that neither overlap nor touch. Dated ranges come first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DaySet(Vec<DayRange>);

impl FromIterator<DayRange> for DaySet {
    fn from_iter<I: IntoIterator<Item = DayRange>>(ranges: I) -> DaySet {
        let mut ranges: Vec<DayRange> = ranges.into_iter().flat_map(DayRange::parts).collect();
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let touches = next.first <= kept.last.tomorrow().unwrap_or(Date::MAX);
            let merges = touches && next.is_yearly == kept.is_yearly;
            if merges {
                kept.last = kept.last.max(next.last);
            }
            merges
        });
        DaySet(ranges)
    }
}

impl DaySet {
    pub fn ranges(&self) -> &[DayRange] {
        &self.0
    }

    pub fn contains(&self, date: Date) -> bool {
        let has = |is_yearly, date| {
            let next = self.next_range(is_yearly, date);
            next.is_some_and(|range| range.first <= date)
        };
        has(false, date) || has(true, in_leap_year(date))
    }

    /// Returns the days that are not in `other`. Yearly and dated entries do not affect each other.
    pub fn without(&self, other: &DaySet) -> DaySet {
        self.0
            .iter()
            .flat_map(|days| other.cut_from(*days))
            .collect()
    }

    /// Returns what remains of `days` without the days of this set.
    pub fn cut_from(&self, days: DayRange) -> Vec<DayRange> {
        let mut rest = Vec::new();
        for part in days.parts() {
            let is_earlier =
                |cut: &DayRange| (cut.is_yearly, cut.last) < (part.is_yearly, part.first);
            let cuts = self.0[self.0.partition_point(is_earlier)..].iter();
            rest.push(part);
            // The cuts are in order, so each can only affect the last piece.
            for cut in
                cuts.take_while(|cut| cut.is_yearly == part.is_yearly && cut.first <= part.last)
            {
                let last = rest.pop();
                rest.extend(last.into_iter().flat_map(|last| last.without(*cut)));
            }
        }
        if rest == days.parts() {
            vec![days]
        } else {
            rest
        }
    }

    /// Returns the first day at or after `date` that a dated entry contains.
    pub fn next_dated(&self, date: Date) -> Option<Date> {
        Some(self.next_range(false, date)?.first.max(date))
    }

    /// Returns the last day that a dated entry contains.
    pub fn last_dated(&self) -> Option<Date> {
        let last = self.0.iter().rfind(|range| !range.is_yearly);
        last.map(|range| range.last)
    }

    /// Returns the first day of the dated `range` that is in the set.
    pub fn first_within(&self, range: DayRange) -> Option<Date> {
        // Any yearly day recurs within eight years, even 29 February.
        let days = range.first.series(jiff::Span::new().days(1)).take(8 * 366);
        let mut days = days.take_while(|day| *day <= range.last);
        let distant = || {
            self.next_dated(range.first)
                .filter(|day| *day <= range.last)
        };
        days.find(|day| self.contains(*day)).or_else(distant)
    }

    fn next_range(&self, is_yearly: bool, date: Date) -> Option<&DayRange> {
        let is_earlier = |range: &DayRange| (range.is_yearly, range.last) < (is_yearly, date);
        let next = self.0.get(self.0.partition_point(is_earlier));
        next.filter(|range| range.is_yearly == is_yearly)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str) -> DayRange {
        text.parse().unwrap()
    }

    fn joined(ranges: &[DayRange]) -> String {
        Vec::from_iter(ranges.iter().map(DayRange::to_string)).join(" ")
    }

    #[test]
    fn normalises_unambiguous_spellings_only() {
        assert_eq!(range("2027/1/1").to_string(), "2027-01-01");
        assert_eq!(
            range("2027.1.1 .. 2027-1-3").to_string(),
            "2027-01-01..2027-01-03"
        );
        for text in [
            "1/2/2027",
            "27-1-1",
            "2027-02-29",
            "2027-01-02..2027-01-01",
            "2027-12-24..12-26",
            "2027-01-01..",
            "",
        ] {
            assert!(text.parse::<DayRange>().is_err(), "{text}");
        }
    }

    #[test]
    fn removing_days_splits_ranges() {
        for (all, cut, rest) in [
            ("12-24..01-02", "12-31", "12-24..12-30 01-01..01-02"),
            ("12-24..01-02", "05-01", "12-24..01-02"),
            ("12-24..01-02", "12-01..01-01", "01-02"),
            ("12-25", "2000-12-25", "12-25"),
            (
                "2027-10-01..2027-10-03",
                "2027-10-02",
                "2027-10-01 2027-10-03",
            ),
            ("2027-10-01", "2027-01-01..2027-12-31", ""),
        ] {
            assert_eq!(joined(&range(all).without(range(cut))), rest);
            let cuts = DaySet::from_iter([range(cut)]);
            assert_eq!(joined(&cuts.cut_from(range(all))), rest);
        }
        let cuts =
            DaySet::from_iter(["2027-09-01", "2027-10-01", "2027-10-03", "10-02"].map(range));
        let rest = cuts.cut_from(range("2027-10-01..2027-10-04"));
        assert_eq!(joined(&rest), "2027-10-02 2027-10-04");
    }

    #[test]
    fn set_merges_ranges_and_wraps_at_new_year() {
        let entries = ["2027-05-02..2027-05-04", "12-31..01-01", "2027-05-01"];
        let set = DaySet::from_iter(entries.map(range));
        assert_eq!(joined(set.ranges()), "2027-05-01..2027-05-04 01-01 12-31");
        let contains = |text: &str| set.contains(text.parse().unwrap());
        assert!(contains("2031-01-01") && contains("2027-05-04"));
        assert!(!contains("2031-01-02") && !contains("2027-05-05") && !contains("2028-05-01"));
    }
}
