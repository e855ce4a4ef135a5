use super::*;

const LOAD: MemberLoad = MemberLoad {
    rate: 2,
    backlog_since: Duration::ZERO,
    has_own_limit: true,
};

/// Keeps this many members busy at two requests a second, with these successes in consecutive periods from
/// `start` on.
fn run(measurement: &mut Measurement, members: u64, start: u64, successes: &[u32]) {
    for (count, second) in successes.iter().zip((start..).step_by(3)) {
        let now = Duration::from_secs(second);
        (0..members).for_each(|member| measurement.on_backlog_rejected(member, LOAD, now));
        (0..*count).for_each(|_| measurement.on_success(2, now));
    }
}

#[test]
fn cap_needs_three_busy_members_and_a_rate_within_a_tenth() {
    let steady_rate = |members, latest| {
        let mut measurement = Measurement::default();
        run(&mut measurement, members, 10, &[300, latest, 1]);
        measurement.steady_rate()
    };

    assert_eq!(steady_rate(3, 270), Some(100.0));
    assert_eq!(steady_rate(3, 330), Some(110.0));

    assert_eq!(steady_rate(3, 331), None);
    assert_eq!(steady_rate(2, 300), None);
}

#[test]
fn member_that_is_over_three_times_as_fast_prevents_a_cap() {
    let is_steady = |rate| {
        let mut measurement = Measurement::default();
        run(&mut measurement, 3, 10, &[300]);
        measurement.on_success(rate, Duration::from_secs(11));
        run(&mut measurement, 3, 13, &[300, 1]);
        measurement.steady_rate().is_some()
    };

    assert!(is_steady(6));
    assert!(!is_steady(7));
}

#[test]
fn over_a_third_of_unexplained_rejections_prevents_a_cap() {
    let is_steady = |unexplained| {
        let mut measurement = Measurement::default();
        run(&mut measurement, 4, 10, &[300, 300]);

        // The latest period also gets four rejections that are explained.
        let load = MemberLoad {
            has_own_limit: false,
            ..LOAD
        };
        for _ in 0..unexplained {
            measurement.on_backlog_rejected(0, load, Duration::from_secs(14));
        }
        run(&mut measurement, 4, 16, &[1]);
        measurement.steady_rate().is_some()
    };

    assert!(is_steady(2));
    assert!(!is_steady(3));
}

#[test]
fn results_are_forgotten_after_five_seconds_without_a_rejection() {
    let is_steady_at = |millis| {
        let mut measurement = Measurement::default();
        run(&mut measurement, 3, 10, &[300, 300, 1]);
        measurement.on_backlog_rejected(0, LOAD, Duration::from_millis(millis));
        measurement.steady_rate().is_some()
    };

    assert!(is_steady_at(21_000));
    assert!(!is_steady_at(21_001));
}

/// Returns the start and the length of each cap under a steady load, in seconds.
fn caps(do_they_help: bool) -> Vec<(u64, usize)> {
    let mut sharing = Sharing::default();
    let mut caps = Vec::new();
    let mut second = 10;

    while second < 100 {
        run(&mut sharing.measurement, 3, second, &[300]);
        let Some(cap) = sharing.start_cap(Duration::from_secs(second)) else {
            second += 3;
            continue;
        };

        let length = (second..).take_while(|now| cap.is_active(Duration::from_secs(*now)));
        let length = length.count();
        caps.push((second, length));
        sharing.has_cap_helped = do_they_help;
        second += length as u64;
    }
    caps
}

#[test]
fn first_cap_lasts_eight_seconds_and_a_similar_next_one_a_minute() {
    assert_eq!(caps(true), [(16, 8), (30, 60), (96, 60)]);
}

#[test]
fn cap_that_has_not_helped_is_tried_again_after_a_minute() {
    assert_eq!(caps(false), [(16, 8), (78, 8)]);
}

#[test]
fn backlog_is_new_with_three_attempts_unless_it_began_six_seconds_before_the_cap() {
    let sharing = Sharing {
        cap_start: Duration::from_secs(16),
        ..Sharing::default()
    };
    let is_new = |since_millis, waiting| {
        let load = MemberLoad {
            backlog_since: Duration::from_millis(since_millis),
            ..LOAD
        };
        sharing.is_new_backlog(load, waiting)
    };

    assert!(is_new(10_001, 3));

    assert!(!is_new(10_000, 3));
    assert!(!is_new(10_001, 2));
}
