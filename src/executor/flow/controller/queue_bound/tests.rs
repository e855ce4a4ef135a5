use super::super::full_queue::tests::result;
use super::*;
use crate::executor::flow::controller::Standing;
use crate::executor::flow::key::AttemptKind;

fn need_after_rejection(at: Duration) -> Need {
    Need {
        at,
        rejected_at: at,
    }
}

#[test]
fn bound_for_a_pool_ends_when_429s_outnumber_successes_by_20_more_than_its_size() {
    let mut bound = QueueBound::for_pool(
        10,
        with_in_flight(10),
        Duration::from_secs(1),
        Duration::ZERO,
    );
    let mut is_useless_after = |signal, count| {
        (0..count).for_each(|_| bound.on_end(&result(signal, 0, 0), with_in_flight(5)));
        bound.is_useless
    };

    assert!(!is_useless_after(Signal::RateLimited, 29));
    assert!(!is_useless_after(Signal::Success, 1));
    assert!(!is_useless_after(Signal::RateLimited, 1));
    assert!(is_useless_after(Signal::RateLimited, 1));
}

#[test]
fn node_with_eight_places_makes_room_only_for_three_seconds_after_a_rejection() {
    let makes_room = |places, millis_since_rejection| {
        let second = Duration::from_secs(1);
        let mut bound = QueueBound::new(with_in_flight(places), second, Duration::ZERO);
        let size = bound.size;

        let at = 10 * second;
        let rejected_at = at - Duration::from_millis(millis_since_rejection);
        bound.make_room(Need { at, rejected_at }, at);
        bound.size < size
    };

    assert!(makes_room(7, 10_000));
    assert!(makes_room(8, 3_000));
    assert!(!makes_room(8, 3_001));
}

fn with_in_flight(at_end: u32) -> Concurrency {
    Concurrency {
        at_end,
        ..Concurrency::default()
    }
}

#[test]
fn requests_that_are_turned_away_do_not_count_as_queued() {
    let size_after = |took| {
        let at_cut = Concurrency {
            started: 60,
            ..with_in_flight(60)
        };
        let mut bound = QueueBound::new(at_cut, Duration::from_secs(1), Duration::ZERO);

        for _ in 0..48 {
            bound.on_end(&result(Signal::Unavailable, took, 500), at_cut);
        }
        bound.size
    };

    assert_eq!(size_after(499), 8);
    assert_eq!(size_after(500), 40);
}

#[test]
fn flat_latency_leads_to_three_slight_cuts() {
    let sizes_with = |latency| {
        let mut bound =
            QueueBound::new(with_in_flight(150), Duration::from_secs(1), Duration::ZERO);
        for took in [1_000; 1].into_iter().chain([latency; 30]) {
            bound.on_end(&result(Signal::Success, took, 9_000), with_in_flight(100));
        }

        Vec::from_iter((0..4).map(|_| {
            for _ in 0..OVERFLOW_REJECTIONS {
                bound.on_end(&result(Signal::Unavailable, 1, 9_000), with_in_flight(100));
            }
            bound.size
        }))
    };

    assert_eq!(sizes_with(1_090), [90, 81, 72, 72]);
    assert_eq!(sizes_with(1_110), [66; 4]);
}

#[test]
fn latency_is_not_flat_if_the_queue_has_drained_and_filled_again() {
    let mut bound = QueueBound::new(with_in_flight(150), Duration::from_secs(1), Duration::ZERO);
    for took in [1_000, 250, 1_000].map(|took| [took; 15]).as_flattened() {
        bound.on_end(&result(Signal::Success, *took, 9_000), with_in_flight(100));
    }

    assert!(!bound.is_latency_flat());
}

#[test]
fn other_paths_take_off_up_to_a_quarter() {
    let mut bound = QueueBound::new(with_in_flight(150), Duration::from_secs(2), Duration::ZERO);

    let sizes = Vec::from_iter((1..10).map(Duration::from_secs).map(|now| {
        bound.make_room(need_after_rejection(now), now);
        bound.size
    }));
    assert_eq!(sizes, [100, 90, 90, 81, 81, 75, 75, 75, 75]);
}

#[test]
fn size_does_not_grow_for_eight_round_trips_after_another_path_has_needed_a_place() {
    let size_at = |now| {
        let mut bound = QueueBound::new(with_in_flight(12), Duration::from_secs(1), Duration::ZERO);
        let needed_at = Duration::from_secs(9);

        bound.make_room(need_after_rejection(needed_at), needed_at);
        bound.on_end(&result(Signal::Success, 1_000, now), with_in_flight(8));
        bound.size
    };

    assert_eq!(size_at(16_999), 7);
    assert_eq!(size_at(17_000), 8);
}

#[test]
fn errors_must_end_within_four_round_trips_or_three_seconds() {
    let given_up_at = |round_trip| {
        let mut bound = QueueBound::new(
            with_in_flight(12),
            Duration::from_millis(round_trip),
            Duration::ZERO,
        );
        (100..10_000).step_by(100).find(|now| {
            bound.on_end(&result(Signal::Unavailable, 1, *now), with_in_flight(8));
            bound.is_useless
        })
    };

    assert_eq!(given_up_at(100), Some(3_000));
    assert_eq!(given_up_at(2_000), Some(8_000));
}

#[test]
fn size_grows_ever_faster_after_eight_round_trips() {
    let mut bound = QueueBound::new(with_in_flight(12), Duration::from_secs(1), Duration::ZERO);

    let sizes = Vec::from_iter((7..13).map(|second| {
        bound.on_end(
            &result(Signal::Success, 1_000, 1_000 * second),
            with_in_flight(bound.size),
        );
        bound.size
    }));
    assert_eq!(sizes, [8, 9, 10, 12, 16, 24]);
}

#[test]
fn three_429s_for_lone_requests_end_a_bound_at_once() {
    let is_useless_after = |results: &[(Signal, u32)]| {
        let latency = Duration::from_millis(200);
        let mut bound = QueueBound::for_pool(6, Concurrency::default(), latency, Duration::ZERO);
        for &(signal, at_start) in results {
            let concurrency = Concurrency {
                at_start,
                at_end: at_start,
                ..Concurrency::default()
            };
            bound.on_end(&result(signal, 1, 100), concurrency);
        }
        bound.is_useless
    };
    let lone = (Signal::RateLimited, 1);

    assert!(is_useless_after(&[lone; 3]));

    assert!(!is_useless_after(&[lone, lone, (Signal::Success, 1), lone]));
    assert!(!is_useless_after(&[lone, lone, (Signal::RateLimited, 2)]));
    assert!(!is_useless_after(&[(Signal::Unavailable, 1); 3]));
}

#[test]
fn successful_retries_vouch_for_up_to_four_rejected_ones_beside_first_attempts() {
    let counted_after = |successes| {
        let mut bound = QueueBound::new(with_in_flight(12), Duration::from_secs(1), Duration::ZERO);
        let mut weigh_retry = |signal| {
            bound.weigh_attempt(&Observation {
                standing: Standing::of_task(AttemptKind::Retry),
                ..result(signal, 0, 0)
            })
        };

        for _ in 0..successes {
            weigh_retry(Signal::Success);
        }
        (0..10).filter(|_| weigh_retry(Signal::Unavailable)).count()
    };

    assert_eq!([0, 1, 4, 5].map(counted_after), [0, 1, 4, 4]);
}

#[test]
fn node_beside_other_paths_grows_past_nine_tenths_only_at_a_multiple_of_16_seconds() {
    let size_at = |has_peers, has_neighbours, last_second| {
        let mut bound = QueueBound::new(with_in_flight(30), Duration::from_secs(1), Duration::ZERO);
        for second in 1..=last_second {
            let seen = Observation {
                has_peers,
                has_neighbours: has_neighbours && second == 1,
                wall: crate::model::Time(1_000 * second),
                ..result(Signal::Success, 1_000, 1_000 * second)
            };
            bound.on_end(&seen, with_in_flight(30));
        }
        bound.size
    };

    assert_eq!(size_at(true, true, 15), 27);
    assert_eq!(size_at(true, true, 16), 34);
    assert!(size_at(true, false, 15) > 30);
    assert!(size_at(false, true, 15) > 30);
}
