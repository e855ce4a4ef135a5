//! The JSON form of a retry policy, and its conversion to the model.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Backoff, Retry, Span, SpecError};

/// The retry policy for failed attempts.
#[derive(Clone, Debug, Default, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RetryDto {
    /// Maximum number of attempts, including the first; 10 by default.
    pub attempts: Option<u32>,
    pub backoff: Option<BackoffDto>,
    /// Each delay is multiplied by a factor between 1 and 1 + jitter; 0.1 by default.
    pub jitter: Option<f64>,
    /// Stop retrying once this much time has passed since the task's due time. No attempt starts
    /// later than that.
    pub max_age: Option<Span>,
}

/// The backoff strategy, which determines the delay before the next attempt.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields, rename_all = "lowercase")]
pub enum BackoffDto {
    Exponential { first: Span, factor: f64, max: Span },
    Fixed(Span),
    Linear { first: Span, step: Span, max: Span },
    List(Vec<Span>),
}

impl RetryDto {
    pub fn into_retry(self) -> Result<Retry, SpecError> {
        let jitter = |jitter| thousandths("retry.jitter", jitter);
        Ok(Retry {
            attempts: self.attempts,
            backoff: self.backoff.map(BackoffDto::into_backoff).transpose()?,
            jitter_milli: self.jitter.map(jitter).transpose()?,
            max_age: self.max_age,
        })
    }
}

impl BackoffDto {
    pub fn into_backoff(self) -> Result<Backoff, SpecError> {
        Ok(match self {
            BackoffDto::Fixed(span) => Backoff::Fixed(span),
            BackoffDto::Linear { first, step, max } => Backoff::Linear { first, step, max },
            BackoffDto::List(spans) => Backoff::List(spans),
            BackoffDto::Exponential { first, factor, max } => Backoff::Exponential {
                first,
                factor_milli: thousandths("retry.backoff.exponential.factor", factor)?,
                max,
            },
        })
    }
}

/// Converts a fractional number into a whole number of thousandths, such as 1.5 into 1500. The
/// state machine uses only integer arithmetic, to stay deterministic across replicas.
fn thousandths(field: &str, number: f64) -> Result<u32, SpecError> {
    let milli = (number * 1_000.0).round();
    if (0.0..=f64::from(u32::MAX)).contains(&milli) {
        return Ok(milli as u32);
    }
    Err(SpecError::new(field, format!("{number} is out of range")))
}
