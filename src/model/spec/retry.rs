//! Retry policies and back-off.

use bincode::{Decode, Encode};
use serde::Serialize;

use super::SpecError;
use crate::model::primitives::ids::Seq;
use crate::model::primitives::limits::{
    ATTEMPTS_DEFAULT, ATTEMPTS_MAX, BACKOFF_LIST_MAX, JITTER_DEFAULT_MILLI, SPAN_MAX,
};
use crate::model::primitives::span::Span;

/// The delay before the next attempt, as a function of the number of failed attempts.
///
/// Uses only integer arithmetic, so that the result is deterministic on every replica.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Backoff {
    /// A constant delay.
    Fixed(Span),
    /// Starts at `first` and grows by `step` per attempt, up to `max`.
    Linear { first: Span, step: Span, max: Span },
    /// Starts at `first` and is multiplied by `factor_milli / 1000` per attempt, up to `max`.
    Exponential {
        first: Span,
        factor_milli: u32,
        max: Span,
    },
    /// The listed delays; the last one repeats.
    List(Vec<Span>),
}

impl Backoff {
    /// The default back-off: starts at 1 s and doubles up to 10 min.
    pub const DEFAULT: Backoff = Backoff::Exponential {
        first: Span::seconds(1),
        factor_milli: 2_000,
        max: Span::minutes(10),
    };

    /// Returns the delay after `failed` (at least 1) failed attempts.
    pub fn delay(&self, failed: u32) -> Span {
        let steps = failed.saturating_sub(1);
        match self {
            Backoff::Fixed(span) => *span,
            Backoff::Linear { first, step, max } => Span(
                first
                    .0
                    .saturating_add(step.0.saturating_mul(u64::from(steps))),
            )
            .min(*max),
            Backoff::Exponential {
                first,
                factor_milli,
                max,
            } => exponential_delay(*first, *factor_milli, *max, steps),
            Backoff::List(spans) => {
                let last = spans.len().saturating_sub(1);
                spans
                    .get(last.min(steps as usize))
                    .copied()
                    .unwrap_or(Span::ZERO)
            }
        }
    }
}

/// Multiplies `first` by the factor `steps` times, capped at `max`. Stops early once the delay no
/// longer changes.
fn exponential_delay(first: Span, factor_milli: u32, max: Span, steps: u32) -> Span {
    let mut delay = first;
    for _ in 0..steps {
        let next = Span(
            (u128::from(delay.0) * u128::from(factor_milli) / 1_000).min(u128::from(max.0)) as u64,
        );
        if next == delay {
            break;
        }
        delay = next;
    }
    delay.min(max)
}

/// A task's retry policy as submitted. Unset fields use their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Retry {
    /// Maximum number of attempts, including the first. An attempt counts only once it has a result
    /// or has timed out, so one that is lost and redispatched does not.
    pub attempts: Option<u32>,
    pub backoff: Option<Backoff>,
    /// Jitter in thousandths: each delay is multiplied by a factor between 1 and `1 + jitter_milli
    /// / 1000`.
    pub jitter_milli: Option<u32>,
    /// Maximum time after the due time at which an attempt may start.
    pub max_age: Option<Span>,
}

impl Retry {
    /// Returns the maximum number of attempts.
    pub fn attempts(&self) -> u32 {
        self.attempts.unwrap_or(ATTEMPTS_DEFAULT)
    }

    /// Returns the delay after `failed` failed attempts, including jitter.
    ///
    /// Jitter spreads out the retries of tasks that failed together. It is derived from a hash of
    /// the task and the attempt, not from an RNG, so that the state machine stays deterministic.
    pub fn delay(&self, failed: u32, task: Seq) -> Span {
        let base = self
            .backoff
            .as_ref()
            .unwrap_or(&Backoff::DEFAULT)
            .delay(failed);
        let jitter = u64::from(self.jitter_milli.unwrap_or(JITTER_DEFAULT_MILLI));
        let fraction_milli =
            xxhash_rust::xxh3::xxh3_64_with_seed(&task.0.to_le_bytes(), u64::from(failed)) % 1_001;
        let extra =
            u128::from(base.0) * u128::from(jitter) * u128::from(fraction_milli) / 1_000_000;
        Span((u128::from(base.0) + extra).min(u128::from(SPAN_MAX.0)) as u64)
    }

    pub(super) fn check(&self) -> Result<(), SpecError> {
        if let Some(attempts) = self.attempts
            && !(1..=ATTEMPTS_MAX).contains(&attempts)
        {
            let reason = format!("{attempts} is not between 1 and {ATTEMPTS_MAX}");
            return Err(SpecError::new("retry.attempts", reason));
        }
        if self.jitter_milli.is_some_and(|milli| milli > 10_000) {
            return Err(SpecError::new(
                "retry.jitter",
                "must be a number from 0 to 10",
            ));
        }
        match &self.backoff {
            Some(Backoff::List(spans)) if spans.is_empty() || spans.len() > BACKOFF_LIST_MAX => {
                let reason = format!("must list 1 to {BACKOFF_LIST_MAX} delays");
                Err(SpecError::new("retry.backoff.list", reason))
            }
            Some(Backoff::Exponential { factor_milli, .. })
                if !(1_000..=100_000).contains(factor_milli) =>
            {
                Err(SpecError::new(
                    "retry.backoff.exponential.factor",
                    "must be a number from 1 to 100",
                ))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_delay_for_each_backoff_type() {
        let millis = |b: &Backoff| (1..=5).map(|n| b.delay(n).0).collect::<Vec<_>>();
        assert_eq!(millis(&Backoff::Fixed(Span(5))), [5, 5, 5, 5, 5]);
        let linear = Backoff::Linear {
            first: Span(10),
            step: Span(5),
            max: Span(22),
        };
        assert_eq!(millis(&linear), [10, 15, 20, 22, 22]);
        let doubling = Backoff::Exponential {
            first: Span(1),
            factor_milli: 2_000,
            max: Span(10),
        };
        assert_eq!(millis(&doubling), [1, 2, 4, 8, 10]);
        assert_eq!(
            millis(&Backoff::List(vec![Span(1), Span(7)])),
            [1, 7, 7, 7, 7]
        );
        assert_eq!(Backoff::DEFAULT.delay(u32::MAX), Span::minutes(10));
    }

    #[test]
    fn jitter_is_bounded_and_varies() {
        let retry = Retry {
            backoff: Some(Backoff::Fixed(Span(1_000))),
            ..Retry::default()
        };
        let delays: Vec<u64> = (0..200).map(|n| retry.delay(1, Seq(n)).0).collect();
        assert!(delays.iter().all(|d| (1_000..=1_100).contains(d)));
        assert!(delays.iter().any(|d| *d < 1_020) && delays.iter().any(|d| *d > 1_080));
    }
}
