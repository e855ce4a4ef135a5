//! The signs without which nothing is cut.

use super::*;

/// Returns how many successes of a burst it takes to show a queue, if they end at this interval, and each is
/// replaced by a delivery that does not return.
fn successes_until_queue(size: u32, interval: u64) -> Option<u64> {
    let mut onset = Onset::new(size, Duration::ZERO);
    (1..=u64::from(size)).find(|count| {
        let now = 200 + count * interval;
        let shows_queue = onset.shows_queue(ending(now, size, now));
        onset.on_start(size as usize, millis(now));
        shows_queue
    })
}

#[test]
fn burst_shows_a_queue_if_its_replacements_are_slower_by_150_milliseconds() {
    assert_eq!(successes_until_queue(SLOTS, 50), Some(46));
    assert_eq!(successes_until_queue(SLOTS, 10), None);
}

#[test]
fn node_of_a_cluster_needs_three_times_the_evidence() {
    let overtakers = |has_followers| {
        let success = |took, now| Ending {
            has_followers,
            ..ending(took, 16, now)
        };

        let mut onset = Onset::new(16, Duration::ZERO);
        onset.shows_queue(success(2_000, 2_000));
        for _ in 0..16 {
            onset.on_start(16, millis(2_000));
        }
        (1..=16).find(|_| onset.shows_queue(success(200, 2_200)))
    };

    assert_eq!(overtakers(false), Some(8));
    assert_eq!(overtakers(true), Some(9));
}

/// Returns how many deliveries that take this long show a queue after a burst's first success of two seconds.
fn overtakers_until_queue(size: u32, later_starts: u32, took: u64) -> Option<u32> {
    let mut onset = Onset::new(size, Duration::ZERO);
    onset.shows_queue(ending(2_000, size, 2_000));
    for _ in 0..later_starts {
        onset.on_start(size as usize, millis(2_000));
    }

    (1..=later_starts).find(|_| onset.shows_queue(ending(took, size, 2_000 + took)))
}

#[test]
fn burst_of_16_shows_a_queue_if_up_to_128_later_deliveries_are_much_quicker() {
    assert_eq!(overtakers_until_queue(16, 8, 1_423), Some(5));
    assert_eq!(overtakers_until_queue(16, 8, 1_424), None);
    assert_eq!(overtakers_until_queue(15, 8, 200), None);

    assert_eq!(overtakers_until_queue(SLOTS, 128, 200), Some(14));
    assert_eq!(overtakers_until_queue(SLOTS, 129, 200), None);
}

#[test]
fn deliveries_that_start_after_three_quarters_of_a_burst_have_ended_or_that_fail_are_not_compared()
{
    let shows_queue = |others, do_they_fail| {
        let mut onset = Onset::new(20, Duration::ZERO);
        for in_flight in (6..=20).rev() {
            onset.shows_queue(ending(100, in_flight, 100));
        }

        for _ in 0..40 {
            onset.on_start(others, millis(10_000));
            if do_they_fail {
                onset.on_error(ending(5, 6, 10_005));
            }
        }
        onset.shows_queue(ending(3_000, 6, 13_001))
    };

    assert!(shows_queue(5, false));
    assert!(!shows_queue(4, false));
    assert!(!shows_queue(5, true));
}

/// Returns how many of these latencies, in turn, show a rise after `first` deliveries that have taken a second.
fn successes_until_rise(first: u32, latencies: &[u64]) -> Option<usize> {
    let mut rise = Rise::default();
    for _ in 0..first {
        rise.on_start(Duration::ZERO);
    }
    rise.shows_queue(ending(1_000, SLOTS, 1_000));

    let mut successes = latencies.iter().cycle().take(100);
    let index = successes.position(|took| rise.shows_queue(ending(*took, SLOTS, 10_000)))?;
    Some(index + 1)
}

#[test]
fn three_successes_that_are_clearly_slower_than_the_first_24_show_a_rise() {
    assert_eq!(successes_until_rise(24, &[1_551]), Some(3));
    assert_eq!(successes_until_rise(24, &[1_549]), None);
    assert_eq!(successes_until_rise(23, &[1_551]), None);
}

#[test]
fn such_a_success_must_end_a_tenth_of_its_latency_later_than_an_equally_slow_one_of_the_24() {
    assert_eq!(successes_until_rise(24, &[9_090]), Some(3));
    assert_eq!(successes_until_rise(24, &[9_092]), None);
}

#[test]
fn seven_ordinary_successes_cancel_a_slow_one() {
    let with_ordinary = |count| [vec![2_000], vec![200; count]].concat();

    assert!(successes_until_rise(24, &with_ordinary(5)).is_some());
    assert_eq!(successes_until_rise(24, &with_ordinary(7)), None);
}

#[test]
fn two_guests_in_a_row_show_a_queue_if_a_quick_path_is_delayed_by_over_a_second() {
    let shows_queue = |usual: Option<u64>, latencies: &[u64]| {
        let mut guests = Guests::default();
        for (index, took) in (1..).zip(latencies) {
            guests.record(Some(Guest {
                usual: usual.map(millis),
                ..guest(10_000 * index, *took)
            }));
        }
        guests.show_queue()
    };

    assert!(shows_queue(Some(249), &[1_250, 1_250]));
    assert!(!shows_queue(Some(249), &[1_250, 1_249, 1_250]));
    assert!(!shows_queue(Some(250), &[2_000, 2_000]));
    assert!(!shows_queue(None, &[2_000, 2_000]));
}

#[test]
fn such_a_sign_needs_a_later_success_that_takes_half_as_long_as_the_pace_suggests() {
    let is_suspected = |started: u64, took| {
        let mut limit = unlimited();
        limit.guests.record(Some(guest(0, 2_000)));
        limit.guests.record(Some(guest(1, 2_000)));

        // One of two deliveries in flight has ended in a second, which suggests a latency of two.
        let success = ending(took, 2, started + took);
        limit.sampler = Sampler::new(success.now.saturating_sub(millis(1_000)));
        limit.sampler.count(success);

        limit.look_for_queue(success);
        limit.queue == Queue::Suspected
    };

    assert!(is_suspected(501, 1_000));
    assert!(!is_suspected(500, 1_000));
    assert!(!is_suspected(501, 999));
}

#[test]
fn usual_latency_allows_for_twice_the_deviation() {
    let mut usual = UsualLatency::default();
    assert_eq!(usual.upper_bound(), None);

    usual.record(millis(1_000));
    assert_eq!(usual.upper_bound(), Some(millis(1_000)));

    usual.record(millis(3_000));
    assert_eq!(usual.upper_bound(), Some(millis(2_250)));
}

#[test]
fn guest_is_slow_if_its_path_has_never_been_quicker_than_250_milliseconds() {
    let is_slow = |fastest| {
        let guest = Guest {
            fastest: millis(fastest),
            ..guest(0, 1_000)
        };
        guest.is_slow()
    };

    assert!(!is_slow(249));
    assert!(is_slow(250));
}
