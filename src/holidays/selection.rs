//! Decides which candidates become days off and working days, and why the others do not.

use std::collections::BTreeSet;

use super::candidate::{Candidate, Meaning, is_weekend, single_date};
use super::error::HolidayError;
use super::options::HolidayOptions;
use super::regions;
use super::report::{DayKind, Entry, Holidays, LeftOut, Reason};
use super::text::{TitlePatterns, list};
use super::vocabulary::{is_denied, is_known_observance};
use crate::calendar::{DayRange, DaySet};

/// A table lists every day if it has more working days than days off on this many weekdays.
const REGULAR_WEEKDAYS_MIN: usize = 4;

/// One day or range of a candidate, and what becomes of it.
struct Decision<'a> {
    days: DayRange,
    candidate: &'a Candidate,
    outcome: Result<DayKind, Reason>,
    /// Whether the file or an option says what kind of day this is.
    is_stated: bool,
}

/// The title patterns of one flag.
struct Filter<'a> {
    flag: &'static str,
    texts: &'a [String],
    patterns: TitlePatterns,
    /// The indexes of the patterns that have matched a title.
    used: BTreeSet<usize>,
}

impl<'a> Filter<'a> {
    fn new((flag, texts): (&'static str, &'a Vec<String>)) -> Filter<'a> {
        Filter {
            flag,
            texts,
            patterns: TitlePatterns::new(texts),
            used: BTreeSet::new(),
        }
    }

    fn matches(&mut self, title: &str) -> bool {
        let matching = self.patterns.matching(title);
        self.used.extend(&matching);
        !matching.is_empty()
    }

    fn warning(&self) -> Option<String> {
        let unused = (0..self.texts.len()).filter(|index| !self.used.contains(index));
        let unused = list(unused.map(|index| &self.texts[index]));
        (!unused.is_empty()).then(|| format!("no title matches {} {unused}", self.flag))
    }
}

/// Fills in the entries of `holidays`, and what is left out.
pub fn select(
    candidates: Vec<Candidate>,
    options: &HolidayOptions,
    holidays: &mut Holidays,
) -> Result<(), HolidayError> {
    let in_region = regions::select(&candidates, &options.regions)?;
    let mut filters = [
        ("--exclude", &options.exclude),
        ("--working-title", &options.working_titles),
        ("--off-title", &options.off_titles),
        ("--include", &options.include),
    ]
    .map(Filter::new);
    let mut decisions = Vec::new();
    let mut guessed_observances = BTreeSet::new();
    for (candidate, is_in_region) in candidates.iter().zip(in_region) {
        let title = candidate.title.as_str();
        let [is_excluded, is_working, is_off, is_included] =
            filters.each_mut().map(|filter| filter.matches(title));
        let is_observance = candidate.meaning == Ok(Meaning::Listed)
            && !options.all_events
            && is_known_observance(title, &candidate.days);
        for days in candidate.days.iter().copied() {
            let outcome = match &candidate.meaning {
                Ok(Meaning::Cancelled) => Err(Reason::Cancelled),
                _ if !is_in_region => Err(Reason::OtherRegion),
                _ if !days.is_yearly && Some(days.last) < options.since => Err(Reason::TooEarly),
                _ if is_excluded => Err(Reason::Excluded),
                _ if is_working => Ok(DayKind::Working),
                _ if is_off => Ok(DayKind::Off),
                _ if !is_included && !options.include.is_empty() => Err(Reason::NotIncluded),
                _ if is_observance => {
                    guessed_observances.insert(title);
                    Err(Reason::Observance)
                }
                meaning => outcome_of(meaning.clone()?, days, options.all_events),
            };
            decisions.push(Decision {
                days,
                candidate,
                outcome,
                is_stated: is_off || candidate.meaning == Ok(Meaning::Off),
            });
        }
    }
    leave_out_regular_days(&mut decisions);
    yield_to_working_days(&mut decisions);
    (holidays.warnings).extend(filters.iter().filter_map(Filter::warning));
    warn(&decisions, &guessed_observances, &mut holidays.warnings);
    holidays.warnings.extend(untitled_warning(&decisions));
    for decision in decisions {
        let days = decision.days;
        let title = decision.candidate.title.clone();
        match decision.outcome {
            Ok(kind) => holidays.entries.push(Entry { days, title, kind }),
            Err(reason) => holidays.left_out.push(LeftOut {
                days,
                title,
                reason,
            }),
        }
    }
    check_result(holidays)
}

fn outcome_of(meaning: Meaning, days: DayRange, all_events: bool) -> Result<DayKind, Reason> {
    match meaning {
        Meaning::Listed | Meaning::Off => Ok(DayKind::Off),
        Meaning::Working => Ok(DayKind::Working),
        Meaning::Shortened if single_date(days).is_some_and(is_weekend) => Ok(DayKind::Working),
        Meaning::Shortened => Err(Reason::Shortened),
        Meaning::PartOfDay | Meaning::Observance | Meaning::Unmarked if all_events => {
            Ok(DayKind::Off)
        }
        Meaning::PartOfDay => Err(Reason::PartOfDay),
        Meaning::Observance => Err(Reason::Observance),
        Meaning::Unmarked => Err(Reason::Unmarked),
        Meaning::NotHoliday => Err(Reason::NotHoliday),
        Meaning::Cancelled => Err(Reason::Cancelled),
    }
}

/// In a table of every day, the working days of the normal week are not make-up days. Those on a
/// Saturday or Sunday always are, because the calendar is likely to exclude these weekdays.
fn leave_out_regular_days(decisions: &mut [Decision<'_>]) {
    let weekday = |decision: &Decision<'_>| {
        let date = single_date(decision.days).filter(|date| !is_weekend(*date))?;
        Some(date.weekday().to_monday_zero_offset() as usize)
    };
    let mut balances = [0_i32; 5];
    for decision in decisions.iter() {
        if let (Some(weekday), Ok(kind)) = (weekday(decision), decision.outcome) {
            balances[weekday] += if kind == DayKind::Working { 1 } else { -1 };
        }
    }
    if balances.iter().filter(|balance| **balance > 0).count() < REGULAR_WEEKDAYS_MIN {
        return;
    }
    for decision in decisions {
        let is_regular = weekday(decision).is_some_and(|weekday| balances[weekday] > 0);
        if is_regular && decision.outcome == Ok(DayKind::Working) {
            decision.outcome = Err(Reason::RegularWorkingDay);
        }
    }
}

/// An unmarked entry on a make-up working day is a festival on which people work.
fn yield_to_working_days(decisions: &mut [Decision<'_>]) {
    let working = (decisions.iter()).filter(|decision| decision.outcome == Ok(DayKind::Working));
    let dated = DaySet::from_iter(working.map(|decision| decision.days));
    let yearly = (dated.ranges().iter()).map(|days| DayRange::yearly(days.first, days.last));
    let yearly = DaySet::from_iter(yearly);
    for decision in decisions {
        let days = decision.days;
        let working = if days.is_yearly { &yearly } else { &dated };
        let is_assumed_off = decision.outcome == Ok(DayKind::Off) && !decision.is_stated;
        if is_assumed_off && days.is_single_day() && working.contains(days.first) {
            decision.outcome = Err(Reason::OnWorkingDay);
        }
    }
}

fn warn(decisions: &[Decision<'_>], observances: &BTreeSet<&str>, warnings: &mut Vec<String>) {
    let titles = |test: fn(&Decision<'_>) -> bool| {
        let found = decisions.iter().filter(|decision| test(decision));
        list(BTreeSet::from_iter(
            found.map(|decision| &decision.candidate.title),
        ))
    };
    if !observances.is_empty() {
        warnings.push(format!(
            "left out {} as observances, which the file does not mark, so it may have more; check \
             the titles, and correct them with --exclude or --off-title",
            list(observances)
        ));
    }
    // Such a calendar is meant for people, and says in prose where each of its days applies.
    let denied =
        titles(|one| one.outcome == Err(Reason::Observance) && is_denied(&one.candidate.title));
    if !denied.is_empty() {
        warnings.push(format!(
            "the file is not just a list of days off, as {denied} shows; check the titles for \
             regional holidays and other days on which people work, and --exclude them"
        ));
    }
    let overruled = titles(|decision| decision.outcome == Err(Reason::OnWorkingDay));
    if !overruled.is_empty() {
        warnings.push(format!(
            "left out {overruled} on a make-up working day; check the titles for other days on \
             which people work, and --exclude them"
        ));
    }
    let doubtful = titles(|one| one.outcome == Ok(DayKind::Off) && one.candidate.is_doubtful);
    if !doubtful.is_empty() {
        warnings.push(format!(
            "the file suggests that not everybody has the whole day off on {doubtful}; --exclude \
             leaves out a title"
        ));
    }
}

/// A table of every day may tell its holidays apart only by giving them a title.
fn untitled_warning(decisions: &[Decision<'_>]) -> Option<String> {
    let assumed =
        (decisions.iter()).filter(|one| one.outcome == Ok(DayKind::Off) && !one.is_stated);
    let titled = assumed
        .clone()
        .filter(|one| !one.candidate.title.is_empty())
        .count();
    (titled > 0 && assumed.count() > 2 * titled).then(|| {
        "most days off have no title; --include '*' imports only those with one".to_owned()
    })
}

fn check_result(holidays: &mut Holidays) -> Result<(), HolidayError> {
    let days_off = holidays.days(DayKind::Off);
    let working = holidays.days(DayKind::Working);
    let regular = holidays.days_left_out(Reason::RegularWorkingDay);
    let mut working = working.ranges().iter().chain(regular.ranges());
    if let Some(day) = working.find_map(|days| days_off.first_within(*days)) {
        return Err(HolidayError::Contradiction(day));
    }
    let reasons = BTreeSet::from_iter(holidays.left_out.iter().map(|entry| entry.reason));
    let optional = [Reason::Observance, Reason::Unmarked, Reason::PartOfDay];
    if optional.iter().any(|reason| reasons.contains(reason)) {
        let note = "--all-events or --off-title imports observances and parts of days";
        holidays.notes.push(note.to_owned());
    }
    if !holidays.entries.is_empty() || reasons.contains(&Reason::TooEarly) {
        return Ok(());
    }
    let mut details = String::new();
    for reason in reasons {
        let entries = holidays
            .left_out
            .iter()
            .filter(|entry| entry.reason == reason);
        let titles = list(BTreeSet::from_iter(entries.map(|entry| &entry.title)));
        details += &format!("; left out {titles} ({reason})");
    }
    for remark in holidays.notes.iter().chain(&holidays.warnings) {
        details += &format!("; {remark}");
    }
    Err(HolidayError::Empty(details))
}
