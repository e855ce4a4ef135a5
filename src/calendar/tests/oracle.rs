//! Compares the cron evaluator with a brute-force oracle. The oracle steps through time, converts
//! each step to local time, and tests it against the sets that the expression was generated from.
//! It shares no code with the evaluator, and neither parses nor searches.

use super::*;
use crate::test_config::cases;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use proptest::prelude::*;
use std::collections::BTreeSet;

/// A cron expression as sets of values. An empty set means `*`.
#[derive(Clone, Debug)]
struct CronSets {
    minutes: BTreeSet<i8>,
    hours: BTreeSet<i8>,
    days: BTreeSet<i8>,
    months: BTreeSet<i8>,
    /// The matching weekdays. 0 is Sunday.
    weekdays: BTreeSet<i8>,
}

fn format_field(set: &BTreeSet<i8>) -> String {
    if set.is_empty() {
        "*".to_owned()
    } else {
        set.iter().map(i8::to_string).collect::<Vec<_>>().join(",")
    }
}

impl CronSets {
    fn expression(&self) -> String {
        let sets = [
            &self.minutes,
            &self.hours,
            &self.days,
            &self.months,
            &self.weekdays,
        ];
        sets.map(format_field).join(" ")
    }

    fn matches(&self, local: DateTime) -> bool {
        let within = |set: &BTreeSet<i8>, value| set.is_empty() || set.contains(&value);
        let day = within(&self.days, local.day());
        let weekday = within(&self.weekdays, local.weekday().to_sunday_zero_offset());
        let either = if self.days.is_empty() || self.weekdays.is_empty() {
            day && weekday
        } else {
            day || weekday
        };
        either
            && local.second() == 0
            && within(&self.minutes, local.minute())
            && within(&self.hours, local.hour())
            && within(&self.months, local.month())
    }
}

/// Returns the fire times in `from..until` by brute force. Both bounds must be multiples of 30
/// seconds, as every zone offset has been since 1970.
fn brute_force_times(sets: &CronSets, tz: &TimeZone, dst: Dst, from: i64, until: i64) -> Vec<i64> {
    const STEP: i64 = 30;
    /// Number of steps to look back for repeated local times. No zone has repeated more than four
    /// hours since 1970.
    const LOOKBACK_STEPS: i64 = 4 * 3_600 / STEP;
    let all_hours = sets.hours.is_empty() || sets.hours.len() == 24;
    let local = |second| tz.to_datetime(Timestamp::from_second(second).unwrap());
    let mut seen = BTreeSet::new();
    let mut fired = Vec::new();
    let mut last = local(from - LOOKBACK_STEPS * STEP - STEP);
    for second in (from - LOOKBACK_STEPS * STEP..until).step_by(STEP as usize) {
        let now = local(second);
        let expected = last + jiff::SignedDuration::from_secs(STEP);
        let mut fires = false;
        if now > expected && dst.gap == Gap::After && !all_hours {
            let mut skipped = expected;
            while skipped < now {
                fires |= sets.matches(skipped);
                skipped += jiff::SignedDuration::from_secs(STEP);
            }
        }
        if sets.matches(now) {
            fires |= all_hours || dst.overlap == Overlap::Twice || !seen.contains(&now);
            seen.insert(now);
        }
        if fires && second >= from {
            fired.push(second);
        }
        last = now;
    }
    fired
}

fn value_set(low: i8, high: i8, max_len: usize) -> impl Strategy<Value = BTreeSet<i8>> {
    prop::collection::btree_set(low..=high, 1..=max_len)
}

fn or_wildcard(
    set: impl Strategy<Value = BTreeSet<i8>>,
    weight: u32,
) -> impl Strategy<Value = BTreeSet<i8>> {
    prop_oneof![weight => Just(BTreeSet::new()), 1 => set]
}

fn sets() -> impl Strategy<Value = CronSets> {
    let minutes =
        prop_oneof![2 => Just([0].into()), 2 => Just([0, 30].into()), 3 => value_set(0, 59, 4)];
    // Favour night hours, when DST transitions happen.
    let hours =
        prop_oneof![2 => Just(BTreeSet::new()), 4 => value_set(0, 3, 3), 2 => value_set(0, 23, 8)];
    let days = or_wildcard(value_set(1, 31, 8), 3);
    let weekdays = or_wildcard(value_set(0, 6, 4), 3);
    (
        minutes,
        hours,
        days,
        or_wildcard(value_set(1, 12, 9), 5),
        weekdays,
    )
        .prop_map(|(minutes, hours, days, months, weekdays)| CronSets {
            minutes,
            hours,
            days,
            months,
            weekdays,
        })
}

fn dst() -> impl Strategy<Value = Dst> {
    let gap = prop::sample::select(vec![Gap::Skip, Gap::After]);
    let overlap = prop::sample::select(vec![Overlap::Once, Overlap::Twice]);
    (gap, overlap).prop_map(|(gap, overlap)| Dst { gap, overlap })
}

/// Returns a 24-hour window around one of the zone's transitions between 1970 and 2100, or an
/// arbitrary one if there is none.
fn window(tz: &TimeZone, pick: u64) -> (i64, i64) {
    const FIRST: i64 = 2 * 86_400;
    const LAST: i64 = 4_102_444_800 - 3 * 86_400;
    let anywhere = FIRST + (pick % (LAST - FIRST) as u64) as i64;
    let after = Timestamp::from_second(anywhere).unwrap();
    let transition = tz
        .following(after)
        .next()
        .or_else(|| tz.preceding(after).next());
    let transition = transition.map(|transition| transition.timestamp().as_second());
    let middle = transition
        .filter(|at| (FIRST..LAST).contains(at))
        .unwrap_or(anywhere);
    let from = (middle - 10 * 3_600 - (pick % 3_600) as i64).div_euclid(60) * 60;
    (from, from + 86_400)
}

fn check_against_oracle(
    zone: &str,
    sets: &CronSets,
    dst: Dst,
    pick: u64,
) -> Result<(), TestCaseError> {
    let tz = jiff::tz::TimeZoneDatabase::bundled().get(zone).unwrap();
    let (from, until) = window(&tz, pick);
    let expression = sets.expression();
    let spec = PlanSpec {
        dst,
        ..PlanSpec::cron(&expression).in_zone(zone)
    };
    let Ok(plan) = Plan::parse("", &spec) else {
        // Skip an expression that never fires, such as one for 31 February.
        return Ok(());
    };
    let expected = brute_force_times(sets, &tz, dst, from, until);
    let within = plan.since(Time(from as u64 * 1_000));
    let found: Vec<i64> = within
        .take_while(|at| at.0 < until as u64 * 1_000)
        .map(|at| (at.0 / 1_000) as i64)
        .collect();
    let context = format!("{expression} in {zone}, {dst:?}, {from}..{until}");
    prop_assert_eq!(&found, &expected, "{}", context);
    // `next_after` must return the same times, in increasing order.
    let mut at = Time(from as u64 * 1_000 - 1);
    for second in expected {
        let next = plan.next_after(at).unwrap();
        prop_assert!(next > at);
        prop_assert_eq!(next.0, second as u64 * 1_000, "{}", context);
        at = next;
    }
    Ok(())
}

/// By default, tests each zone once, with a random transition, expression and policy.
#[test]
fn all_zones_match_brute_force_oracle() {
    let zones = zone_names();
    assert!(zones.len() > 500, "{}", zones.len());
    let mut runner = proptest::test_runner::TestRunner::new(ProptestConfig {
        failure_persistence: None,
        ..cases(zones.len() as u32)
    });
    let case_number = std::cell::Cell::new(0);
    let strategy = (sets(), dst(), any::<u64>());
    let result = runner.run(&strategy, |(sets, dst, pick)| {
        let zone = &zones[case_number.get() % zones.len()];
        case_number.set(case_number.get() + 1);
        check_against_oracle(zone, &sets, dst, pick)
    });
    result.unwrap();
}

/// Checks that the brute-force reference implementation gives different times for different DST
/// policies.
#[test]
fn oracle_distinguishes_dst_policies() {
    let sets = CronSets {
        minutes: [30].into(),
        hours: [2].into(),
        days: BTreeSet::new(),
        months: BTreeSet::new(),
        weekdays: BTreeSet::new(),
    };
    let berlin = jiff::tz::TimeZoneDatabase::bundled()
        .get("Europe/Berlin")
        .unwrap();
    let autumn = (time("2027-10-30T12:00:00Z").0 / 1_000) as i64;
    let spring = (time("2027-03-27T12:00:00Z").0 / 1_000) as i64;
    let count = |from, gap, overlap| {
        let dst = Dst { gap, overlap };
        brute_force_times(&sets, &berlin, dst, from, from + 86_400).len()
    };
    assert_eq!(count(autumn, Gap::Skip, Overlap::Once), 1);
    assert_eq!(count(autumn, Gap::Skip, Overlap::Twice), 2);
    assert_eq!(count(spring, Gap::Skip, Overlap::Once), 0);
    assert_eq!(count(spring, Gap::After, Overlap::Once), 1);
}
