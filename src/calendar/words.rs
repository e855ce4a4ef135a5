//! Puts a plan's timing rules into English words.
//!
//! The words come from the parsed rules, so they show how an expression was read, in any dialect.

use super::bits::set_bits;
use super::cron::Cron;
use super::cron::day_fields::{DayFields, DayMatch};
use super::cron::field::{YEAR_FIRST, YEAR_LAST};
use super::plan::{Plan, PlanRule};
use crate::model::{Span, Time};

/// Up to this many times of day are listed one by one.
const TIMES_LISTED_MAX: usize = 6;
const WEEKDAYS: [&str; 7] = [
    "Sunday",
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
];
const MONTH_NAMES: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

impl Plan {
    /// Describes the rules, such as `At 09:30 on Monday to Friday (Europe/Berlin)`. Exclusions and
    /// bounds are left out.
    pub(crate) fn in_words(&self) -> String {
        let describe = |(_, rule): &(String, PlanRule)| match (rule, self.fixed_delay) {
            (_, Some(delay)) => format!("{} after each run", duration(delay)),
            (PlanRule::Cron(cron), _) => cron_in_words(cron),
            (PlanRule::Every(every), _) => format!("every {}", period(every.period())),
            (PlanRule::Local(every), _) => format!("every {}", every.in_words()),
            (PlanRule::At(at), _) => {
                let local = self.shown(Time(*at as u64));
                format!("once, at {}", local.get(..19).unwrap_or_default()).replace('T', " ")
            }
        };
        let mut text = Vec::from_iter(self.rules.iter().map(describe)).join(", and ");
        let is_local = |(_, rule): &(String, PlanRule)| match rule {
            PlanRule::Cron(cron) => !is_around_the_clock(cron),
            PlanRule::Every(_) => false,
            PlanRule::Local(_) | PlanRule::At(_) => true,
        };
        if self.rules.iter().any(is_local) {
            text = format!("{text} ({})", self.zone());
        }
        if let Some(first) = text.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        text
    }
}

/// Formats a duration exactly: `1 hour 30 minutes`.
fn duration(span: Span) -> String {
    const UNITS: [(&str, u64); 5] = [
        ("day", 86_400_000),
        ("hour", 3_600_000),
        ("minute", 60_000),
        ("second", 1_000),
        ("millisecond", 1),
    ];
    let mut rest = span.0;
    let mut parts = Vec::new();
    for (unit, length) in UNITS {
        match rest / length {
            0 => {}
            1 => parts.push(format!("1 {unit}")),
            count => parts.push(format!("{count} {unit}s")),
        }
        rest %= length;
    }
    parts.join(" ")
}

/// Like `duration`, after the word "every".
fn period(span: Span) -> String {
    let text = duration(span);
    let single = text.strip_prefix("1 ").filter(|unit| !unit.contains(' '));
    single.map_or_else(|| text.clone(), str::to_owned)
}

fn is_around_the_clock(cron: &Cron) -> bool {
    cron.matches_all_hours() && days(cron).is_empty()
}

fn cron_in_words(cron: &Cron) -> String {
    let times = times_of_day(cron);
    match days(cron) {
        days if !days.is_empty() => format!("{times} {days}"),
        _ if times.starts_with("at ") => format!("{times} every day"),
        _ => times,
    }
}

fn values(set: u64) -> Vec<u32> {
    (0..64).filter(|bit| set >> bit & 1 == 1).collect()
}

/// Returns the step of values that divide `0..count` evenly, starting at 0.
fn even_step(values: &[u32], count: u32) -> Option<u32> {
    let step = *values.get(1)?;
    let is_even = count.is_multiple_of(step)
        && (values.iter().copied()).eq((0..count).step_by(step as usize));
    is_even.then_some(step)
}

fn times_of_day(cron: &Cron) -> String {
    let [hours, minutes, seconds] = [cron.hours, cron.minutes, cron.seconds].map(values);
    if hours.len() * minutes.len() * seconds.len() <= TIMES_LISTED_MAX {
        let mut times = Vec::new();
        for hour in &hours {
            for minute in &minutes {
                times.extend(seconds.iter().map(|second| match seconds[..] {
                    [0] => format!("{hour:02}:{minute:02}"),
                    _ => format!("{hour:02}:{minute:02}:{second:02}"),
                }));
            }
        }
        return format!("at {}", list(times));
    }
    let numbers = |values: &[u32]| ranges(values, |n| n.to_string());
    let every = |step: u32, unit: Span| format!("every {}", period(Span(u64::from(step) * unit.0)));
    let hour_step = even_step(&hours, 24);
    let mut text = match (even_step(&seconds, 60), even_step(&minutes, 60), hour_step) {
        (Some(step), Some(1), _) => every(step, Span::seconds(1)),
        (Some(step), ..) => {
            let every = every(step, Span::seconds(1));
            format!("{every} during minute {}", numbers(&minutes))
        }
        (None, Some(step), _) => every(step, Span::minutes(1)),
        (None, None, Some(step)) if minutes == [0] => every(step, Span::hours(1)),
        (None, None, _) => {
            let every = every(hour_step.unwrap_or(1), Span::hours(1));
            format!("{every} at minute {}", numbers(&minutes))
        }
    };
    let repeats_within_hour = even_step(&seconds, 60)
        .or(even_step(&minutes, 60))
        .is_some();
    if seconds != [0] && even_step(&seconds, 60).is_none() {
        text = format!("{text}, at second {}", numbers(&seconds));
    }
    match hours[..] {
        _ if cron.matches_all_hours() || hour_step.is_some() && !repeats_within_hour => text,
        [first, .., last] | [first @ last] if (last - first) as usize == hours.len() - 1 => {
            format!("{text} from {first:02}:00 to {last:02}:59")
        }
        _ => format!("{text} in the hours {}", numbers(&hours)),
    }
}

/// Returns an empty string for every day.
fn days(cron: &Cron) -> String {
    let fields = &cron.days;
    let months = ranges(&values(cron.months), |month| {
        MONTH_NAMES[(month as usize + 11) % 12].to_owned()
    });
    let months = Some(months).filter(|_| cron.months.count_ones() < 12);
    let of_month = format!("of {}", months.as_deref().unwrap_or("the month"));
    let dates = || format!("{} {of_month}", days_of_month(fields));
    let in_months = months.as_ref().map(|months| format!("in {months}"));
    let weekdays = || days_of_week(fields);
    let mut parts = Vec::from_iter(match fields.rule {
        DayMatch::Every => None,
        DayMatch::ByDate => Some(format!("on {}", dates())),
        DayMatch::ByWeekday => Some(format!("on {}", weekdays())),
        DayMatch::Either => Some(format!("on {}, and on {}", dates(), weekdays())),
        DayMatch::Both => Some(format!("on {}, if that is {}", dates(), weekdays())),
    });
    if !matches!(fields.rule, DayMatch::ByDate | DayMatch::Both) {
        parts.extend(in_months);
    }
    if cron.years.is_some() {
        let years = (YEAR_FIRST..=YEAR_LAST).filter(|year| cron.has_year(*year));
        let years = Vec::from_iter(years.map(|year| year as u32));
        if years.len() <= (YEAR_LAST - YEAR_FIRST) as usize {
            parts.push(format!("in {}", ranges(&years, |year| year.to_string())));
        }
    }
    parts.join(" ")
}

fn days_of_month(fields: &DayFields) -> String {
    let from_last = |back: u32| match back {
        0 => "the last day".to_owned(),
        back => format!("the {} last day", ordinal(back + 1)),
    };
    let dates = Vec::from_iter(set_bits(fields.dates));
    let dates = (!dates.is_empty()).then(|| format!("the {}", ranges(&dates, ordinal)));
    let mut parts = Vec::from_iter(dates);
    parts.extend(set_bits(fields.from_last).map(from_last));
    parts.extend(set_bits(fields.from_last_workday).map(|back| match back {
        0 => "the last weekday".to_owned(),
        back => format!("the weekday nearest {}", from_last(back)),
    }));
    let nearest = |day| format!("the weekday nearest the {}", ordinal(day));
    parts.extend(set_bits(fields.near_workday).map(nearest));
    list(parts)
}

fn days_of_week(fields: &DayFields) -> String {
    let name = |day: u32| WEEKDAYS[day as usize % 7].to_owned();
    // Count Sunday as 7, so that a weekend is "Saturday and Sunday".
    let weekly = Vec::from_iter((1..=7).filter(|day| fields.weekdays >> (day % 7) & 1 == 1));
    let mut parts = Vec::from_iter((!weekly.is_empty()).then(|| ranges(&weekly, name)));
    let weeks = (1..).map(ordinal).zip(fields.nth);
    for (week, days) in weeks.chain([("last".to_owned(), fields.last_weekdays)]) {
        let days = set_bits(days.into());
        parts.extend(days.map(|day| format!("the {week} {} of the month", name(day))));
    }
    list(parts)
}

fn ordinal(n: u32) -> String {
    let suffix = match (n % 10, n % 100) {
        (_, 11..=13) => "th",
        (1, _) => "st",
        (2, _) => "nd",
        (3, _) => "rd",
        _ => "th",
    };
    format!("{n}{suffix}")
}

/// Lists ascending values, with three or more in a row as a range.
fn ranges(values: &[u32], name: impl Fn(u32) -> String) -> String {
    let runs = values.chunk_by(|a, b| a + 1 == *b);
    let parts = runs.flat_map(|run| match run {
        [first, _, .., last] => vec![format!("{} to {}", name(*first), name(*last))],
        _ => run.iter().map(|value| name(*value)).collect(),
    });
    list(parts.collect())
}

fn list(mut items: Vec<String>) -> String {
    let last = items.pop().unwrap_or_default();
    if items.is_empty() {
        last
    } else {
        format!("{} and {last}", items.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describes_cron_expressions_as_they_are_read() {
        for (cron, expected) in [
            ("30 9 * * MON-FRI", "At 09:30 on Monday to Friday (UTC)"),
            (
                "0 0 9 * * 1-5",
                "At 09:00 on Monday to Thursday and Sunday (UTC)",
            ),
            ("0 3 * * *", "At 03:00 every day (UTC)"),
            ("0 3 * * * *", "Every hour at minute 3"),
            ("*/5 * * * *", "Every 5 minutes"),
            ("*/45 * * * *", "Every hour at minute 0 and 45"),
            ("*/10 * * * * ?", "Every 10 seconds"),
            ("30 * * * * ?", "Every minute, at second 30"),
            ("0 */2 * * *", "Every 2 hours (UTC)"),
            ("* 3 * * *", "Every minute from 03:00 to 03:59 (UTC)"),
            (
                "*/15 9-17 * * 6,0",
                "Every 15 minutes from 09:00 to 17:59 on Saturday and Sunday (UTC)",
            ),
            (
                "15 6-20/2 * * *",
                "Every hour at minute 15 in the hours 6, 8, 10, 12, 14, 16, 18 and 20 (UTC)",
            ),
            ("0 0 6 L * ?", "At 06:00 on the last day of the month (UTC)"),
            (
                "0 4 1,15 1-3 *",
                "At 04:00 on the 1st and 15th of January to March (UTC)",
            ),
            (
                "0 0 13 * 5",
                "At 00:00 on the 13th of the month, and on Friday (UTC)",
            ),
            (
                "0 0 8 ? 6 FRI#2 2031",
                "At 08:00 on the 2nd Friday of the month in June in 2031 (UTC)",
            ),
            (
                "0 0 8 LW * ?",
                "At 08:00 on the last weekday of the month (UTC)",
            ),
            ("@every 90m", "Every 1 hour 30 minutes"),
        ] {
            let plan = Plan::from_text("a.b", &format!(r#"{{"crons":["{cron}"]}}"#));
            assert_eq!(plan.unwrap().in_words(), expected, "{cron}");
        }
    }

    #[test]
    fn describes_other_timings() {
        for (plan, expected) in [
            (r#"{"every":"3600"}"#, "Every 3 seconds 600 milliseconds"),
            (r#"{"fixed_delay":"30s"}"#, "30 seconds after each run"),
            (
                r#"{"every":"2w local","start":"2030-01-01T00:00:00Z"}"#,
                "Every 2 weeks (UTC)",
            ),
            (
                r#"{"every":"1h","at":"2030-01-01T00:00:00Z","zone":"Asia/Tokyo"}"#,
                "Every hour, and once, at 2030-01-01 09:00:00 (Asia/Tokyo)",
            ),
        ] {
            assert_eq!(Plan::from_text("a.b", plan).unwrap().in_words(), expected);
        }
    }
}
