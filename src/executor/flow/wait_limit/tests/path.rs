//! Drives a limit one sample at a time.

use super::*;

/// A path whose jobs take 200 ms without a queue. Times are in milliseconds.
pub struct Path {
    pub limit: WaitLimit,
    pub has_rivals: bool,
    pub now: u64,
}

impl Path {
    pub fn new(queue: Queue) -> Path {
        Path {
            limit: WaitLimit {
                queue,
                lowest_latency: millis(200),
                highest_latency: millis(60_000),
                timeout: LONG_TIMEOUT,
                ..unlimited()
            },
            has_rivals: false,
            now: 0,
        }
    }

    pub fn suspected() -> Path {
        Path::new(Queue::Suspected)
    }

    /// Returns a path that has been cut to nine, with the effect that this has on four workers.
    pub fn limited() -> Path {
        let mut path = Path::suspected();
        path.round(2_800, &[2_600]);
        assert_eq!(path.round(450, &[250]), Some(9));

        path.limit.guests = Guests::default();
        path
    }

    pub fn size(&self) -> Option<u32> {
        self.limit.size(millis(self.now))
    }

    /// Completes a sample with this latency, beside guests with these waits. Returns the size.
    pub fn round(&mut self, latency: u64, waits: &[u64]) -> Option<u32> {
        self.complete(sample(latency), waits)
    }

    pub fn complete(&mut self, sample: Sample, waits: &[u64]) -> Option<u32> {
        let in_flight = self.size().unwrap_or(SLOTS).min(SLOTS);
        self.limit.on_start(0, 0, millis(self.now));
        for wait in waits {
            self.limit.guests.record(Some(guest(self.now + 1, *wait)));
            self.now += 1 + wait;
        }

        let took = sample.mean.as_millis() as u64;
        self.now += took.saturating_sub(waits.iter().sum());
        self.limit.last_success = millis(self.now);
        let ending = Ending {
            has_rivals: self.has_rivals,
            ..ending(took, in_flight, self.now)
        };
        self.limit.sampler = Sampler::default();
        self.limit.sampler.record(ending, false);

        self.limit.adjust(sample, ending);
        self.size()
    }

    /// Returns how many rounds it takes until there is a cut.
    pub fn rounds_until_cut(&mut self, latency: u64, wait: u64) -> usize {
        let is_cut = |_: &usize| {
            self.limit.queue = self.limit.queue.max(Queue::Suspected);
            let size = self.size().unwrap_or(SLOTS);
            self.round(latency, &[wait]).is_some_and(|new| new < size)
        };
        (1..1_000).find(is_cut).unwrap()
    }
}
