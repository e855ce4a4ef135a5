//! How the nodes of a cluster keep one limit.

use super::*;

/// Returns a node that has seen no sign of a queue, and whose deliveries can be expected to take this long.
fn bystander(pace: u64) -> Path {
    let mut path = Path::new(Queue::Unseen);
    path.limit.sampler.count(ending(pace, 1, pace));
    path.now = pace;
    path
}

/// Returns a node that has just been cut to ten without a trial, and its announcement.
fn leader() -> (Path, Decision) {
    let mut path = Path::new(Queue::Proven);
    assert_eq!(path.round(3_000, &[2_750]), Some(10));

    let decision = announce(&mut path, 0).unwrap();
    (path, decision)
}

/// Returns a node that has adopted that limit, after one of its earlier deliveries has taken three seconds.
fn follower() -> Path {
    let mut path = bystander(3_000);
    follow(&mut path, leader().1);
    path.limit.record(ending(3_000, SLOTS, path.now), false);

    assert_eq!(path.size(), Some(10));
    path
}

/// Returns what a node whose limit is reached announces after this much more time.
fn announce(path: &mut Path, delay: u64) -> Option<Decision> {
    path.now += delay;
    path.limit.announce(SLOTS, millis(path.now))
}

fn follow(path: &mut Path, decision: Decision) {
    path.limit.last_success = millis(path.now);
    path.limit.follow(decision, false, SLOTS, millis(path.now));
}

#[test]
fn leader_repeats_its_decision_after_250_milliseconds_while_the_limit_is_reached() {
    let (mut path, _) = leader();

    assert_eq!(announce(&mut path, 249), None);
    assert!(announce(&mut path, 1).is_some());
    assert_eq!(path.limit.announce(9, millis(path.now + 1_000)), None);
}

#[test]
fn node_adopts_a_limit_if_its_own_deliveries_take_over_half_a_second() {
    let size = |pace| {
        let mut path = bystander(pace);
        follow(&mut path, leader().1);
        path.size()
    };

    assert_eq!(size(501), Some(10));
    assert_eq!(size(500), None);
}

#[test]
fn node_adopts_no_limit_while_only_the_leader_has_timeouts() {
    let size = |has_timed_out| {
        let (mut leader, _) = leader();
        leader
            .limit
            .sampler
            .record(ending(3_000, 1, leader.now), true);

        let mut path = bystander(3_000);
        path.limit
            .sampler
            .record(ending(3_000, 1, path.now), has_timed_out);
        follow(&mut path, announce(&mut leader, 250).unwrap());
        path.size()
    };

    assert_eq!(size(true), Some(10));
    assert_eq!(size(false), None);
}

#[test]
fn follower_takes_the_lead_after_two_round_trips_or_two_seconds_without_an_announcement() {
    let takes_lead = |pace, delay| {
        let mut path = bystander(pace);
        follow(&mut path, leader().1);
        announce(&mut path, delay).is_some()
    };

    assert!(!takes_lead(600, 1_999));
    assert!(takes_lead(600, 2_000));
    assert!(!takes_lead(3_000, 5_999));
    assert!(takes_lead(3_000, 6_000));
}

#[test]
fn follower_grows_and_ends_its_limit_with_the_leader() {
    let (mut leader, _) = leader();
    let mut follower = follower();
    assert_eq!(follower.round(330, &[]), Some(10));

    while leader.size().is_some() {
        leader.round(200, &[]);
        follow(&mut follower, announce(&mut leader, 0).unwrap());
        assert_eq!(follower.size(), leader.size());
    }
}

#[test]
fn follower_grows_by_a_quarter_from_the_second_sample_without_a_wait_if_its_limit_is_reached() {
    let sizes = |latency, waits: &[u64]| {
        let mut path = follower();
        [(); 2].map(|()| path.round(latency, waits).unwrap())
    };

    assert_eq!(sizes(319, &[250]), [10, 13]);
    assert_eq!(sizes(319, &[251]), [10, 10]);
    assert_eq!(sizes(321, &[]), [10, 10]);
    assert_eq!(sizes(700, &[99; 5]), [10, 13]);

    let mut path = follower();
    for _ in 0..2 {
        path.limit.outgrow_leader(true, 9);
    }
    assert_eq!(path.size(), Some(10));
}

#[test]
fn cut_takes_the_same_share_of_a_follower_that_has_outgrown_the_leader() {
    let (mut leader, _) = leader();
    let mut follower = follower();
    follower.limit.limit.as_mut().unwrap().size = 30;

    assert_eq!(leader.round(1_000, &[750]), Some(5));
    follow(&mut follower, announce(&mut leader, 0).unwrap());
    assert_eq!(follower.size(), Some(15));
}

#[test]
fn follower_leaves_only_a_limit_that_has_taken_two_thirds_of_its_concurrency() {
    let has_left = |in_flight| {
        let mut path = bystander(3_000);
        path.limit
            .follow(leader().1, false, in_flight, millis(path.now));
        path.limit.record(ending(3_000, SLOTS, path.now), false);

        [(); 2].map(|()| path.round(3_000, &[]))[1].is_none()
    };

    assert!(has_left(30));
    assert!(!has_left(29));
}

#[test]
fn follower_that_cuts_further_takes_the_lead() {
    let (mut leader, outdated) = leader();
    let mut follower = follower();
    assert_eq!(follower.round(1_000, &[750]), Some(5));

    follow(&mut leader, announce(&mut follower, 0).unwrap());
    follow(&mut follower, outdated);
    assert_eq!((leader.size(), follower.size()), (Some(5), Some(5)));
    assert_eq!(announce(&mut leader, 250), None);

    // That cut is on trial.
    assert_eq!(leader.round(1_000, &[750]), Some(5));
}

#[test]
fn only_one_of_two_nodes_that_cut_at_once_goes_on_leading() {
    let still_leads = |other_wins_ties| {
        let (mut path, decision) = leader();
        path.limit
            .follow(decision, other_wins_ties, SLOTS, millis(path.now));
        announce(&mut path, 250).is_some()
    };

    assert!(still_leads(false));
    assert!(!still_leads(true));
}

#[test]
fn follower_leaves_for_five_minutes_if_two_samples_are_not_a_fifth_quicker() {
    let sizes = |latency, delay| {
        let mut path = follower();
        let mut sizes = Vec::from([(); 2].map(|()| path.round(latency, &[])));

        path.now += delay;
        follow(&mut path, leader().1);
        sizes.push(path.size());
        sizes
    };

    assert_eq!(sizes(2_399, 0), [Some(10); 3]);
    assert_eq!(sizes(2_401, 299_999), [Some(10), None, None]);
    assert_eq!(sizes(2_401, 300_000), [Some(10), None, Some(10)]);
}

#[test]
fn follower_leaves_beside_other_backlogs_too() {
    let mut path = follower();
    path.has_rivals = true;

    assert_eq!([(); 2].map(|()| path.round(2_900, &[])), [Some(10), None]);
}

#[test]
fn end_of_a_limit_is_repeated_while_the_lead_lasts() {
    let (mut path, _) = leader();
    while path.round(200, &[]).is_some() {
        announce(&mut path, 0);
    }

    let announcements = (0..20).filter_map(|_| announce(&mut path, 250));
    assert_eq!(announcements.count(), 8);
}

#[test]
fn node_that_has_missed_a_cut_does_not_take_it_back() {
    let (mut leader, _) = leader();
    let (mut cutter, mut deaf) = (follower(), follower());
    assert_eq!(cutter.round(1_000, &[750]), Some(5));
    follow(&mut leader, announce(&mut cutter, 0).unwrap());

    let outdated = announce(&mut deaf, 6_000).unwrap();
    leader
        .limit
        .follow(outdated, true, SLOTS, millis(leader.now));
    assert_eq!(leader.size(), Some(5));
}

#[test]
fn growth_does_not_take_back_the_room_for_a_followers_hanging_deliveries() {
    let (mut leader, _) = leader();
    let mut follower = follower();
    follower.limit.limit.as_mut().unwrap().size = 30;

    assert_eq!(leader.round(200, &[]), Some(11));
    follow(&mut follower, announce(&mut leader, 0).unwrap());
    assert_eq!(follower.size(), Some(30));
}

#[test]
fn cluster_cuts_70_percent_before_it_gives_up_if_its_latency_exceeds_a_third_of_the_timeout() {
    let is_kept = |latency| {
        let mut path = Path::suspected();
        path.limit.timeout = TIMEOUT;
        path.limit.lowest_latency = millis(latency);
        assert_eq!(path.round(latency, &[latency / 2 + 300]), Some(28));

        announce(&mut path, 0);
        path.round(latency, &[]).is_some()
    };

    assert!(is_kept(3_334));
    assert!(!is_kept(3_333));
}

#[test]
fn follower_learns_the_lowest_latency() {
    let mut path = bystander(3_000);
    path.limit.lowest_latency = millis(1_000);

    follow(&mut path, leader().1);
    assert_eq!(path.limit.lowest_latency, millis(200));
}

/// Nodes of different releases exchange these bytes.
#[test]
fn decision_keeps_its_encoding() {
    let (mut path, _) = leader();
    path.round(1_000, &[750]);

    let bytes = crate::model::encode(&announce(&mut path, 0).unwrap());
    let hex = String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
    assert_eq!(
        hex,
        "010000000200000001050000003800000001000000000000000080b2e60e0001\
         0a00000001000000000000000000000000000000000000000000000000000000\
         000000000000000000000000000000000000000000000000000000c2eb0b00"
    );
}
