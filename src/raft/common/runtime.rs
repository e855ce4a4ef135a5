//! A seedable RNG, and an openraft runtime that uses it.
//!
//! openraft randomises election timeouts to avoid split votes. The simulator seeds this RNG to make
//! elections deterministic; the rest of the runtime is plain tokio.

use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::TokioRuntime;
use rand::TryRng;
use rand::rngs::ThreadRng;
use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;

use crate::rng::SplitMix64;
use crate::supervisor::guarded;

thread_local! {
    static SEEDED: RefCell<Option<SplitMix64>> = const { RefCell::new(None) };
}

/// Seeds the current thread's RNG, making its output deterministic from now on.
pub fn seed_rng(seed: u64) {
    SEEDED.with_borrow_mut(|rng| *rng = Some(SplitMix64::new(seed)));
}

/// Returns a random number in `0..bound`, or 0 if the range is empty.
pub fn random_below(bound: usize) -> usize {
    let value = match SEEDED.with_borrow_mut(|rng| rng.as_mut().map(SplitMix64::next_u64)) {
        Some(value) => value,
        None => rand::random(),
    };
    value.checked_rem(bound as u64).unwrap_or(0) as usize
}

/// The seeded RNG if the thread has one, otherwise the standard thread RNG.
pub(crate) struct SeedableThreadRng(ThreadRng);

impl TryRng for SeedableThreadRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        self.try_next_u64().map(|value| value as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        match SEEDED.with_borrow_mut(|rng| rng.as_mut().map(SplitMix64::next_u64)) {
            Some(value) => Ok(value),
            None => self.0.try_next_u64(),
        }
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), Infallible> {
        for chunk in out.chunks_mut(8) {
            let value = self.try_next_u64()?.to_le_bytes();
            chunk.copy_from_slice(&value[..chunk.len()]);
        }
        Ok(())
    }
}

/// openraft's tokio runtime with [`SeedableThreadRng`] as its RNG.
#[derive(Debug)]
pub(crate) struct Runtime(TokioRuntime);

type Inner = TokioRuntime;

impl AsyncRuntime for Runtime {
    type JoinError = <Inner as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <Inner as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <Inner as AsyncRuntime>::Sleep;
    type Instant = <Inner as AsyncRuntime>::Instant;
    type TimeoutError = <Inner as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <Inner as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = SeedableThreadRng;
    type Mpsc = <Inner as AsyncRuntime>::Mpsc;
    type Watch = <Inner as AsyncRuntime>::Watch;
    type Oneshot = <Inner as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <Inner as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        Inner::spawn(guarded("a Raft task", future))
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Inner::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Inner::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Inner::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Inner::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        Inner::is_panic(error)
    }

    fn thread_rng() -> SeedableThreadRng {
        SeedableThreadRng(rand::rng())
    }

    fn new(threads: usize) -> Runtime {
        Runtime(Inner::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::RngExt;

    #[test]
    fn seed_makes_thread_rng_deterministic() {
        let sequence = |seed: Option<u64>| {
            let generate = move || {
                seed.into_iter().for_each(seed_rng);
                let mut rng = Runtime::thread_rng();
                let next = |_| rng.random_range(0..u64::MAX);
                (0..8).map(next).collect::<Vec<u64>>()
            };
            std::thread::spawn(generate).join().unwrap()
        };
        assert_eq!(sequence(Some(1)), sequence(Some(1)));
        assert_ne!(sequence(Some(1)), sequence(Some(2)));
        assert_ne!(sequence(None), sequence(None));
    }
}
