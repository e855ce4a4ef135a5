//! `Plan`, the parsed timing rules of a schedule. It computes occurrence times from cron
//! expressions, intervals, a time zone and a DST policy.

use serde::Serialize;
use std::sync::Arc;

use super::cron::dialect::Reading;
use super::cron::field::YEAR_LAST;
use super::cron::{Cron, Dialect, LocalSeconds};
use super::dst::{DstPolicy, Gap, OverlapRule};
use super::error::PlanError;
use super::exclusions::Exclusions;
use super::fixed_interval::FixedInterval;
use super::local_interval::LocalInterval;
use super::name_hash;
use super::named_calendar::{
    AttachedCalendars, Calendar, CalendarRules, CalendarsSpec, ExcludedRuns, Ruling, Then,
};
use super::normalise::normalise_expression;
use super::plan_spec::PlanSpec;
use super::time_zone::{OffsetPeriod, Zone};
use crate::bugs::{self, Bug};
use crate::model::limits::{
    EXPRESSIONS_MAX, NEXT_DAY_WITHIN, OCCURRENCES_ENUMERATED_MAX, PASSED_OVER_MAX,
    SCHEDULE_JITTER_MAX,
};
use crate::model::{Instead, Span, Time};

const WEEKDAY_NAMES: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
/// An upper bound on any zone's offset from UTC, in seconds.
const MAX_OFFSET_SECONDS: i64 = 26 * 3_600;

/// One timing rule of a schedule: a cron expression, a fixed interval or a single time.
#[derive(Clone, Debug)]
pub(super) enum PlanRule {
    Cron(Cron),
    Every(FixedInterval),
    Local(LocalInterval),
    /// A single occurrence, in epoch milliseconds.
    At(i64),
}

impl PlanRule {
    fn interval(
        json_path: &str,
        text: &str,
        name: &str,
        start: i64,
    ) -> Result<PlanRule, PlanError> {
        match LocalInterval::parse(json_path, text, start) {
            Some(local) => local.map(PlanRule::Local),
            None => FixedInterval::parse(json_path, text, name, start).map(PlanRule::Every),
        }
    }
}

/// A parsed and validated [`PlanSpec`]. Has at least one occurrence.
#[derive(Clone, Debug)]
pub struct Plan {
    name: String,
    /// Each rule with its JSON path, such as `crons[0]`.
    pub(super) rules: Vec<(String, PlanRule)>,
    pub(super) zone: Zone,
    pub(super) dst: DstPolicy,
    pub(super) exclusions: Exclusions,
    pub(super) calendars: Option<CalendarsSpec>,
    pub(super) excluded_runs: ExcludedRuns,
    /// See [`Plan::with_candidates`].
    pub(super) yields_candidates: bool,
    /// The named calendars (such as holidays) that apply to this schedule. An occurrence that they
    /// exclude is omitted, unless it is postponed to another day.
    pub(super) attached: Option<AttachedCalendars>,
    /// The inclusive start and exclusive end of the plan, in epoch milliseconds.
    pub(super) active_range: (i64, i64),
    pub(super) fixed_delay: Option<Span>,
    max_runs: Option<u64>,
    jitter: Span,
}

impl Plan {
    /// Parses and validates a schedule's timing rules. `name` is the schedule's name, such as
    /// `group.name`. It is hashed to choose the jitter and the value of cron fields written as `H`,
    /// and may be empty if neither is used.
    ///
    /// # Errors
    /// An expression, zone or date is invalid, a limit is exceeded, or a rule never fires.
    pub fn parse(name: &str, spec: &PlanSpec) -> Result<Plan, PlanError> {
        Plan::read(name, spec, Reading::default())
    }

    /// Like [`Plan::parse`], with explicit dialect options.
    ///
    /// # Errors
    /// See [`Plan::parse`].
    pub fn read(name: &str, spec: &PlanSpec, reading: Reading) -> Result<Plan, PlanError> {
        let count = spec.crons.len();
        if count > EXPRESSIONS_MAX {
            let found = format!("{count} expressions");
            let allowed = format!("at most {EXPRESSIONS_MAX}");
            return Err(PlanError::invalid("crons", found, allowed));
        }
        let start = spec.start.map_or(0, |time| time.0 as i64);
        let end = spec.end.map_or(i64::MAX, |time| time.0 as i64);
        if start >= end {
            let allowed = "a time after start";
            return Err(PlanError::invalid("end", Time(end as u64), allowed));
        }
        let zone = spec.kept(None)?.zone;
        let mut rules = Vec::new();
        for (n, text) in spec.crons.iter().enumerate() {
            let json_path = format!("crons[{n}]");
            let text = normalise_expression(text);
            let rule = match strip_every_prefix(&text) {
                Some(period) => PlanRule::interval(&json_path, period, name, start)?,
                None => PlanRule::Cron(Cron::parse(&json_path, &text, name, reading)?),
            };
            rules.push((json_path, rule));
        }
        if let Some(text) = &spec.every {
            rules.push((
                "every".to_owned(),
                PlanRule::interval("every", text, name, start)?,
            ));
        }
        if let Some(at) = spec.at {
            rules.push(("at".to_owned(), PlanRule::At(at.0 as i64)));
        }
        if rules.is_empty() {
            let allowed = "at least one of crons, every and at";
            return Err(PlanError::invalid("plan", "", allowed));
        }
        let jitter = spec.jitter.unwrap_or_default();
        if jitter > SCHEDULE_JITTER_MAX {
            let allowed = format!("at most {SCHEDULE_JITTER_MAX}");
            return Err(PlanError::invalid("jitter", jitter, allowed));
        }
        if spec.max_runs == Some(0) {
            return Err(PlanError::invalid("max_runs", 0, "1 or more"));
        }
        let plan = Plan {
            name: name.to_owned(),
            rules,
            zone: Zone::from_name(&zone)?,
            dst: spec.dst.into(),
            exclusions: Exclusions::parse("exclude.", &spec.exclude)?,
            calendars: None,
            excluded_runs: ExcludedRuns::Skip,
            yields_candidates: false,
            attached: None,
            active_range: (start, end),
            fixed_delay: None,
            max_runs: spec.max_runs,
            jitter,
        };
        plan.check_each_rule_fires()?;
        Ok(plan)
    }

    /// Rejects a plan in which any rule never fires, because that is almost certainly a mistake.
    fn check_each_rule_fires(&self) -> Result<(), PlanError> {
        for (json_path, rule) in &self.rules {
            if self
                .next_occurrence(rule, self.active_range.0, &mut None)
                .is_none()
            {
                let allowed = "a rule that fires at least once between start and end, on a day that is not \
                     excluded";
                return Err(PlanError::invalid(
                    json_path,
                    "a rule that never fires",
                    allowed,
                ));
            }
        }
        Ok(())
    }

    /// Replaces the DST policy with one that a [`PlanSpec`] may be unable to express.
    #[doc(hidden)]
    pub fn with_dst(self, dst: DstPolicy) -> Plan {
        Plan { dst, ..self }
    }

    /// Returns whether a rule is an interval that keeps its local time.
    pub(crate) fn has_local_interval(&self) -> bool {
        self.rules
            .iter()
            .any(|(_, rule)| matches!(rule, PlanRule::Local(_)))
    }

    /// Returns the name of the time zone.
    pub fn zone(&self) -> &str {
        &self.zone.name
    }

    /// Returns a note for each expression that other cron implementations would interpret
    /// differently.
    pub fn notes(&self) -> Vec<String> {
        let notes = self
            .rules
            .iter()
            .filter_map(|(json_path, rule)| match rule {
                PlanRule::Cron(cron) => Some(format!("{json_path}: {}", cron.note.as_ref()?)),
                _ => None,
            });
        notes.collect()
    }

    /// Returns whether the day fields of the cron expressions mean different days in this plan and
    /// in `other`. `other` must have the same expressions, parsed with different dialect options.
    pub fn means_other_days(&self, other: &Plan) -> bool {
        let days = |plan: &Plan| -> Vec<_> {
            let crons = plan.rules.iter().filter_map(|(_, rule)| match rule {
                PlanRule::Cron(cron) => Some(cron.days.clone()),
                _ => None,
            });
            crons.collect()
        };
        days(self) != days(other)
    }

    /// Returns the dialect of each cron expression. `@every` entries have none and are skipped.
    pub fn dialects(&self) -> impl Iterator<Item = Dialect> {
        self.rules.iter().filter_map(|(_, rule)| match rule {
            PlanRule::Cron(cron) => Some(cron.dialect),
            _ => None,
        })
    }

    /// Returns the first occurrence after `time`, ignoring `max_runs`.
    pub fn next_after(&self, time: Time) -> Option<Time> {
        let from = time.0.saturating_add(1) as i64;
        let next = self
            .rules
            .iter()
            .filter_map(|(_, rule)| self.next_occurrence(rule, from, &mut None));
        next.min().map(|at| Time(at as u64))
    }

    /// Iterates over the occurrences after `time`, in order and without duplicates.
    pub fn after(&self, time: Time) -> Occurrences<'_> {
        Occurrences::new(self, time.0.saturating_add(1) as i64)
    }

    /// Iterates over the occurrences at or after `time`, in order and without duplicates.
    pub fn since(&self, time: Time) -> Occurrences<'_> {
        Occurrences::new(self, time.0 as i64)
    }

    /// Counts the occurrences in `from..to`, ignoring `max_runs`.
    pub fn count_between(&self, from: Time, to: Time) -> Count {
        let all = self.since(from).without_limit();
        let limit = OCCURRENCES_ENUMERATED_MAX + 1;
        let n = all.take_while(|at| *at < to).take(limit as usize).count() as u64;
        Count {
            n: n.min(OCCURRENCES_ENUMERATED_MAX),
            exact: n <= OCCURRENCES_ENUMERATED_MAX,
        }
    }

    /// Returns the time at which an occurrence fires, after jitter and any postponement by a
    /// calendar.
    ///
    /// If the jitter exceeds the interval between two occurrences, the later one may fire first.
    pub fn fires_at(&self, planned: Time) -> Time {
        let at = self.moved(planned);
        at.unwrap_or_else(|| planned.plus(self.jitter_delay(planned)))
    }

    /// Returns the jitter delay of an occurrence.
    fn jitter_delay(&self, planned: Time) -> Span {
        if self.jitter == Span::ZERO {
            return Span::ZERO;
        }
        let purpose = format!("jitter {}", planned.0);
        Span(name_hash::hash_below(
            &self.name,
            &purpose,
            self.jitter.0 + 1,
        ))
    }

    /// Formats `at` as local time with offset and zone (RFC 9557):
    /// `2027-03-28T03:00:00+02:00[Europe/Berlin]`.
    pub fn shown(&self, at: Time) -> String {
        let at = jiff::Timestamp::from_millisecond(at.0 as i64);
        self.zone.format(at.unwrap_or(jiff::Timestamp::MAX))
    }

    /// Like `shown`, prefixed with the weekday.
    pub fn shown_with_weekday(&self, at: Time) -> String {
        format!("{} {}", self.weekday(at), self.shown(at))
    }

    /// Returns the local weekday at `at`, such as `Mon`.
    pub fn weekday(&self, at: Time) -> &'static str {
        let weekday = self.zone.local_time((at.0 / 1_000) as i64).weekday();
        WEEKDAY_NAMES[weekday.to_sunday_zero_offset() as usize % 7]
    }

    /// Returns the maximum jitter that [`Plan::fires_at`] adds.
    pub fn jitter(&self) -> Span {
        self.jitter
    }

    /// Replaces the time zone, so that tests can simulate a change of the zone's rules.
    #[cfg(test)]
    pub(super) fn with_zone(self, zone: Zone) -> Plan {
        Plan { zone, ..self }
    }

    /// Returns whether `at` is before the plan's end.
    fn is_before_end(&self, at: i64) -> bool {
        at < self.active_range.1
    }

    /// Returns the first occurrence of `rule` at or after `from`, ignoring named calendars. Times
    /// are epoch milliseconds.
    ///
    /// `cached_period` holds the offset period in which the last search ended, where the next
    /// search usually starts.
    pub(super) fn next_planned(
        &self,
        rule: &PlanRule,
        from: i64,
        cached_period: &mut Option<OffsetPeriod>,
    ) -> Option<i64> {
        let (start, end) = self.active_range;
        let from = from.max(start);
        let next = match rule {
            PlanRule::Cron(cron) => {
                let second = from.div_euclid(1_000) + i64::from(from % 1_000 != 0);
                let second = self.next_cron_time(cron, second, cached_period);
                second.map(|second| second * 1_000)
            }
            PlanRule::Every(every) => {
                self.next_interval_time(from, |at| Some(every.at_or_after(at)))
            }
            PlanRule::Local(every) => {
                self.next_interval_time(from, |at| every.at_or_after(at, &self.zone, self.dst))
            }
            PlanRule::At(at) => {
                Some(*at).filter(|at| *at >= from && self.is_day_allowed(at / 1_000))
            }
        };
        next.filter(|at| *at < end)
    }

    fn is_day_allowed(&self, second: i64) -> bool {
        self.exclusions.is_empty() || self.exclusions.allows(self.zone.local_time(second))
    }

    pub(super) fn next_interval_time(
        &self,
        from: i64,
        at_or_after: impl Fn(i64) -> Option<i64>,
    ) -> Option<i64> {
        let mut next = at_or_after(from)?;
        while next < RANGE_END * 1_000 && next < self.active_range.1 {
            let second = next.div_euclid(1_000);
            if self.is_day_allowed(second) {
                return Some(next);
            }
            next = at_or_after(self.zone.start_of_next_day(second) * 1_000)?;
        }
        None
    }

    /// Returns the first time at or after `from` at which `cron` fires. Times are epoch seconds.
    ///
    /// Local time is linear between two offset changes, so each offset period is searched
    /// separately: first for a match in the DST gap at its start, then for a match within it.
    fn next_cron_time(
        &self,
        cron: &Cron,
        mut from: i64,
        cached_period: &mut Option<OffsetPeriod>,
    ) -> Option<i64> {
        let has_fixed_hours = !cron.matches_all_hours();
        let until = SEARCH_HORIZON.min(self.active_range.1 / 1_000 + 1);
        while from < until {
            let cached = cached_period
                .filter(|cached_period| (cached_period.start..cached_period.end).contains(&from));
            let period = cached.unwrap_or_else(|| self.zone.period_at(from));
            *cached_period = Some(period);
            if has_fixed_hours
                && self.dst.gap == Gap::After
                && period.start >= from
                && let Some((gap_start, range_end)) = period.gap()
                && (cron.at_or_after(gap_start, &self.exclusions))
                    .is_some_and(|skipped| skipped < range_end)
                && self.is_day_allowed(period.start)
            {
                return Some(period.start);
            }
            let mut low: LocalSeconds = from + period.offset;
            if has_fixed_hours
                && self.dst.overlap == OverlapRule::Once
                && !bugs::on(Bug::ClockTwice)
                && let Some((_, range_end)) = period.overlap()
            {
                low = low.max(range_end);
            }
            let candidate = cron
                .at_or_after(low, &self.exclusions)
                .map(|local| local - period.offset);
            let end = if self.dst.overlap == OverlapRule::Last {
                period.end - self.zone.repeated_after(&period)
            } else {
                period.end
            };
            if let Some(at) = candidate.filter(|at| *at < end) {
                return Some(at);
            }
            from = self.skip_ahead(cron, period.end, period.offset)?;
        }
        None
    }

    /// Returns the time at which to continue searching for a match of `cron` after a period of
    /// constant UTC offset ends at `end`. This is `end`, or a later time if nothing can match
    /// before then. Without skipping, a rarely matching expression would visit every offset change
    /// of every year.
    fn skip_ahead(&self, cron: &Cron, end: i64, offset: i64) -> Option<i64> {
        if end >= SEARCH_HORIZON {
            return None;
        }
        // No local time after `end` can be earlier than this, however the UTC offset changes.
        let earliest_local = end + offset - 2 * MAX_OFFSET_SECONDS;
        let next = cron.at_or_after(earliest_local, &self.exclusions)?;
        Some(end.max(next - MAX_OFFSET_SECONDS))
    }
}

impl Plan {
    /// Sets the plan's calendar settings.
    ///
    /// # Errors
    /// The list of calendars is empty, is too long or contains a duplicate.
    pub fn naming(mut self, calendars: Option<CalendarsSpec>) -> Result<Plan, PlanError> {
        self.calendars = calendars.map(CalendarsSpec::validated).transpose()?;
        self.excluded_runs = match self.calendars.as_ref().map(|spec| spec.then) {
            Some(Then::NextDay) => ExcludedRuns::NextDay,
            Some(Then::Skip) | None => ExcludedRuns::Skip,
        };
        Ok(self)
    }

    /// Like [`Plan::naming`], with a policy that a [`CalendarsSpec`] may be unable to express.
    pub(crate) fn with_calendar_rules(
        self,
        rules: Option<CalendarRules>,
    ) -> Result<Plan, PlanError> {
        let excluded_runs = rules.as_ref().map(|rules| rules.then).unwrap_or_default();
        let plan = self.naming(rules.map(CalendarsSpec::from))?;
        Ok(Plan {
            excluded_runs,
            ..plan
        })
    }

    pub(crate) fn calendar_rules(&self) -> Option<CalendarRules> {
        Some(CalendarRules {
            except: self.calendars.as_ref()?.except.clone(),
            then: self.excluded_runs,
        })
    }

    /// Returns the plan's calendar settings.
    pub fn calendars(&self) -> Option<&CalendarsSpec> {
        self.calendars.as_ref()
    }

    /// Attaches the plan's calendars, looking up each name with `find`. Missing calendars are
    /// ignored. The returned plan omits occurrences that will not run.
    #[must_use]
    pub fn observing(mut self, find: impl Fn(&str) -> Option<Arc<Calendar>>) -> Plan {
        let Some(spec) = &self.calendars else {
            return self;
        };
        let found = |name: &String| Some((name.as_str().into(), find(name)?));
        self.attached = Some(AttachedCalendars {
            calendars: spec.except.iter().filter_map(found).collect(),
            then: spec.then,
        });
        self
    }

    /// Returns how the attached calendars affect the occurrence at `planned`, or `None` if it runs
    /// as planned.
    pub fn ruling(&self, planned: Time) -> Option<Ruling> {
        let attached = self.attached.as_ref()?;
        if let Some(calendar) = self.stands_in(planned.0 as i64) {
            return Some(Ruling {
                calendar: calendar.clone(),
                instead: Instead::Later(planned.plus(self.jitter_delay(planned))),
            });
        }
        let (calendar, _) = attached.find_exclusion(planned.0 as i64, &self.zone)?;
        let instead = match attached.then {
            Then::Skip => Instead::Nothing,
            Then::NextDay => self.postpone(attached, planned.0 as i64),
        };
        Some(Ruling {
            calendar: calendar.clone(),
            instead,
        })
    }

    /// Returns the new run time of an occurrence, if a calendar postpones it.
    pub fn moved(&self, planned: Time) -> Option<Time> {
        match self.ruling(planned)?.instead {
            Instead::Later(at) => Some(at),
            Instead::Nothing | Instead::Another => None,
        }
    }

    /// Finds the next allowed day for an occurrence that a calendar excludes, keeping its local
    /// time. If the schedule already fires at that time, the two are coalesced into one run.
    fn postpone(&self, attached: &AttachedCalendars, planned: i64) -> Instead {
        for days in 1..=NEXT_DAY_WITHIN {
            let Some(at) = self.shift(planned, days) else {
                break;
            };
            if self.has_occurrence_at(at) {
                return Instead::Another;
            }
            if !self.is_before_end(at) {
                break;
            }
            if attached.find_exclusion(at, &self.zone).is_none() {
                let at = Time(at as u64);
                return Instead::Later(at.plus(self.jitter_delay(Time(planned as u64))));
            }
        }
        Instead::Nothing
    }

    /// Returns the first occurrence of `rule` at or after `from` that the attached calendars do not
    /// drop. Times are epoch milliseconds.
    fn next_occurrence(
        &self,
        rule: &PlanRule,
        from: i64,
        cached_period: &mut Option<OffsetPeriod>,
    ) -> Option<i64> {
        let mut from = from;
        for _ in 0..PASSED_OVER_MAX {
            let at = if self.yields_candidates || self.runs_early() && self.attached.is_some() {
                self.next_candidate(rule, from)?
            } else {
                self.next_planned(rule, from, cached_period)?
            };
            match self.resume_after_exclusion(at) {
                None if self.attached.is_some() && self.is_unused_candidate(Time(at as u64)) => {
                    from = at + 1;
                }
                None => return Some(at),
                Some(next) => from = next,
            }
        }
        None
    }

    /// Returns the first occurrence at or after `from`, ignoring calendars.
    pub(super) fn first_planned(&self, from: Time) -> Option<Time> {
        let rules = self.rules.iter();
        let next = rules.filter_map(|(_, rule)| self.next_planned(rule, from.0 as i64, &mut None));
        next.min().map(|at| Time(at as u64))
    }

    /// Returns whether the plan has an occurrence at `at`, ignoring calendars.
    pub(super) fn has_occurrence_at(&self, at: i64) -> bool {
        let mut rules = self.rules.iter();
        rules.any(|(_, rule)| self.next_planned(rule, at, &mut None) == Some(at))
    }

    /// If a calendar excludes the occurrence at `at` without postponing it, returns the time from
    /// which to search for the next occurrence, in epoch milliseconds.
    fn resume_after_exclusion(&self, at: i64) -> Option<i64> {
        let attached = self.attached.as_ref()?;
        let (_, until) = attached.find_exclusion(at, &self.zone)?;
        match attached.then {
            Then::Skip => Some(until.max(at + 1)),
            Then::NextDay => {
                let is_postponed = matches!(self.postpone(attached, at), Instead::Later(_));
                (!is_postponed).then_some(at + 1)
            }
        }
    }
}

/// 2100-01-01T00:00:00Z in epoch seconds: the end of the supported range.
const RANGE_END: i64 = 4_102_444_800;
/// The epoch second by which the year 2099, the last supported one, has ended in every time zone.
const SEARCH_HORIZON: i64 = RANGE_END + MAX_OFFSET_SECONDS;
const _: () = assert!(YEAR_LAST == 2099);

/// Returns the argument of an `@every` expression, such as `90s`.
fn strip_every_prefix(text: &str) -> Option<&str> {
    let (word, rest) = text.trim().split_once(char::is_whitespace)?;
    word.eq_ignore_ascii_case("@every").then_some(rest)
}

/// A number of occurrences, which may be capped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Count {
    pub n: u64,
    /// Whether `n` is exact. If not, there are more than `n` occurrences.
    pub exact: bool,
}

/// An iterator over the occurrences of a plan, in time order.
#[derive(Clone, Debug)]
pub struct Occurrences<'a> {
    plan: &'a Plan,
    /// The next occurrence of each rule.
    cursors: Vec<RuleCursor>,
    remaining: u64,
}

#[derive(Clone, Debug)]
struct RuleCursor {
    next: Option<i64>,
    cached_period: Option<OffsetPeriod>,
}

impl<'a> Occurrences<'a> {
    fn new(plan: &'a Plan, from: i64) -> Occurrences<'a> {
        let cursors = plan.rules.iter().map(|(_, rule)| {
            let mut cached_period = None;
            let next = plan.next_occurrence(rule, from, &mut cached_period);
            RuleCursor {
                next,
                cached_period,
            }
        });
        Occurrences {
            cursors: cursors.collect(),
            remaining: plan.max_runs.unwrap_or(u64::MAX),
            plan,
        }
    }

    /// Tells the iterator that the schedule has already run `runs` times, so that it stops when the
    /// total reaches `max_runs`. The default is zero.
    pub fn having_run(self, runs: u64) -> Occurrences<'a> {
        let limit = self.plan.max_runs.unwrap_or(u64::MAX);
        let remaining = limit.saturating_sub(runs);
        Occurrences { remaining, ..self }
    }

    /// Ignores the plan's `max_runs`.
    pub fn without_limit(self) -> Occurrences<'a> {
        let remaining = u64::MAX;
        Occurrences { remaining, ..self }
    }
}

impl Iterator for Occurrences<'_> {
    type Item = Time;

    fn next(&mut self) -> Option<Time> {
        self.remaining = self.remaining.checked_sub(1)?;
        let next = self.cursors.iter().filter_map(|cursor| cursor.next).min()?;
        for (cursor, (_, rule)) in self.cursors.iter_mut().zip(&self.plan.rules) {
            if cursor.next == Some(next) {
                cursor.next = self
                    .plan
                    .next_occurrence(rule, next + 1, &mut cursor.cached_period);
            }
        }
        Some(Time(next as u64))
    }
}
