//! How the limit rises again.

use super::*;

#[test]
fn limit_grows_ever_faster_without_a_queue_until_it_ends() {
    let mut path = Path::limited();

    let sizes = [(); 10].map(|()| path.round(330, &[]).unwrap());
    assert_eq!(sizes, [10, 12, 14, 17, 21, 26, 32, 40, 50, 62]);
    assert_eq!(path.round(330, &[]), None);

    // Another cut would be on trial.
    assert_eq!(path.limit.queue, Queue::Suspected);
}

#[test]
fn steps_grow_to_half_of_the_size_within_60_milliseconds_and_30_percent_of_the_lowest_latency() {
    let last_step = |latency| {
        let mut path = Path::limited();
        let sizes = [(); 7].map(|()| path.round(latency, &[]).unwrap());
        (sizes[5], sizes[6])
    };

    assert_eq!(last_step(319), (42, 60));
    assert_eq!(last_step(321), (26, 32));
}

#[test]
fn limit_grows_until_the_latency_has_risen_by_125_milliseconds_and_a_tenth() {
    assert_eq!(Path::limited().round(361, &[]), Some(10));
    assert_eq!(Path::limited().round(362, &[]), Some(9));
}

#[test]
fn limit_grows_again_after_20_seconds() {
    let mut path = Path::limited();
    let cut_at = 2_801;

    while path.round(500, &[]) == Some(9) {}
    assert_eq!((path.now - cut_at) / 1_000, 20);
}

#[test]
fn limit_grows_again_after_five_guests_with_a_mean_delay_below_100_milliseconds() {
    let size_after = |waits: &[u64]| {
        let mut path = Path::suspected();
        assert_eq!(path.round(2_800, &[2_600]), Some(9));
        path.round(900, waits)
    };

    assert_eq!(size_after(&[99; 5]), Some(14));
    assert_eq!(size_after(&[101; 5]), Some(9));
    assert_eq!(size_after(&[99; 4]), Some(9));
}

#[test]
fn long_delay_that_the_path_confirms_restrains_growth_for_ten_seconds() {
    let step = |slow_result, delays: &[u64], since: u64| {
        let mut limit = Path::limited().limit;
        limit.limit.as_mut().unwrap().size = 40;
        limit.on_start(0, 0, Duration::ZERO);
        for (index, delay) in (0..).zip(delays) {
            limit
                .guests
                .record(Some(guest(4_000 + 1_000 * index, *delay)));
        }
        limit.guests.take_waits(Duration::ZERO);

        let end = ending(slow_result, 40, 4_501 + since);
        limit.sampler = Sampler::default();
        limit.sampler.record(end, false);
        limit.adjust(sample(330), end);
        limit.limit.unwrap().size - 40
    };

    assert_eq!(step(501, &[501], 9_999), 0);
    assert_eq!(step(501, &[501, 0, 0], 9_999), 1);
    assert_eq!(step(501, &[501], 10_000), 3);
    assert_eq!(step(500, &[501], 0), 3);
    assert_eq!(step(501, &[500], 0), 3);
}

#[test]
fn periodic_growth_is_undone_unless_it_raises_the_rate_by_15_percent() {
    let size_after = |latency| {
        let mut path = Path::limited();
        path.limit.limit.as_mut().unwrap().size = 16;
        while path.round(1_000, &[]) == Some(16) {}

        assert_eq!(path.round(1_000, &[]), Some(25));
        [(); 2].map(|()| path.round(latency, &[]).unwrap())
    };

    assert_eq!(size_after(1_358), [25, 25]);
    assert_eq!(size_after(1_359), [16, 16]);
}

#[test]
fn limit_grows_by_half_after_a_useless_cut_until_the_latency_rises() {
    let mut path = Path::limited();
    assert_eq!(path.round(2_000, &[1_800]), Some(3));

    let latencies = [2_000, 2_000, 2_000, 2_500, 2_000];
    let sizes = latencies.map(|latency| path.round(latency, &[]).unwrap());
    assert_eq!(sizes, [9, 14, 21, 21, 26]);
}
