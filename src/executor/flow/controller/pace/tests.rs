use super::*;
use crate::executor::flow::controller::Standing;
use crate::executor::flow::key::AttemptKind;
use crate::model::Time;

fn rejection(ms: u64) -> Observation {
    Observation {
        has_neighbours: false,
        has_peers: false,
        waiting: 0,
        is_explained: false,
        is_ordered: false,
        member: ms,
        standing: Standing::of_task(AttemptKind::First),
        signal: Signal::RateLimited,
        took: Duration::ZERO,
        now: Duration::from_millis(ms),
        wall: Time(ms),
    }
}

#[test]
fn rate_adapts_while_other_deliveries_keep_being_rejected() {
    let mut pace = Pace::new(1, &rejection(0));

    for seen in (0..30_000).step_by(10).map(rejection) {
        pace.on_unpaced_end(&seen);
        if pace.admission(seen.now) == Admission::Now {
            pace.on_start(seen.now);
        }
    }
    assert!(pace.rate() > 50.0, "{pace:?}");
}

#[test]
fn single_node_ignores_one_rejection_a_round_until_its_first_cut() {
    let is_cut_by = |has_peers, rounds: &[u32]| {
        let mut pace = Pace::new(
            10,
            &Observation {
                has_peers,
                ..rejection(0)
            },
        );

        let cuts = rounds.iter().zip(1..).map(|(rejections, second)| {
            let rate = pace.rate();
            pace.round.sent = rate.round();
            pace.round.rejected = f64::from(*rejections);
            pace.end_round(Duration::from_secs(second));
            pace.rate() < rate
        });
        Vec::from_iter(cuts)
    };

    assert_eq!(is_cut_by(false, &[1, 1, 2, 1]), [false, false, true, true]);
    assert_eq!(is_cut_by(true, &[1]), [true]);
}

#[test]
fn interleaving_keeps_the_rate_within_15_percent_and_two_a_second_of_its_use() {
    let rate_after_round = |until_millis| {
        let mut pace = Pace::new(150, &rejection(0));
        pace.interleave_until(Duration::from_millis(until_millis));

        pace.round.sent = 100.0;
        pace.end_round(ROUND_TIME);
        pace.rate().round()
    };

    assert_eq!(rate_after_round(1_001), 117.0);
    assert!(rate_after_round(1_000) > 150.0);
}

/// Returns the rate after two rejections that took this long, when it has just grown from 20 a second without any.
fn rate_after_outgrowing_limit(grown_rate: f64, took_millis: u64) -> f64 {
    let mut pace = Pace::near_capacity(20, &rejection(0));
    pace.round.sent = 20.0;
    pace.end_round(ROUND_TIME);
    pace.rate = grown_rate;

    pace.round.sent = 4.0;
    for millis in [1_290, 1_300] {
        pace.on_end(&Observation {
            took: Duration::from_millis(took_millis),
            ..rejection(millis)
        });
    }
    pace.rate()
}

#[test]
fn two_quick_rejections_take_the_rate_back_to_just_below_the_last_clean_one() {
    assert_eq!(rate_after_outgrowing_limit(22.0, 250), 19.0);
    assert_eq!(rate_after_outgrowing_limit(44.0, 0), 19.0);

    // Otherwise the round goes on.
    assert_eq!(rate_after_outgrowing_limit(22.0, 251), 22.0);
    assert_eq!(rate_after_outgrowing_limit(45.0, 0), 45.0);
}
