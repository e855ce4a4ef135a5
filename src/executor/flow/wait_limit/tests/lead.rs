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
    path.limit.follow(decision, false, millis(path.now));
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
fn follower_grows_and_ends_its_limit_only_with_the_leader() {
    let (mut leader, _) = leader();
    let mut follower = follower();
    assert_eq!(follower.round(200, &[]), Some(10));

    while leader.size().is_some() {
        leader.round(200, &[]);
        follow(&mut follower, announce(&mut leader, 0).unwrap());
        assert_eq!(follower.size(), leader.size());
    }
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
            .follow(decision, other_wins_ties, millis(path.now));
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
fn follower_learns_the_lowest_latency() {
    let mut path = bystander(3_000);
    path.limit.lowest_latency = millis(1_000);

    follow(&mut path, leader().1);
    assert_eq!(path.limit.lowest_latency, millis(200));
}
