//! Spaces out the releases from a limit, because each mistaken one costs a burst of requests.

use std::time::Duration;

use crate::executor::flow::controller::evidence::Class;

const RELEASE_INTERVAL: Duration = Duration::from_secs(120);
/// The first release of the tasks with attempts to spare may come too early, so it is repeated sooner.
const SECOND_RELEASE_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct ReleaseSchedule {
    next_by_class: [Duration; 3],
    next_reduction: Option<Duration>,
}

impl ReleaseSchedule {
    /// Returns whether the class was released within the last interval.
    pub fn was_released(&self, class: Class, now: Duration) -> bool {
        now < self.next_by_class[class as usize]
    }

    /// Records a release of the class, or returns `false` if it is too early for one.
    pub fn try_release(&mut self, class: Class, now: Duration) -> bool {
        if self.was_released(class, now) {
            return false;
        }

        self.next_by_class[class as usize] = now + RELEASE_INTERVAL;
        true
    }

    /// Records a release of the tasks with attempts to spare, or returns `false` if it is too early.
    pub fn try_reduce_coverage(&mut self, now: Duration) -> bool {
        let interval = match self.next_reduction {
            Some(due) if now < due => return false,
            Some(due) if now < due + RELEASE_INTERVAL => RELEASE_INTERVAL,
            _ => SECOND_RELEASE_AFTER,
        };

        self.next_reduction = Some(now + interval);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coverage_is_reduced_again_after_30_seconds_and_then_every_two_minutes() {
        let mut schedule = ReleaseSchedule::default();
        let two_incidents = (0..300).chain(1_000..1_100);

        let releases: Vec<_> = two_incidents
            .filter(|second| schedule.try_reduce_coverage(Duration::from_secs(*second)))
            .collect();
        assert_eq!(releases, [0, 30, 150, 270, 1_000, 1_030]);
    }

    #[test]
    fn each_class_is_released_every_two_minutes() {
        let mut schedule = ReleaseSchedule::default();

        for class in [Class::New, Class::Overloaded] {
            let releases: Vec<_> = (0..300)
                .filter(|second| schedule.try_release(class, Duration::from_secs(*second)))
                .collect();
            assert_eq!(releases, [0, 120, 240]);
        }
    }
}
