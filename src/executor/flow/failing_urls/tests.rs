use super::*;
use Verdict::{Down, Overloaded, SeemsDown};

const HEALTHY: u64 = 10_000;
const DOWN: u64 = 10_001;
const OTHER: u64 = 10_002;

/// Reports results the way the gates do. Times are in seconds.
#[derive(Default)]
struct Class {
    urls: FailingUrls,
    has_peers: bool,
    is_throttled: bool,
}

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

impl Class {
    /// Returns a class in which the healthy URL has succeeded at time zero.
    fn with_healthy_url(has_peers: bool) -> Class {
        let mut class = Class {
            has_peers,
            ..Class::default()
        };
        class.succeed(HEALTHY, 0, 0);
        class
    }

    fn start(&mut self, count: usize) -> Vec<Position> {
        Vec::from_iter((0..count).map(|_| self.urls.on_start()))
    }

    fn finish(&mut self, url: u64, position: Position, took: u64, second: u64) -> Option<Verdict> {
        self.urls.on_end(position);
        self.urls.on_success(url, position, at(took), at(second));
        self.urls.review(at(second))
    }

    fn succeed(&mut self, url: u64, took: u64, second: u64) -> Option<Verdict> {
        let position = self.urls.on_start();
        self.finish(url, position, took, second)
    }

    /// Rejects `count` deliveries one after another, and returns the verdict on the URL.
    fn reject(&mut self, url: u64, count: u32, second: u64) -> Verdict {
        for _ in 0..count {
            let position = self.urls.on_start();
            self.turn_away(url, position, second);
        }
        self.urls.get_or_insert(url).verdict
    }

    fn turn_away(&mut self, url: u64, position: Position, second: u64) {
        let rejection = Rejection {
            url,
            position,
            is_throttled: self.is_throttled,
            has_peers: self.has_peers,
        };
        self.urls.on_end(position);
        self.urls.on_rejection(rejection, at(second));
        self.urls.review(at(second));
    }
}

#[test]
fn url_is_down_if_another_succeeds_after_twenty_rejections() {
    let news = |rejections, took| {
        let mut class = Class::default();
        class.reject(DOWN, rejections, 5);
        class.succeed(HEALTHY, took, 6)
    };

    assert_eq!(news(20, 1), Some(Down));

    assert_eq!(news(19, 1), None);
    assert_eq!(news(20, 2), None);
}

#[test]
fn url_is_down_at_once_if_another_has_succeeded_in_the_last_ten_seconds() {
    let verdict = |succeeded, second| {
        let mut class = Class::default();
        class.succeed(succeeded, 0, 0);
        class.reject(DOWN, 20, second)
    };

    assert_eq!(verdict(HEALTHY, 9), Down);

    assert_eq!(verdict(HEALTHY, 10), Overloaded);
    assert_eq!(verdict(DOWN, 9), Overloaded);
}

#[test]
fn url_is_trusted_for_ten_seconds_after_a_success() {
    let verdict_at = |second| {
        let mut class = Class::with_healthy_url(false);
        class.reject(DOWN, 1, 0);
        class.succeed(DOWN, 0, 0);

        class.succeed(HEALTHY, 0, second);
        class.reject(DOWN, 20, second)
    };

    assert_eq!([9, 10].map(verdict_at), [Overloaded, Down]);
}

#[test]
fn three_unusual_deliveries_get_ten_seconds_to_show_that_a_url_is_only_busy() {
    let verdict = |ended, second| {
        let mut class = Class::with_healthy_url(false);
        let jobs = class.start(3);
        class.reject(DOWN, 20, 0);

        for job in &jobs[..ended] {
            class.urls.on_end(*job);
        }
        class.reject(DOWN, 1, second)
    };

    assert_eq!(verdict(1, 0), SeemsDown);
    assert_eq!(verdict(0, 10), SeemsDown);

    assert_eq!(verdict(0, 9), Overloaded);
}

#[test]
fn deliveries_are_usual_only_as_far_as_successes_account_for_them() {
    let verdict_after = |overlapping| {
        let mut class = Class::default();
        let earlier = class.start(overlapping);
        class.start(10);

        for position in earlier {
            class.finish(HEALTHY, position, 0, 0);
        }
        for _ in 0..100 {
            class.succeed(HEALTHY, 0, 0);
        }
        class.reject(DOWN, 20, 0)
    };

    assert_eq!([8, 9].map(verdict_after), [Overloaded, SeemsDown]);
}

#[test]
fn no_url_is_taken_for_down_for_30_seconds_after_one_has_ended_a_run_of_ten_rejections() {
    let verdict_after = |rejections, second| {
        let mut class = Class::default();
        class.reject(OTHER, rejections, 0);
        class.succeed(OTHER, 0, 0);

        class.succeed(HEALTHY, 0, second);
        class.reject(DOWN, 20, second)
    };

    assert_eq!(verdict_after(10, 29), Overloaded);

    assert_eq!(verdict_after(9, 29), Down);
    assert_eq!(verdict_after(10, 30), Down);
}

#[test]
fn single_node_has_no_doubt_once_all_but_two_deliveries_have_been_rejected() {
    let verdict_after = |rejected| {
        let mut class = Class::with_healthy_url(false);
        let overtaken = class.start(10);
        class.reject(DOWN, 20, 0);

        for position in &overtaken[..rejected] {
            class.turn_away(DOWN, *position, 0);
        }
        class.reject(DOWN, 1, 10)
    };

    assert_eq!([7, 8].map(verdict_after), [SeemsDown, Down]);
}

#[test]
fn in_a_cluster_only_first_attempts_are_put_down_to_the_url_for_30_seconds() {
    use AttemptKind::{First, LastRetry, Only, Retry};

    let are_down_at = |second| {
        let mut class = Class::with_healthy_url(true);
        class.reject(DOWN, 20, 0);
        class.reject(DOWN, 1, second);
        [First, Only, Retry, LastRetry].map(|kind| class.urls.is_down(DOWN, kind))
    };

    assert_eq!(are_down_at(29), [true, false, false, false]);
    assert_eq!(are_down_at(30), [true; 4]);
}

#[test]
fn verdict_may_be_mistaken_for_30_seconds_and_for_as_long_after_a_success() {
    let mut class = Class::with_healthy_url(true);
    let may_be_mistaken = |class: &Class, second| class.urls.may_be_mistaken(at(second));

    class.reject(DOWN, 19, 0);
    assert!(!may_be_mistaken(&class, 0));

    class.reject(DOWN, 1, 0);
    assert!(may_be_mistaken(&class, 29));
    assert!(!may_be_mistaken(&class, 30));

    class.succeed(DOWN, 0, 40);
    assert!(may_be_mistaken(&class, 69));
    assert!(!may_be_mistaken(&class, 70));
}

#[test]
fn five_rejections_are_enough_under_a_throttle_if_another_url_is_down() {
    let verdict = |is_throttled, earlier, rejections| {
        let mut class = Class::with_healthy_url(false);
        class.reject(DOWN, earlier, 0);

        class.is_throttled = is_throttled;
        class.reject(OTHER, rejections, 0)
    };

    assert_eq!(verdict(true, 20, 5), Down);

    assert_eq!(verdict(true, 20, 4), Overloaded);
    assert_eq!(verdict(true, 19, 5), Overloaded);
    assert_eq!(verdict(false, 20, 5), Overloaded);
}

#[test]
fn url_is_forgotten_after_a_minute() {
    let verdict_at = |second| {
        let mut class = Class::with_healthy_url(false);
        class.reject(DOWN, 20, 0);
        class.reject(DOWN, 1, second)
    };

    assert_eq!([59, 60].map(verdict_at), [Down, Overloaded]);
}

#[test]
fn seventeenth_url_replaces_the_one_with_the_fewest_rejections() {
    let mut class = Class::with_healthy_url(false);
    for id in 0..17 {
        let rejections = if id == 7 { 20 } else { 21 };
        class.reject(id, rejections, 0);
    }

    let verdicts = [0, 16, 7].map(|id| class.reject(id, 1, 0));
    assert_eq!(verdicts, [Down, Down, Overloaded]);
}
